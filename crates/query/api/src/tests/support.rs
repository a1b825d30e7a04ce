//! Data in memory behind the ports, and requests against the routes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use axum::Router;
use axum::body::Body;
use model::cardinality::{DistinctValues, LabelCount, NameCount};
use model::{
    BlockId, BlockMeta, BlockRange, ErrorKind, Exemplar, LabelSet, Matcher, MetricMetadata, MetricType,
    SeriesCardinality, SeriesExemplars, ShardId, TenantScope, TimeRange, TimestampMs,
};
use parking_lot::RwLock;
use storage::{
    DataChanges, DataMark, LabelRequest, LabelResponse, QueryMemory, QuerySeries, Queryable, SampleSource,
    Samples, SelectRequest, SeriesSamples, SeriesSet, StorageError,
};
use tower::ServiceExt;

use crate::{
    ActiveAlert, ActiveTarget, Admin, AlertList, Alertmanagers, BlockStatus, BlocksPage, ClusterSource,
    ClusterStatus, DisplayedConfig, DroppedTarget, LimitedValue, MemberStatus, ProcessStatus, Queries,
    QueryApi, QueryContext, QueryLimits, QueryObserver, QueryPorts, QueryReport, RaftStatus, RelabelRule,
    RelabelStep, ReplicaStatus, Rule, RuleGroup, RuleGroups, RuleKind, RulesSource, SeriesLimits,
    ShardStatus, TRUNCATED, TargetFilter, TargetMetadata, Targets, TargetsMetadata, TargetsSource,
    ViewSource,
};

/// The current time of the tests.
pub(crate) const NOW_MS: i64 = 1_000_000;

/// The metrics of the process.
const OWN_METRICS: &str = r#"# HELP norn_requests Requests.
# TYPE norn_requests counter
norn_requests_total{code="200"} 3
# HELP norn_wait_seconds Waiting.
# TYPE norn_wait_seconds histogram
norn_wait_seconds_sum 0.5
norn_wait_seconds_count 2
norn_wait_seconds_bucket{le="1.0"} 1
norn_wait_seconds_bucket{le="+Inf"} 2
# EOF
"#;

/// One series of the data.
struct Points(Vec<(i64, f64)>);

impl SampleSource for Points {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), StorageError> {
        for (time_ms, value) in self.0.iter().filter(|(time_ms, _)| range.contains(TimestampMs(*time_ms))) {
            out.push(TimestampMs(*time_ms), *value);
        }
        Ok(())
    }

    fn sample_count_max(&self) -> usize {
        self.0.len()
    }
}

/// All data, and how it fails.
#[derive(Default)]
pub(crate) struct Memory {
    series: Vec<QuerySeries>,
    /// How many more reads answer that their view is too old.
    pub(crate) conflicts: AtomicUsize,
    /// Whether reads never end.
    pub(crate) hangs: bool,
    /// The error kind of every read, if reads fail.
    pub(crate) error: Option<ErrorKind>,
    pub(crate) slow: Option<Arc<SlowReads>>,
}

/// Makes each select take three seconds, and lets a test change the data meanwhile.
#[derive(Default)]
pub(crate) struct SlowReads {
    pub(crate) selects: AtomicUsize,
    /// How many bytes a select reserves when it begins, and again when it ends.
    pub(crate) reserved_bytes: u64,
    /// Whether a leader finds each query large.
    pub(crate) is_large: std::sync::atomic::AtomicBool,
    /// How many of the first series of each select are deleted.
    pub(crate) deleted: AtomicUsize,
    pub(crate) warnings: RwLock<Vec<String>>,
    /// Those of `warnings` that are about a cluster that is known to be away.
    pub(crate) absence_warnings: RwLock<Vec<String>>,
    /// Whether the data is in another cluster, whose lane may be full.
    pub(crate) is_remote: std::sync::atomic::AtomicBool,
}

impl Memory {
    /// Creates three series of `up` and one of `http_requests_total`, one sample every 10 s until [`NOW_MS`].
    pub(crate) fn new() -> Self {
        let make = |pairs: &[(&str, &str)], scale: f64| QuerySeries {
            labels: LabelSet::from_pairs(pairs.iter().copied()),
            samples: SeriesSamples::new(Points((0..=100).map(|i| (i * 10_000, i as f64 * scale)).collect())),
        };
        Self::from_series(vec![
            make(&[("__name__", "up"), ("job", "a"), ("instance", "1")], 1.0),
            make(&[("__name__", "up"), ("job", "a"), ("instance", "2")], 0.5),
            make(&[("__name__", "up"), ("job", "b"), ("http.status", "200")], 1e-9),
            make(&[("__name__", "http_requests_total"), ("job", "b")], 1.0),
        ])
    }

    pub(crate) fn from_series(mut series: Vec<QuerySeries>) -> Self {
        series.sort_by(|a, b| a.labels.cmp(&b.labels));
        Self { series, ..Self::default() }
    }

    fn check(&self) -> Result<(), StorageError> {
        let took = self.conflicts.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1));
        let kind = if took.is_ok() { Some(ErrorKind::Conflict) } else { self.error };
        kind.map_or(Ok(()), |kind| Err(StorageError::new(kind, "shard 3 does not answer")))
    }

    fn matching(&self, selectors: &[Vec<Matcher>], range: TimeRange) -> Vec<&QuerySeries> {
        let is_match = |series: &&QuerySeries| {
            let all =
                |matchers: &Vec<Matcher>| matchers.iter().all(|m| m.matches(series.labels.get(&m.name)));
            let mut samples = Samples::default();
            series.samples.read(range, &mut samples).expect("memory does not fail");
            !samples.is_empty() && (selectors.is_empty() || selectors.iter().any(all))
        };
        self.series.iter().filter(is_match).collect()
    }
}

fn limited<T: Ord>(values: impl IntoIterator<Item = T>, limit: Option<usize>) -> LabelResponse<T> {
    let mut values: Vec<T> = values.into_iter().collect::<BTreeSet<T>>().into_iter().collect();
    let is_cut = limit.is_some_and(|limit| values.len() > limit);
    values.truncate(limit.unwrap_or(usize::MAX));
    LabelResponse { values, warnings: is_cut.then(|| TRUNCATED.to_owned()).into_iter().collect() }
}

#[async_trait]
impl Queryable for Memory {
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        if self.hangs {
            return std::future::pending().await;
        }
        self.check()?;
        let selectors = [request.matchers.clone()];
        let series = self.matching(&selectors, request.range).into_iter().cloned().collect();
        let mut set = SeriesSet { series, ..SeriesSet::default() };
        if let Some(slow) = &self.slow {
            slow.selects.fetch_add(1, Ordering::SeqCst);
            set.series.drain(..slow.deleted.load(Ordering::SeqCst));
            set.warnings = slow.warnings.read().clone();
            let mut reserved = memory.reserve(slow.reserved_bytes)?;
            tokio::time::sleep(std::time::Duration::from_secs(3)).await;
            reserved.grow(slow.reserved_bytes)?;
        }
        Ok(set)
    }

    async fn changes(&self, since: &DataMark, _: &[SelectRequest]) -> Option<DataChanges> {
        let slow = self.slow.as_ref()?;
        let absence_warnings = slow.absence_warnings.read().clone();
        let era = (slow.deleted.load(Ordering::SeqCst) + 100 * absence_warnings.len()) as u64;
        let unchanged_until_ms = if since.era == era { TimestampMs::MAX } else { TimestampMs::MIN };
        Some(DataChanges {
            now: DataMark { era, ..DataMark::default() },
            unchanged_until_ms,
            absence_warnings,
        })
    }

    async fn label_names(&self, request: &LabelRequest) -> Result<LabelResponse<String>, StorageError> {
        self.check()?;
        let series = self.matching(&request.selectors, request.range);
        let names = series.iter().flat_map(|series| series.labels.iter()).map(|(name, _)| name.to_owned());
        Ok(limited(names, request.limit))
    }

    async fn label_values(
        &self,
        name: &str,
        request: &LabelRequest,
    ) -> Result<LabelResponse<String>, StorageError> {
        self.check()?;
        let series = self.matching(&request.selectors, request.range);
        let values = series.iter().map(|series| series.labels.get(name).to_owned());
        Ok(limited(values.filter(|value| !value.is_empty()), request.limit))
    }

    async fn series(&self, request: &LabelRequest) -> Result<LabelResponse<LabelSet>, StorageError> {
        self.check()?;
        let series = self.matching(&request.selectors, request.range);
        Ok(limited(series.iter().map(|series| series.labels.clone()), request.limit))
    }

    async fn metadata(&self, family: Option<&str>) -> Result<LabelResponse<MetricMetadata>, StorageError> {
        self.check()?;
        let make = |family: &str, metric_type, help: &str| MetricMetadata {
            family: family.to_owned(),
            metric_type,
            help: help.to_owned(),
            unit: String::new(),
        };
        let all = vec![
            make("http_requests", MetricType::Counter, "Requests."),
            make("up", MetricType::Gauge, "Is \"up\"."),
            make("up", MetricType::Unknown, ""),
        ];
        let is_asked = |entry: &MetricMetadata| family.is_none_or(|family| family == entry.family);
        Ok(LabelResponse::whole(all.into_iter().filter(is_asked).collect()))
    }

    async fn exemplars(
        &self,
        request: &LabelRequest,
    ) -> Result<LabelResponse<SeriesExemplars>, StorageError> {
        self.check()?;
        let labels = LabelSet::from_pairs([("__name__", "up"), ("job", "a")]);
        let exemplar = |labels: &[(&str, &str)], value, time_ms| Exemplar {
            labels: LabelSet::from_pairs(labels.iter().copied()),
            value,
            time_ms,
        };
        let exemplars = [
            exemplar(&[("trace_id", "x")], 0.5, TimestampMs(1500)),
            exemplar(&[], f64::INFINITY, TimestampMs(2000)),
        ];
        let exemplars = exemplars.into_iter().filter(|e| request.range.contains(e.time_ms)).collect();
        let all = [SeriesExemplars { labels, exemplars }];
        let is_meant = |series: &SeriesExemplars| {
            let all = |m: &Vec<Matcher>| m.iter().all(|m| m.matches(series.labels.get(&m.name)));
            request.selectors.iter().any(all) && !series.exemplars.is_empty()
        };
        Ok(LabelResponse::whole(all.into_iter().filter(is_meant).collect()))
    }

    async fn cardinality(&self, entries_max: usize) -> Result<SeriesCardinality, StorageError> {
        self.check()?;
        let count = |name: &str, series| NameCount { name: name.to_owned(), series };
        let label = |name: &str, hashes: &[u64], value_bytes| LabelCount {
            name: name.to_owned(),
            values: DistinctValues::new(hashes.len() as u64, hashes.iter().copied()),
            value_bytes,
        };
        let metrics = vec![count("up", 3), count("http_requests_total", 1)];
        Ok(SeriesCardinality {
            series: 4,
            chunks: 8,
            range: Some(TimeRange::from_ms(0, NOW_MS)),
            metrics: metrics.into_iter().take(entries_max).collect(),
            labels: vec![label("job", &[1, 2, 3], 4), label("__name__", &[1, 2], 25)],
            pairs: vec![count("__name__=up", 3)],
        })
    }

    fn scope(&self) -> TenantScope {
        TenantScope::All
    }

    fn series_max(&self) -> usize {
        // The selector applies the limit of the request that it serves.
        usize::MAX
    }
}

/// Gives every query the same data.
struct OneView(Arc<Memory>);

impl ViewSource for OneView {
    fn view(&self, context: &QueryContext) -> Arc<dyn Queryable> {
        let is_remote = self.0.slow.as_ref().is_some_and(|slow| slow.is_remote.load(Ordering::SeqCst));
        if is_remote
            && let Err(refusal) = context.admission().before_remote_read(crate::RemoteSource::Cluster("eu"))
        {
            return Arc::new(Memory { error: Some(refusal.kind), ..Memory::default() });
        }
        let is_large = self.0.slow.as_ref().is_some_and(|slow| slow.is_large.load(Ordering::SeqCst));
        if is_large && let Err(refusal) = context.admission().before_large_read() {
            return Arc::new(Memory { error: Some(refusal.kind), ..Memory::default() });
        }
        Arc::clone(&self.0) as Arc<dyn Queryable>
    }

    fn absence_warnings(&self) -> Vec<String> {
        self.0.slow.iter().flat_map(|slow| slow.absence_warnings.read().clone()).collect()
    }
}

struct TwoTargets;

impl TwoTargets {
    /// Returns the metadata of two targets for one family, and of the first target for a second family.
    fn reported() -> Vec<TargetMetadata> {
        let entry = |instance: &str, family: &str| TargetMetadata {
            labels: [("instance".to_owned(), instance.to_owned())].into(),
            metadata: MetricMetadata {
                family: family.to_owned(),
                metric_type: MetricType::Gauge,
                help: "Is up.".to_owned(),
                unit: String::new(),
            },
        };
        vec![entry("h:1", "load"), entry("h:1", "up"), entry("h:2", "up")]
    }
}

#[async_trait]
impl TargetsSource for TwoTargets {
    async fn metadata(
        &self,
        family: &str,
        matchers: &[Matcher],
        _: Option<usize>,
    ) -> Result<TargetsMetadata, StorageError> {
        let mut entries = Self::reported();
        let value = |entry: &TargetMetadata, name: &str| entry.labels.get(name).cloned().unwrap_or_default();
        entries.retain(|entry| matchers.iter().all(|m| m.matches(&value(entry, &m.name))));
        entries.retain(|entry| family.is_empty() || family == entry.metadata.family);
        Ok(TargetsMetadata { entries, warnings: Vec::new() })
    }

    async fn targets(&self, _: &TargetFilter, _: &[String]) -> Result<Targets, StorageError> {
        let label = |name: &str, value: &str| LabelSet::from_pairs([(name, value)]);
        let active = ActiveTarget {
            scrape_pool: "node".into(),
            discovered_labels: label("__address__", "h:1"),
            labels: label("instance", "h:1"),
            scrape_url: "http://h:1/metrics".into(),
            global_url: "http://h:1/metrics".into(),
            last_scrape_ms: Some(TimestampMs(1_500)),
            last_scrape_duration_seconds: 0.25,
            health: "up".into(),
            scrape_interval: "15s".into(),
            scrape_timeout: "10s".into(),
            scraper: "scraper-0".into(),
            ..ActiveTarget::default()
        };
        let dropped = DroppedTarget {
            scrape_pool: "node".into(),
            discovered_labels: LabelSet::from_pairs([("__address__", "h:2")]),
        };
        Ok(Targets { active: vec![active], dropped: vec![dropped], ..Targets::default() })
    }

    async fn relabel_steps(
        &self,
        scrape_pool: &str,
        labels: BTreeMap<String, String>,
    ) -> Result<Vec<RelabelStep>, StorageError> {
        if scrape_pool != "node" {
            return Err(StorageError::new(ErrorKind::NotFound, "scrape pool not found"));
        }
        let rule = RelabelRule {
            source_labels: vec!["a".into()],
            separator: ";".into(),
            regex: "x".into(),
            action: "keep".into(),
            ..RelabelRule::default()
        };
        let kept = RelabelStep { rule: rule.clone(), output: labels, keep: true };
        Ok(vec![kept, RelabelStep { rule, ..RelabelStep::default() }])
    }
}

/// One ingester with one shard that answers, beside one that does not; and three blocks.
struct SmallCluster;

#[async_trait]
impl ClusterSource for SmallCluster {
    async fn cluster(&self) -> Result<ClusterStatus, StorageError> {
        let member = MemberStatus {
            node: 1,
            name: "ingester-0".into(),
            role: "ingester".into(),
            live: true,
            ..MemberStatus::default()
        };
        let raft =
            RaftStatus { state: "leader".into(), term: 2, leader: 1, series: 7, ..RaftStatus::default() };
        let replica =
            |node, raft| ReplicaStatus { node, name: format!("n{node}"), live: true, leaving: false, raft };
        let replicas = vec![replica(1, Some(raft)), replica(2, None)];
        Ok(ClusterStatus {
            name: "test".into(),
            external_labels: BTreeMap::from([("cluster".into(), "eu-1".into())]),
            version: 9,
            members: vec![member],
            shards: vec![ShardStatus { shard: 1, slots: 4096, replicas, ..ShardStatus::default() }],
            warnings: vec!["n2 does not answer".into()],
            ..ClusterStatus::default()
        })
    }

    fn ha_pairs(&self) -> Result<Vec<crate::HaPairStatus>, StorageError> {
        let (name, elected) = ("eu".to_owned(), "prometheus-0".to_owned());
        Ok(vec![crate::HaPairStatus {
            name,
            elected,
            elected_ms: TimestampMs(0),
            last_seen_ms: TimestampMs(1500),
        }])
    }

    async fn limits(&self, values_max: usize) -> Result<SeriesLimits, StorageError> {
        let value = |value: &str, series| LimitedValue {
            value: value.into(),
            series,
            limit: 100,
            refuses: series >= 100,
            grown: 60,
            grown_seconds: 600,
            metrics: vec![("requests".into(), 71)],
            labels: vec!["path".into()],
        };
        let values = [value("payments", 100), value("search", 7)].into_iter().take(values_max).collect();
        Ok(SeriesLimits { label: "namespace".into(), series: 107, values, ..SeriesLimits::default() })
    }

    fn blocks(&self, offset: usize, limit: usize) -> Result<crate::ListBlocks, StorageError> {
        let block = |number: u8| BlockStatus {
            meta: BlockMeta {
                id: BlockId(u128::from(number)),
                shard: ShardId(1),
                range: BlockRange::from_ms(0, 100),
                level: number,
                cut_index: 1,
                series: 2,
                samples: 3,
                ..BlockMeta::default()
            },
            tombstoned: None,
            quarantined: (number == 2).then(|| "damaged".to_owned()),
            deletes: 0,
        };
        let page = BlocksPage { total: 3, blocks: (0..3).skip(offset).take(limit).map(block).collect() };
        Ok(Box::new(|| page))
    }
}

/// Observer that counts queries.
#[derive(Default)]
pub(crate) struct Counts {
    /// Number of running queries.
    pub(crate) running: AtomicUsize,
    /// Queries that had a result.
    pub(crate) succeeded: AtomicUsize,
    /// Requests that were refused before they were read.
    pub(crate) refused: AtomicUsize,
}

impl QueryObserver for Counts {
    fn started(&self) {
        self.running.fetch_add(1, Ordering::SeqCst);
    }

    fn finished(&self, report: &QueryReport) {
        self.running.fetch_sub(1, Ordering::SeqCst);
        self.succeeded.fetch_add(usize::from(report.succeeded), Ordering::SeqCst);
    }

    fn refused(&self, _: &crate::ApiError) {
        self.refused.fetch_add(1, Ordering::SeqCst);
    }
}

/// Returns the routes over some data.
pub(crate) fn routes(memory: Memory) -> Router {
    counted_routes(memory, Arc::default())
}

/// Returns the routes over some data, with the given counter of queries.
pub(crate) fn counted_routes(memory: Memory, counts: Arc<Counts>) -> Router {
    limited_routes(memory, counts, promql::EngineConfig::default(), QueryLimits::default()).0
}

/// Returns the routes over some data with limits, and the queries behind them.
pub(crate) fn limited_routes(
    memory: Memory,
    counts: Arc<Counts>,
    engine: promql::EngineConfig,
    limits: QueryLimits,
) -> (Router, Arc<Queries>) {
    let queries = Arc::new(Queries::new(QueryPorts {
        usage: None,
        engine: Arc::new(promql::Engine::new(engine)),
        views: Arc::new(OneView(Arc::new(memory))),
        observer: counts,
        limits,
        now_ms: || TimestampMs(NOW_MS),
    }));
    (routes_of(Arc::clone(&queries), None), queries)
}

/// Returns the routes over some data, with an admin port.
pub(crate) fn admin_routes(memory: Memory, admin: Option<Arc<dyn Admin>>) -> Router {
    let engine = promql::EngineConfig::default();
    let queries = limited_routes(memory, Arc::default(), engine, QueryLimits::default()).1;
    routes_of(queries, admin)
}

struct ThreeRules;

#[async_trait]
impl RulesSource for ThreeRules {
    async fn alertmanagers(&self) -> Result<Alertmanagers, StorageError> {
        let active = vec!["http://am:9093/api/v2/alerts".to_owned()];
        Ok(Alertmanagers { active, ..Alertmanagers::default() })
    }

    async fn groups(&self, alerts: AlertList, _: &[String]) -> Result<RuleGroups, StorageError> {
        let rule = |name: &str, kind: RuleKind, labels: &[(&str, &str)]| Rule {
            kind,
            name: name.into(),
            query: "up == 0".into(),
            labels: labels.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect(),
            health: "ok".into(),
            evaluation_seconds: 0.5,
            ..Rule::default()
        };
        let down = ActiveAlert {
            labels: LabelSet::from_pairs([("alertname", "Down"), ("instance", "h:1")]),
            annotations: BTreeMap::from([("summary".into(), "It is down".into())]),
            state: "firing",
            active_at_ms: TimestampMs(1500),
            kept_since_ms: Some(TimestampMs(2000)),
            hold: None,
            value: 5.0,
        };
        let alerting = RuleKind::Alerting {
            for_seconds: 60.0,
            keep_firing_for_seconds: 0.0,
            annotations: BTreeMap::from([("summary".into(), "It is down".into())]),
            state: "firing".into(),
            alerts: (alerts != AlertList::LeftOut).then(|| vec![down]),
        };
        let group = |name: &str, rules: Vec<Rule>| RuleGroup {
            name: name.into(),
            file: "a.yml".into(),
            interval_seconds: 30.0,
            rules,
            ..RuleGroup::default()
        };
        let first =
            vec![rule("a:down", RuleKind::Recording, &[]), rule("Down", alerting, &[("severity", "page")])];
        let second = vec![rule("b:down", RuleKind::Recording, &[("severity", "info")])];
        let groups = vec![group("first", first), group("second", second)];
        Ok(RuleGroups { groups, ..RuleGroups::default() })
    }
}

pub(crate) fn routes_of(queries: Arc<Queries>, admin: Option<Arc<dyn Admin>>) -> Router {
    crate::query_routes(QueryApi {
        team_label: "namespace".to_owned(),
        usage: None,
        admin,
        has_state: true,
        queries,
        targets: Arc::new(TwoTargets),
        rules: Arc::new(ThreeRules),
        cluster: Arc::new(SmallCluster),
        status: ProcessStatus {
            version: "0.1.0".into(),
            config: Arc::new(RwLock::new(DisplayedConfig {
                yaml: "global: {}\n".into(),
                jobs: BTreeMap::from([("app".into(), "job_name: app\n".into())]),
                ..Default::default()
            })),
            ..Default::default()
        },
        metrics: Arc::new(|| OWN_METRICS.to_owned()),
    })
    .into_router()
}

/// Sends a request; returns status, headers and body.
pub(crate) async fn send(router: &Router, request: http::Request<Body>) -> (u16, http::HeaderMap, Vec<u8>) {
    let response = router.clone().oneshot(request).await.expect("routers do not fail");
    let (parts, body) = response.into_parts();
    let body = axum::body::to_bytes(body, usize::MAX).await.expect("the body is in memory");
    (parts.status.as_u16(), parts.headers, body.to_vec())
}
