//! Which equal queries share their work, in virtual time.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use access::Caller;
use axum::Router;
use axum::body::Body;
use futures::future::join_all;
use http::Request;
use http::request::Builder;
use model::TenantScope;
use promql::EngineConfig;
use serde_json::Value;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::tests::support::{Memory, SlowReads, limited_routes, send};
use crate::{Queries, QueryLimits};

const GRAPH: &str = "query_range?query=count(up)&start=0&end=100&step=10";
const INSTANT: &str = "query?query=count(up)&max_age=10s";
const MOMENT: Duration = Duration::from_millis(400);

/// A querier with two permits, over three series.
struct SlowQuerier {
    routes: Router,
    queries: Arc<Queries>,
    reads: Arc<SlowReads>,
}

impl SlowQuerier {
    fn new() -> Self {
        let reads = Arc::<SlowReads>::default();
        let mut memory = Memory::new();
        memory.slow = Some(Arc::clone(&reads));
        let engine = EngineConfig { result_cache_bytes_max: 1 << 20, ..EngineConfig::default() };
        let limits = QueryLimits { concurrency_max: 2, ..QueryLimits::default() };
        let (routes, queries) = limited_routes(memory, Arc::default(), engine, limits);
        Self { routes, queries, reads }
    }

    fn ask(&self, path: &str) -> JoinHandle<Value> {
        self.ask_as(Request::builder(), path)
    }

    /// Sends a request, whose task returns the first sample of the answer, or null.
    fn ask_as(&self, request: Builder, path: &str) -> JoinHandle<Value> {
        let request = request.uri(format!("/api/v1/{path}")).body(Body::empty()).expect("a sound request");
        let routes = self.routes.clone();
        tokio::spawn(async move {
            let body: Value = serde_json::from_slice(&send(&routes, request).await.2).expect("JSON");
            let series = &body["data"]["result"][0];
            series.get("value").unwrap_or(&series["values"][0]).clone()
        })
    }

    fn selects(&self) -> usize {
        self.reads.selects.load(Ordering::SeqCst)
    }
}

#[tokio::test(start_paused = true)]
async fn a_crowd_waits_without_permits_and_sees_what_changed_before_it_asked() {
    for (deleted, count, selects) in [(0, "3", 1), (1, "2", 2)] {
        let querier = SlowQuerier::new();
        let first = querier.ask(GRAPH);
        sleep(MOMENT).await;
        querier.reads.deleted.store(deleted, Ordering::SeqCst);
        let crowd = [(); 20].map(|()| querier.ask(GRAPH));
        sleep(MOMENT).await;
        assert_eq!(querier.ask("query?query=vector(7)").await.unwrap()[1], "7");
        assert!(!first.is_finished());
        assert!(join_all(crowd).await.into_iter().all(|sample| sample.unwrap()[1] == count));
        assert_eq!(first.await.unwrap()[1], "3");
        assert_eq!((querier.selects(), querier.queries.engine().memory().used()), (selects, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_graph_that_finds_its_lane_full_is_still_shared() {
    let querier = SlowQuerier::new();
    querier.reads.is_remote.store(true, Ordering::SeqCst);
    let others = ["min", "max"].map(|name| querier.ask(&GRAPH.replace("count", name)));
    sleep(MOMENT).await;
    let crowd = join_all([GRAPH; 8].map(|path| querier.ask(path))).await;
    assert!(crowd.into_iter().all(|sample| sample.unwrap()[1] == "3"));
    assert_eq!(querier.selects(), others.len() + 1);
}

#[tokio::test(start_paused = true)]
async fn a_refresh_adopts_the_work_that_it_cancelled() {
    for path in [GRAPH, INSTANT] {
        let querier = SlowQuerier::new();
        for _ in 0..3 {
            let open = querier.ask(path);
            sleep(MOMENT).await;
            open.abort();
            sleep(MOMENT).await;
        }
        assert_eq!(querier.ask(path).await.unwrap()[1], "3");
        assert_eq!(querier.selects(), 1, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_nobody_adopts_ends_after_a_second() {
    let querier = SlowQuerier::new();
    let open = querier.ask(GRAPH);
    sleep(MOMENT).await;
    open.abort();
    for active in [1, 1, 0] {
        sleep(MOMENT).await;
        assert_eq!(querier.queries.active(&Caller::UNRESTRICTED).len(), active);
    }
}

#[tokio::test(start_paused = true)]
async fn the_deadline_limit_or_cancelling_of_one_caller_fails_no_other() {
    for path in [GRAPH, INSTANT] {
        for own in ["&timeout=2s", "&max_series=1", ""] {
            let querier = SlowQuerier::new();
            let [first, second] = [own, ""].map(|own| querier.ask(&format!("{path}{own}")));
            sleep(MOMENT).await;
            assert!(!own.is_empty() || querier.queries.cancel(&Caller::UNRESTRICTED, 1));
            assert_eq!(first.await.unwrap(), Value::Null, "{path}{own}");
            assert_eq!(second.await.unwrap()[1], "3", "{path}{own}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn nobody_waits_for_a_graph_that_will_not_be_cached() {
    let querier = SlowQuerier::new();
    let began = Instant::now();
    join_all([(); 2].map(|()| querier.ask(&GRAPH.replace("(up)", "(up@end())")))).await;
    assert_eq!((began.elapsed().as_secs(), querier.selects()), (3, 2));
}

#[tokio::test(start_paused = true)]
async fn with_max_age_the_present_is_rounded_down_and_its_answer_serves_that_long() {
    let querier = SlowQuerier::new();
    let ask_at = |time| querier.ask(&format!("{INSTANT}&time={time}"));
    assert!(join_all([991, 999].map(ask_at)).await.into_iter().all(|sample| sample.unwrap()[0] == 990));
    for selects in [1, 2] {
        sleep(Duration::from_secs(6)).await;
        assert_eq!(ask_at(995).await.unwrap()[0], 990);
        assert_eq!(querier.selects(), selects);
    }
    assert_eq!(ask_at(1001).await.unwrap()[0], 1000);
}

#[tokio::test(start_paused = true)]
async fn a_max_age_above_a_minute_counts_as_a_minute() {
    let querier = SlowQuerier::new();
    for (max_age, selects) in [("61s", 1), ("1h", 2), ("1d", 3)] {
        let sample = querier.ask(&format!("query?query=count(up)&max_age={max_age}")).await.unwrap();
        assert_eq!(sample[0], 960, "{max_age}");
        assert_eq!(querier.selects(), selects, "{max_age}");
        sleep(Duration::from_secs(61)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn queries_with_one_time_get_one_timestamp_whatever_each_querier_has_cached() {
    let queriers = [SlowQuerier::new(), SlowQuerier::new()];
    queriers[0].ask(&format!("{INSTANT}&time=998")).await.unwrap();
    for (time, expected) in [(999, 990), (1003, 1000), (945, 940), (1055, 1050), (935, 935), (1065, 1065)] {
        for querier in &queriers {
            for column in [INSTANT.to_owned(), INSTANT.replace("count", "sum")] {
                assert_eq!(querier.ask(&format!("{column}&time={time}")).await.unwrap()[0], expected);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_alert_of_grafana_keeps_its_exact_time() {
    let request = Request::builder().header("FromAlert", "true");
    assert_eq!(SlowQuerier::new().ask_as(request, &format!("{INSTANT}&time=999")).await.unwrap()[0], 999);
}

#[tokio::test(start_paused = true)]
async fn only_equal_queries_for_the_present_get_a_recent_answer() {
    let querier = SlowQuerier::new();
    let others = [
        "",
        "&time=900",
        "&nocache=1",
        "&stats=true",
        "&clusters=eu",
        "&lookback_delta=1m",
        "&partial_response=true",
    ];
    for other in others {
        querier.ask(&format!("{INSTANT}{other}")).await.unwrap();
    }
    querier.ask("query?query=count(up)").await.unwrap();
    for _ in 0..2 {
        querier.ask_as(Request::builder().header("FromAlert", "true"), INSTANT).await.unwrap();
    }
    assert_eq!(querier.selects(), others.len() + 3);
    for (job, count) in [("a", "2"), ("b", "1")] {
        let scope = TenantScope::from_values("job", [job.to_owned()].into()).unwrap();
        let request = Request::builder().extension(Caller::for_rule("team", scope, None));
        assert_eq!(querier.ask_as(request, INSTANT).await.unwrap()[1], count);
    }
}

#[tokio::test(start_paused = true)]
async fn an_answer_with_a_gap_of_unknown_length_goes_only_to_those_who_asked_before_it_was_begun() {
    for path in [GRAPH, INSTANT] {
        let querier = SlowQuerier::new();
        *querier.reads.absence_warnings.write() = vec!["us is away".to_owned()];
        *querier.reads.warnings.write() = vec!["eu is slow".to_owned(), "us is away".to_owned()];
        let began = Instant::now();
        assert!(
            join_all([path; 8].map(|path| querier.ask(path)))
                .await
                .into_iter()
                .all(|sample| sample.unwrap()[1] == "3")
        );
        assert_eq!((began.elapsed().as_secs(), querier.selects()), (6, 2), "{path}");
        querier.ask(path).await.unwrap();
        assert_eq!(querier.selects(), 3, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_partial_answer_is_shared_with_its_warning_until_the_cluster_is_back() {
    for path in [GRAPH, INSTANT] {
        let querier = SlowQuerier::new();
        let ask = async || {
            let request = Request::get(format!("/api/v1/{path}&partial_response=true")).body(Body::empty());
            serde_json::from_slice::<Value>(&send(&querier.routes, request.unwrap()).await.2).unwrap()
        };
        for (warnings, selects) in [(vec!["us is away".to_owned()], 1), (Vec::new(), 2)] {
            querier.reads.warnings.write().clone_from(&warnings);
            querier.reads.absence_warnings.write().clone_from(&warnings);
            let mut answers = join_all([(); 8].map(|()| ask())).await;
            answers.push(ask().await);
            for answer in answers {
                assert_eq!(answer["status"], "success");
                assert_eq!(answer["warnings"][0].as_str(), warnings.first().map(String::as_str), "{path}");
            }
            assert_eq!(querier.selects(), selects, "{path}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_wrong_clock_does_not_make_the_answers_of_others_older() {
    let querier = SlowQuerier::new();
    for time in [991, 1000, 1009] {
        assert_eq!(
            querier.ask(&format!("query?query=count(up)&max_age=1s&time={time}")).await.unwrap()[0],
            time
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_graph_that_times_out_says_so() {
    let request = Request::get(format!("/api/v1/{GRAPH}&timeout=1s")).body(Body::empty()).unwrap();
    let body: Value = serde_json::from_slice(&send(&SlowQuerier::new().routes, request).await.2).unwrap();
    assert_eq!(body["errorType"], "timeout");
}

#[tokio::test]
async fn a_blocked_dashboard_lists_no_series() {
    let querier = SlowQuerier::new();
    querier
        .queries
        .blocks()
        .set_added(vec![config::norn::BlockedQuery { dashboard: "d".to_owned(), ..Default::default() }]);
    for (dashboard, status) in [("d", 400), ("other", 200)] {
        let request = Request::get("/api/v1/series?match[]=up").header("X-Dashboard-Uid", dashboard);
        assert_eq!(send(&querier.routes, request.body(Body::empty()).unwrap()).await.0, status);
    }
}
