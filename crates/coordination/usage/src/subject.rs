//! What a selector reads, as far as metric names go.

use model::labels::METRIC_NAME;
use model::{MatchOp, Matcher};
use serde::{Deserialize, Serialize};

use crate::{TEXT_BYTES_MAX, cut};

/// Patterns that say nothing about the name. One look at all series must not make every metric count as read.
const ANY_NAME: [&str; 2] = [".*", ".+"];

/// The metrics that a selector reads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReadSubject {
    /// One metric.
    Name(String),
    /// The metrics whose names match a regular expression.
    Pattern(String),
    /// The text of a selector that names no metric, or one that is too long to keep.
    Selector(String),
}

impl ReadSubject {
    /// Returns what a selector reads. Of several conditions on the name only one counts, which errs towards "read".
    pub(crate) fn from_selector(selector: &[Matcher]) -> Vec<Self> {
        let is_naming = |matcher: &&Matcher| {
            *matcher.name == *METRIC_NAME
                && !matcher.is_negative()
                && (matcher.op == MatchOp::Equal || !ANY_NAME.contains(&&*matcher.value))
        };
        let fits = |text: &&str| text.len() <= TEXT_BYTES_MAX;
        if let Some(naming) = selector.iter().find(is_naming) {
            if let Some(names) = naming.literal_values().filter(|names| names.iter().all(fits)) {
                return names.into_iter().map(|name| Self::Name(name.to_owned())).collect();
            }
            if fits(&&*naming.value) {
                return vec![Self::Pattern(naming.value.to_string())];
            }
        }
        let matchers: Vec<String> = selector.iter().map(Matcher::to_string).collect();
        vec![Self::Selector(cut(&format!("{{{}}}", matchers.join(", "))).to_owned())]
    }

    /// Returns the name, pattern or selector.
    pub fn text(&self) -> &str {
        let (Self::Name(text) | Self::Pattern(text) | Self::Selector(text)) = self;
        text
    }
}

#[cfg(test)]
mod tests {
    use super::ReadSubject::{Name, Pattern, Selector};
    use super::*;

    #[test]
    fn selectors_name_metrics_or_are_kept_apart() {
        let of = |op, value: &str| {
            ReadSubject::from_selector(&[
                Matcher::equal("job", "a"),
                Matcher::new(op, METRIC_NAME, value).expect("valid"),
            ])
        };
        assert_eq!(of(MatchOp::Equal, "up"), [Name("up".into())]);
        assert_eq!(of(MatchOp::Regex, "a|b"), [Name("a".into()), Name("b".into())]);
        assert_eq!(of(MatchOp::Regex, "go_.*"), [Pattern("go_.*".into())]);
        assert_eq!(of(MatchOp::Regex, ".+"), [Selector(r#"{job="a", __name__=~".+"}"#.into())]);
        assert_eq!(of(MatchOp::NotEqual, "up"), [Selector(r#"{job="a", __name__!="up"}"#.into())]);
        let long = of(MatchOp::Equal, &"é".repeat(TEXT_BYTES_MAX));
        assert!(matches!(&long[..], [Selector(text)] if text.len() <= TEXT_BYTES_MAX));
    }
}
