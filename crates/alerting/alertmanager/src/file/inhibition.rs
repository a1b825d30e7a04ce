//! `inhibit_rules`: alerts that suppress others.

use std::collections::BTreeMap;

use alertmanager_state::AlertMatcher;
use config::schema::{ConfigErrors, KeyPath, Section, SpannedText};
use config::section;

use super::{MatcherTexts, WrittenMatchers, label_names};

section! {
    /// One of `inhibit_rules`.
    InhibitKeys {
        name: SpannedText,
        source_match: BTreeMap<String, SpannedText>,
        source_match_re: BTreeMap<String, SpannedText>,
        source_matchers: MatcherTexts,
        target_match: BTreeMap<String, SpannedText>,
        target_match_re: BTreeMap<String, SpannedText>,
        target_matchers: MatcherTexts,
        equal: Vec<SpannedText>,
    }
}

/// While an alert matches `source`, notifications for alerts that match `target` are suppressed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InhibitRule {
    /// Which alerts hide others.
    pub source: Vec<AlertMatcher>,
    /// Which alerts are hidden.
    pub target: Vec<AlertMatcher>,
    /// Labels that both must have with the same value, or both not have.
    pub equal: Vec<String>,
}

pub(super) fn build_all(
    raw: Option<Vec<Option<InhibitKeys>>>,
    errors: &mut ConfigErrors,
) -> Vec<InhibitRule> {
    let section = KeyPath::root().key("inhibit_rules");
    let items = errors.items(&section, raw, "inhibition rule");
    items.into_iter().map(|(path, raw)| build(raw, &path, errors)).collect()
}

fn build(raw: InhibitKeys, path: &KeyPath, errors: &mut ConfigErrors) -> InhibitRule {
    raw.report(path, errors);
    let source = WrittenMatchers {
        equal: raw.source_match,
        patterns: raw.source_match_re,
        texts: raw.source_matchers,
    };
    let target = WrittenMatchers {
        equal: raw.target_match,
        patterns: raw.target_match_re,
        texts: raw.target_matchers,
    };
    InhibitRule {
        source: source.build("source_", path, errors),
        target: target.build("target_", path, errors),
        equal: label_names(raw.equal.as_ref(), &path.key("equal"), errors),
    }
}
