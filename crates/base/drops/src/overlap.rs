//! Compares a selector with the selector of an entry. In doubt, the two share series.

use model::Matcher;
use model::labels::METRIC_NAME;

use crate::is_protected;

/// How far a selector is about the series of an entry, the least first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Overlap {
    /// It could match some of them.
    Possible,
    /// It names the entry's metric, but not the other labels by which the entry chooses.
    SameMetric,
    /// It names all by which the entry chooses.
    Asked,
}

/// Returns how a selector relates to an entry; `None` if no series that can be dropped matches both.
pub fn find_overlap(selector: &[Matcher], entry: &[Matcher]) -> Option<Overlap> {
    let is_spared = list_names(selector).is_some_and(|names| names.into_iter().all(is_protected));
    if is_spared || !may_share_series(selector, entry) {
        return None;
    }
    let chooses = || entry.iter().filter(|matcher| is_specific(matcher));
    let is_named = |own: &Matcher| selector.iter().any(|asking| spells_out(asking, own));
    Some(if chooses().all(is_named) {
        Overlap::Asked
    } else if chooses().any(|own| *own.name == *METRIC_NAME && is_named(own)) {
        Overlap::SameMetric
    } else {
        Overlap::Possible
    })
}

/// Returns whether a series could match two selectors.
pub fn may_share_series(one: &[Matcher], other: &[Matcher]) -> bool {
    let all = || one.iter().chain(other);
    all().filter(|matcher| !matcher.is_negative()).all(|matcher| {
        let mut of_label = all().filter(|rival| rival.name == matcher.name);
        match matcher.literal_values() {
            Some(values) => values.iter().any(|value| of_label.clone().all(|rival| rival.matches(value))),
            None => of_label.all(|rival| !excludes(rival, matcher)),
        }
    })
}

/// Returns whether a selector says which metrics it reads, by their names or by a pattern.
pub fn names_metrics(selector: &[Matcher]) -> bool {
    selector.iter().any(|matcher| *matcher.name == *METRIC_NAME && is_specific(matcher))
}

/// Returns the metrics of a selector, if it lists them.
pub(crate) fn list_names(selector: &[Matcher]) -> Option<Vec<&str>> {
    let naming = selector.iter().filter(|matcher| *matcher.name == *METRIC_NAME && !matcher.is_negative());
    naming.filter_map(Matcher::literal_values).next()
}

/// Returns whether a matcher asks for certain values. Grafana's "All" does not.
fn is_specific(matcher: &Matcher) -> bool {
    !matcher.is_negative() && (matcher.value.is_empty() || matcher.matches_present().is_none())
}

/// Returns whether two matchers are known to ask for one value.
fn spells_out(asking: &Matcher, own: &Matcher) -> bool {
    let lists_value_of = |listing: &Matcher, other: &Matcher| {
        listing.literal_values().is_some_and(|values| values.iter().any(|value| other.matches(value)))
    };
    asking.name == own.name
        && is_specific(asking)
        && (asking == own || lists_value_of(asking, own) || lists_value_of(own, asking))
}

/// Returns whether a matcher is known to refuse all values of a pattern.
fn excludes(rival: &Matcher, pattern: &Matcher) -> bool {
    if rival.is_negative() {
        return rival.op == model::MatchOp::NotRegex && rival.value == pattern.value;
    }
    let prefixes = [rival.literal_prefix(), pattern.literal_prefix()];
    !prefixes[0].starts_with(prefixes[1]) && !prefixes[1].starts_with(prefixes[0])
}

#[cfg(test)]
pub(crate) mod tests {
    use model::MatchOp;

    use super::Overlap::{Asked, Possible, SameMetric};
    use super::*;

    /// Reads matchers without quotes, such as `queue namespace=~a|b`. A word alone is a metric.
    pub(crate) fn parse(text: &str) -> Vec<Matcher> {
        let parse_one = |word: &str| {
            for op in [MatchOp::Regex, MatchOp::NotRegex, MatchOp::NotEqual, MatchOp::Equal] {
                if let Some((name, value)) = word.split_once(op.as_str()) {
                    return Matcher::new(op, name, value).expect("a valid pattern");
                }
            }
            Matcher::equal(METRIC_NAME, word)
        };
        text.split(' ').map(parse_one).collect()
    }

    #[test]
    fn a_selector_asks_for_what_it_spells_out() {
        for (selector, entry, expected) in [
            ("queue", "queue", Some(Asked)),
            ("queue job=a", "queue", Some(Asked)),
            ("other", "queue", None),
            ("queue ns=shop", "queue ns=shop", Some(Asked)),
            ("queue ns=~shop|bank", "queue ns=shop", Some(Asked)),
            ("queue ns=bank", "queue ns=shop", None),
            ("queue ns!=shop", "queue ns=shop", None),
            ("queue", "queue ns=shop", Some(SameMetric)),
            ("queue ns=~.*", "queue ns=shop", Some(SameMetric)),
            ("queue", "queue le!=+Inf", Some(Asked)),
            ("queue le=+Inf", "queue le!=+Inf", None),
            ("queue", "ns=shop", Some(Possible)),
            ("queue ns=shop", "ns=shop", Some(Asked)),
            ("job=a", "queue", Some(Possible)),
            ("__name__=~.+", "queue", Some(Possible)),
            ("go_threads", "__name__=~go_.*", Some(Asked)),
            ("__name__=~go_.*", "go_threads", Some(Asked)),
            ("__name__=~go_.*", "__name__=~node_.*", None),
            ("queue pod=~web-.*", "pod=~.*-canary", Some(Possible)),
            ("queue pod!~.*-canary", "pod=~.*-canary", None),
            ("up ns=shop", "ns=shop", None),
            ("norn_build_info", "__name__=~.*_info", None),
        ] {
            assert_eq!(find_overlap(&parse(selector), &parse(entry)), expected, "{selector} and {entry}");
        }
    }
}
