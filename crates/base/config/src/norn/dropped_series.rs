//! `norn.dropped_series`: the series that scrapes and pushes leave out.
//!
//! Not here: parsing the selectors, which needs PromQL.

use super::text;
use crate::check::{ConfigErrors, KeyPath, SpannedText};
use crate::schema::Section;
use crate::section;

section! {
    /// One of `norn.dropped_series`.
    DroppedSeriesKeys { r#match: SpannedText, reason: SpannedText, preview: bool, }
}

/// The maximum number of entries.
pub const DROPPED_SERIES_MAX: usize = 5000;
/// The most that all selectors and reasons may take. A cluster announces them to its hubs, which pass on those of all their clusters.
const TEXT_BYTES_MAX: usize = 512 << 10;

/// One entry of the list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DroppedSeries {
    /// A series selector, not parsed yet.
    pub selector: String,
    /// Why its series are dropped.
    pub reason: String,
    /// Whether its series are kept, and only their readers are warned.
    pub is_preview: bool,
}

pub(super) fn build(
    raw: Vec<Option<DroppedSeriesKeys>>,
    path: &KeyPath,
    errors: &mut ConfigErrors,
) -> Vec<DroppedSeries> {
    let items = errors.items(path, Some(raw), "entry");
    let entries: Vec<_> = items.into_iter().filter_map(|(path, raw)| entry(raw, &path, errors)).collect();
    let bytes: usize = entries.iter().map(|entry| entry.selector.len() + entry.reason.len()).sum();
    if entries.len() > DROPPED_SERIES_MAX || bytes > TEXT_BYTES_MAX {
        let limits = format!("expected at most {DROPPED_SERIES_MAX} with {TEXT_BYTES_MAX}");
        errors.add(
            path,
            format!("{} entries with {bytes} bytes, {limits}: join some by a pattern", entries.len()),
        );
    }
    entries
}

fn entry(raw: DroppedSeriesKeys, path: &KeyPath, errors: &mut ConfigErrors) -> Option<DroppedSeries> {
    raw.report(path, errors);
    let selector = text(raw.r#match);
    if selector.is_none() {
        errors.add(
            &path.key("match"),
            "missing: write a selector in quotes, like 'queue_depth{namespace=\"shop\"}'",
        );
    }
    let reason = text(raw.reason).map(|reason| reason.trim().to_owned()).filter(|reason| !reason.is_empty());
    if reason.is_none() {
        errors.add(&path.key("reason"), "missing: say why, for those who ask for these series");
    }
    Some(DroppedSeries { selector: selector?, reason: reason?, is_preview: raw.preview.unwrap_or(false) })
}
