//! What this querier announces of its own cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use api::{Completeness, QueryAdmission};
use cluster::ControlState;
use drops::DropList;
use model::labels::METRIC_NAME;
use model::{Matcher, TimeRange, TimestampMs};
use parking_lot::RwLock;
use session::{KnownState, UnknownState, WhenKnown};
use storage::{LabelRequest, Queryable as _, StorageError};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::scrapes::ScrapeWatch;
use crate::local::late;
use crate::local::view::{ClusterView, ClusterViews};
use crate::sources::KnownCluster;
use crate::sources::known::{OWN_VALUES_MAX, OwnMetrics};

/// How often recent series are scanned for labels that have the name of an external label.
const LOOK_INTERVAL: Duration = Duration::from_secs(30);
/// How far back that scan reaches; an earlier scan has seen older series.
const LOOK_BACK_MS: i64 = 3_600_000;
/// How often all series are scanned, since old ones may be imported.
const FULL_LOOK_INTERVAL: Duration = Duration::from_secs(3600);
/// The pause between two probes of the shards.
const PROBE_PAUSE: Duration = Duration::from_secs(1);
/// The pause after a failed scan.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// The maximum number of metrics announced for an own value. Beyond it, any metric may carry the value.
const OWN_METRICS_MAX: usize = 100;
/// The maximum number of requests for metrics, for each label and scan. With more values, several share a request and its result.
const METRIC_REQUESTS_MAX: usize = 16;

/// The values that series themselves carry under an external label's name, each with the metrics of those series. Either is `None`
/// if there are too many.
type OwnValues = Option<BTreeMap<String, Option<BTreeSet<String>>>>;

/// What the scans have found.
#[derive(Default)]
struct ScannedLabels {
    /// Keyed by external label; a label not scanned yet is absent. Values and metrics are only ever added, so that none is missed.
    values: BTreeMap<String, OwnValues>,
    /// The metrics in `values`, as they are announced.
    metrics: Arc<[OwnMetrics]>,
}

impl ScannedLabels {
    fn add(&mut self, label: String, found: OwnValues) {
        let known = self.values.entry(label).or_insert_with(|| Some(BTreeMap::new()));
        *known = known.take().zip(found).and_then(|(mut all, found)| {
            for (value, metrics) in found {
                let earlier = all.remove(&value).unwrap_or_else(|| Some(BTreeSet::new()));
                let joined = earlier.zip(metrics).map(|(earlier, metrics)| &earlier | &metrics);
                all.insert(value, joined.filter(|metrics| metrics.len() <= OWN_METRICS_MAX));
            }
            (all.len() <= OWN_VALUES_MAX).then_some(all)
        });
        self.group_metrics();
    }

    /// Lists values with equal metrics together: the alerts about a hundred clusters are then one short entry.
    fn group_metrics(&mut self) {
        let mut groups: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
        for (label, values) in &self.values {
            for (value, metrics) in values.iter().flatten() {
                if let Some(metrics) = metrics {
                    groups.entry((label, metrics)).or_default().insert(value.clone());
                }
            }
        }
        let groups = groups.into_iter();
        self.metrics = groups
            .map(|((label, metrics), values)| OwnMetrics {
                label: label.clone(),
                values,
                metrics: metrics.clone(),
            })
            .collect();
    }
}

/// The local cluster.
pub(crate) struct OwnCluster {
    pub(crate) views: Arc<WhenKnown<ClusterViews>>,
    now_ms: fn() -> TimestampMs,
    scanned: RwLock<ScannedLabels>,
    pub(crate) scrapes: ScrapeWatch,
    /// What the configuration lists.
    pub(crate) configured_drops: watch::Sender<Arc<DropList>>,
    /// Those entries, and further ones for the recorded series whose input is dropped.
    pub(crate) dropped_series: RwLock<Arc<DropList>>,
    /// Notified when a rule has got no answer, so that a shard may be down.
    pub(crate) suspected: Notify,
}

/// Returns the earliest time that active blocks cover; `None` while there are none.
pub(super) fn start_ms(state: &ControlState) -> Option<TimestampMs> {
    state.catalogue.extent().map(|extent| extent.range.start)
}

impl OwnCluster {
    pub(crate) fn new(views: Arc<WhenKnown<ClusterViews>>, now_ms: fn() -> TimestampMs) -> Self {
        Self {
            views,
            now_ms,
            scanned: RwLock::default(),
            scrapes: ScrapeWatch::default(),
            configured_drops: watch::Sender::default(),
            dropped_series: RwLock::default(),
            suspected: Notify::new(),
        }
    }

    /// Returns the latest control state.
    pub(crate) fn state(&self) -> Result<KnownState, UnknownState> {
        self.views.try_get()?.data_nodes.session.known_state()
    }

    /// Returns the cluster's announcement; `None` while the control state is not known.
    pub(crate) fn known(&self) -> Option<KnownCluster> {
        let state = self.state().ok()?;
        let settings = state.settings();
        let external: BTreeMap<_, _> =
            settings.external_labels.clone().into_iter().filter(|(_, value)| !value.is_empty()).collect();
        let scrapes = self.scrapes.status();
        let scanned = self.scanned.read();
        let own = |name: &String| {
            let values = scanned.values.get(name).and_then(Option::as_ref);
            (name.clone(), values.map(|values| values.keys().cloned().collect()))
        };
        // A head that published nothing yet may have samples of any time.
        let all_published =
            state.shard_ids().all(|shard| state.catalogue.published_until_ms(shard) > TimestampMs::MIN);
        Some(KnownCluster {
            uuid: if settings.uuid.is_empty() { settings.name.clone() } else { settings.uuid.clone() },
            name: settings.name.clone(),
            ready: !state.shard_map.shards.is_empty(),
            own_values: external.keys().map(own).collect(),
            own_metrics: Arc::clone(&scanned.metrics),
            external,
            start_ms: start_ms(&state).filter(|_| all_published),
            outage: self.describe_outage(&state),
            scraping: scrapes.scraping,
            caught_up_ms: scrapes.caught_up_ms,
            dropped_series: Arc::clone(&self.dropped_series.read()),
            ..KnownCluster::default()
        })
    }

    /// Returns why this querier cannot read the whole cluster, if that is so.
    pub(crate) fn describe_outage(&self, state: &ControlState) -> Option<String> {
        let nodes = &self.views.try_get().ok()?.data_nodes;
        let down = Some(nodes.down_shards.count()).filter(|count| *count > 0)?;
        let mut text = format!("no leader answers for {down} of its {} shards", state.shard_map.shards.len());
        if nodes.session.membership().is_none() {
            text.push_str(": its querier cannot reach a majority of the ingesters");
        }
        Some(text)
    }

    /// Probes the shards until the future is dropped. Unless the cluster `is_global`, it does so only while one may be down.
    pub(crate) async fn probe_shards(&self, is_global: &CancellationToken) -> Infallible {
        let views = self.views.get().await;
        loop {
            if views.data_nodes.down_shards.count() == 0 {
                is_global.run_until_cancelled(self.suspected.notified()).await;
            }
            tokio::time::sleep(PROBE_PAUSE).await;
            let view = views.pin_view(Completeness::Strict, QueryAdmission::EXEMPT);
            if let Ok(plan) = view.all_heads() {
                view.data_nodes.probe_shards(view.options(), &plan.heads).await;
            }
        }
    }

    /// Scans for values that series themselves carry under external label names, until shutdown.
    pub(crate) async fn look(self: Arc<Self>, shutdown: CancellationToken) -> Result<(), Infallible> {
        let Some(views) = shutdown.run_until_cancelled(self.views.get()).await else { return Ok(()) };
        // Thanos learns no labels before the first scan, so that must not fail for being early.
        let mut states = views.data_nodes.session.watch();
        let placed = async { states.wait_for(|state| !state.shard_map.shards.is_empty()).await.is_ok() };
        shutdown.run_until_cancelled(placed).await;
        let mut last_full = None;
        let mut last_basis = None;
        loop {
            // Imports and late blocks bring old series, and a new external label has not been looked for in them.
            let state = views.data_nodes.session.state();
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
            let pause = match self.look_at(views, range).await {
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
    async fn look_at(&self, views: &ClusterViews, range: TimeRange) -> Option<()> {
        let names = self.known()?.external;
        let view = views.pin_view(Completeness::Strict, QueryAdmission::EXEMPT);
        let late_ms = late::earliest_ms(&view).await.unwrap_or(TimestampMs::MAX);
        let range = TimeRange::new(range.start.min(late_ms), range.end);
        // The external labels may have changed: what is known of a name holds only while it is scanned.
        self.scanned.write().values.retain(|name, _| names.contains_key(name));
        for name in names.into_keys() {
            let range = if self.scanned.read().values.contains_key(&name) { range } else { TimeRange::ALL };
            if matches!(self.scanned.read().values.get(&name), Some(None)) {
                continue;
            }
            let found = scan_label(&view, &name, range).await;
            let found = found.inspect_err(|error| {
                tracing::debug!(label = name, %error, "cannot read the values of an external label");
            });
            self.scanned.write().add(name, found.ok()?);
        }
        Some(())
    }
}

/// Returns the own values of a label in a time range.
async fn scan_label(view: &ClusterView, label: &str, range: TimeRange) -> Result<OwnValues, StorageError> {
    let values = view.stored_values(label, range, OWN_VALUES_MAX).await?;
    if values.len() > OWN_VALUES_MAX {
        return Ok(None);
    }
    // A selector for the cluster's current value, or a former one, does not mean the series that store it.
    let is_external = |value: &String| {
        view.external.get(label) == Some(value) || view.external.displayed_value(label, value) != value
    };
    let (external, foreign): (Vec<_>, Vec<_>) = values.into_iter().partition(is_external);
    let mut found: BTreeMap<_, _> = external.into_iter().map(|value| (value, None)).collect();
    for group in foreign.chunks(foreign.len().div_ceil(METRIC_REQUESTS_MAX).max(1)) {
        let selectors = group.iter().map(|value| vec![Matcher::equal(label, value.as_str())]).collect();
        // One more than the limit shows that there are too many.
        let request = LabelRequest { selectors, range, limit: Some(OWN_METRICS_MAX + 1) };
        let metrics: BTreeSet<String> =
            view.label_values(METRIC_NAME, &request).await?.values.into_iter().collect();
        found.extend(group.iter().map(|value| (value.clone(), Some(metrics.clone()))));
    }
    Ok(Some(found))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_only_added_and_too_many_stand_for_any() {
        let found =
            |metrics: &[String]| Some([("us".to_owned(), Some(metrics.iter().cloned().collect()))].into());
        let names: Vec<String> = (0..=OWN_METRICS_MAX).map(|number| format!("m{number}")).collect();
        let mut scanned = ScannedLabels::default();
        scanned.add("cluster".to_owned(), found(&names[..1]));
        scanned.add("cluster".to_owned(), found(&names[1..2]));
        assert!(scanned.metrics[0].metrics.iter().eq(&names[..2]));
        scanned.add("cluster".to_owned(), found(&names[2..]));
        scanned.add("cluster".to_owned(), found(&names[..1]));
        assert_eq!(*scanned.metrics, []);
    }
}
