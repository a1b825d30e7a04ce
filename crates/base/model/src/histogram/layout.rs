//! Runs of buckets: reading them as `(index, count)` in ascending order of the index, and building them.
//!
//! Indexes are `i64` here, so that no sum of offsets and lengths overflows. Spans and counts that do not fit together are
//! read as far as both go.

use std::ops::Range;

use super::HistogramSpan;

/// The buckets of one side as `(index, position of the count)`, from both ends.
#[derive(Clone, Debug)]
pub(super) struct BucketPositions<'a> {
    spans: &'a [HistogramSpan],
    /// Positions left to yield.
    positions: Range<usize>,
    front: SpanCursor,
    back: SpanCursor,
}

#[derive(Clone, Copy, Debug, Default)]
struct SpanCursor {
    /// Position among the spans.
    span: usize,
    /// Number of buckets of the span before the cursor.
    before: u32,
    /// The index of the bucket after the cursor.
    index: i64,
}

impl<'a> BucketPositions<'a> {
    pub(super) fn new(spans: &'a [HistogramSpan], counts: usize) -> Self {
        let mut length = 0;
        let mut end = 0;
        for span in spans {
            length += u64::from(span.length);
            end += i64::from(span.offset) + i64::from(span.length);
        }
        let surplus = length.saturating_sub(counts as u64);
        let positions = 0..counts.min(usize::try_from(length).unwrap_or(usize::MAX));
        let front =
            SpanCursor { index: spans.first().map_or(0, |span| span.offset.into()), ..SpanCursor::default() };
        let last = spans.last().map_or(0, |span| span.length);
        let back = SpanCursor { span: spans.len().saturating_sub(1), before: last, index: end };
        let mut indexes = Self { spans, positions, front, back };
        indexes.skip_back(surplus);
        indexes
    }

    /// Moves the back past buckets that have no count.
    fn skip_back(&mut self, mut surplus: u64) {
        while surplus > 0 {
            let here = surplus.min(self.back.before.into());
            self.back.before -= here as u32;
            self.back.index -= here as i64;
            surplus -= here;
            if surplus > 0 {
                self.previous_span();
            }
        }
    }

    fn previous_span(&mut self) {
        self.back.index -= i64::from(self.spans[self.back.span].offset);
        self.back.span -= 1;
        self.back.before = self.spans[self.back.span].length;
    }
}

impl Iterator for BucketPositions<'_> {
    type Item = (i64, usize);

    fn next(&mut self) -> Option<Self::Item> {
        let position = self.positions.next()?;
        while self.front.before == self.spans[self.front.span].length {
            self.front.span += 1;
            self.front.before = 0;
            self.front.index += i64::from(self.spans[self.front.span].offset);
        }
        let index = self.front.index;
        self.front.index += 1;
        self.front.before += 1;
        Some((index, position))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.positions.size_hint()
    }
}

impl DoubleEndedIterator for BucketPositions<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        let position = self.positions.next_back()?;
        while self.back.before == 0 {
            self.previous_span();
        }
        self.back.index -= 1;
        self.back.before -= 1;
        Some((self.back.index, position))
    }
}

/// The buckets of one side as `(index, count)`, from both ends.
#[derive(Clone, Debug)]
pub(super) struct BucketCounts<'a> {
    indexes: BucketPositions<'a>,
    counts: &'a [f64],
}

impl<'a> BucketCounts<'a> {
    pub(super) fn new(spans: &'a [HistogramSpan], counts: &'a [f64]) -> Self {
        Self { indexes: BucketPositions::new(spans, counts.len()), counts }
    }
}

impl Iterator for BucketCounts<'_> {
    type Item = (i64, f64);

    fn next(&mut self) -> Option<Self::Item> {
        self.indexes.next().map(|(index, position)| (index, self.counts[position]))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.indexes.size_hint()
    }
}

impl DoubleEndedIterator for BucketCounts<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.indexes.next_back().map(|(index, position)| (index, self.counts[position]))
    }
}

/// Merges the buckets of a finer schema, `shift` schemas above the wanted one.
pub(super) fn coarser(
    buckets: impl Iterator<Item = (i64, f64)> + Clone,
    shift: u32,
) -> impl Iterator<Item = (i64, f64)> + Clone {
    merged(buckets.map(move |(index, count)| (coarser_index(index, shift), count)))
}

/// Merges neighbours that have the same index.
pub(super) fn merged(
    buckets: impl Iterator<Item = (i64, f64)> + Clone,
) -> impl Iterator<Item = (i64, f64)> + Clone {
    let mut buckets = buckets.peekable();
    std::iter::from_fn(move || {
        let (index, mut count) = buckets.next()?;
        while let Some((_, more)) = buckets.next_if(|(next, _)| *next == index) {
            count += more;
        }
        Some((index, count))
    })
}

/// Returns the index of the bucket that contains a bucket of a finer schema.
pub(super) fn coarser_index(index: i64, shift: u32) -> i64 {
    ((index - 1) >> shift.min(i64::BITS - 1)) + 1
}

/// Builds spans from buckets in ascending order of their index.
#[derive(Debug, Default)]
pub(super) struct SpanBuilder {
    pub(super) spans: Vec<HistogramSpan>,
    pub(super) counts: Vec<f64>,
    /// Index after the last bucket.
    end: i64,
}

impl SpanBuilder {
    pub(super) fn with_capacity(buckets: usize) -> Self {
        Self { counts: Vec::with_capacity(buckets), ..Self::default() }
    }

    /// Appends a bucket; one whose index does not ascend is treated as the next bucket.
    pub(super) fn push(&mut self, index: i64, count: f64) {
        let gap = if self.spans.is_empty() { index } else { (index - self.end).max(0) };
        match self.spans.last_mut() {
            Some(last) if gap == 0 => last.length += 1,
            _ => self.spans.push(HistogramSpan {
                offset: gap.clamp(i32::MIN.into(), i32::MAX.into()) as i32,
                length: 1,
            }),
        }
        self.end = if self.counts.is_empty() { index } else { index.max(self.end) } + 1;
        self.counts.push(count);
    }
}

/// Returns whether two layouts have the same spans, ignoring empty ones.
pub(super) fn same_runs(a: &[HistogramSpan], b: &[HistogramSpan]) -> bool {
    a == b || runs(a).eq(runs(b))
}

fn runs(spans: &[HistogramSpan]) -> impl Iterator<Item = (i64, u32)> + '_ {
    let mut gap = 0;
    spans.iter().filter_map(move |span| {
        gap += i64::from(span.offset);
        (span.length > 0).then(|| (std::mem::take(&mut gap), span.length))
    })
}
