//! The functions for templates of notifications, as in Alertmanager, and two of Mimir's.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_URL_SAFE, Engine as _};
use model::encoding::{decode_base64, unescape_query};

use super::patterns;
use super::text::{self, OtherLetters};
use super::{
    ArgumentKind, CallResult, FunctionArguments, FunctionLibrary, TemplateFunction, grafana, humanize, json,
    not_too_deep,
};
use crate::format::TEXT_BYTES_MAX;
use crate::time;
use crate::value::{SafeKind, TemplateValue};

const TEXT: &[ArgumentKind] = &[ArgumentKind::String];
const TWO_TEXTS: &[ArgumentKind] = &[ArgumentKind::String, ArgumentKind::String];

pub(crate) const LIBRARY: FunctionLibrary = FunctionLibrary(FUNCTIONS);

static FUNCTIONS: &[TemplateFunction] = &[
    TemplateFunction::pure("toUpper", TEXT, None, text::upper),
    TemplateFunction::pure("toLower", TEXT, None, text::lower),
    TemplateFunction::pure("title", TEXT, None, |args| {
        Ok(text::title(args.text(0), OtherLetters::Lower).into())
    }),
    TemplateFunction::pure("trimSpace", TEXT, None, |args| Ok(args.text(0).trim().into())),
    TemplateFunction::pure("join", &[ArgumentKind::String, ArgumentKind::Strings], None, |args| {
        join(args.text(0), args.items(1))
    }),
    TemplateFunction::search("match", TWO_TEXTS, patterns::matches),
    TemplateFunction::search(
        "reReplaceAll",
        &[ArgumentKind::String, ArgumentKind::String, ArgumentKind::String],
        patterns::replace_all,
    ),
    TemplateFunction::pure("safeHtml", TEXT, None, |args| {
        Ok(TemplateValue::Safe(SafeKind::Html, args.text(0).into()))
    }),
    TemplateFunction::pure("safeUrl", TEXT, None, |args| {
        Ok(TemplateValue::Safe(SafeKind::Url, args.text(0).into()))
    }),
    TemplateFunction::pure("urlUnescape", TEXT, None, |args| {
        let bytes = unescape_query(args.text(0)).map_err(|error| error.to_string())?;
        Ok(String::from_utf8_lossy(&bytes).into_owned().into())
    }),
    TemplateFunction::pure("stringSlice", &[], Some(ArgumentKind::String), |args| {
        Ok(TemplateValue::strings(args.0.iter().filter_map(TemplateValue::as_text)))
    }),
    TemplateFunction::within("routeLabels", TEXT, |surroundings, args| match &surroundings.route_labels {
        TemplateValue::Map(labels) => Ok(labels.get(args.text(0)).cloned().unwrap_or_else(|| "".into())),
        _ => Ok("".into()),
    }),
    TemplateFunction::pure("date", &[ArgumentKind::String, ArgumentKind::Time], None, |args| {
        Ok(args.time(1).format(args.text(0)).into())
    }),
    TemplateFunction::within("tz", &[ArgumentKind::String, ArgumentKind::Time], |surroundings, args| {
        Ok(TemplateValue::Time(match args.text(0) {
            "Local" => args.time(1).in_zone_of(&surroundings.now),
            name => args.time(1).in_zone(name)?,
        }))
    }),
    TemplateFunction::within("now", &[], |surroundings, _| Ok(TemplateValue::Time(surroundings.now.clone()))),
    TemplateFunction::within("since", &[ArgumentKind::Time], |surroundings, args| {
        Ok(TemplateValue::Duration(surroundings.now.since(args.time(0))))
    }),
    TemplateFunction::pure("humanizeDuration", &[ArgumentKind::Any], None, humanize::humanize_duration),
    TemplateFunction::pure("toDate", TWO_TEXTS, None, |args| {
        Ok(TemplateValue::Time(time::read(args.text(0), args.text(1)).unwrap_or_default()))
    }),
    TemplateFunction::pure("mustToDate", TWO_TEXTS, None, |args| {
        Ok(TemplateValue::Time(time::read(args.text(0), args.text(1))?))
    }),
    TemplateFunction::pure("toJson", &[ArgumentKind::Any], None, |args| {
        Ok(json::write(args.value(0))?.into())
    }),
    TemplateFunction::pure("base64encode", TEXT, None, |args| {
        Ok(BASE64_URL_SAFE.encode(args.text(0)).into())
    }),
    TemplateFunction::pure("base64decode", TEXT, None, |args| {
        let bytes = decode_base64(args.text(0)).ok_or("illegal base64 data")?;
        Ok(String::from_utf8_lossy(&bytes).into_owned().into())
    }),
    TemplateFunction::pure("list", &[], Some(ArgumentKind::Any), |args| {
        not_too_deep(TemplateValue::list(args.0.to_vec()))
    }),
    TemplateFunction::pure("append", &[ArgumentKind::List], Some(ArgumentKind::Any), |args| {
        not_too_deep(TemplateValue::list([args.items(0), &args.0[1..]].concat()))
    }),
    TemplateFunction::pure("dict", &[], Some(ArgumentKind::Any), dict),
    TemplateFunction::pure("grafanaExploreURL", &[ArgumentKind::String; 5], None, grafana::explore_url),
    TemplateFunction::pure("queryFromGeneratorURL", TEXT, None, grafana::query_from_generator_url),
];

/// Joins strings, unless the result would be too long.
pub(crate) fn join(separator: &str, items: &[TemplateValue]) -> CallResult {
    let texts: Vec<_> = items.iter().filter_map(TemplateValue::as_text).collect();
    let length = texts.iter().map(|text| text.len() + separator.len()).sum::<usize>();
    if length > TEXT_BYTES_MAX + separator.len() {
        return Err(format!("more than {TEXT_BYTES_MAX} bytes of text").into());
    }
    Ok(texts.join(separator).into())
}

fn dict(args: &FunctionArguments<'_>) -> CallResult {
    if !args.0.len().is_multiple_of(2) {
        return Err("dict requires an even number of arguments".into());
    }
    let mut entries = BTreeMap::new();
    for pair in args.0.chunks(2) {
        let TemplateValue::String(key) = &pair[0] else { return Err("dict keys must be strings".into()) };
        entries.insert(key.to_string(), pair[1].clone());
    }
    not_too_deep(TemplateValue::map(entries))
}
