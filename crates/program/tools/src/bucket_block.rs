//! Reads a cluster's blocks straight from its bucket, for commands that go through all series.

use std::collections::BTreeSet;
use std::sync::Arc;

use block::{BlockError, BlockReader, NoDeletions, ObjectStoreReader};
use cluster::ControlState;
use model::labels::METRIC_NAME;
use model::{LabelSet, MatchOp, Matcher, TimeRange, TimeRanges};
use selection::{ChosenBlock, DeleteSet};
use server::fatal::FatalError;

/// Metrics are read together up to this many series, and this many names: small ones share pages.
const BATCH_SERIES_MAX: usize = 10_000;
pub(crate) const BATCH_METRICS_MAX: usize = 200;

/// An opened block, with the deletes that concern it.
pub(crate) struct BucketBlock<'a> {
    pub(crate) chosen: ChosenBlock<'a>,
    pub(crate) reader: BlockReader,
    deletes: DeleteSet,
}

impl<'a> BucketBlock<'a> {
    /// Reads the index of a block of this state.
    pub(crate) async fn open(
        objects: Arc<ObjectStoreReader>,
        state: &ControlState,
        chosen: ChosenBlock<'a>,
    ) -> Result<Self, FatalError> {
        let meta = chosen.meta;
        let mut deletes = Vec::new();
        for order in state.catalogue.deletes_of(meta.id) {
            let delete = session::compile_delete(state, order)
                .map_err(|reason| FatalError::failed(format!("delete {}: {reason}", order.id)))?;
            deletes.push(Arc::new(delete).with_range(state.catalogue.deleted_range(meta, order)));
        }
        let reader = BlockReader::open(objects, meta.clone()).await;
        let reader = reader.map_err(|error| FatalError::failed(service::chain(&error)))?;
        Ok(Self { chosen, reader, deletes: DeleteSet::new(deletes) })
    }

    /// Returns the times at which a series is deleted here, or finer blocks answer for it.
    pub(crate) fn erased_times(&self, stored: &LabelSet) -> TimeRanges {
        let mut erased = self.deletes.for_series(stored);
        for range in self.chosen.others.times_of(stored).as_slice() {
            erased.insert(*range);
        }
        erased
    }
}

/// Returns matchers of metric names that together cover the selected series, each for a limited number of them.
pub(crate) fn metric_batches(
    blocks: &[BucketBlock<'_>],
    selectors: &[Vec<Matcher>],
) -> Result<Vec<Matcher>, BlockError> {
    // The empty name is that of series without one.
    let mut names = BTreeSet::from([String::new()]);
    for block in blocks {
        names.extend(
            block.reader.label_values(METRIC_NAME, selectors, &TimeRange::ALL)?.iter().map(str::to_owned),
        );
    }
    let mut batches: Vec<(usize, Vec<String>)> = Vec::new();
    for name in names {
        let named = [vec![Matcher::equal(METRIC_NAME, name.as_str())]];
        let count = |block: &BucketBlock<'_>| {
            Ok(block.reader.series(&named, &TimeRange::ALL, Some(BATCH_SERIES_MAX), &NoDeletions)?.len())
        };
        let series = blocks.iter().map(count).sum::<Result<usize, BlockError>>()?;
        match batches
            .last_mut()
            .filter(|(held, all)| *held + series <= BATCH_SERIES_MAX && all.len() < BATCH_METRICS_MAX)
        {
            Some((held, all)) => {
                *held += series;
                all.push(name);
            }
            None => batches.push((series, vec![name])),
        }
    }
    Ok(batches.iter().map(|(_, names)| match_metrics(names)).collect())
}

/// Returns a matcher of at most [`BATCH_METRICS_MAX`] metric names.
pub(crate) fn match_metrics(names: &[impl AsRef<str>]) -> Matcher {
    let escaped = |letter: char| {
        if letter.is_ascii_alphanumeric() || letter == '_' {
            letter.to_string()
        } else {
            format!("\\x{{{:x}}}", u32::from(letter))
        }
    };
    let patterns: Vec<String> =
        names.iter().map(|name| name.as_ref().chars().map(escaped).collect()).collect();
    Matcher::new(MatchOp::Regex, METRIC_NAME, patterns.join("|").as_str())
        .expect("a few escaped names compile")
}
