//! The functions for templates of rules, as in Prometheus.

use std::collections::BTreeMap;

use model::encoding::escape_query;

use super::patterns;
use super::text::{self, OtherLetters};
use super::{
    ArgumentKind, CallResult, FunctionArguments, FunctionContext, FunctionError, FunctionLibrary,
    TemplateFunction, hosts, humanize,
};
use crate::alert::QuerySample;
use crate::time::GoDuration;
use crate::value::{ContainerType, ElementKind, SafeKind, TemplateValue};

/// A series of the result of a query.
pub(crate) static SAMPLE: ContainerType = ContainerType::plain("*template.sample", ElementKind::Anything);
/// The result of a query.
pub(crate) static SAMPLES: ContainerType =
    ContainerType::plain("template.queryResult", ElementKind::Anything);

/// How many different queries a template may ask.
const QUERIES_MAX: usize = 10;

const TEXT: &[ArgumentKind] = &[ArgumentKind::String];
const ANY: &[ArgumentKind] = &[ArgumentKind::Any];

pub(crate) const LIBRARY: FunctionLibrary = FunctionLibrary(FUNCTIONS);

static FUNCTIONS: &[TemplateFunction] = &[
    TemplateFunction::within("query", TEXT, query),
    TemplateFunction::pure("first", &[ArgumentKind::Samples], None, |args| {
        Ok(args.items(0).first().cloned().ok_or("first() called on vector with no elements")?)
    }),
    TemplateFunction::pure("label", &[ArgumentKind::String, ArgumentKind::Sample], None, |args| {
        Ok(label(args.value(1), args.text(0))?.into())
    }),
    TemplateFunction::pure("value", &[ArgumentKind::Sample], None, |args| {
        Ok(sample(args.value(0))?.1.clone())
    }),
    TemplateFunction::pure("strvalue", &[ArgumentKind::Sample], None, |args| {
        Ok(label(args.value(0), "__value__")?.into())
    }),
    TemplateFunction::pure(
        "sortByLabel",
        &[ArgumentKind::String, ArgumentKind::Samples],
        None,
        sort_by_label,
    ),
    TemplateFunction::pure("args", &[], Some(ArgumentKind::Any), |args| {
        let named = args.0.iter().enumerate().map(|(number, value)| (format!("arg{number}"), value.clone()));
        super::not_too_deep(TemplateValue::map(named.collect::<BTreeMap<_, _>>()))
    }),
    TemplateFunction::search(
        "reReplaceAll",
        &[ArgumentKind::String, ArgumentKind::String, ArgumentKind::String],
        patterns::replace_all,
    ),
    TemplateFunction::search("match", &[ArgumentKind::String, ArgumentKind::String], patterns::matches),
    TemplateFunction::pure("safeHtml", TEXT, None, |args| {
        Ok(TemplateValue::Safe(SafeKind::Html, args.text(0).into()))
    }),
    TemplateFunction::pure("title", TEXT, None, |args| {
        Ok(text::title(args.text(0), OtherLetters::Stay).into())
    }),
    TemplateFunction::pure("toUpper", TEXT, None, text::upper),
    TemplateFunction::pure("toLower", TEXT, None, text::lower),
    TemplateFunction::pure("graphLink", TEXT, None, |args| Ok(link(args.text(0), 0).into())),
    TemplateFunction::pure("tableLink", TEXT, None, |args| Ok(link(args.text(0), 1).into())),
    TemplateFunction::pure("stripPort", TEXT, None, |args| Ok(hosts::without_port(args.text(0)).into())),
    TemplateFunction::pure("stripDomain", TEXT, None, |args| Ok(hosts::without_domain(args.text(0)).into())),
    TemplateFunction::pure("humanize", ANY, None, humanize::humanize),
    TemplateFunction::pure("humanize1024", ANY, None, humanize::humanize1024),
    TemplateFunction::pure("humanizeDuration", ANY, None, humanize::humanize_duration),
    TemplateFunction::pure("humanizePercentage", ANY, None, humanize::humanize_percentage),
    TemplateFunction::pure("humanizeTimestamp", ANY, None, humanize::humanize_timestamp),
    TemplateFunction::pure("toTime", ANY, None, humanize::to_time),
    TemplateFunction::pure("toDuration", ANY, None, |args| {
        Ok(TemplateValue::Duration(GoDuration((humanize::number(args.value(0))? * 1e9) as i64)))
    }),
    TemplateFunction::within("now", &[], |surroundings, _| {
        Ok((surroundings.now.unix_ns().div_euclid(1_000_000) as f64 / 1e3).into())
    }),
    TemplateFunction::within("pathPrefix", &[], |surroundings, _| {
        Ok(hosts::path(surroundings.external_url).into())
    }),
    TemplateFunction::within("externalURL", &[], |surroundings, _| Ok(surroundings.external_url.into())),
    TemplateFunction::pure("parseDuration", TEXT, None, |args| {
        let text = args.text(0);
        let (sign, size) = text.strip_prefix('-').map_or((1.0, text), |size| (-1.0, size));
        let duration_ms = model::time::parse_duration_ms(size).map_err(|error| error.to_string())?;
        Ok((sign * duration_ms as f64 / 1e3).into())
    }),
    TemplateFunction::pure("urlQueryEscape", TEXT, None, |args| Ok(escape_query(args.text(0)).into())),
];

/// Returns the result of a query, or asks for it.
fn query(surroundings: &FunctionContext<'_>, args: &FunctionArguments<'_>) -> CallResult {
    let query = args.text(0);
    let mut requested = surroundings.requested.borrow_mut();
    requested.insert(query.to_owned());
    if requested.len() > QUERIES_MAX {
        return Err(format!("more than {QUERIES_MAX} queries").into());
    }
    match surroundings.results.get(query) {
        Some(Ok(samples)) => Ok(TemplateValue::list_of(&SAMPLES, samples.iter().map(sample_value).collect())),
        Some(Err(cause)) => Err(cause.as_str().into()),
        None => Err(FunctionError::Asks(query.to_owned())),
    }
}

fn sample_value(sample: &QuerySample) -> TemplateValue {
    let labels = sample.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let fields = vec![("Labels", TemplateValue::string_map(labels)), ("Value", sample.value.into())];
    TemplateValue::record_of(&SAMPLE, fields)
}

/// Returns the labels and the value of a series.
fn sample(value: &TemplateValue) -> Result<(&TemplateValue, &TemplateValue), &'static str> {
    match value {
        TemplateValue::Record(fields) => Ok((&fields[0].1, &fields[1].1)),
        _ => Err("the series is nil"),
    }
}

fn label<'v>(series: &'v TemplateValue, name: &str) -> Result<&'v str, &'static str> {
    let (labels, _) = sample(series)?;
    let TemplateValue::Map(labels) = labels else { unreachable!("labels are a map") };
    Ok(labels.get(name).and_then(TemplateValue::as_text).unwrap_or_default())
}

fn sort_by_label(args: &FunctionArguments<'_>) -> CallResult {
    let mut series = args.items(1).to_vec();
    series.sort_by(|one, other| label(one, args.text(0)).cmp(&label(other, args.text(0))));
    Ok(TemplateValue::list_of(&SAMPLES, series))
}

/// Returns where the web page shows an expression; tab 0 is the graph, 1 the table.
fn link(expression: &str, tab: u8) -> String {
    format!("/graph?g0.expr={}&g0.tab={tab}", escape_query(expression))
}
