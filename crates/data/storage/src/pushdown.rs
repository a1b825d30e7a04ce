//! The pushdown port: evaluators close to the data that can evaluate parts of a query.
//!
//! A fragment is a part of a query in the engine's own encoding, and so are the frames that answer it; ports
//! carry both as bytes and look into neither. Pushdown is correct because of the invariant of
//! [`SeriesPartition`]: at any step, one evaluator has all samples of a series, and no other has any of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use model::{TimeRange, TimestampMs};

use crate::{MemoryReservation, QueryMemory, Queryable, StorageError};

/// The time at which a partition's samples pass from one evaluator to the next. Both may have the samples around it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Boundary {
    /// The evaluator before it has all samples before this time, ms.
    pub end_ms: TimestampMs,
    /// The evaluator after it has all samples from this time on, ms. Not later than `end_ms`.
    pub begin_ms: TimestampMs,
}

impl Boundary {
    /// Returns a boundary where one evaluator ends and the next one begins.
    pub fn at(time_ms: TimestampMs) -> Self {
        Self { end_ms: time_ms, begin_ms: time_ms }
    }
}

/// A part of all series. The partitions of one view have no series in common, and together they have all. A select
/// that cannot promise this for a series fails with [`StorageError::indivisible`].
pub struct SeriesPartition {
    /// The boundaries between evaluators, ascending.
    pub boundaries: Vec<Boundary>,
    /// The evaluators of all samples before the first boundary, then from each boundary up to the next one: one more than
    /// boundaries.
    pub spans: Vec<Arc<dyn FragmentEvaluator>>,
    /// The same samples as raw data, for steps that cross a boundary or are not pushed down.
    pub raw: Arc<dyn Queryable>,
    /// For a partition that is a whole cluster, or several: the values that its series have of external labels, an empty one where
    /// there is no such label. Its evaluators evaluate whatever they are asked, whole queries too. `None` for shards.
    pub cluster: Option<ClusterLabels>,
}

/// Values by external label.
pub type ClusterLabels = BTreeMap<String, BTreeSet<String>>;

/// The response to a fragment.
#[derive(Clone, Debug)]
pub struct FragmentResult {
    /// Frames in the engine's own encoding.
    pub frames: Vec<Bytes>,
    /// The memory that the frames take, where the port counts it.
    pub memory: Option<Arc<MemoryReservation>>,
    /// A prefix for the warnings in the frames, which names their cluster; may be empty.
    pub origin: String,
}

/// Evaluates fragments over the samples that it has.
#[async_trait]
pub trait FragmentEvaluator: Send + Sync {
    /// Returns the evaluator's name, for reports.
    fn name(&self) -> String;

    /// Evaluates a fragment that needs samples of `needed` (closed) only. `Ok(None)` when the evaluator does not
    /// support it: the caller then evaluates it. Received data is reserved from `memory` as it arrives. Cancel-safe.
    ///
    /// # Errors
    /// Fails like the methods of [`Queryable`].
    async fn evaluate(
        &self,
        fragment: Bytes,
        needed: TimeRange,
        memory: &QueryMemory,
    ) -> Result<Option<FragmentResult>, StorageError>;
}
