//! The outcome of a batch: exact counts, the refs of its declared series, and the samples to send again with labels.

use bytes::Bytes;
use model::SeriesRef;
use model::varint::{ByteCursor, push_signed, push_unsigned};

use crate::BatchError;

const VERSION: u8 = 2;
/// The version of an outcome with skipped markers.
const VERSION_MARKERS: u8 = 3;
/// The version of an outcome with repeated deltas, dropped exemplars or further refusals.
const VERSION_DETAILS: u8 = 4;

/// Why a sample was refused permanently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RefusalKind {
    /// The timestamp is taken by another value; the first one stays.
    Conflicting,
    /// Older than the series' newest sample, and no out-of-order window is configured.
    OutOfOrder,
    /// Older than what the shard still accepts.
    TooOld,
    /// Further in the future than allowed.
    TooNew,
    /// The series is new and the shard is at its series limit, or its labels are too large.
    OverLimit,
    /// The series is new and the value of its limited label has reached its series limit.
    OverLabelLimit,
    /// The series is new and the cluster is at its series limit.
    OverTotal,
    /// The memory for heads is full, and the series is new or the sample is a histogram much wider than its last.
    HeadsFull,
    /// The series had a sample at that time, which was deleted.
    Deleted,
    /// Relabeling has made its series equal to another, which is still sent.
    OtherSource,
}

/// The stored sample that a refused one conflicts with.
#[derive(Clone, Copy, Debug)]
pub enum ExistingSample {
    /// A float, with its value.
    Float(f64),
    /// A native histogram.
    Histogram,
}

impl PartialEq for ExistingSample {
    /// Compares floats by their bits.
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Float(a), Self::Float(b)) => a.to_bits() == b.to_bits(),
            (Self::Histogram, Self::Histogram) => true,
            _ => false,
        }
    }
}

impl Eq for ExistingSample {}

const EXISTING_FLOAT: u8 = 1;
const EXISTING_HISTOGRAM: u8 = 2;

/// Codes in the bytes, from 1; 0 stands for none.
const REFUSALS: [RefusalKind; 10] = [
    RefusalKind::Conflicting,
    RefusalKind::OutOfOrder,
    RefusalKind::TooOld,
    RefusalKind::TooNew,
    RefusalKind::OverLimit,
    RefusalKind::OverLabelLimit,
    RefusalKind::OverTotal,
    RefusalKind::HeadsFull,
    RefusalKind::Deleted,
    RefusalKind::OtherSource,
];

/// The outcome of each sample of a batch. The counts and `unknown_samples` together are all samples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BatchOutcome {
    /// New samples that were stored.
    pub accepted: u64,
    /// Already there with the same bits, or from the other replica of an HA pair: success.
    pub duplicate: u64,
    /// Staleness markers that were not stored because their series continues: success.
    pub skipped_markers: u64,
    /// How many of the duplicates are deltas with an origin.
    pub repeated_deltas: u64,
    /// Refused as [`RefusalKind::Conflicting`] or [`RefusalKind::OtherSource`].
    pub conflicting: u64,
    /// Refused as [`RefusalKind::OutOfOrder`] or [`RefusalKind::Deleted`].
    pub out_of_order: u64,
    /// Refused as [`RefusalKind::TooOld`].
    pub too_old: u64,
    /// Refused as [`RefusalKind::TooNew`].
    pub too_new: u64,
    /// Samples of new series beyond any limit of series, and histograms too wide for full heads.
    pub over_limit: u64,
    /// The ref of each declared series, in order; `None` where a limit refused the series, or it has only late samples.
    pub declared_refs: Vec<Option<SeriesRef>>,
    /// Positions of samples whose ref the shard does not know, ascending: send them again with labels.
    pub unknown_samples: Vec<u32>,
    /// The position of the first refused sample, and why.
    pub first_refusal: Option<(u32, RefusalKind)>,
    /// The stored sample that the first refused one conflicts with, if that is why it was refused.
    pub first_existing: Option<ExistingSample>,
    /// The first refused sample of each other kind.
    pub further_refusals: Vec<(u32, RefusalKind)>,
    /// Exemplars that are known not to be stored.
    pub dropped_exemplars: u64,
    /// Positions of the samples whose series got a zero at their start, ascending. Only the shard needs them, so they are not encoded.
    pub added_zeros: Vec<u32>,
}

impl BatchOutcome {
    /// Counts a sample whose timestamp is taken by another value; `position` is its index in the batch.
    pub fn conflict(&mut self, position: u32, existing: ExistingSample) {
        if self.first_refusal.is_none() {
            self.first_existing = Some(existing);
        }
        self.refuse(position, RefusalKind::Conflicting);
    }

    /// Counts a refused sample at a position of the batch; the first one of each kind is remembered.
    pub fn refuse(&mut self, position: u32, kind: RefusalKind) {
        *match kind {
            RefusalKind::Conflicting | RefusalKind::OtherSource => &mut self.conflicting,
            RefusalKind::OutOfOrder | RefusalKind::Deleted => &mut self.out_of_order,
            RefusalKind::TooOld => &mut self.too_old,
            RefusalKind::TooNew => &mut self.too_new,
            RefusalKind::OverLimit
            | RefusalKind::OverLabelLimit
            | RefusalKind::OverTotal
            | RefusalKind::HeadsFull => &mut self.over_limit,
        } += 1;
        let (_, first_kind) = *self.first_refusal.get_or_insert((position, kind));
        if kind != first_kind && self.further_refusals.iter().all(|(_, known)| *known != kind) {
            self.further_refusals.push((position, kind));
        }
    }

    /// Returns how many samples were refused permanently: sending them again cannot help.
    pub fn refused(&self) -> u64 {
        self.conflicting + self.out_of_order + self.too_old + self.too_new + self.over_limit
    }

    fn counts(&self) -> [u64; 7] {
        [
            self.accepted,
            self.duplicate,
            self.conflicting,
            self.out_of_order,
            self.too_old,
            self.too_new,
            self.over_limit,
        ]
    }

    /// Returns the bytes that [`BatchOutcome::decode`] reads; `docs/formats/batch.md`.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(32 + self.declared_refs.len() * 3 + self.unknown_samples.len() * 2);
        if self.repeated_deltas > 0 || self.dropped_exemplars > 0 || !self.further_refusals.is_empty() {
            out.push(VERSION_DETAILS);
            push_unsigned(&mut out, self.skipped_markers);
            push_unsigned(&mut out, self.repeated_deltas);
            push_unsigned(&mut out, self.dropped_exemplars);
            push_unsigned(&mut out, self.further_refusals.len() as u64);
            self.further_refusals.iter().for_each(|refusal| push_refusal(&mut out, Some(*refusal)));
        } else if self.skipped_markers > 0 {
            out.push(VERSION_MARKERS);
            push_unsigned(&mut out, self.skipped_markers);
        } else {
            out.push(VERSION);
        }
        self.counts().iter().for_each(|count| push_unsigned(&mut out, *count));
        push_unsigned(&mut out, self.declared_refs.len() as u64);
        let mut last = 0;
        for declared in &self.declared_refs {
            out.push(u8::from(declared.is_some()));
            if let Some(series) = declared {
                push_signed(&mut out, series.0.wrapping_sub(last) as i64);
                last = series.0;
            }
        }
        push_unsigned(&mut out, self.unknown_samples.len() as u64);
        let mut last = 0;
        for position in &self.unknown_samples {
            push_signed(&mut out, i64::from(*position) - last);
            last = i64::from(*position);
        }
        push_refusal(&mut out, self.first_refusal);
        if self.first_refusal.is_some() {
            match self.first_existing {
                None => out.push(0),
                Some(ExistingSample::Float(float)) => {
                    out.push(EXISTING_FLOAT);
                    out.extend_from_slice(&float.to_bits().to_le_bytes());
                }
                Some(ExistingSample::Histogram) => out.push(EXISTING_HISTOGRAM),
            }
        }
        Bytes::from(out)
    }

    /// Reads an outcome.
    ///
    /// # Errors
    /// [`BatchError`] with the location when the bytes are not an outcome.
    pub fn decode(bytes: &[u8]) -> Result<Self, BatchError> {
        let mut cursor = ByteCursor::new(bytes);
        let (skipped_markers, repeated_deltas, dropped_exemplars, further_refusals) = match cursor.byte()? {
            VERSION => (0, 0, 0, Vec::new()),
            VERSION_MARKERS => (cursor.unsigned()?, 0, 0, Vec::new()),
            VERSION_DETAILS => {
                (cursor.unsigned()?, cursor.unsigned()?, cursor.unsigned()?, read_refusals(&mut cursor)?)
            }
            version => return Err(BatchError::UnknownVersion { version }),
        };
        let mut counts = [0; 7];
        for count in &mut counts {
            *count = cursor.unsigned()?;
        }
        let [accepted, duplicate, conflicting, out_of_order, too_old, too_new, over_limit] = counts;
        let declared_refs = read_refs(&mut cursor)?;
        let unknown_samples = read_positions(&mut cursor)?;
        let first_refusal = read_refusal(&mut cursor)?;
        let first_existing = match first_refusal.map(|_| cursor.byte()).transpose()? {
            None | Some(0) => None,
            Some(EXISTING_FLOAT) => Some(ExistingSample::Float(f64::from_bits(cursor.word()?))),
            Some(EXISTING_HISTOGRAM) => Some(ExistingSample::Histogram),
            Some(_) => return Err(cursor.malformed("the kind of an existing sample is unknown").into()),
        };
        cursor.finish()?;
        Ok(Self {
            accepted,
            duplicate,
            skipped_markers,
            repeated_deltas,
            conflicting,
            out_of_order,
            too_old,
            too_new,
            over_limit,
            declared_refs,
            unknown_samples,
            first_refusal,
            first_existing,
            further_refusals,
            dropped_exemplars,
            added_zeros: Vec::new(),
        })
    }
}

fn push_refusal(out: &mut Vec<u8>, refusal: Option<(u32, RefusalKind)>) {
    let code = refusal.and_then(|(_, kind)| REFUSALS.iter().position(|known| *known == kind));
    out.push(code.map_or(0, |code| code as u8 + 1));
    if let Some((position, _)) = refusal {
        push_unsigned(out, u64::from(position));
    }
}

fn read_refusal(cursor: &mut ByteCursor<'_>) -> Result<Option<(u32, RefusalKind)>, BatchError> {
    let Some(index) = usize::from(cursor.byte()?).checked_sub(1) else { return Ok(None) };
    let kind = REFUSALS.get(index).copied();
    let kind = kind.ok_or_else(|| cursor.malformed("the kind of a refusal is unknown"))?;
    let position = u32::try_from(cursor.unsigned()?);
    Ok(Some((position.map_err(|_| cursor.malformed("a position is out of range"))?, kind)))
}

fn read_refusals(cursor: &mut ByteCursor<'_>) -> Result<Vec<(u32, RefusalKind)>, BatchError> {
    let mut refusals = Vec::new();
    for _ in 0..cursor.count(2)? {
        let refusal = read_refusal(cursor)?;
        refusals.push(refusal.ok_or_else(|| cursor.malformed("a further refusal has no kind"))?);
    }
    Ok(refusals)
}

fn read_refs(cursor: &mut ByteCursor<'_>) -> Result<Vec<Option<SeriesRef>>, BatchError> {
    let count = cursor.count(1)?;
    let mut last = 0u64;
    (0..count)
        .map(|_| match cursor.byte()? {
            0 => Ok(None),
            1 => {
                last = last.wrapping_add(cursor.signed()? as u64);
                Ok(Some(SeriesRef(last)))
            }
            _ => Err(cursor.malformed("a declared series has neither a ref nor none").into()),
        })
        .collect()
}

fn read_positions(cursor: &mut ByteCursor<'_>) -> Result<Vec<u32>, BatchError> {
    let count = cursor.count(1)?;
    let mut last = 0i64;
    (0..count)
        .map(|_| {
            last = last.wrapping_add(cursor.signed()?);
            u32::try_from(last).map_err(|_| cursor.malformed("a position is out of range").into())
        })
        .collect()
}
