//! `norn.storage.retention_rules`: how long the series of each selector are kept.
//!
//! Not here: parsing the selectors, which needs PromQL.

use super::text;
use crate::check::{ConfigErrors, KeyPath, SpannedText};
use crate::schema::Section;
use crate::section;

section! {
    /// One of `norn.storage.retention_rules`.
    RetentionRuleKeys { r#match: SpannedText, keep: SpannedText, }
}

/// The maximum number of rules: the catalogue has a count for each rule in each block.
const RULES_MAX: usize = 100;
/// The longest selector: all rules together are one entry of the control group's log.
const SELECTOR_BYTES_MAX: usize = 4096;

/// One retention rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetentionRuleConfig {
    /// A series selector, not parsed yet.
    pub selector: String,
    /// How long its series are kept; 0 for as long as their blocks.
    pub keep_ms: u64,
}

pub(super) fn build(
    raw: Option<Vec<Option<RetentionRuleKeys>>>,
    path: &KeyPath,
    errors: &mut ConfigErrors,
) -> Vec<RetentionRuleConfig> {
    let items = errors.items(path, raw, "retention rule");
    if items.len() > RULES_MAX {
        let advice = "join the selectors of rules with the same keep";
        errors.add(path, format!("{} rules, expected at most {RULES_MAX}: {advice}", items.len()));
    }
    items.into_iter().filter_map(|(path, raw)| rule(raw, &path, errors)).collect()
}

fn rule(raw: RetentionRuleKeys, path: &KeyPath, errors: &mut ConfigErrors) -> Option<RetentionRuleConfig> {
    raw.report(path, errors);
    let keep_ms = errors.duration(&path.key("keep"), raw.keep.as_ref());
    if text(raw.keep).is_none() {
        errors.add(&path.key("keep"), "missing: write how long the series are kept, like 30d");
    }
    let selector = text(raw.r#match);
    match selector.as_ref().map(String::len) {
        None => errors.add(&path.key("match"), "missing: write a selector in quotes, or '{}' for all series"),
        Some(bytes) if bytes > SELECTOR_BYTES_MAX => errors.add(
            &path.key("match"),
            format!("{bytes} bytes, expected at most {SELECTOR_BYTES_MAX}: split it into several rules"),
        ),
        Some(_) => {}
    }
    Some(RetentionRuleConfig { selector: selector?, keep_ms: keep_ms? })
}
