//! The methods of times and durations in templates, with Go's names.
//!
//! Go's templates cannot call `Clock`, `Date`, `ISOWeek`, `Zone` and `ZoneBounds`, which return several values.

use super::civil::{MONTHS, WEEKDAYS, seconds_to};
use super::{GoDuration, ZERO_SECONDS, ZonedTime};
use crate::functions::{ArgumentKind, FunctionArguments, TemplateFunction};
use crate::value::{ContainerType, ElementKind, TemplateValue};

type CallResult = Result<TemplateValue, crate::functions::FunctionError>;

const fn ask(name: &'static str, ask: fn(&FunctionArguments<'_>) -> CallResult) -> TemplateFunction {
    TemplateFunction::pure(name, &[], None, ask)
}

const fn with(
    name: &'static str,
    takes: &'static [ArgumentKind],
    ask: fn(&FunctionArguments<'_>) -> CallResult,
) -> TemplateFunction {
    TemplateFunction::pure(name, takes, None, ask)
}

/// The methods of a time; the receiver is the first argument.
pub(crate) static TIME_METHODS: &[TemplateFunction] = &[
    ask("Year", |args| Ok(args.time(0).civil().year.into())),
    ask("Month", |args| Ok(TemplateValue::Named(args.time(0).civil().month, &MONTHS))),
    ask("Day", |args| Ok(args.time(0).civil().day.into())),
    ask("Hour", |args| Ok(args.time(0).civil().hour.into())),
    ask("Minute", |args| Ok(args.time(0).civil().minute.into())),
    ask("Second", |args| Ok(args.time(0).civil().second.into())),
    ask("Nanosecond", |args| Ok(i64::from(args.time(0).nanos).into())),
    ask("Weekday", |args| Ok(TemplateValue::Named(args.time(0).civil().weekday, &WEEKDAYS))),
    ask("YearDay", |args| Ok(args.time(0).civil().year_day.into())),
    ask("Unix", |args| Ok(args.time(0).seconds.into())),
    ask("UnixMilli", |args| Ok((args.time(0).unix_ns().div_euclid(1_000_000) as i64).into())),
    ask("UnixMicro", |args| Ok((args.time(0).unix_ns().div_euclid(1_000) as i64).into())),
    ask("UnixNano", |args| Ok((args.time(0).unix_ns() as i64).into())),
    ask("String", |args| Ok(args.time(0).to_string().into())),
    ask("UTC", |args| Ok(TemplateValue::Time(args.time(0).in_zone("UTC")?))),
    TemplateFunction::within("Local", &[], |context, args| {
        Ok(TemplateValue::Time(args.time(0).in_zone_of(&context.now)))
    }),
    ask("Location", |args| Ok(TemplateValue::record_of(&LOCATION, vec![("", args.value(0).clone())]))),
    with("In", &[ArgumentKind::Location], |args| {
        Ok(TemplateValue::Time(args.time(0).in_zone_of(time_in(args.value(1)))))
    }),
    ask("IsDST", |args| Ok(args.time(0).zone.is_daylight_saving(args.time(0).seconds).into())),
    ask("GoString", |args| Ok(args.time(0).go_source().into())),
    ask("MarshalJSON", |args| Ok(appended(args, format!("\"{}\"", args.time(0).rfc3339()?).as_bytes()))),
    ask("MarshalText", append_text),
    ask("MarshalBinary", append_binary),
    ask("GobEncode", append_binary),
    with("AppendText", &[ArgumentKind::Bytes], append_text),
    with("AppendBinary", &[ArgumentKind::Bytes], append_binary),
    with("AppendFormat", &[ArgumentKind::Bytes, ArgumentKind::String], |args| {
        Ok(appended(args, args.time(0).format(args.text(2)).as_bytes()))
    }),
    ask("IsZero", |args| Ok((*args.time(0) == ZonedTime::default()).into())),
    with("Format", &[ArgumentKind::String], |args| Ok(args.time(0).format(args.text(1)).into())),
    with("After", &[ArgumentKind::Time], |args| Ok((args.time(0).unix_ns() > args.time(1).unix_ns()).into())),
    with(
        "Before",
        &[ArgumentKind::Time],
        |args| Ok((args.time(0).unix_ns() < args.time(1).unix_ns()).into()),
    ),
    with("Equal", &[ArgumentKind::Time], |args| Ok((args.time(0) == args.time(1)).into())),
    with("Compare", &[ArgumentKind::Time], |args| {
        Ok((args.time(0).unix_ns().cmp(&args.time(1).unix_ns()) as i64).into())
    }),
    with("Sub", &[ArgumentKind::Time], |args| Ok(TemplateValue::Duration(args.time(0).since(args.time(1))))),
    with("Add", &[ArgumentKind::Duration], |args| {
        let time = args.time(0);
        Ok(TemplateValue::Time(time.at(time.unix_ns() + i128::from(args.int(1)))))
    }),
    with("AddDate", &[ArgumentKind::Int, ArgumentKind::Int, ArgumentKind::Int], add_date),
    with("Truncate", &[ArgumentKind::Duration], |args| {
        let time = args.time(0);
        Ok(TemplateValue::Time(time.at(time.unix_ns() - past_multiple(time, args.int(1)))))
    }),
    with("Round", &[ArgumentKind::Duration], |args| {
        let time = args.time(0);
        let unit = args.int(1);
        let past = past_multiple(time, unit);
        let up = if 2 * past < i128::from(unit) { 0 } else { i128::from(unit) };
        Ok(TemplateValue::Time(time.at(time.unix_ns() - past + if past == 0 { 0 } else { up })))
    }),
];

/// The methods of a duration.
pub(crate) static DURATION_METHODS: &[TemplateFunction] = &[
    ask("Hours", |args| Ok((args.int(0) as f64 / 3.6e12).into())),
    ask("Minutes", |args| Ok((args.int(0) as f64 / 6e10).into())),
    ask("Seconds", |args| Ok(GoDuration(args.int(0)).seconds().into())),
    ask("Milliseconds", |args| Ok((args.int(0) / 1_000_000).into())),
    ask("Microseconds", |args| Ok((args.int(0) / 1_000).into())),
    ask("Nanoseconds", |args| Ok(args.int(0).into())),
    ask("String", |args| Ok(GoDuration(args.int(0)).to_string().into())),
    ask("Abs", |args| Ok(TemplateValue::Duration(GoDuration(args.int(0).saturating_abs())))),
    with("Truncate", &[ArgumentKind::Duration], |args| {
        let size = args.int(0);
        let unit = args.int(1);
        Ok(TemplateValue::Duration(GoDuration(if unit <= 0 { size } else { size - size % unit })))
    }),
    with("Round", &[ArgumentKind::Duration], |args| {
        let size = i128::from(args.int(0));
        let unit = i128::from(args.int(1));
        if unit <= 0 {
            return Ok(TemplateValue::Duration(GoDuration(args.int(0))));
        }
        let rounded = (size.abs() + unit / 2) / unit * unit * size.signum();
        let rounded = rounded.clamp(i128::from(i64::MIN), i128::from(i64::MAX));
        Ok(TemplateValue::Duration(GoDuration(rounded as i64)))
    }),
];

/// The methods of months and weekdays.
pub(crate) static NAMED_METHODS: &[TemplateFunction] =
    &[ask("String", |args| Ok(args.value(0).own_text().unwrap_or_default().into()))];

/// A time zone. Its only field, which templates cannot name, is a time in that zone.
pub(crate) static LOCATION: ContainerType = ContainerType {
    name: "*time.Location",
    holds: ElementKind::Anything,
    methods: &[ask("String", |args| Ok(location_name(args.value(0)).into()))],
    text: Some(location_name),
    json: &[],
};

fn time_in(location: &TemplateValue) -> &ZonedTime {
    match location {
        TemplateValue::Record(fields) if let [(_, TemplateValue::Time(time))] = fields.as_slice() => time,
        _ => unreachable!("a location holds a time"),
    }
}

fn location_name(location: &TemplateValue) -> String {
    time_in(location).zone.name().to_owned()
}

fn append_text(args: &FunctionArguments<'_>) -> CallResult {
    Ok(appended(args, args.time(0).rfc3339()?.as_bytes()))
}

fn append_binary(args: &FunctionArguments<'_>) -> CallResult {
    Ok(appended(args, &args.time(0).binary()))
}

/// Returns the bytes of a method's first argument, if it has one, followed by more.
fn appended(args: &FunctionArguments<'_>, more: &[u8]) -> TemplateValue {
    TemplateValue::bytes(&[&args.value(1).as_bytes().unwrap_or_default(), more].concat())
}

/// Returns the nanoseconds since the last multiple of a unit, counted from year 1.
fn past_multiple(time: &ZonedTime, unit: i64) -> i128 {
    let since = time.unix_ns() - i128::from(ZERO_SECONDS) * super::NANOS_A_SECOND;
    if unit <= 0 { 0 } else { since.rem_euclid(i128::from(unit)) }
}

/// Adds years, months and days on the calendar of the time's zone.
fn add_date(args: &FunctionArguments<'_>) -> CallResult {
    const MOST: i64 = 1_000_000;
    let time = args.time(0);
    let [years, months, days] = [1, 2, 3].map(|number| args.int(number).clamp(-MOST, MOST));
    let civil = time.civil();
    let date = (civil.year + years, civil.month + months, civil.day + days);
    let local = seconds_to(date, (civil.hour, civil.minute, civil.second));
    // The offset may be another one on that day.
    let (offset, _) = time.zone.at(local - i64::from(civil.offset));
    Ok(TemplateValue::Time(ZonedTime { seconds: local - i64::from(offset), ..time.clone() }))
}
