//! The labels of pushed series: passed on as bytes, and decoded only when the writer needs them.
//!
//! Most series are known to the writer by their bytes. When it asks for the labels, a set that cannot be stored
//! (no metric name, a label twice, invalid UTF-8) gets its reason, and the other series are kept. Labels come
//! sorted from well-behaved senders; others are sorted here. Empty values count as absent labels. The bytes are
//! those of remote write 1.0, whatever the request was.

use std::ops::Range;

use bytes::Bytes;
use model::LabelSet;
use model::exemplar::LABEL_CHARS_MAX;
use model::labels::METRIC_NAME;
use model::protobuf::{FieldError, FieldValue, MessageFields, read_label};
use storage::{InvalidLabels, SentLabels, SeriesLabels};

use super::decode::WriteError;

/// How many labels a series may have; a sender that sends more is broken.
const LABELS_MAX: usize = 1024;
/// Labels of an exemplar with more bytes have too many characters to be stored: a character takes at most four.
const EXEMPLAR_LABEL_BYTES_MAX: usize = 4 * LABEL_CHARS_MAX;
/// The field of a series that holds its labels.
pub(super) const LABELS: u32 = 1;

/// A label's name and value as sent.
pub(crate) type Pair<'a> = (&'a [u8], &'a [u8]);

/// Passes a run of label fields on.
pub(super) fn sent(bytes: Bytes) -> SeriesLabels {
    SeriesLabels::Sent(SentLabels { bytes, decode: decode_labels })
}

/// Shows each label in a run of label fields to `visit`, with the position of its field. Returns `None` when they cannot be read.
pub(crate) fn visit_labels<'a>(
    run: &'a [u8],
    mut visit: impl FnMut(Pair<'a>, Range<usize>) -> Option<()>,
) -> Option<()> {
    let mut fields = MessageFields::new("a series", run);
    let mut start = 0;
    while let Some(field) = fields.next().ok()? {
        let end = run.len() - fields.bytes_left();
        if let (LABELS, FieldValue::Bytes(label)) = field {
            visit(read_label(label).ok()?, start..end)?;
        }
        start = end;
    }
    Some(())
}

/// Builds the label set of a run of label fields, or says why there is none that can be stored.
fn decode_labels(run: &[u8]) -> Result<LabelSet, InvalidLabels> {
    let (pairs, count) =
        read_pairs(run).map_err(|error| InvalidLabels(WriteError::from(error).to_string()))?;
    check_count(count)?;
    build_label_set(pairs)
}

/// Reads a run of label fields. Returns at most [`LABELS_MAX`] of them, and how many there are.
fn read_pairs(run: &[u8]) -> Result<(Vec<Pair<'_>>, usize), FieldError> {
    let mut fields = MessageFields::new("a series", run);
    let mut pairs = Vec::new();
    let mut count = 0;
    while let Some(field) = fields.next()? {
        if let (LABELS, FieldValue::Bytes(label)) = field {
            count += 1;
            if count <= LABELS_MAX {
                pairs.push(read_label(label)?);
            }
        }
    }
    Ok((pairs, count))
}

/// Refuses too many labels. Call it before they are listed: a label of two bytes takes 32 as a [`Pair`].
pub(super) fn check_count(count: usize) -> Result<(), InvalidLabels> {
    if count > LABELS_MAX {
        return Err(InvalidLabels(format!(
            "a series has {count} labels, more than the {LABELS_MAX} allowed"
        )));
    }
    Ok(())
}

/// Builds the label set, sorting where the sender did not; or says why there is none.
fn build_label_set(mut pairs: Vec<Pair<'_>>) -> Result<LabelSet, InvalidLabels> {
    if !pairs.is_sorted_by_key(|pair| pair.0) {
        pairs.sort_by_key(|pair| pair.0);
    }
    let invalid = || InvalidLabels(format!("invalid metric name or labels, got {}", format_pairs(&pairs)));
    if let Some(twice) = pairs.windows(2).find(|two| two[0].0 == two[1].0) {
        let name = String::from_utf8_lossy(twice[0].0);
        let labels = format_pairs(&pairs);
        return Err(InvalidLabels(format!(
            "invalid labels for series, labels {labels}, duplicated label {name}"
        )));
    }
    let mut texts = Vec::with_capacity(pairs.len());
    for (name, value) in &pairs {
        let Ok(name) = std::str::from_utf8(name) else {
            return Err(invalid());
        };
        let Ok(value) = std::str::from_utf8(value) else {
            return Err(invalid());
        };
        if !value.is_empty() {
            texts.push((name, value));
        }
    }
    let has_name = texts.iter().any(|(name, _)| *name == METRIC_NAME);
    LabelSet::from_sorted(texts.iter().copied()).ok().filter(|_| has_name).ok_or_else(invalid)
}

fn format_pairs(pairs: &[Pair<'_>]) -> String {
    let texts = pairs.iter().map(|(name, value)| {
        format!("{}={:?}", String::from_utf8_lossy(name), String::from_utf8_lossy(value))
    });
    format!("{{{}}}", texts.collect::<Vec<_>>().join(", "))
}

/// The labels by which a message names a series: its metric, job and instance.
#[derive(Default)]
pub(super) struct SeriesName<'a>(Vec<Pair<'a>>);

impl<'a> SeriesName<'a> {
    /// Keeps a label if it is the first with one of those names.
    pub(super) fn add(&mut self, pair: Pair<'a>) {
        let is_wanted = matches!(pair.0, b"__name__" | b"job" | b"instance");
        if is_wanted && self.0.iter().all(|known| known.0 != pair.0) {
            self.0.push(pair);
        }
    }

    pub(super) fn format(&self) -> String {
        format_pairs(&self.0)
    }
}

/// Builds the labels of an exemplar; `None` when they are invalid, or certainly too long to be stored.
pub(super) fn exemplar_labels(pairs: Vec<Pair<'_>>) -> Option<LabelSet> {
    // Before any text is read: in remote write 2.0, many exemplars may refer to one long text.
    if pairs.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > EXEMPLAR_LABEL_BYTES_MAX {
        return None;
    }
    let mut texts = Vec::with_capacity(pairs.len());
    for (name, value) in pairs {
        match (std::str::from_utf8(name), std::str::from_utf8(value)) {
            (Ok(_), Ok("")) => {}
            (Ok(name), Ok(value)) => texts.push((name, value)),
            _ => return None,
        }
    }
    texts.sort_unstable();
    LabelSet::from_sorted(texts).ok()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::super::histogram::tests::bytes;
    use super::*;

    pub(crate) fn series(pairs: &[(&str, &str)]) -> SeriesLabels {
        let label = |(name, value): &(&str, &str)| {
            bytes(1, &[bytes(1, name.as_bytes()), bytes(2, value.as_bytes())].concat())
        };
        sent(pairs.iter().flat_map(label).collect::<Vec<u8>>().into())
    }
}
