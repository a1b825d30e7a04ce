//! Applies `norn.dropped_series` to pushed series. It reads single labels from the bytes that were sent, since decoding them all would
//! cost more than the rest of a push.

use drops::DropList;
use storage::{SeriesLabels, SeriesWrite};

use super::PointCounts;
use crate::remote_write::labels::visit_labels;

/// Removes the series that the list drops, and adds their points to `dropped`.
pub(super) fn remove_listed(list: &DropList, series: &mut Vec<SeriesWrite>, dropped: &mut PointCounts) {
    series.retain(|one| {
        let is_dropped = list.drops(|name| read_label(&one.labels, name));
        if is_dropped {
            dropped.add(one);
        }
        !is_dropped
    });
}

/// Returns the value of a label, and `""` if it is absent or invalid. The writer refuses invalid labels, and says why.
fn read_label<'a>(labels: &'a SeriesLabels, wanted: &str) -> &'a str {
    match labels {
        SeriesLabels::Set(labels) => labels.get(wanted),
        SeriesLabels::Sent(sent) => {
            let mut found = None;
            visit_labels(&sent.bytes, |(name, value), _| {
                found = (name == wanted.as_bytes()).then_some(value);
                found.is_none().then_some(())
            });
            found.and_then(|value| str::from_utf8(value).ok()).unwrap_or_default()
        }
    }
}
