//! What this querier announces of its own cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use api::Completeness;
use cluster::ControlState;
use model::{TimeRange, TimestampMs};
use parking_lot::RwLock;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::known::{KnownCluster, OWN_VALUES_MAX};
use crate::view::ClusterViews;

/// How often recent series are looked at for values of their own.
const LOOK_INTERVAL: Duration = Duration::from_secs(30);
/// How far back that reaches; series that are older were seen before.
const LOOK_BACK_MS: i64 = 3_600_000;
/// How often all series are looked at, since old ones may be imported.
const FULL_LOOK_INTERVAL: Duration = Duration::from_secs(3600);
/// The pause after a look that failed.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The values that series have of their own for an external label; `None` for too many.
type OwnValues = Option<BTreeSet<String>>;

/// The local cluster.
pub(crate) struct OwnCluster {
    pub(crate) views: ClusterViews,
    now_ms: fn() -> TimestampMs,
    /// By external label; one that was not looked at yet is missing. Values only come, so that none is missed.
    own_values: RwLock<BTreeMap<String, OwnValues>>,
}

/// Returns from what time there are samples in blocks; `None` while there is no block that says so.
pub(super) fn start_ms(state: &ControlState) -> Option<TimestampMs> {
    state.catalogue.active().map(|meta| meta.range.start).min()
}

impl OwnCluster {
    pub(crate) fn new(views: ClusterViews, now_ms: fn() -> TimestampMs) -> Self {
        Self { views, now_ms, own_values: RwLock::default() }
    }

    /// Returns what is told of the cluster; `None` before it was founded.
    pub(crate) fn known(&self) -> Option<KnownCluster> {
        let state = self.views.fleet.session.state();
        let settings = state.settings.as_ref()?;
        let external: BTreeMap<_, _> =
            settings.external_labels.clone().into_iter().filter(|(_, value)| !value.is_empty()).collect();
        let known = self.own_values.read();
        let own = |name: &String| (name.clone(), known.get(name).cloned().flatten());
        // A head that published nothing yet may have samples of any time.
        let all_published =
            state.shard_ids().all(|shard| state.catalogue.published_until_ms(shard) > TimestampMs::MIN);
        Some(KnownCluster {
            uuid: if settings.uuid.is_empty() { settings.name.clone() } else { settings.uuid.clone() },
            name: settings.name.clone(),
            ready: !state.shard_map.shards.is_empty(),
            own_values: external.keys().map(own).collect(),
            external,
            start_ms: start_ms(&state).filter(|_| all_published),
            ..KnownCluster::default()
        })
    }

    /// Looks for values that series have of their own for external labels, until shutdown.
    pub(crate) async fn look(self: Arc<Self>, shutdown: CancellationToken) -> Result<(), Infallible> {
        let mut last_full = None;
        loop {
            let is_full = last_full.is_none_or(|at: Instant| at.elapsed() >= FULL_LOOK_INTERVAL);
            let range = if is_full {
                TimeRange::ALL
            } else {
                TimeRange::new((self.now_ms)().saturating_sub(LOOK_BACK_MS), TimestampMs::MAX)
            };
            let pause = match self.look_at(range).await {
                Some(()) => {
                    last_full = last_full.filter(|_| !is_full).or_else(|| Some(Instant::now()));
                    LOOK_INTERVAL
                }
                None => RETRY_PAUSE,
            };
            if shutdown.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
                return Ok(());
            }
        }
    }

    /// Adds the values of a time; `None` when they could not be read.
    async fn look_at(&self, range: TimeRange) -> Option<()> {
        let names = self.known()?.external;
        let view = self.views.pinned(Completeness::Strict);
        for name in names.into_keys() {
            if matches!(self.own_values.read().get(&name), Some(None)) {
                continue;
            }
            let found = view.stored_values(&name, range, OWN_VALUES_MAX).await;
            let found = found.inspect_err(|error| {
                tracing::debug!(label = name, %error, "values of an external label cannot be read");
            });
            let found = found.ok()?;
            let mut known = self.own_values.write();
            let values = known.entry(name).or_insert_with(|| Some(BTreeSet::new()));
            if let Some(all) = values {
                all.extend(found);
                if all.len() > OWN_VALUES_MAX {
                    *values = None;
                }
            }
        }
        Some(())
    }
}
