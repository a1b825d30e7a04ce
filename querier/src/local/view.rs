//! A view of the local cluster at one catalogue version, and what all requests of that view share.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::{Completeness, QueryAdmission};
use cluster::ControlState;
use model::{ErrorKind, ShardId, TimeRange, TimestampMs};
use promql::Engine;
use selection::ExternalLabels;
use storage::{ShardRead, StorageError};
use tokio::sync::OnceCell;

use super::forms::SeenForms;
use crate::data_nodes::changes::LateRanges;
use crate::data_nodes::owners::RoundRobin;
use crate::data_nodes::plan::{ReadPlan, plan};
use crate::data_nodes::reads::HeadReads;
use crate::data_nodes::{DataNodes, ViewOptions};

/// Pins the control state as it is when a query asks for a view.
#[derive(Clone)]
pub(crate) struct ClusterViews {
    pub(crate) data_nodes: Arc<DataNodes>,
    pub(crate) series_max: usize,
    /// Lists of labels and series take their memory from this engine's pool.
    pub(crate) engine: Arc<Engine>,
    /// The maximum age of the state of a replica that cannot reach a leader.
    pub(crate) staleness_max: Duration,
}

impl ClusterViews {
    /// Creates a view of the current catalogue. Its blocks are not deleted while the view exists.
    pub(crate) fn pin_view(&self, completeness: Completeness, admission: QueryAdmission) -> ClusterView {
        let (state, pin) = self.data_nodes.session.pin();
        let external = session::external_labels(&state);
        ClusterView {
            data_nodes: Arc::clone(&self.data_nodes),
            series_max: self.series_max,
            engine: Arc::clone(&self.engine),
            state,
            outdated_for: self.data_nodes.session.outdated_for(),
            _pin: Arc::new(pin),
            external: Arc::new(external),
            partial: completeness == Completeness::Partial,
            reads: Arc::new(HeadReads::new(match completeness {
                // Rules read this way. They would store a result that lacks samples, or alert on it, so no read may be stale.
                Completeness::Exact => Duration::ZERO,
                Completeness::Strict | Completeness::Partial => self.staleness_max,
            })),
            late: Arc::default(),
            forms: Arc::default(),
            shards: None,
            round_robin: self.data_nodes.owners.next_round_robin(),
            admission,
        }
    }
}

/// One pinned view.
#[derive(Clone)]
pub(crate) struct ClusterView {
    pub(crate) data_nodes: Arc<DataNodes>,
    pub(crate) series_max: usize,
    pub(crate) engine: Arc<Engine>,
    pub(crate) state: Arc<ControlState>,
    /// The age of `state`, if that is worth a warning.
    pub(crate) outdated_for: Option<Duration>,
    /// Keeps the blocks of this version from being deleted.
    pub(crate) _pin: Arc<session::VersionPin>,
    pub(crate) external: Arc<ExternalLabels>,
    /// Whether a shard or block that cannot be read is a warning instead of an error.
    pub(crate) partial: bool,
    pub(crate) reads: Arc<HeadReads>,
    /// Where the shards have late samples, once that was asked.
    pub(crate) late: Arc<OnceCell<LateRanges>>,
    pub(crate) forms: Arc<SeenForms>,
    /// Restricts the view to these shards; `None` for all.
    pub(crate) shards: Option<Arc<BTreeSet<ShardId>>>,
    pub(crate) round_robin: RoundRobin,
    pub(crate) admission: QueryAdmission,
}

impl ClusterView {
    /// Returns a response of the data nodes, with its error passed through [`Self::handle_error`].
    pub(crate) async fn check_response<T>(
        &self,
        response: Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        match response {
            Ok(response) => Ok(response),
            Err(error) => Err(self.handle_error(error).await),
        }
    }

    /// Prepares an error of the data nodes for the caller of the view.
    pub(crate) async fn handle_error(&self, error: StorageError) -> StorageError {
        match error.kind {
            // The view is too old, and the query will restart. Without the wait it would pin the same version again.
            ErrorKind::Conflict => {
                self.data_nodes.wait_for_newer_state(self.state.version).await;
                error
            }
            // The peer's message does not name the flag that sets the limit.
            ErrorKind::TooManySeries => StorageError::too_many_series(self.series_max),
            _ => error,
        }
    }

    /// Returns the parameters common to all requests of the view.
    pub(crate) fn options(&self) -> ViewOptions<'_> {
        ViewOptions {
            version: self.state.version,
            newest_shard: self.state.shard_map.newest(),
            round_robin: self.round_robin,
            partial: self.partial,
            reads: &self.reads,
            admission: &self.admission,
            begun: None,
            response_memory: None,
        }
    }

    /// Returns a view of only the given shards.
    pub(crate) fn restrict_to(&self, shards: impl Iterator<Item = ShardId>) -> Self {
        Self { shards: Some(Arc::new(shards.collect())), ..self.clone() }
    }

    /// Returns the heads and blocks to read.
    pub(crate) fn plan(&self, range: TimeRange) -> Result<ReadPlan, StorageError> {
        plan(&self.state, range, self.shards.as_deref())
    }

    /// Returns a plan of all heads and no block.
    pub(crate) fn all_heads(&self) -> Result<ReadPlan, StorageError> {
        // Every head answers for the end of time, and no block does.
        self.plan(TimeRange::new(TimestampMs::MAX, TimestampMs::MAX))
    }

    /// Returns a warning for each stale replica that answered so far, and one if the catalogue is old.
    pub(super) fn staleness_warnings(&self) -> Vec<String> {
        let mut warnings: Vec<String> = self.reads.report().iter().filter_map(ShardRead::warning).collect();
        if let Some(age) = self.outdated_for {
            warnings.push(format!(
                "this querier's catalogue is {}s old: it cannot follow the control group, and later deletes and imports may not show",
                age.as_secs()
            ));
        }
        warnings
    }
}
