//! Admission of queries: which run, wait or are refused, and how one is watched and stopped.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use access::Caller;
use axum::Router;
use axum::body::Body;
use futures::FutureExt;
use http::Request;
use model::TenantScope;
use promql::EngineConfig;
use serde_json::Value;
use tower::ServiceExt;

use crate::QueryLimits;
use crate::tests::support::{Counts, Memory, NOW_MS, SlowReads, limited_routes, routes, send};

async fn ask(routes: &Router, request: Request<Body>) -> (u16, Value) {
    let (status, _, body) = send(routes, request).await;
    (status, serde_json::from_slice(&body).expect("the API speaks JSON"))
}

async fn get(routes: &Router, path: &str) -> (u16, Value) {
    ask(routes, Request::get(format!("/api/v1/{path}")).body(Body::empty()).expect("a sound request")).await
}

async fn post(routes: &Router, path: &str) -> (u16, Value) {
    ask(routes, Request::post(format!("/api/v1/{path}")).body(Body::empty()).expect("a sound request")).await
}

/// Returns routes over data that never answers, with this many permits and queue slots.
fn hanging(concurrency_max: usize, queued_max: usize) -> (Router, Arc<Counts>) {
    let mut memory = Memory::new();
    memory.hangs = true;
    let counts = Arc::<Counts>::default();
    let limits = QueryLimits { concurrency_max, queued_max, ..QueryLimits::default() };
    let (routes, _) = limited_routes(memory, Arc::clone(&counts), EngineConfig::default(), limits);
    (routes, counts)
}

#[tokio::test(start_paused = true)]
async fn beyond_the_permits_queries_wait_and_beyond_the_queue_they_are_refused() {
    let (routes, counts) = hanging(1, 1);
    let mut running = get(&routes, "query?query=up").boxed_local();
    assert!(futures::poll!(&mut running).is_pending());
    let mut waiting = get(&routes, "query?query=up%2B1&timeout=7s").boxed_local();
    assert!(futures::poll!(&mut waiting).is_pending());
    let (status, body) = get(&routes, "query?query=1").await;
    assert_eq!((status, body["errorType"].as_str()), (503, Some("unavailable")));
    let text = "too many queries: --query.max-concurrency=1 run and --query.max-queued=1 wait for a permit: try again later";
    assert_eq!(body["error"], text);
    assert_eq!(get(&routes, "status/buildinfo").await.0, 200);
    let (_, list) = get(&routes, "status/active_queries").await;
    let states: Vec<_> = list["data"].as_array().expect("a list").iter().map(|q| &q["state"]).collect();
    assert_eq!(states, ["running", "waiting"]);
    let began = tokio::time::Instant::now();
    let (status, body) = waiting.await;
    assert_eq!(began.elapsed().as_secs(), 7);
    assert_eq!((status, body["errorType"].as_str()), (503, Some("timeout")));
    let text = body["error"].as_str().expect("a text");
    assert!(
        text.starts_with("query timed out in query queue: it waited for the 7s that --query.timeout"),
        "{text}"
    );
    let (status, body) = running.await;
    assert_eq!((status, body["errorType"].as_str()), (503, Some("timeout")));
    let text = body["error"].as_str().expect("a text");
    assert!(text.starts_with("query timed out in query execution: it took longer than the 2m"), "{text}");
    assert_eq!(counts.running.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn alerts_of_grafana_have_places_of_their_own() {
    let (routes, _) = hanging(1, 0);
    let from_alert = |query: &str| {
        let request = Request::get(format!("/api/v1/query?query={query}")).header("FromAlert", "true");
        ask(&routes, request.body(Body::empty()).expect("a sound request"))
    };
    let mut dashboard = get(&routes, "query?query=up").boxed_local();
    assert!(futures::poll!(&mut dashboard).is_pending());
    assert_eq!(get(&routes, "query?query=1").await.0, 503);
    assert_eq!(from_alert("1").await.0, 200);
    let mut alert = from_alert("up").boxed_local();
    assert!(futures::poll!(&mut alert).is_pending());
    assert_eq!(from_alert("1").await.0, 503, "these places are limited too");
}

/// Returns routes with 10 MB for queries, over data whose selects take three seconds and this many bytes.
fn limited_to_10_mb(select_bytes: u64) -> (Router, Arc<SlowReads>) {
    let slow = Arc::new(SlowReads { reserved_bytes: select_bytes / 2, ..SlowReads::default() });
    let mut memory = Memory::new();
    memory.slow = Some(Arc::clone(&slow));
    let config = EngineConfig { memory_bytes_total_max: 10_000_000, ..EngineConfig::default() };
    (limited_routes(memory, Arc::default(), config, QueryLimits::default()).0, slow)
}

#[tokio::test(start_paused = true)]
async fn every_panel_of_a_crowd_is_answered_if_it_fits_alone() {
    for select_bytes in [1_500_000, 3_000_000, 5_000_000, 9_000_000] {
        for (is_large, panels, interval_ms) in [
            (true, 2, 0),
            (true, 12, 0),
            (true, 30, 0),
            (true, 30, 100),
            (true, 30, 700),
            (true, 30, 2000),
            (false, 12, 0),
            (false, 30, 100),
        ] {
            let (routes, slow) = limited_to_10_mb(select_bytes);
            slow.is_large.store(is_large, Ordering::SeqCst);
            let open = async |panel: u64| {
                tokio::time::sleep(std::time::Duration::from_millis(panel * interval_ms)).await;
                get(&routes, "query?query=up").await
            };
            let case =
                format!("{panels} panels of {select_bytes} bytes, {interval_ms} ms apart, large: {is_large}");
            for (status, body) in futures::future::join_all((0..panels).map(open)).await {
                assert_eq!(status, 200, "{case}: {body}");
            }
            let attempts = slow.selects.load(Ordering::SeqCst) as u64;
            // The memory of small queries is found free only by trying again.
            assert!(!is_large || attempts <= 3 * panels, "{case}: {attempts} attempts");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_query_that_cannot_fit_alone_is_not_tried_again() {
    let (routes, slow) = limited_to_10_mb(11_000_000);
    assert_eq!(get(&routes, "query?query=up").await.0, 503);
    assert_eq!(slow.selects.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn alerts_of_grafana_get_memory_when_dashboards_have_taken_theirs() {
    let config = EngineConfig { memory_bytes_total_max: 8 << 20, ..EngineConfig::default() };
    let (routes, queries) = limited_routes(Memory::new(), Arc::default(), config, QueryLimits::default());
    let _dashboards = queries.engine().query_memory().reserve(8 << 20).expect("the pool is empty");
    assert_eq!(get(&routes, "query?query=up").await.0, 503);
    let request = Request::get("/api/v1/query?query=up").header("FromAlert", "true");
    assert_eq!(ask(&routes, request.body(Body::empty()).expect("a sound request")).await.0, 200);
}

#[tokio::test]
async fn a_permit_is_free_when_its_caller_goes_away() {
    let (routes, counts) = hanging(1, 9);
    let mut gone = get(&routes, "query?query=up").boxed_local();
    assert!(futures::poll!(&mut gone).is_pending());
    let mut next = get(&routes, "query?query=1").boxed_local();
    assert!(futures::poll!(&mut next).is_pending());
    drop(gone);
    assert_eq!(next.await.0, 200);
    assert_eq!(counts.running.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn a_query_is_listed_and_cancelled_by_its_id() {
    let (routes, counts) = hanging(1, 9);
    let mut running = get(&routes, "query_range?query=sum(up)&start=0&end=10&step=1").boxed_local();
    let mut waiting = get(&routes, "query?query=up").boxed_local();
    assert!(futures::poll!(&mut running).is_pending());
    assert!(futures::poll!(&mut waiting).is_pending());
    let (_, list) = get(&routes, "status/active_queries").await;
    let first = &list["data"][0];
    assert_eq!((first["query"].as_str(), first["samplesRead"].as_i64()), (Some("sum(up)"), Some(0)));
    assert_eq!(first["startTime"], "1970-01-01T00:16:40Z", "{NOW_MS}");
    for query in [1, 0] {
        let path = format!("status/active_queries/{}/cancel", list["data"][query]["id"]);
        assert_eq!(post(&routes, &path).await.0, 200);
        let (status, body) = if query == 1 { (&mut waiting).await } else { (&mut running).await };
        assert_eq!((status, body["errorType"].as_str()), (503, Some("canceled")));
        assert_eq!(body["error"], "query was canceled in query execution");
        assert_eq!(post(&routes, &path).await.0, 404);
    }
    assert_eq!(get(&routes, "status/active_queries").await.1["data"], serde_json::json!([]));
    assert_eq!(post(&routes, "status/active_queries/x/cancel").await.0, 400);
    let (_, costs) = get(&routes, "status/top_queries").await;
    let cost = |at: usize| (costs["data"][at]["query"].as_str(), costs["data"][at]["failed"].as_u64());
    assert_eq!([cost(0), cost(1)], [(Some("sum(up)"), Some(1)), (Some("up"), Some(1))]);
    let (_, first) = get(&routes, "status/top_queries?limit=1").await;
    assert_eq!(first["data"].as_array().map(Vec::len), Some(1));
    assert_eq!(counts.running.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn only_a_post_cancels() {
    let (status, ..) = send(
        &routes(Memory::new()),
        Request::get("/api/v1/status/active_queries/1/cancel").body(Body::empty()).expect("a sound request"),
    )
    .await;
    assert_eq!(status, 405);
}

#[tokio::test]
async fn memory_is_held_until_the_answer_is_written() {
    let config = EngineConfig { memory_bytes_max: 6000, ..EngineConfig::default() };
    let (routes, queries) = limited_routes(Memory::new(), Arc::default(), config, QueryLimits::default());
    let (status, _) = get(&routes, "query_range?query=up&start=0&end=100&step=10").await;
    assert_eq!((status, queries.engine().memory().used()), (200, 0));
    let (status, body) = get(&routes, "query_range?query=up&start=0&end=1000&step=10").await;
    assert_eq!((status, body["errorType"].as_str()), (422, Some("execution")), "{body}");
    assert!(body["error"].as_str().expect("a text").contains("--query.max-memory-bytes"), "{body}");
    assert_eq!(queries.engine().memory().used(), 0);
}

#[tokio::test]
async fn a_tenant_neither_sees_nor_cancels_the_queries_of_a_team_whose_series_it_reads() {
    let (routes, _) = hanging(2, 0);
    let tenant = |name: &str, readable: &[&str]| {
        let values = readable.iter().map(|value| (*value).to_owned()).collect();
        Caller::for_rule(name, TenantScope::from_values("job", values).expect("it has values"), None)
    };
    let ingress = tenant("ingress", &["ingress"]);
    let shop = tenant("shop", &["shop", "ingress"]);
    let post_as = |caller: &Caller, path: &str| {
        let request = Request::post(format!("/api/v1/{path}")).extension(caller.clone());
        ask(&routes, request.body(Body::empty()).expect("a sound request"))
    };
    let count_visible = async |path: &str| {
        let mut counts = Vec::new();
        for caller in [&shop, &ingress, &Caller::UNRESTRICTED] {
            counts.push(post_as(caller, path).await.1["data"].as_array().expect("a list").len());
        }
        counts
    };
    let mut of_team = post_as(&ingress, "query?query=up").boxed_local();
    assert!(futures::poll!(&mut of_team).is_pending());
    let mut of_platform = post_as(&Caller::UNRESTRICTED, "query?query=up%2B1").boxed_local();
    assert!(futures::poll!(&mut of_platform).is_pending());
    assert_eq!(count_visible("status/active_queries").await, [0, 1, 2]);
    for (caller, id, status) in [(&shop, 1, 404), (&ingress, 2, 404), (&ingress, 1, 200)] {
        assert_eq!(post_as(caller, &format!("status/active_queries/{id}/cancel")).await.0, status);
    }
    drop((of_team, of_platform));
    assert_eq!(count_visible("status/top_queries").await, [0, 1, 2]);
}

#[tokio::test]
async fn queries_are_refused_before_they_hold_all_connections() {
    let mut memory = Memory::new();
    memory.hangs = true;
    let counts = Arc::<Counts>::default();
    let limits = QueryLimits { connections_max: 8, ..QueryLimits::default() };
    let (routes, _) = limited_routes(memory, Arc::clone(&counts), EngineConfig::default(), limits);
    let ask_with = |request: http::request::Builder, query: &str| {
        let request = request.uri(format!("/api/v1/query?query={query}")).body(Body::empty());
        ask(&routes, request.expect("a sound request")).boxed_local()
    };
    let from_alert = || Request::builder().header("FromAlert", "true");
    let mut open = Vec::from([(); 6].map(|()| ask_with(Request::builder(), "up")));
    open.push(ask_with(from_alert(), "up"));
    for (index, request) in open.iter_mut().enumerate() {
        assert_eq!(get(&routes, "query?query=1").await.0, if index < 6 { 200 } else { 503 });
        assert!(futures::poll!(request).is_pending());
    }
    let (status, body) = ask_with(from_alert(), "1").await;
    let text = body["error"].as_str().expect("a text");
    assert!(status == 503 && text.contains("they hold 7 of --web.max-connections=8"), "{text}");
    assert_eq!(get(&routes, "labels").await.0, 503);
    assert_eq!(counts.refused.load(Ordering::SeqCst), 3);
    assert_eq!(get(&routes, "status/active_queries").await.0, 200);
    assert_eq!(ask_with(Request::builder().version(http::Version::HTTP_2), "1").await.0, 200);
    open.truncate(5);
    assert_eq!(get(&routes, "query?query=1").await.0, 200);
}

#[tokio::test]
async fn the_crowd_of_one_tenant_leaves_connections_to_the_others() {
    let mut memory = Memory::new();
    memory.hangs = true;
    let limits = QueryLimits { connections_max: 16, ..QueryLimits::default() };
    let (routes, _) = limited_routes(memory, Arc::default(), EngineConfig::default(), limits);
    let ask_as = |tenant: &str, query: &str| {
        let caller = Caller::for_rule(tenant, TenantScope::All, None);
        let request = Request::get(format!("/api/v1/query?query={query}")).extension(caller);
        ask(&routes, request.body(Body::empty()).expect("a sound request")).boxed_local()
    };
    let mut open = Vec::from([(); 9].map(|()| ask_as("shop", "up")));
    for request in &mut open {
        assert!(futures::poll!(request).is_pending());
    }
    let (status, body) = ask_as("shop", "1").await;
    let text = body["error"].as_str().expect("a text");
    assert!(status == 503 && text.contains(r#"tenant "shop": they hold 9 of"#), "{text}");
    assert_eq!(ask_as("payments", "1").await.0, 200);
    open.pop();
    assert_eq!(ask_as("shop", "1").await.0, 200);
}

#[tokio::test]
async fn streams_of_notifications_leave_connections_to_probes() {
    for (connections_max, streams_max) in [(4096, 16), (32, 2), (8, 0)] {
        let limits = QueryLimits { connections_max, ..QueryLimits::default() };
        let (routes, _) = limited_routes(Memory::new(), Arc::default(), EngineConfig::default(), limits);
        let subscribe = async || {
            let request = Request::get("/api/v1/notifications/live").body(Body::empty());
            routes.clone().oneshot(request.expect("a sound request")).await.expect("routers do not fail")
        };
        // The second round finds the permits that the first has returned.
        for _ in 0..2 {
            let mut open = Vec::new();
            for _ in 0..streams_max {
                let response = subscribe().await;
                assert_eq!(response.status().as_u16(), 200);
                open.push(response);
            }
            assert_eq!(subscribe().await.status().as_u16(), 204);
            drop(open);
        }
    }
}
