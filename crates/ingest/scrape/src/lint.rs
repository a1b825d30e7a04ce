//! Checks an exposition for bad practices (client_golang `prometheus/testutil/promlint`).

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt::Write;

use model::labels::METRIC_NAME;
use model::{LabelSet, MetricType};

use crate::{ExpositionEntry, ExpositionFormat, ExpositionParser, HistogramForm, ParseError};

/// Units that need no conversion, and others with what should be used in their place.
const UNITS: [(&str, &str); 25] = [
    ("amperes", "amperes"),
    ("bits", "bytes"),
    ("bytes", "bytes"),
    ("calories", "joules"),
    ("celsius", "celsius"),
    ("days", "seconds"),
    ("fahrenheit", "celsius"),
    ("grams", "grams"),
    ("hours", "seconds"),
    ("inches", "meters"),
    ("joules", "joules"),
    ("kelvin", "kelvin"),
    ("kelvins", "kelvin"),
    ("meters", "meters"),
    ("metres", "metres"),
    ("miles", "meters"),
    ("minutes", "seconds"),
    ("moles", "moles"),
    ("ounces", "grams"),
    ("pounds", "grams"),
    ("rankine", "celsius"),
    ("seconds", "seconds"),
    ("volts", "volts"),
    ("weeks", "seconds"),
    ("yards", "meters"),
];
const PREFIXES: [&str; 18] = [
    "pico", "nano", "micro", "milli", "centi", "deci", "deca", "hecto", "kilo", "kibi", "mega", "mibi",
    "giga", "gibi", "tera", "tebi", "peta", "pebi",
];
const ABBREVIATIONS: [&str; 14] =
    ["s", "ms", "us", "ns", "sec", "b", "kb", "mb", "gb", "tb", "pb", "m", "h", "d"];

/// The families of an exposition, by name.
#[derive(Debug, Default)]
pub struct LintedExposition(BTreeMap<String, LintFamily>);

#[derive(Debug, Default)]
struct LintFamily {
    metric_type: Option<MetricType>,
    has_help: bool,
    label_names: BTreeSet<String>,
    /// Labels of its series, to see repetitions.
    series: HashSet<LabelSet>,
    is_repeated: bool,
}

/// A metric's name and what is wrong with it.
pub type LintProblem = (String, String);

impl LintedExposition {
    /// Reads the classic text format.
    ///
    /// # Errors
    /// [`ParseError`] for the first malformed line.
    pub fn read(body: &[u8]) -> Result<Self, ParseError> {
        let mut families: BTreeMap<String, LintFamily> = BTreeMap::new();
        let mut parser = ExpositionParser::new(ExpositionFormat::Text, HistogramForm::Classic, body);
        while let Some(entry) = parser.next_entry()? {
            match entry {
                ExpositionEntry::Type { family, metric_type } => {
                    families.entry(family.to_owned()).or_default().metric_type = Some(metric_type);
                }
                ExpositionEntry::Help { family, help } => {
                    families.entry(family.to_owned()).or_default().has_help = !help.is_empty();
                }
                ExpositionEntry::Sample(_) => {
                    let labels = parser.labels()?.build();
                    let name = family_of(labels.metric_name(), &families).to_owned();
                    let family = families.entry(name).or_default();
                    family.label_names.extend(labels.iter().map(|(name, _)| name.to_owned()));
                    family.is_repeated |= !family.series.insert(labels);
                }
                ExpositionEntry::Comment | ExpositionEntry::Unit { .. } => {}
            }
        }
        families.retain(|_, family| !family.series.is_empty());
        Ok(Self(families))
    }

    /// Returns all problems, by name.
    pub fn problems(&self) -> Vec<LintProblem> {
        let reported = self.0.iter().flat_map(|(name, family)| {
            let mut problems = Vec::new();
            family.check(name, &mut problems);
            problems.into_iter().map(|problem| (name.clone(), problem))
        });
        let mut problems: Vec<LintProblem> = reported.collect();
        problems.sort();
        problems
    }

    /// Prints how many series each family has, the largest first.
    pub fn cardinality(&self) -> String {
        let mut families: Vec<(&str, usize)> =
            self.0.iter().map(|(name, family)| (name.as_str(), family.series.len())).collect();
        families.sort_by_key(|(_, series)| std::cmp::Reverse(*series));
        let total: usize = families.iter().map(|(_, series)| series).sum();
        let width = families.iter().map(|(name, _)| name.len()).max().unwrap_or(0).max("Metric".len()) + 4;
        let mut text = format!("{:<width$}{:<15}Percentage    \n", "Metric", "Cardinality");
        for (name, series) in families {
            let share = 100.0 * series as f64 / total as f64;
            writeln!(text, "{name:<width$}{series:<15}{:<14}", format!("{share:.2}%"))
                .expect("a string takes everything");
        }
        writeln!(text, "{:<width$}{total:<15}{:<14}", "Total", "100%").expect("a string takes everything");
        text
    }
}

/// Returns the family that a series belongs to: its own name, or that of a histogram or summary it is a part of.
fn family_of<'a>(name: &'a str, families: &BTreeMap<String, LintFamily>) -> &'a str {
    let has_type = |family: &str, wanted: &[MetricType]| {
        let known = families.get(family).and_then(|family| family.metric_type);
        known.is_some_and(|known| wanted.contains(&known))
    };
    let both = [MetricType::Histogram, MetricType::Summary];
    let histogram = [MetricType::Histogram];
    for (suffix, wanted) in [("_count", &both[..]), ("_sum", &both), ("_bucket", &histogram)] {
        if let Some(family) = name.strip_suffix(suffix)
            && has_type(family, wanted)
        {
            return family;
        }
    }
    name
}

impl LintFamily {
    fn check(&self, name: &str, problems: &mut Vec<String>) {
        let mut complain = |is_wrong: bool, problem: &str| {
            if is_wrong {
                problems.push(problem.to_owned());
            }
        };
        complain(!self.has_help, "no help text");
        complain(self.is_repeated, "metric not unique");
        complain(name.contains(':'), "metric names should not contain ':'");
        complain(is_camel_case(name), "metric names should be written in 'snake_case' not 'camelCase'");
        complain(
            self.label_names.iter().any(|label| label != METRIC_NAME && is_camel_case(label)),
            "label names should be written in 'snake_case' not 'camelCase'",
        );
        let lower = name.to_lowercase();
        complain(
            ABBREVIATIONS.iter().any(|unit| has_word(&lower, unit)),
            "metric names should not contain abbreviated units",
        );
        if let Some((unit, base)) = name.split('_').find_map(unit_of).filter(|(unit, base)| unit != base) {
            complain(true, &format!("use base unit {base:?} instead of {unit:?}"));
        }
        if let Some(metric_type) = self.metric_type.filter(|known| *known != MetricType::Unknown) {
            self.check_reserved(name, metric_type, complain);
        }
    }

    /// Checks suffixes and labels that belong to certain types.
    fn check_reserved(&self, name: &str, metric_type: MetricType, mut complain: impl FnMut(bool, &str)) {
        let is_counter = metric_type == MetricType::Counter;
        let is_histogram = metric_type == MetricType::Histogram;
        let is_summary = metric_type == MetricType::Summary;
        let word = metric_type.as_str();
        let problem = format!("metric name should not include type '{word}'");
        complain(has_word(&name.to_lowercase(), word), &problem);
        let ends = |suffix: &str| name.ends_with(suffix);
        let has_label = |label: &str| self.label_names.contains(label);
        complain(is_counter && !ends("_total"), "counter metrics should have \"_total\" suffix");
        complain(!is_counter && ends("_total"), "non-counter metrics should not have \"_total\" suffix");
        complain(
            !is_histogram && ends("_bucket"),
            "non-histogram metrics should not have \"_bucket\" suffix",
        );
        for suffix in ["_count", "_sum"] {
            let problem = format!("non-histogram and non-summary metrics should not have {suffix:?} suffix");
            complain(!is_histogram && !is_summary && ends(suffix), &problem);
        }
        complain(!is_histogram && has_label("le"), "non-histogram metrics should not have \"le\" label");
        complain(
            !is_summary && has_label("quantile"),
            "non-summary metrics should not have \"quantile\" label",
        );
    }
}

/// Returns whether a name contains a whole word after an underscore.
fn has_word(name: &str, word: &str) -> bool {
    name.contains(&format!("_{word}_")) || name.ends_with(&format!("_{word}"))
}

fn is_camel_case(name: &str) -> bool {
    name.as_bytes().windows(2).any(|pair| pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase())
}

/// Returns a word and its base unit, if it is a unit.
fn unit_of(word: &str) -> Option<(&str, &'static str)> {
    let base = |word: &str| UNITS.iter().find(|(unit, _)| *unit == word).map(|(_, base)| *base);
    let prefixed = || PREFIXES.iter().find_map(|prefix| base(word.strip_prefix(prefix)?));
    Some((word, base(word).or_else(prefixed)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(text: &str) -> Vec<String> {
        let exposition = LintedExposition::read(text.as_bytes()).expect("valid");
        exposition.problems().into_iter().map(|(metric, problem)| format!("{metric} {problem}")).collect()
    }

    /// The expected messages are those of promtool 3.5.
    #[test]
    fn complains_like_promtool() {
        let text = "# HELP a_ms x\n# TYPE a_ms counter\na_ms{leX=\"1\",le=\"2\"} 1\n# TYPE b_gauge_total gauge\n\
                    b_gauge_total 3\ncamelCase:x 1\nd_kilobytes_minutes 2\n# TYPE h histogram\nh_bucket{le=\"1\"} 1\n\
                    h_bucket{le=\"+Inf\"} 1\nh_sum 1\nh_count 1\n# HELP s x\n# TYPE s summary\ns{quantile=\"0.5\"} 1\n\
                    s_sum 1\ns_count 1\n# TYPE q_count gauge\nq_count{quantile=\"1\"} 1\n";
        let expected = [
            "a_ms counter metrics should have \"_total\" suffix",
            "a_ms label names should be written in 'snake_case' not 'camelCase'",
            "a_ms metric names should not contain abbreviated units",
            "a_ms non-histogram metrics should not have \"le\" label",
            "b_gauge_total metric name should not include type 'gauge'",
            "b_gauge_total no help text",
            "b_gauge_total non-counter metrics should not have \"_total\" suffix",
            "camelCase:x metric names should be written in 'snake_case' not 'camelCase'",
            "camelCase:x metric names should not contain ':'",
            "camelCase:x no help text",
            "d_kilobytes_minutes no help text",
            "d_kilobytes_minutes use base unit \"bytes\" instead of \"kilobytes\"",
            "h no help text",
            "q_count no help text",
            "q_count non-histogram and non-summary metrics should not have \"_count\" suffix",
            "q_count non-summary metrics should not have \"quantile\" label",
        ];
        assert_eq!(problems(text), expected);
        assert_eq!(problems("a 1\nb 2\na 3\n"), ["a metric not unique", "a no help text", "b no help text"]);
    }

    #[test]
    fn counts_series_of_families() {
        let text = "# HELP a x\na{b=\"1\"} 1\na{b=\"2\"} 1\na{b=\"3\"} 1\n# HELP longer x\nlonger 1\n";
        let exposition = LintedExposition::read(text.as_bytes()).expect("valid");
        let expected = "Metric    Cardinality    Percentage    \n\
                        a         3              75.00%        \n\
                        longer    1              25.00%        \n\
                        Total     4              100%          \n";
        assert_eq!(exposition.cardinality(), expected);
    }
}
