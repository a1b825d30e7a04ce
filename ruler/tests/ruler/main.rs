//! The ruler against a real control state, scripted queriers and a recording appender.

mod alerts;
mod catch_up;
mod runs;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use axum::Json;
use axum::routing::post;
use cluster::MemberRole;
use config::rules::RuleConfig;
use discovery::AlertingConfig;
use discovery::kubernetes::KubernetesClusters;
use model::{ErrorKind, LabelSet, is_stale};
use proto::connect::Connector;
use proto::error::status;
use proto::query::query_server::{Query, QueryServer};
use proto::query::{InstantRequest, InstantResponse, ReachRequest, ReachResponse, Sample};
use ruler::{
    AlertSettings, AlertmanagerAccess, GroupStatus, RuleFiles, RuleHealth, RulerAppenders, RulerConfig,
    RulerError, RulerRole,
};
use service::ServiceContext;
use session::{ClusterSession, SessionConfig};
use storage::{AppendOutcome, Appender, StorageError, WriteRequest};
use tests::control::{CLUSTER, CONTROL_ADDRESS, MemControl};
use tokio::sync::mpsc;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

/// What the ruler did, in order.
#[derive(Clone, Debug, PartialEq)]
enum RulerEvent {
    /// `(querier, query, time)`.
    QueryRequest(&'static str, String, i64),
    /// `(ruler, series as text, time, value)`; the value of a staleness marker is `None`.
    Wrote(&'static str, String, i64, Option<f64>),
}

type QueryResult = Result<Vec<(LabelSet, f64)>, Status>;
type Script = Arc<dyn Fn(&str, i64) -> QueryResult + Send + Sync>;

struct TestQuerier {
    name: &'static str,
    script: Script,
    events: mpsc::UnboundedSender<RulerEvent>,
}

#[tonic::async_trait]
impl Query for TestQuerier {
    async fn instant(&self, request: Request<InstantRequest>) -> Result<Response<InstantResponse>, Status> {
        let InstantRequest { query, time_ms, .. } = request.into_inner();
        drop(self.events.send(RulerEvent::QueryRequest(self.name, query.clone(), time_ms)));
        let sample = |(labels, value): (LabelSet, f64)| Sample {
            labels: labels.as_bytes().to_vec().into(),
            time_ms,
            value,
            ..Sample::default()
        };
        let samples = (self.script)(&query, time_ms)?.into_iter().map(sample).collect();
        Ok(Response::new(InstantResponse { samples, warnings: Vec::new() }))
    }

    async fn reach(&self, _: Request<ReachRequest>) -> Result<Response<ReachResponse>, Status> {
        Ok(Response::new(ReachResponse {}))
    }
}

struct EventRecorder {
    ruler: &'static str,
    events: mpsc::UnboundedSender<RulerEvent>,
}

#[async_trait]
impl Appender for EventRecorder {
    async fn append(&self, request: WriteRequest) -> Result<AppendOutcome, StorageError> {
        let mut accepted = 0;
        for series in request.series {
            let labels = series.labels.decode().expect("a rule's labels are a set");
            for (time_ms, value) in series.samples {
                let value = Some(value).filter(|value| !is_stale(*value));
                drop(self.events.send(RulerEvent::Wrote(self.ruler, labels.to_string(), time_ms.0, value)));
                accepted += 1;
            }
        }
        Ok(AppendOutcome { accepted, ..AppendOutcome::default() })
    }
}

struct RulerBench {
    dir: tempfile::TempDir,
    alerting: AlertingConfig,
    alerts: AlertSettings,
    catch_up_max_age: Option<Duration>,
    /// Takes the place of the one that records events.
    appender: Option<Arc<dyn Appender>>,
    late_appender: Option<Arc<dyn Appender>>,
    connector: Connector,
    control: MemControl,
    sender: mpsc::UnboundedSender<RulerEvent>,
    events: mpsc::UnboundedReceiver<RulerEvent>,
}

impl RulerBench {
    fn new(rules: &str) -> Self {
        Self::with_control(rules, MemControl::start)
    }

    fn with_control(rules: &str, start: impl FnOnce(&Connector) -> MemControl) -> Self {
        let dir = tempfile::tempdir().expect("a folder for the test");
        std::fs::write(dir.path().join("rules.yml"), rules).expect("the folder is writable");
        let connector = Connector::default();
        let control = start(&connector);
        let (sender, events) = mpsc::unbounded_channel();
        Self {
            dir,
            alerting: AlertingConfig::default(),
            alerts: AlertSettings::default(),
            catch_up_max_age: None,
            appender: None,
            late_appender: None,
            connector,
            control,
            sender,
            events,
        }
    }

    fn add_querier(
        &self,
        name: &'static str,
        script: impl Fn(&str, i64) -> QueryResult + Send + Sync + 'static,
    ) {
        let address = format!("{name}.test:1");
        let querier = TestQuerier { name, script: Arc::new(script), events: self.sender.clone() };
        self.connector.serve_in_process(&address, Routes::new(QueryServer::new(querier)));
        self.control.add_member(MemberRole::Querier, name, &address);
    }

    /// Has rulers send to an Alertmanager, and returns what it receives: the alerts of each request.
    async fn add_alertmanager(&mut self) -> mpsc::UnboundedReceiver<Vec<serde_json::Value>> {
        let (sender, notified) = mpsc::unbounded_channel();
        let take = async move |Json(alerts): Json<Vec<serde_json::Value>>| drop(sender.send(alerts));
        let routes = axum::Router::new().route("/api/v2/alerts", post(take));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        // The task ends with the test's runtime.
        tokio::spawn(async move { axum::serve(listener, routes).await });
        let text = format!("alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{address}']}}]}}]}}");
        let sources = config::ValueSources { base_dir: std::path::Path::new(""), variable: &|_| None };
        self.alerting = discovery::Config::parse(&text, sources).expect("a valid section").alerting;
        notified
    }

    fn config(&self) -> RulerConfig {
        RulerConfig {
            rule_files: vec![self.dir.path().join("*.yml")],
            evaluation_interval: Duration::from_millis(20),
            query_offset: Duration::ZERO,
            alerting: self.alerting.clone(),
            alerts: self.alerts.clone(),
            catch_up_max_age: self.catch_up_max_age,
            ..RulerConfig::default()
        }
    }

    async fn build(&self, name: &'static str, context: &ServiceContext) -> Result<RulerRole, RulerError> {
        let config = SessionConfig {
            cluster: CLUSTER.into(),
            seeds: vec![CONTROL_ADDRESS.into()],
            role: MemberRole::Ruler,
            name: name.into(),
            zone: String::new(),
            grpc_address: String::new(),
            http_address: String::new(),
            disk_id: None,
            claimed: None,
            software: cluster::MemberRelease::own(),
        };
        let session = ClusterSession::new(config, self.connector.clone());
        context.spawn("session", Arc::clone(&session).run(context.shutdown()));
        let recorder = Arc::new(EventRecorder { ruler: name, events: self.sender.clone() });
        let late = Arc::new(EventRecorder { ruler: "late", events: self.sender.clone() });
        let late = self.late_appender.clone().unwrap_or(late);
        let appenders = RulerAppenders { current: self.appender.clone().unwrap_or(recorder), late };
        let clusters = context.metrics().register(KubernetesClusters::register);
        let alertmanagers = AlertmanagerAccess { clusters, ..AlertmanagerAccess::default() };
        RulerRole::build(self.config(), context, session, appenders, alertmanagers, None).await
    }

    /// Starts a ruler; the context stops it.
    async fn start(&self, name: &'static str) -> (ServiceContext, RulerRole) {
        let context = ServiceContext::new("ruler");
        let ruler = self.build(name, &context).await.expect("valid rules");
        ruler.start();
        (context, ruler)
    }

    /// Has the ruler load other rules.
    fn replace(&self, ruler: &RulerRole, rules: &str) {
        std::fs::write(self.dir.path().join("rules.yml"), rules).expect("the folder is writable");
        ruler.replace(RuleFiles::read(self.config()).expect("valid rules"));
    }

    /// Waits for a sample of a series, or for its end.
    async fn wrote(&mut self, series: &str, is_end: bool) {
        let is_meant = |event: &RulerEvent| match event {
            RulerEvent::Wrote(_, written, _, value) => written == series && value.is_none() == is_end,
            RulerEvent::QueryRequest(..) => false,
        };
        self.find(|event| is_meant(event).then_some(())).await;
    }

    async fn next(&mut self) -> RulerEvent {
        self.events.recv().await.expect("the bench keeps a sender")
    }

    /// Returns the next event that a closure picks.
    async fn find<T>(&mut self, pick: impl Fn(&RulerEvent) -> Option<T>) -> T {
        loop {
            if let Some(found) = pick(&self.next().await) {
                return found;
            }
        }
    }
}

fn set(pairs: &[(&str, &str)]) -> LabelSet {
    LabelSet::from_pairs(pairs.iter().copied())
}

/// Waits for a condition that no event announces.
async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn stop(context: ServiceContext) {
    assert_eq!(context.ready(), Ok(()));
    assert_eq!(context.stop(Duration::from_secs(60)).await, Vec::<String>::new());
}

/// Enough groups that each of two rulers has some, whatever the name of the test's folder.
const GROUPS: usize = 32;

const TWO_RULES: &str = "groups:\n- name: g\n  labels: {team: a}\n  rules:\n  - record: one\n    expr: sum(up)\n  \
                         - record: two\n    expr: one * 2\n    labels: {team: b}\n";

#[tokio::test]
async fn rules_of_a_group_run_one_after_another_on_aligned_times() {
    let mut bench = RulerBench::new(TWO_RULES);
    bench.add_querier("q", |query, _| {
        Ok(vec![(set(&[("__name__", "x")]), if query == "sum(up)" { 3.0 } else { 6.0 })])
    });
    let (context, ruler) = bench.start("r").await;
    let mut times = Vec::new();
    for _ in 0..3 {
        let RulerEvent::QueryRequest("q", query, time) = bench.next().await else {
            panic!("a query comes first")
        };
        assert_eq!(query, "sum(up)");
        assert_eq!(bench.next().await, RulerEvent::Wrote("r", "one{team=\"a\"}".into(), time, Some(3.0)));
        assert_eq!(bench.next().await, RulerEvent::QueryRequest("q", "one * 2".into(), time));
        assert_eq!(bench.next().await, RulerEvent::Wrote("r", "two{team=\"b\"}".into(), time, Some(6.0)));
        times.push(time);
    }
    assert!(times.iter().all(|time| (time - times[0]) % 20 == 0), "{times:?}");
    assert!(times.is_sorted_by(|a, b| a < b), "{times:?}");
    let [GroupStatus { name, held: true, last_evaluation_ms: Some(_), rules, .. }] = &ruler.groups()[..]
    else {
        panic!("{:?}", ruler.groups())
    };
    assert_eq!(name, "g");
    let found = rules.iter().map(|status| {
        let RuleConfig::Recording(rule) = &status.rule else { panic!("{status:?}") };
        (rule.record.as_str(), status.health, rule.labels.get("team").map_or("", String::as_str))
    });
    let found: Vec<_> = found.collect();
    assert_eq!(found, [("one", RuleHealth::Good, "a"), ("two", RuleHealth::Good, "b")]);
    let metrics = context.metrics().encode();
    for name in [
        "prometheus_rule_evaluations_total{rule_group=\"",
        "prometheus_rule_group_last_duration_seconds{rule_group=\"",
        "prometheus_rule_group_iterations_missed_total{rule_group=\"",
        "prometheus_rule_group_rules{rule_group=\"",
    ] {
        assert!(metrics.contains(name), "{name} in {metrics}");
    }
    stop(context).await;
}

#[tokio::test]
async fn a_series_that_vanishes_gets_one_staleness_marker() {
    let mut bench = RulerBench::new("groups:\n- name: g\n  rules:\n  - record: r\n    expr: up\n");
    let times = Mutex::new(Vec::new());
    // The second evaluation fails, the third has no `b` any more.
    bench.add_querier("q", move |_, time| {
        let mut times = times.lock().expect("no code panics under this lock");
        times.push(time);
        match times.len() {
            1 => Ok(vec![(set(&[("i", "a")]), 1.0), (set(&[("i", "b")]), 2.0)]),
            2 => Err(status(ErrorKind::Invalid, "broken")),
            _ => Ok(vec![(set(&[("i", "a")]), 3.0)]),
        }
    });
    let (context, _ruler) = bench.start("r").await;
    let mut wrote = Vec::new();
    while wrote.len() < 5 {
        wrote.push(
            bench
                .find(|event| match event {
                    RulerEvent::Wrote(_, series, _, value) => Some((series.clone(), *value)),
                    RulerEvent::QueryRequest(..) => None,
                })
                .await,
        );
    }
    let a = "r{i=\"a\"}".to_owned();
    let b = "r{i=\"b\"}".to_owned();
    assert_eq!(
        wrote,
        [(a.clone(), Some(1.0)), (b.clone(), Some(2.0)), (a.clone(), Some(3.0)), (b, None), (a, Some(3.0))]
    );
    stop(context).await;
}

#[tokio::test]
async fn a_failed_rule_writes_nothing_and_says_why() {
    let mut bench = RulerBench::new(
        "groups:\n- name: g\n  limit: 1\n  rules:\n  - record: many\n    expr: up\n  - record: same\n    expr: same\n    \
         labels: {i: \"\"}\n  - record: wrong\n    expr: wrong\n  - record: good\n    expr: good\n  - alert: A\n    expr: up\n",
    );
    bench.add_querier("q", |query, _| match query {
        "wrong" => Err(status(ErrorKind::Invalid, "the query yields a string, not samples")),
        "good" => Ok(vec![(set(&[]), 1.0)]),
        _ => Ok(vec![(set(&[("i", "a")]), 1.0), (set(&[("i", "b")]), 2.0)]),
    });
    let (context, ruler) = bench.start("r").await;
    for _ in 0..2 {
        let wrote = bench.find(|event| matches!(event, RulerEvent::Wrote(..)).then(|| event.clone())).await;
        assert!(
            matches!(&wrote, RulerEvent::Wrote("r", series, _, Some(1.0)) if series == "good"),
            "{wrote:?}"
        );
    }
    let rules = &ruler.groups()[0].rules;
    let found: Vec<_> = rules.iter().map(|rule| (rule.health.as_str(), rule.last_error.as_str())).collect();
    assert_eq!(
        found,
        [
            ("err", "exceeded limit of 1 with 2 series"),
            ("err", "vector contains metrics with the same labelset after applying rule labels"),
            ("err", "the query yields a string, not samples"),
            ("ok", ""),
            ("err", "exceeded limit of 1 with 2 alerts"),
        ]
    );
    stop(context).await;
}

#[tokio::test]
async fn another_querier_is_asked_when_one_does_not_answer() {
    let mut bench =
        RulerBench::new("groups:\n- name: g\n  query_offset: 7s\n  rules:\n  - record: r\n    expr: up\n");
    for name in ["q0", "q1", "q2"] {
        bench.add_querier(name, move |_, _| match name {
            "q1" => Ok(vec![(set(&[]), 1.0)]),
            _ => Err(status(ErrorKind::Unavailable, "shard 1 has no leader")),
        });
    }
    let before = now_ms();
    let (context, _ruler) = bench.start("r").await;
    let mut requested = Vec::new();
    let time = loop {
        match bench.next().await {
            RulerEvent::QueryRequest(name, _, time) => requested.push((name, time)),
            RulerEvent::Wrote("r", series, time, Some(_)) if series == "r" => break time,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(requested.last(), Some(&("q1", time)));
    assert!(requested.iter().all(|(_, requested)| *requested == time), "{requested:?}");
    assert!((before - 7000..=now_ms() - 7000).contains(&time), "the offset lies in the past");
    stop(context).await;
}

#[tokio::test]
async fn each_group_has_one_ruler_and_a_group_of_a_dead_one_gets_another() {
    let rules: String = (0..GROUPS)
        .map(|i| format!("- name: g{i}\n  interval: 200ms\n  rules:\n  - record: r{i}\n    expr: up\n"))
        .collect();
    let mut bench = RulerBench::new(&format!("groups:\n{rules}"));
    bench.add_querier("q", |_, _| Ok(vec![(set(&[]), 1.0)]));
    let (first, first_ruler) = bench.start("r0").await;
    let (second, second_ruler) = bench.start("r1").await;
    let is_spread = |state: &cluster::ControlState| {
        let rulers: Vec<_> = state.live(MemberRole::Ruler).map(|member| member.node).collect();
        let owner = |lease: &str| cluster::rendezvous::owner(lease.as_bytes(), rulers.iter().copied());
        rulers.len() == 2
            && state.leases.len() == GROUPS
            && state.leases.iter().all(|(name, lease)| Some(lease.holder) == owner(name))
    };
    let state = bench.control.wait(is_spread).await;
    let holders: std::collections::BTreeSet<_> = state.leases.values().map(|lease| lease.holder).collect();
    assert_eq!(holders.len(), 2, "groups fall to both rulers");
    stop(first).await;
    assert!(first_ruler.groups().iter().all(|group| !group.held));
    bench
        .control
        .wait(|state| state.leases.len() == GROUPS && state.live(MemberRole::Ruler).count() == 1)
        .await;
    let mut written = std::collections::BTreeSet::new();
    while written.len() < GROUPS {
        let series = bench.find(|event| match event {
            RulerEvent::Wrote("r1", series, ..) => Some(series.clone()),
            _ => None,
        });
        written.insert(series.await);
    }
    assert_eq!(second_ruler.groups().len(), GROUPS);
    stop(second).await;
}

#[tokio::test]
async fn nothing_is_written_without_a_membership() {
    let mut bench = RulerBench::new("groups:\n- name: g\n  rules:\n  - record: r\n    expr: up\n");
    bench.add_querier("q", |_, _| Ok(vec![(set(&[]), 1.0)]));
    let (context, _ruler) = bench.start("r").await;
    bench.find(|event| matches!(event, RulerEvent::Wrote(..)).then_some(())).await;
    let state = bench.control.state();
    let (lease, held) = state.leases.iter().next().expect("the group is held");
    bench.control.expire(held.holder);
    // The membership is renewed automatically, and the lease with a new epoch; then writing continues.
    let lease = lease.clone();
    let epoch = held.epoch;
    bench.control.wait(|state| state.leases.get(&lease).is_some_and(|held| held.epoch > epoch)).await;
    while bench.events.try_recv().is_ok() {}
    bench.find(|event| matches!(event, RulerEvent::Wrote(..)).then_some(())).await;
    stop(context).await;
}

#[tokio::test]
async fn rules_that_are_wrong_stop_the_start() {
    let bench = RulerBench::new("groups:\n- name: g\n  rules:\n  - record: r\n    expr: sum(\n");
    let context = ServiceContext::new("ruler");
    let error = bench.build("r", &context).await.err().expect("the expression is wrong");
    assert!(error.to_string().contains("rules.yml: line 5, column 11: group \"g\", rule \"r\""), "{error}");
    context.stop(Duration::from_secs(60)).await;
}

#[tokio::test]
async fn rules_change_while_the_ruler_runs() {
    let group = |name: &str, records: [&str; 2]| {
        let rule = records.map(|record| format!("  - record: {record}\n    expr: up\n")).concat();
        format!("- name: {name}\n  rules:\n{rule}")
    };
    let same = group("same", ["a", "b"]);
    let mut bench = RulerBench::new(&format!("groups:\n{same}{}", group("g", ["old", "kept"])));
    bench.add_querier("q", |_, _| Ok(vec![(set(&[]), 1.0)]));
    let (context, ruler) = bench.start("r").await;
    bench.wrote("kept", false).await;
    bench.wrote("b", false).await;
    bench.replace(&ruler, &format!("groups:\n# A comment.\n{same}{}", group("g", ["kept", "new"])));
    let ended = |event: &RulerEvent| match event {
        RulerEvent::Wrote(_, series, _, None) => Some(series.clone()),
        _ => None,
    };
    assert_eq!(bench.find(ended).await, "old", "what another rule of the group writes goes on");
    assert!(ruler.groups()[0].last_evaluation_ms.is_some(), "the group that stayed the same was not touched");
    bench.wrote("new", false).await;
    bench.replace(&ruler, &format!("groups:\n{same}"));
    let mut gone = [bench.find(ended).await, bench.find(ended).await];
    gone.sort();
    assert_eq!(gone, ["kept", "new"]);
    bench.control.wait(|state| state.leases.len() == 1).await;
    assert_eq!(ruler.groups().len(), 1);
    assert!(!context.metrics().encode().contains("rules.yml;g\""));
    stop(context).await;
}

#[tokio::test]
async fn a_failing_rule_does_not_keep_the_former_series_of_other_rules() {
    let rules = |version: &str| {
        format!(
            "groups:\n- name: g\n  rules:\n  - {{record: r, expr: up, labels: {{v: {version}}}}}\n  - {{record: bad, expr: wrong}}\n"
        )
    };
    let mut bench = RulerBench::new(&rules("a"));
    bench.add_querier("q", |query, _| match query {
        "wrong" => Err(status(ErrorKind::Invalid, "broken")),
        _ => Ok(vec![(set(&[]), 1.0)]),
    });
    let (context, ruler) = bench.start("r").await;
    bench.wrote("r{v=\"a\"}", false).await;
    bench.replace(&ruler, &rules("b"));
    bench.wrote("r{v=\"a\"}", true).await;
    stop(context).await;
}

fn now_ms() -> i64 {
    model::TimestampMs::now().0
}
