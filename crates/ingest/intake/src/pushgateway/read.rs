//! From a push to metric families, and from its path to the group's labels.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use model::labels::{METRIC_NAME, is_legacy_label_name, quote};
use model::pushed::{GROUP_BYTES_MAX, GroupLabels, PushedFamily, PushedGroup};
use model::{LabelSet, MetricType, SampleValue};
use scrape::{ExpositionEntry, ExpositionFormat, ExpositionParser, HistogramForm};

/// The suffix of a label's name when its value is encoded.
const BASE64_SUFFIX: &str = "@base64";
/// Families that say when a group was pushed; a push must not contain them.
pub(super) const PUSH_TIME: &str = "push_time_seconds";
pub(super) const PUSH_FAILURE_TIME: &str = "push_failure_time_seconds";
/// Maximum number of labels of a group: as many as a series may have.
const GROUP_LABELS_MAX: usize = 1024;
/// Maximum bytes of the labels that a body gives its series, kept or not. Text cannot reach it; protobuf repeats the
/// labels of a histogram for each bucket.
const LABELS_BYTES_MAX: usize = 4 * super::BODY_BYTES_MAX;

/// Why a request cannot be read. It changes nothing in its group. The messages are Pushgateway's where it has one.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ReadError {
    #[error("the path is not valid UTF-8: {}", quote(.0))]
    PathEncoding(String),
    #[error("invalid base64 encoding in job name {}", quote(.0))]
    JobEncoding(String),
    #[error("odd number of components in label string {}", quote(.0))]
    OddComponents(String),
    #[error("improper label name {}", quote(.0))]
    LabelName(String),
    #[error("invalid base64 encoding for label {name}={}", quote(.value))]
    LabelEncoding { name: String, value: String },
    #[error("job name is required")]
    NoJob,
    #[error("the path has {0} labels, more than the {GROUP_LABELS_MAX} allowed")]
    TooManyLabels(usize),
    #[error(transparent)]
    Parse(#[from] scrape::ParseError),
    #[error("refused: a group of {0} bytes, at most {GROUP_BYTES_MAX} are kept")]
    GroupTooLarge(usize),
    #[error("refused: a group of at least {0} bytes, at most {GROUP_BYTES_MAX} are kept")]
    SamplesTooLarge(usize),
    #[error(
        "the labels of all series take more than the {LABELS_BYTES_MAX} bytes allowed: push fewer series"
    )]
    LabelsTooLarge,
}

/// Why metrics that were read cannot be kept. The group records that as a failed push.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidMetrics {
    #[error("pushed metrics must not have timestamps")]
    Timestamp,
    #[error(
        "collected metric {} {} was collected before with the same name and label values",
        quote(.0.metric_name()),
        .0.without(&[METRIC_NAME])
    )]
    RepeatedSeries(LabelSet),
    #[error("gathered metric family {name} has type {} but should have {}", .found.as_str(), .expected.as_str())]
    TypeConflict { name: String, found: MetricType, expected: MetricType },
}

/// Reads the labels of a group from a path; `None` when it is not one of a group.
///
/// # Errors
/// Pushgateway's message when the path is invalid.
pub(super) fn group_labels(path: &str) -> Result<Option<GroupLabels>, ReadError> {
    let decoded = percent_encoding::percent_decode_str(path).decode_utf8();
    let path = decoded.map_err(|_| ReadError::PathEncoding(path.to_owned()))?;
    let Some(rest) = path.strip_prefix("/metrics/job") else { return Ok(None) };
    let encoded = rest.strip_prefix(BASE64_SUFFIX);
    let Some(rest) = encoded.unwrap_or(rest).strip_prefix('/') else { return Ok(None) };
    let (job, others) = rest.split_once('/').unwrap_or((rest, ""));
    let job = match encoded {
        None => job.to_owned(),
        Some(_) => decode(job).ok_or_else(|| ReadError::JobEncoding(job.to_owned()))?,
    };
    let components: Vec<&str> = if others.is_empty() { Vec::new() } else { others.split('/').collect() };
    let (pairs, odd) = components.as_chunks::<2>();
    if !odd.is_empty() {
        return Err(ReadError::OddComponents(format!("/{others}")));
    }
    let mut labels = GroupLabels::new();
    for [given, value] in pairs {
        let name = given.strip_suffix(BASE64_SUFFIX).unwrap_or(given);
        if !is_legacy_label_name(name) || name.starts_with("__") {
            return Err(ReadError::LabelName(name.to_owned()));
        }
        let value = match name == *given {
            true => (*value).to_owned(),
            false => decode(value).ok_or_else(|| ReadError::LabelEncoding {
                name: name.to_owned(),
                value: (*value).to_owned(),
            })?,
        };
        labels.insert(name.to_owned(), value);
    }
    if job.is_empty() {
        return Err(ReadError::NoJob);
    }
    labels.insert("job".to_owned(), job);
    Ok(Some(labels))
}

fn decode(text: &str) -> Option<String> {
    String::from_utf8(model::encoding::decode_base64(text)?).ok()
}

/// Returns the format of a body; an unknown content type means text.
pub(super) fn format(content_type: &str) -> ExpositionFormat {
    let is_protobuf = content_type.trim_start().starts_with("application/vnd.google.protobuf");
    if is_protobuf { ExpositionFormat::Protobuf } else { ExpositionFormat::Text }
}

/// Reads the families of a body, and gives their series the group's labels.
///
/// # Errors
/// The outer error when the body cannot be parsed or exceeds a limit; the inner error when its metrics are invalid.
pub(super) fn families(
    format: ExpositionFormat,
    body: &[u8],
    group: &GroupLabels,
) -> Result<Result<BTreeMap<String, PushedFamily>, InvalidMetrics>, ReadError> {
    if group.len() > GROUP_LABELS_MAX {
        return Err(ReadError::TooManyLabels(group.len()));
    }
    let added = group.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let added: Vec<(&str, &str)> = added.filter(|(_, value)| !value.is_empty()).collect();
    let mut families: BTreeMap<String, PushedFamily> = BTreeMap::new();
    let mut parser = ExpositionParser::new(format, HistogramForm::Classic, body);
    let mut series = HashSet::new();
    let mut failure = None;
    let mut labels_bytes = 0;
    let mut samples_bytes = 0;
    while let Some(entry) = parser.next_entry()? {
        match entry {
            ExpositionEntry::Type { family, metric_type } => {
                families.entry(family.to_owned()).or_default().metric_type = metric_type;
            }
            ExpositionEntry::Help { family, help } => {
                families.entry(family.to_owned()).or_default().help = help.into_owned();
            }
            ExpositionEntry::Comment | ExpositionEntry::Unit { .. } => {}
            ExpositionEntry::Sample(sample) => {
                if sample.time_ms.is_some() {
                    failure.get_or_insert(InvalidMetrics::Timestamp);
                }
                let sent = parser.labels()?.build();
                labels_bytes += sent.as_bytes().len();
                let mut labels: Vec<_> = sent.iter().filter(|(name, _)| !group.contains_key(*name)).collect();
                // The group's labels are the same in all series, so the others tell series apart.
                let own = if labels.len() == sent.len() { sent.clone() } else { label_set(&labels) };
                labels.extend(&added);
                labels.sort_unstable();
                let family = family_of(sent.metric_name(), &families);
                let is_kept = family != PUSH_TIME && family != PUSH_FAILURE_TIME;
                let samples = &mut families.entry(family.to_owned()).or_default().samples;
                if is_kept && let SampleValue::Float(value) = sample.value {
                    let before = samples.len();
                    scrape::write::sample_line(samples, labels.iter().copied(), value, None);
                    samples_bytes += samples.len() - before;
                }
                if !series.insert(own) {
                    failure.get_or_insert_with(|| InvalidMetrics::RepeatedSeries(label_set(&labels)));
                }
            }
        }
        if let Some(reason) = find_exceeded_limit(samples_bytes, labels_bytes) {
            return failure.map_or(Err(reason), |failure| Ok(Err(failure)));
        }
    }
    if let Some(failure) = failure {
        return Ok(Err(failure));
    }
    families.retain(|_, family| !family.samples.is_empty());
    let pushed = PushedGroup { labels: group.clone(), families, ..PushedGroup::default() };
    let bytes = pushed.bytes();
    if bytes > GROUP_BYTES_MAX {
        return Err(ReadError::GroupTooLarge(bytes));
    }
    Ok(Ok(pushed.families))
}

/// Says which limit the series so far exceed. Each line repeats the group's labels, so this cannot wait for the end.
fn find_exceeded_limit(samples_bytes: usize, labels_bytes: usize) -> Option<ReadError> {
    if samples_bytes > GROUP_BYTES_MAX {
        return Some(ReadError::SamplesTooLarge(samples_bytes));
    }
    (labels_bytes > LABELS_BYTES_MAX).then_some(ReadError::LabelsTooLarge)
}

fn label_set(sorted: &[(&str, &str)]) -> LabelSet {
    LabelSet::from_sorted(sorted.iter().copied()).expect("each name is there once, and no text is empty")
}

/// Returns the family that a series belongs to.
pub(super) fn family_of<'a>(name: &'a str, families: &BTreeMap<String, PushedFamily>) -> &'a str {
    if families.contains_key(name) {
        return name;
    }
    let mut parts = ["_bucket", "_count", "_sum"].iter().filter_map(|suffix| name.strip_suffix(suffix));
    let is_whole = |whole: &&str| {
        let known = families.get(*whole).map(|family| family.metric_type);
        matches!(known, Some(MetricType::Histogram | MetricType::Summary))
    };
    parts.find(is_whole).unwrap_or(name)
}

/// Checks that families have the types that they have in other groups.
///
/// # Errors
/// A message about the first family whose type differs.
pub(super) fn check_types(
    families: &BTreeMap<String, PushedFamily>,
    group: &GroupLabels,
    known: &[Arc<PushedGroup>],
) -> Result<(), InvalidMetrics> {
    for other in known.iter().filter(|other| other.labels != *group) {
        for (name, family) in families {
            let found = family.metric_type;
            let expected = other.families.get(name).map(|other| other.metric_type);
            if let Some(expected) = expected.filter(|expected| *expected != found) {
                return Err(InvalidMetrics::TypeConflict { name: name.clone(), found, expected });
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> GroupLabels {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn paths_name_groups() {
        for (path, expected) in [
            ("/metrics/job/a", Ok(Some(labels(&[("job", "a")])))),
            ("/metrics/job/a/", Ok(Some(labels(&[("job", "a")])))),
            ("/metrics/job/a%20b/instance/x", Ok(Some(labels(&[("instance", "x"), ("job", "a b")])))),
            (
                "/metrics/job@base64/YS9i/path@base64/L3Zhcg",
                Ok(Some(labels(&[("job", "a/b"), ("path", "/var")]))),
            ),
            ("/metrics/job/a/empty@base64/=", Ok(Some(labels(&[("empty", ""), ("job", "a")])))),
            ("/metrics/other/a", Ok(None)),
            ("/metrics/job", Ok(None)),
            ("/metrics/job/", Err("job name is required".to_owned())),
            ("/metrics/job/a/x", Err("odd number of components in label string \"/x\"".to_owned())),
            ("/metrics/job/a/9/x", Err("improper label name \"9\"".to_owned())),
            ("/metrics/job/a/__x/y", Err("improper label name \"__x\"".to_owned())),
            ("/metrics/job/a/x@base64/*", Err("invalid base64 encoding for label x=\"*\"".to_owned())),
        ] {
            assert_eq!(group_labels(path).map_err(|error| error.to_string()), expected, "{path}");
        }
    }

    #[test]
    fn series_get_the_labels_of_their_group() {
        let body = "# HELP d How long.\n# TYPE d histogram\nd_bucket{le=\"1\"} 2\nd_bucket{le=\"+Inf\"} 3\nd_sum 4.5\n\
                    d_count 3\nup{job=\"other\",x=\"y\"} 1\npush_time_seconds 5\n";
        let families =
            families(ExpositionFormat::Text, body.as_bytes(), &labels(&[("job", "a"), ("instance", "")]));
        let families = families.unwrap().unwrap();
        assert_eq!(families.keys().collect::<Vec<_>>(), ["d", "up"]);
        assert_eq!(
            (families["d"].metric_type, families["d"].help.as_str()),
            (MetricType::Histogram, "How long.")
        );
        let expected = "d_bucket{job=\"a\",le=\"1.0\"} 2\nd_bucket{job=\"a\",le=\"+Inf\"} 3\nd_sum{job=\"a\"} 4.5\nd_count{job=\"a\"} 3\n";
        assert_eq!(families["d"].samples, expected);
        assert_eq!(families["up"].samples, "up{job=\"a\",x=\"y\"} 1\n");
    }

    #[test]
    fn what_cannot_be_kept_says_why() {
        for (body, reason) in [
            ("up 1 5\n", "pushed metrics must not have timestamps"),
            (
                "up{a=\"b\",job=\"x\"} 1\nup{a=\"b\",job=\"y\"} 1\n",
                "collected metric \"up\" {a=\"b\", job=\"j\"} was collected before with the same name and label values",
            ),
        ] {
            let found = families(ExpositionFormat::Text, body.as_bytes(), &labels(&[("job", "j")])).unwrap();
            assert_eq!(found.unwrap_err().to_string(), reason);
        }
        assert!(families(ExpositionFormat::Text, b"up one\n", &labels(&[("job", "j")])).is_err());
        let known = families(ExpositionFormat::Text, b"# TYPE x gauge\nx 1\n", &labels(&[("job", "j")]))
            .unwrap()
            .unwrap();
        let other = families(ExpositionFormat::Text, b"# TYPE x counter\nx 1\n", &labels(&[("job", "k")]))
            .unwrap()
            .unwrap();
        let group = Arc::new(PushedGroup {
            labels: labels(&[("job", "j")]),
            families: known,
            ..PushedGroup::default()
        });
        let reason = check_types(&other, &labels(&[("job", "k")]), &[Arc::clone(&group)]).unwrap_err();
        assert_eq!(reason.to_string(), "gathered metric family x has type counter but should have gauge");
        assert_eq!(
            check_types(&other, &group.labels, &[Arc::clone(&group)]),
            Ok(()),
            "a group may change its mind"
        );
    }

    #[test]
    fn reading_stops_when_the_group_is_too_large() {
        let group = labels(&[("job", "j".repeat(50_000).as_str())]);
        let read = |body: &str| families(ExpositionFormat::Text, body.as_bytes(), &group);
        let lines =
            |name: &str| (0..1000).map(|at| format!("{name}{{a=\"{at}\"}} 1\n")).collect::<Vec<_>>().concat();
        let reason = "refused: a group of at least 150057 bytes, at most 131072 are kept";
        assert_eq!(read(&lines("up")).unwrap_err().to_string(), reason);
        let help = format!("# HELP up {}\nup 1\n", "h".repeat(40_000));
        assert_eq!(
            read(&help).unwrap_err().to_string(),
            "refused: a group of 140018 bytes, at most 131072 are kept"
        );
        // What is not kept does not count.
        assert_eq!(read(&lines(PUSH_TIME)), Ok(Ok(BTreeMap::new())));
    }

    #[test]
    fn a_group_has_no_more_labels_than_a_series() {
        let group: GroupLabels =
            (0..=GROUP_LABELS_MAX).map(|at| (format!("a{at}"), "x".to_owned())).collect();
        let reason = "the path has 1025 labels, more than the 1024 allowed";
        assert_eq!(families(ExpositionFormat::Text, b"up 1\n", &group).unwrap_err().to_string(), reason);
    }
}
