//! Reads the inputs' chunks in the order of the output's rows, a batch at a time.
//!
//! A page that holds rows of two batches is read for both. That is rare with few inputs that sort their rows as the
//! output does, so batches are small. They grow where it is not: with many inputs and columns, or when an input orders
//! the rows of a large metric by other labels.

use std::ops::Range;

use futures::{StreamExt, TryStreamExt, future, stream};
use model::{BlockId, TimeRange};
use tokio::sync::mpsc;

use super::RowChunks;
use super::rows::{RowSources, SourceRow};
use crate::chunks::ColumnPage;
use crate::error::BlockError;
use crate::layout::ColumnContent;
use crate::reader::PageReader;

/// How many batches are being read or wait for the writer. With two, the store's latency is spent on both at once.
pub(super) const BATCHES_AHEAD_MAX: usize = 2;
/// A batch grows to at most this many times its usual size.
const GROWTH_MAX: u64 = 4;
/// A batch grows while the values that it unpacks and does not need exceed this part of its size.
const UNNEEDED_PART: u64 = 4;
/// The memory that a value takes in a batch besides its bytes: lists, counters and allocator overhead.
const VALUE_OVERHEAD_BYTES: u64 = 200;

/// What a merge keeps of an input once its rows are joined.
pub(super) type InputPages = (BlockId, PageReader);
/// A batch, and its permit in the channel to the writer.
type ReadBatch<'a> = (mpsc::Permit<'a, Vec<RowChunks>>, Vec<RowChunks>);

/// The samples of all inputs, and where each row of the output has its own.
pub(super) struct BatchReader {
    pub(super) inputs: Vec<InputPages>,
    pub(super) sources: RowSources,
    /// The columns that the inputs have in each window.
    pub(super) contents: &'static [ColumnContent],
    /// Chunks outside of it are not read.
    pub(super) time: TimeRange,
    /// About how much memory a batch usually takes; above 0.
    pub(super) batch_bytes: u64,
}

/// What is read for one batch.
struct BatchPlan<'a> {
    /// Rows of the output.
    rows: Range<usize>,
    /// For each input, its pages with their wanted rows.
    pages: Vec<Vec<(&'a ColumnPage, Vec<u32>)>>,
}

impl BatchReader {
    /// Reads batch after batch for the writer, until all is read or the writer is gone. The channel has room for
    /// [`BATCHES_AHEAD_MAX`].
    pub(super) async fn feed(self, sender: mpsc::Sender<Vec<RowChunks>>) -> Result<(), BlockError> {
        let plans = std::iter::successors(self.plan(0), |before| self.plan(before.rows.end));
        // A batch takes its permit in the channel before it is read, so that those being read count too.
        let reads = plans.map(|plan| self.read_for(&sender, plan));
        let mut batches = stream::iter(reads).buffered(BATCHES_AHEAD_MAX).boxed();
        while let Some(Some((permit, batch))) = batches.try_next().await? {
            permit.send(batch);
        }
        Ok(())
    }

    /// Plans the batch that starts at a row; `None` after the last row.
    fn plan(&self, start: usize) -> Option<BatchPlan<'_>> {
        if start == self.sources.len() {
            return None;
        }
        let mut end = start;
        let mut bytes = 0;
        let mut bytes_max = self.batch_bytes;
        loop {
            while end < self.sources.len() && bytes < bytes_max {
                bytes += self.sources.for_row(end).map(|source| self.memory_bytes(source)).sum::<u64>();
                end += 1;
            }
            let plan = self.plan_rows(start..end);
            let can_grow = end < self.sources.len() && bytes_max < self.batch_bytes * GROWTH_MAX;
            if !can_grow || plan.unneeded_bytes() <= bytes_max / UNNEEDED_PART {
                return Some(plan);
            }
            bytes_max *= 2;
        }
    }

    /// Returns about how much memory a row of an input takes in a batch.
    fn memory_bytes(&self, source: SourceRow) -> u64 {
        let (_, input) = &self.inputs[source.input as usize];
        let pages = input.table.pages_of_row(source.row, self.time);
        pages.map(|page| page.values_bytes(1) + VALUE_OVERHEAD_BYTES).sum()
    }

    fn plan_rows(&self, rows: Range<usize>) -> BatchPlan<'_> {
        let mut wanted = vec![Vec::new(); self.inputs.len()];
        for source in rows.clone().flat_map(|row| self.sources.for_row(row)) {
            wanted[source.input as usize].push(source.row);
        }
        let pages = self.inputs.iter().zip(wanted).map(|((_, input), mut wanted)| {
            wanted.sort_unstable();
            input.table.pages_of(wanted.iter().copied(), self.contents, &self.time)
        });
        BatchPlan { rows, pages: pages.collect() }
    }

    /// Waits for a permit in the channel, then reads a batch; `None` when the writer is gone.
    async fn read_for<'s>(
        &self,
        sender: &'s mpsc::Sender<Vec<RowChunks>>,
        plan: BatchPlan<'_>,
    ) -> Result<Option<ReadBatch<'s>>, BlockError> {
        let Ok(permit) = sender.reserve().await else { return Ok(None) };
        let mut reads = Vec::with_capacity(self.inputs.len());
        for ((block, input), pages) in self.inputs.iter().zip(plan.pages) {
            let to_error = |source| BlockError::Input { block: *block, source: Box::new(source) };
            reads.push(async move { input.read_rows(pages, self.time).await.map_err(to_error) });
        }
        let mut read = future::try_join_all(reads).await?;
        let mut take = |source: SourceRow| {
            let rows = &mut read[source.input as usize];
            let at =
                rows.binary_search_by_key(&source.row, |(row, _)| *row).expect("every wanted row was read");
            (source.input, std::mem::take(&mut rows[at].1))
        };
        let batch = plan.rows.map(|row| self.sources.for_row(row).map(&mut take).collect());
        Ok(Some((permit, batch.collect())))
    }
}

impl BatchPlan<'_> {
    /// Returns about how many bytes of its pages, unpacked, belong to rows of other batches.
    fn unneeded_bytes(&self) -> u64 {
        let pages = self.pages.iter().flatten();
        pages.map(|(page, wanted)| page.values_bytes(page.rows.len() - wanted.len())).sum()
    }
}
