//! What this querier announces of its own cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use api::{Completeness, QueryAdmission};
use cluster::ControlState;
use model::{TimeRange, TimestampMs};
use parking_lot::RwLock;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::local::late;
use crate::local::view::ClusterViews;
use crate::sources::KnownCluster;
use crate::sources::known::OWN_VALUES_MAX;

/// How often recent series are scanned for labels that have the name of an external label.
const LOOK_INTERVAL: Duration = Duration::from_secs(30);
/// How far back that scan reaches; an earlier scan has seen older series.
const LOOK_BACK_MS: i64 = 3_600_000;
/// How often all series are scanned, since old ones may be imported.
const FULL_LOOK_INTERVAL: Duration = Duration::from_secs(3600);
/// The pause after a failed scan.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The values that series themselves carry under an external label's name; `None` if there are too many.
type OwnValues = Option<BTreeSet<String>>;

/// The local cluster.
pub(crate) struct OwnCluster {
    pub(crate) views: ClusterViews,
    now_ms: fn() -> TimestampMs,
    /// Keyed by external label; a label not scanned yet is absent. Values are only ever added, so that none is missed.
    own_values: RwLock<BTreeMap<String, OwnValues>>,
}

/// Returns the earliest time that active blocks cover; `None` while there are none.
pub(super) fn start_ms(state: &ControlState) -> Option<TimestampMs> {
    state.catalogue.extent().map(|extent| extent.range.start)
}

impl OwnCluster {
    pub(crate) fn new(views: ClusterViews, now_ms: fn() -> TimestampMs) -> Self {
        Self { views, now_ms, own_values: RwLock::default() }
    }

    /// Returns the cluster's announcement; `None` before the cluster is bootstrapped.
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
            reports_changes: true,
            ..KnownCluster::default()
        })
    }

    /// Scans for values that series themselves carry under external label names, until shutdown.
    pub(crate) async fn look(self: Arc<Self>, shutdown: CancellationToken) -> Result<(), Infallible> {
        // Thanos learns no labels before the first scan, so that must not fail for being early.
        let mut states = self.views.fleet.session.watch();
        let placed = async { states.wait_for(|state| !state.shard_map.shards.is_empty()).await.is_ok() };
        shutdown.run_until_cancelled(placed).await;
        let mut last_full = None;
        let mut last_basis = None;
        loop {
            // Imports and late blocks bring old series, and a new external label has not been looked for in them.
            let state = self.views.fleet.session.state();
            let late: Vec<_> = state.shard_ids().map(|shard| state.catalogue.published_late(shard)).collect();
            let basis =
                Some((state.catalogue.imports_done(), late, self.known().map(|known| known.external)));
            drop(state);
            if basis != last_basis {
                last_full = None;
                last_basis = basis;
            }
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

    /// Adds the values found in a time range, and in late heads; `None` if they could not be read.
    async fn look_at(&self, range: TimeRange) -> Option<()> {
        let names = self.known()?.external;
        let view = self.views.pinned(Completeness::Strict, QueryAdmission::EXEMPT);
        let late_ms = late::earliest_ms(&view).await.unwrap_or(TimestampMs::MAX);
        let range = TimeRange::new(range.start.min(late_ms), range.end);
        // The external labels may have changed: what is known of a name holds only while it is scanned.
        self.own_values.write().retain(|name, _| names.contains_key(name));
        for name in names.into_keys() {
            let range = if self.own_values.read().contains_key(&name) { range } else { TimeRange::ALL };
            if matches!(self.own_values.read().get(&name), Some(None)) {
                continue;
            }
            let found = view.stored_values(&name, range, OWN_VALUES_MAX).await;
            let found = found.inspect_err(|error| {
                tracing::debug!(label = name, %error, "cannot read the values of an external label");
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
