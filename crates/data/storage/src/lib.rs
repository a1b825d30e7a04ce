//! The ports between the engine and the data.
//!
//! [`Queryable`] is what a query reads from and [`Appender`] what a write goes to; heads, blocks, gateways and
//! whole clusters implement them. The engine resolves labels first: a [`SeriesSet`] holds the label sets of all
//! matching series, and each series' samples stay encoded until a worker reads them through [`SampleSource`] into
//! its own buffer. If the processes that store the data can evaluate queries, [`Queryable::partitions`] names them.
//!
//! Not here: encodings, wire types, and any knowledge of which process answers.

pub mod append;
pub mod changes;
pub mod error;
pub mod pushdown;
pub mod query;
pub mod reads;
mod samples;
pub mod series_labels;

pub use append::{
    AppendOutcome, Appender, LIMIT_REFUSALS_MAX, LimitRefusal, PairReplica, SampleRefusal, SeriesWrite,
    WRITE_TICK, WriteRequest, time_to_write_tick,
};
pub use changes::{DataChanges, DataMark, ShardMark};
pub use error::StorageError;
pub use memory::{
    GrowingReservation, MemoryAccount, MemoryCache, MemoryError, MemoryPool, MemoryReservation,
    PriorityReservation, QueryMemory, ReaderClass, RequestMemory, RequestMemoryError, RequestPool,
    RequestPoolUsage, TenantMemory,
};
pub use model::Samples;
pub use pushdown::{Boundary, ClusterLabels, FragmentEvaluator, FragmentResult, SeriesPartition};
pub use query::{
    DownsampledSpan, LabelRequest, LabelResponse, QuerySeries, Queryable, ResolutionRange, SelectRequest,
    SeriesSet, WantedSamples,
};
pub use reads::{ClusterRead, ReadBy, ShardRead};
pub use samples::{SampleSource, SeriesSamples};
pub use series_labels::{InvalidLabels, SentLabels, SeriesLabels};
pub use work_pool::{WorkPool, take_turns};
