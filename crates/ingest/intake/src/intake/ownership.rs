//! Makes the label of tenants true on pushed series: an own value passes, a missing one is filled in, any other is refused.
//! Also marks a tenant's metadata and exemplars as its own.

use std::ops::Range;

use access::Caller;
use batch::owners::{mark_exemplar, mark_metadata};
use bytes::BytesMut;
use memchr::memmem::Finder;
use model::varint::push_bytes;
use storage::{SeriesLabels, SeriesWrite, WriteRequest};

use super::{PointCounts, PushRefusal, RefusalReason};
use crate::remote_write::labels::visit_labels;

/// In protobuf, the keys of the fields 1 and 2 with a length: a series' label and a label's name, and a label's value.
const FIRST_FIELD: u8 = 0x0a;
const SECOND_FIELD: u8 = 0x12;
/// The labels of many series share an allocation of this size.
const BUFFER_BYTES: usize = 32 << 10;
/// The metadata of a caller of several tenants is stored for each of their values. With more it counts as the platform's.
const METADATA_COPIES_MAX: usize = 16;

/// Keeps a tenant's metadata and exemplars from replacing those of others.
pub(super) fn mark_owner(caller: &Caller, request: &mut WriteRequest) {
    let (Some(tenant), Some(own)) = (caller.tenant(), caller.own().limited()) else { return };
    for exemplar in request.series.iter_mut().flat_map(|series| &mut series.exemplars) {
        mark_exemplar(exemplar, tenant);
    }
    let values: Vec<&str> = match caller.default_value() {
        Some(value) => vec![value],
        None if own.values().len() <= METADATA_COPIES_MAX => {
            own.values().iter().map(String::as_str).collect()
        }
        None => return,
    };
    for entry in std::mem::take(&mut request.metadata) {
        for value in &values {
            let mut marked = entry.clone();
            mark_metadata(&mut marked, value);
            request.metadata.push(marked);
        }
    }
}

/// Gives the caller's value to the series without one, and takes out those that it may not write.
pub(super) fn keep_own(caller: &Caller, series: &mut Vec<SeriesWrite>) -> Option<PushRefusal> {
    let label = caller.own().limited()?.label();
    let mut labeller = SeriesLabeller {
        caller,
        label,
        name: Finder::new(label),
        field: Vec::new(),
        buffer: BytesMut::new(),
    };
    let mut refusal = None;
    series.retain_mut(|one| {
        let Err(reason) = labeller.apply(&mut one.labels) else { return true };
        let points = PointCounts::from_series(one);
        let example = || format!("{}: {reason}", one.labels.decode().unwrap_or_default());
        let new = || PushRefusal { reason: RefusalReason::OtherTenant, samples: 0, example: example() };
        refusal.get_or_insert_with(new).samples += points.samples + points.histograms;
        false
    });
    refusal
}

/// Why a series cannot be stored as the caller's.
#[derive(Debug, thiserror::Error)]
enum OwnershipError {
    #[error(transparent)]
    OtherTenant(#[from] access::ForeignValue),
    #[error("its labels cannot be read")]
    UnreadableLabels,
}

struct SeriesLabeller<'a> {
    caller: &'a Caller,
    label: &'a str,
    name: Finder<'a>,
    /// The label with the caller's value as a field of a series, once it is needed.
    field: Vec<u8>,
    buffer: BytesMut,
}

impl SeriesLabeller<'_> {
    fn apply(&mut self, labels: &mut SeriesLabels) -> Result<(), OwnershipError> {
        let caller = self.caller;
        match labels {
            SeriesLabels::Set(set) => {
                if let Some(value) = caller.value_to_add(set.get(self.label))? {
                    let mut builder = set.to_builder();
                    builder.set(self.label, value);
                    *set = builder.build();
                }
            }
            // The bytes themselves change, since the writer takes equal bytes for the same series.
            SeriesLabels::Sent(sent) => {
                let (given, field_range) = match self.name.find(&sent.bytes) {
                    Some(_) => find(&sent.bytes, self.label).ok_or(OwnershipError::UnreadableLabels)?,
                    None => ("", 0..0),
                };
                if let Some(value) = caller.value_to_add(given)? {
                    self.encode_field(value);
                    let size = sent.bytes.len() + self.field.len();
                    if self.buffer.capacity() < size {
                        self.buffer = BytesMut::with_capacity(size.max(BUFFER_BYTES));
                    }
                    // Ours comes first, so that no field that is cut short can swallow it.
                    for part in
                        [&self.field, &sent.bytes[..field_range.start], &sent.bytes[field_range.end..]]
                    {
                        self.buffer.extend_from_slice(part);
                    }
                    sent.bytes = self.buffer.split().freeze();
                }
            }
        }
        Ok(())
    }

    fn encode_field(&mut self, value: &str) {
        if self.field.is_empty() {
            let mut label = vec![FIRST_FIELD];
            push_bytes(&mut label, self.label.as_bytes());
            label.push(SECOND_FIELD);
            push_bytes(&mut label, value.as_bytes());
            self.field.push(FIRST_FIELD);
            push_bytes(&mut self.field, &label);
        }
    }
}

/// Returns the first value of a label and the position of its field; both empty if it is absent. A series with the label twice is
/// refused when it is decoded.
fn find<'a>(run: &'a [u8], label: &str) -> Option<(&'a str, Range<usize>)> {
    let mut found = None;
    let read_whole = visit_labels(run, |(name, value), field_range| {
        found = (name == label.as_bytes()).then_some((value, field_range));
        found.is_none().then_some(())
    });
    match found {
        // Without the empty field, a second one would stand beside ours, and be refused too.
        Some((value, field_range)) => Some((std::str::from_utf8(value).ok()?, field_range)),
        None => read_whole.map(|()| ("", 0..0)),
    }
}
