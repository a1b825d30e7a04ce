//! The differences that are meant to be, each with its reason. Everything else is a fault.

use std::collections::{BTreeMap, BTreeSet};

use futures::executor::block_on;
use model::TimestampMs;
use promql::{Engine, EngineConfig, ParserOptions, QueryOptions};

use super::response::{QueryCase, QueryResponse, ResponseVerdict};

/// A reason why two responses may differ.
pub(super) struct AllowedDifference {
    /// What is different, and why that is no fault.
    pub(super) reason: &'static str,
    /// Returns whether it explains all that is different: our response first.
    pub(super) covers: fn(&QueryCase, &QueryResponse, &QueryResponse) -> bool,
}

const DUPLICATES: AllowedDifference = AllowedDifference {
    reason: "which of several duplicate series of a match group are named is not specified",
    covers: |_, ours, theirs| {
        let head = "found duplicate series for the match group";
        ours.error.starts_with(head) && theirs.error.starts_with(head)
    },
};

const TWO_ERRORS: AllowedDifference = AllowedDifference {
    reason: "of two faults in one query, that of label_replace() or label_join() is told before its operand's",
    covers: |_, ours, theirs| ours.status == 422 && theirs.error.contains(" in label_"),
};

const MANY_NOTES: AllowedDifference = AllowedDifference {
    reason: "which ten of many notes are shown is not specified",
    covers: |case, ours, theirs| {
        let mut ours = ours.clone();
        let mut theirs = theirs.clone();
        forget_many(&mut ours.warnings, &mut theirs.warnings);
        forget_many(&mut ours.infos, &mut theirs.infos);
        same(&ours, &theirs, case)
    },
};

const UNREAD_DUPLICATES: AllowedDifference = AllowedDifference {
    reason: "a narrowed join does not read duplicates that have no partner",
    covers: |case, ours, theirs| {
        let texts =
            ["found duplicate series for the match group", "multiple matches for labels", "same labelset"];
        texts.iter().any(|text| theirs.error.contains(text))
            && [200, 422].contains(&ours.status)
            && is_narrowed(case)
    },
};

const UNREAD_NOTES: AllowedDifference = AllowedDifference {
    reason: "a narrowed join has no notes about series that it does not read",
    covers: |case, ours, theirs| {
        let subjects = |response: &QueryResponse| -> BTreeSet<String> {
            let notes = response.warnings.iter().chain(&response.infos);
            notes.filter_map(|note| without_metric(note).split(" (").next().map(str::to_owned)).collect()
        };
        let with_our_notes =
            QueryResponse { warnings: ours.warnings.clone(), infos: ours.infos.clone(), ..theirs.clone() };
        subjects(ours).is_subset(&subjects(theirs)) && same(ours, &with_our_notes, case) && is_narrowed(case)
    },
};

/// Reasons of many clusters beside one Norn.
pub(super) const CLUSTERS: &[AllowedDifference] = &[
    DUPLICATES,
    AllowedDifference {
        reason: "a query with equal label sets and another fault may report either",
        covers: |_, ours, theirs| {
            let has_equal_sets =
                ours.error.contains("same labelset") || theirs.error.contains("same labelset");
            has_equal_sets && ours.status == 422 && theirs.status == 422
        },
    },
    MANY_NOTES,
    AllowedDifference {
        reason: "clusters with the same external labels are warned of",
        covers: |case, ours, theirs| {
            let mut ours = ours.clone();
            ours.warnings.retain(|text| !text.contains("have the same external labels"));
            same(&ours, theirs, case)
        },
    },
];

/// Reasons of a tenant beside a Norn of its own.
pub(super) const TENANTS: &[AllowedDifference] = &[AllowedDifference {
    reason: "a cluster that knows no tenants sends samples, with a warning",
    covers: |case, ours, theirs| {
        let mut ours = ours.clone();
        ours.warnings.retain(|text| !text.contains("so it sent samples"));
        same(&ours, theirs, case) || CLUSTERS.iter().any(|allowed| (allowed.covers)(case, &ours, theirs))
    },
}];

/// Reasons beside a Prometheus 3.16.
pub(super) const NEWEST: &[AllowedDifference] = &[
    UNREAD_DUPLICATES,
    UNREAD_NOTES,
    DUPLICATES,
    TWO_ERRORS,
    AllowedDifference {
        reason: "of two faults in one query, a misplaced smoothed or anchored may be told instead of the other",
        covers: |case, ours, theirs| {
            let function = ours.error.split_once(" - not with ").map(|(_, function)| function.trim());
            ours.status == 422
                && theirs.status == 422
                && function.is_some_and(|name| case.query.contains(name) && !theirs.error.contains(name))
        },
    },
    AllowedDifference {
        reason: "of samples whose types do not fit an operator, Prometheus tells the last ones of a step alone",
        covers: |case, ours, theirs| {
            let mut ours = ours.clone();
            ours.infos
                .retain(|text| theirs.infos.contains(text) || !text.contains("incompatible sample types"));
            same(&ours, theirs, case)
        },
    },
    AllowedDifference {
        reason: "Prometheus's order by a label contradicts itself where a series lacks it",
        covers: |case, ours, theirs| {
            let is_lacking = |name: &&str| {
                let lacks = |(labels, _): &(BTreeMap<String, String>, _)| !labels.contains_key(*name);
                case.query.contains(&format!(", \"{name}\"")) && ours.series.iter().any(lacks)
            };
            case.query.starts_with("sort_by_label")
                && ["kind", "job", "instance", "le"].iter().any(is_lacking)
                && ours.compare(theirs, case) == ResponseVerdict::Different(vec!["order"])
        },
    },
    AllowedDifference {
        reason: "the last digit of a power is not the same in Go, in notes neither",
        covers: |case, ours, theirs| {
            let mut ours = ours.clone();
            let mut theirs = theirs.clone();
            for warnings in [&mut ours.warnings, &mut theirs.warnings] {
                *warnings = warnings.iter().map(|text| with_fewer_digits(text)).collect();
            }
            case.query.contains('^') && same(&ours, &theirs, case)
        },
    },
    MANY_NOTES,
    AllowedDifference {
        reason: "of a strategy that changes, Norn warns at steps without samples, too",
        covers: |case, ours, theirs| {
            let mut ours = ours.clone();
            let mut theirs = theirs.clone();
            let is_other = |text: &String| {
                !text.contains("strategy should be 0, 1, or 2")
                    && !text.ends_with("warning annotations omitted")
            };
            ours.warnings.retain(is_other);
            theirs.warnings.retain(is_other);
            case.query.contains("integral(") && same(&ours, &theirs, case)
        },
    },
    AllowedDifference {
        reason: "Prometheus counts raised buckets again at each step of what stands around histogram_quantile()",
        covers: |case, ours, theirs| {
            let mut ours = ours.clone();
            let mut theirs = theirs.clone();
            for infos in [&mut ours.infos, &mut theirs.infos] {
                *infos = infos.iter().map(|text| without_sample_count(text)).collect();
            }
            same(&ours, &theirs, case)
        },
    },
    AllowedDifference {
        reason: "Prometheus gives a histogram the empty buckets of its neighbours in a chunk, which show when they become NaN",
        covers: |case, ours, theirs| {
            let mut ours = ours.clone();
            let mut theirs = theirs.clone();
            remove_nan_buckets(&mut ours);
            remove_nan_buckets(&mut theirs);
            same(&ours, &theirs, case)
        },
    },
];

/// Reasons beside a Prometheus 3.5.
pub(super) const OLDER: &[AllowedDifference] = &[
    UNREAD_DUPLICATES,
    UNREAD_NOTES,
    AllowedDifference {
        reason: "after 3.5, sorting in a range query is warned of",
        covers: |case, ours, theirs| {
            let mut ours = ours.clone();
            ours.warnings.retain(|text| !text.starts_with("PromQL warning: sort is ineffective"));
            same(&ours, theirs, case)
        },
    },
    AllowedDifference {
        reason: "after 3.5, the two series that share a match group are named in the order of their labels",
        covers: |case, ours, theirs| {
            let mut theirs = theirs.clone();
            theirs.error = in_order(&theirs.error).unwrap_or_default();
            same(ours, &theirs, case)
        },
    },
    AllowedDifference {
        reason: "after 3.5, notes name a metric only where it has a name, of buckets only when names are removed late",
        covers: |case, ours, theirs| {
            let mut ours = ours.clone();
            let mut theirs = theirs.clone();
            for texts in [&mut ours.warnings, &mut ours.infos, &mut theirs.warnings, &mut theirs.infos] {
                *texts = texts.iter().map(|text| without_metric(&monotonicity(text))).collect();
            }
            same(&ours, &theirs, case)
        },
    },
    AllowedDifference {
        reason: "after 3.5, it is told which buckets were raised, of which metric only when names are removed late",
        covers: |case, ours, theirs| {
            let mut ours = ours.clone();
            let mut theirs = theirs.clone();
            ours.infos = ours.infos.iter().map(|text| monotonicity(text)).collect();
            theirs.infos = theirs.infos.iter().map(|text| monotonicity(text)).collect();
            same(&ours, &theirs, case)
        },
    },
    TWO_ERRORS,
    AllowedDifference {
        reason: "after 3.5, one NaN makes the median absolute deviation NaN",
        covers: |case, ours, theirs| {
            case.query.contains("mad_over_time(") && has_nan(ours) && !has_errors(ours, theirs)
        },
    },
    AllowedDifference {
        reason: "after 3.5, a quantile that falls on a sample is that sample, and not NaN if the next one is infinite",
        covers: |case, ours, theirs| {
            let has_quantile = ["quantile(", "quantile by", "quantile without", "quantile_over_time("]
                .iter()
                .any(|text| case.query.replace("histogram_quantile", "").contains(text));
            has_quantile && has_nan(theirs) && same(&with_nan_of(ours, theirs), theirs, case)
        },
    },
    AllowedDifference {
        reason: "after 3.5, the fraction of a classic histogram from within its first bucket is a number",
        covers: |case, ours, theirs| {
            case.query.contains("histogram_fraction(") && has_nan(theirs) && !has_errors(ours, theirs)
        },
    },
    AllowedDifference {
        reason: "info() was defined anew after 3.5: data matchers, and series that are info series",
        covers: |case, ours, theirs| case.query.contains("info(") && !has_errors(ours, theirs),
    },
    AllowedDifference {
        reason: "after 3.5, matches are counted before a comparison filters them",
        covers: |case, ours, theirs| {
            let compares = ["==", "!=", "<", ">"].iter().any(|op| case.query.contains(op));
            compares && theirs.status == 200 && ours.error.starts_with("multiple matches for labels: ")
        },
    },
    DUPLICATES,
    AllowedDifference {
        reason: "a label in both ON and GROUP is found, the place depends on parentheses that are long closed",
        covers: |_, ours, theirs| {
            let text = "must not occur in ON and GROUP clause at once";
            ours.error.ends_with(text) && theirs.error.ends_with(text)
        },
    },
    AllowedDifference {
        reason: "after 3.5, durations are read differently, so what is wrong with them is said differently",
        covers: |case, ours, theirs| {
            let report = |response: &QueryResponse| {
                response.error.contains("duration") || response.error.contains("colon")
            };
            let has_durations = case.query.contains(['[', '@']) || case.query.contains("offset");
            let refused = theirs.status == 200 || is_parse_error(theirs);
            has_durations && is_parse_error(ours) && refused && (report(ours) || report(theirs))
        },
    },
    AllowedDifference {
        reason: "after 3.5, the bytes of a duration that is not positive are not told",
        covers: |_, ours, theirs| {
            let text = "duration must be greater than 0";
            ours.status == 400
                && theirs.status == 400
                && ours.error.ends_with(text)
                && theirs.error.ends_with(text)
        },
    },
    AllowedDifference {
        reason: "after 3.5, start and end are keywords, and keywords are named in errors",
        covers: |_, ours, theirs| {
            let named = theirs.error.replace("\"start\"", "<start>").replace("\"end\"", "<end>");
            is_parse_error(ours) && (ours.error == named || theirs.error.contains("<Item "))
        },
    },
];

/// Returns whether Norn selects fewer series than a query names.
fn is_narrowed(case: &QueryCase) -> bool {
    let engine = Engine::new(EngineConfig { parser: ParserOptions::everything(), ..EngineConfig::default() });
    let selects = |selects_as_written| {
        let options = QueryOptions { selects_as_written, ..QueryOptions::default() };
        let explained = block_on(engine.explain_instant(&case.query, TimestampMs::ZERO, &options));
        explained.ok().map(|explained| explained.selects)
    };
    selects(true) != selects(false)
}

/// Returns a note without the metric that it names.
fn without_metric(text: &str) -> String {
    let named = || {
        let (before, name) = text.split_once(" for metric name \"")?;
        Some(format!("{before}{}", name.split_once('"')?.1))
    };
    named().unwrap_or_else(|| text.to_owned())
}

/// Returns a note with ten digits of the number that was got.
fn with_fewer_digits(text: &str) -> String {
    let shortened = || {
        let (before, rest) = text.split_once(", got ")?;
        let (number, after) = rest.split_once(' ')?;
        Some(format!("{before}, got {:.9e} {after}", number.parse::<f64>().ok()?))
    };
    shortened().unwrap_or_else(|| text.to_owned())
}

/// Returns a note without the number of samples that it tells.
fn without_sample_count(text: &str) -> String {
    let counted = || {
        let (before, rest) = text.split_once(", over ")?;
        Some(format!("{before}{}", rest.split_once(" samples")?.1))
    };
    counted().unwrap_or_else(|| text.to_owned())
}

/// Empties the notes of both when both had too many, and equally many.
fn forget_many(ours: &mut BTreeSet<String>, theirs: &mut BTreeSet<String>) {
    let omitted =
        |notes: &BTreeSet<String>| notes.iter().find(|note| note.ends_with(" annotations omitted")).cloned();
    if omitted(ours).is_some() && omitted(ours) == omitted(theirs) {
        ours.clear();
        theirs.clear();
    }
}

/// Removes the buckets of histograms that count NaN. Each has four numbers, after count and sum.
fn remove_nan_buckets(response: &mut QueryResponse) {
    for (_, value) in response.series.iter_mut().flat_map(|(_, points)| points) {
        if value.len() > 2 {
            let buckets = value.split_off(2);
            value.extend(buckets.chunks(4).filter(|bucket| bucket[3] != "NaN").flatten().cloned());
        }
    }
}

/// Returns our response with NaN wherever theirs has it.
fn with_nan_of(ours: &QueryResponse, theirs: &QueryResponse) -> QueryResponse {
    let theirs = theirs.by_labels();
    let mut ours = ours.clone();
    for (labels, points) in &mut ours.series {
        let Some(their_points) = theirs.get(&*labels) else { continue };
        for (time, value) in points {
            if their_points
                .iter()
                .any(|(their_time, their_value)| their_time == time && their_value == &["NaN"])
            {
                *value = vec!["NaN".to_owned()];
            }
        }
    }
    ours
}

fn has_nan(response: &QueryResponse) -> bool {
    response.series.iter().any(|(_, points)| points.iter().any(|(_, value)| value == &["NaN"]))
}

fn has_errors(ours: &QueryResponse, theirs: &QueryResponse) -> bool {
    ours.status != 200 || theirs.status != 200
}

fn is_parse_error(response: &QueryResponse) -> bool {
    response.error.contains(": parse error: ")
}

fn same(ours: &QueryResponse, theirs: &QueryResponse, case: &QueryCase) -> bool {
    !matches!(ours.compare(theirs, case), ResponseVerdict::Different(_))
}

/// Puts the two label sets of an error into order.
fn in_order(error: &str) -> Option<String> {
    let (head, rest) = error.split_once("operation: [{")?;
    let (pair, tail) = rest.split_once("}];")?;
    let (first, second) = pair.split_once("}, {")?;
    let (first, second) = (first.min(second), first.max(second));
    Some(format!("{head}operation: [{{{first}}}, {{{second}}}];{tail}"))
}

/// Removes from a note that counts were raised: of which metric, in which buckets, by how much and when.
fn monotonicity(text: &str) -> String {
    let location = text.rsplit_once(" (").map_or("", |(_, location)| location);
    match text.split_once("for monotonicity (see ") {
        Some((head, _)) => format!("{head}for monotonicity ({location}"),
        None => text.to_owned(),
    }
}
