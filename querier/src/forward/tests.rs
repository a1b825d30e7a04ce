//! Forwarding to members that answer, refuse, stall or are gone, over real sockets.

use std::future::pending;

use axum::Router;
use axum::routing::get;
use cluster::{ClusterSettings, ControlCommand};
use proto::connect::Connector;
use session::SessionConfig;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::*;

fn forward(zone: &str) -> RequestForwarder {
    let config = SessionConfig {
        cluster: String::new(),
        seeds: Vec::new(),
        role: MemberRole::Querier,
        name: "querier".to_owned(),
        zone: zone.to_owned(),
        grpc_address: String::new(),
        http_address: String::new(),
        disk_id: None,
        claimed: None,
        software: cluster::MemberRelease::own(),
    };
    RequestForwarder::new(
        ClusterSession::new(config, Connector::default()),
        MemberRole::Ingester,
        &QuerierConfig::default(),
    )
}

/// Starts an ingester that answers every push with this status and the request that it received.
async fn ingester(status: StatusCode) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let echo = move |request: Request| async move {
        let (parts, body) = request.into_parts();
        let body = axum::body::to_bytes(body, BODY_BYTES_MAX).await.expect("a body");
        let kind = parts.headers[CONTENT_TYPE].to_str().expect("text").to_owned();
        let text = format!("{} {} {kind} {}", parts.method, parts.uri, String::from_utf8_lossy(&body));
        (status, [("x-prometheus-remote-write-samples-written", "3")], text)
    };
    let server = axum::serve(listener, Router::new().fallback(echo));
    tokio::spawn(async move { server.await.expect("it serves") });
    address
}

/// Accepts connections and never responds.
async fn mute() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    (listener, address)
}

fn a_push() -> ForwardedRequest {
    let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("text/plain"))]);
    let path_and_query = "/metrics/job/a%2Fb?x=1".to_owned();
    ForwardedRequest { method: Method::PUT, path_and_query, headers, body: Bytes::from_static(b"up 1\n") }
}

async fn text(response: Response) -> (u16, String) {
    let status = response.status().as_u16();
    let body = axum::body::to_bytes(response.into_body(), BODY_BYTES_MAX).await.expect("a body");
    (status, String::from_utf8_lossy(&body).into_owned())
}

#[tokio::test]
async fn the_first_good_answer_counts() {
    let good = ingester(StatusCode::ACCEPTED).await;
    let busy = ingester(StatusCode::SERVICE_UNAVAILABLE).await;
    let bad = ingester(StatusCode::BAD_REQUEST).await;
    let (_held, mute) = mute().await;
    let starting = serve(Router::new().fallback(async || StatusCode::SERVICE_UNAVAILABLE)).await;
    let gone = "127.0.0.1:1".to_owned();
    let sent = "PUT /metrics/job/a%2Fb?x=1 text/plain up 1\n";
    for (order, status, why) in [
        (vec![&good], 202, "it is there"),
        (vec![&gone, &gone, &good], 202, "a refused connection is no copy"),
        (vec![&starting, &starting, &good], 202, "a request that was not read is no copy"),
        (vec![&busy, &good], 503, "the shard is the same for all"),
        (vec![&mute, &good], 202, "the first one says nothing"),
        (vec![&bad, &good], 400, "what is wrong is wrong for all"),
        (vec![&busy, &busy], 503, "nobody can take it now"),
        (vec![&busy, &gone], 503, "the one that lives knows why"),
    ] {
        let order: Vec<String> = order.into_iter().cloned().collect();
        let response = forward("").send(&order, &a_push()).await;
        assert_eq!(response.headers()["x-prometheus-remote-write-samples-written"], "3", "{why}");
        assert_eq!(text(response).await, (status, sent.to_owned()), "{why}");
    }
    let nobody = forward("").send(&[], &a_push()).await;
    assert_eq!(nobody.headers()[RETRY_AFTER], "1");
    assert_eq!(text(nobody).await, (503, "no ingester is live\n".to_owned()));
}

#[tokio::test]
async fn a_server_that_wants_tls_is_no_fault_of_the_sender() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let refuse = || async { (StatusCode::BAD_REQUEST, TLS_WANTED) };
    tokio::spawn(async move { axum::serve(listener, Router::new().fallback(refuse)).await });
    let advice = "expects HTTPS: give this querier an --http.config.file with tls_config";
    let response = forward("").send(std::slice::from_ref(&address), &a_push()).await;
    assert_eq!(text(response).await, (503, format!("{address} {advice}\n")));
}

#[tokio::test]
async fn ingesters_of_the_own_zone_share_a_sender_and_silent_ones_come_last() {
    let mut state = ControlState::newest();
    let settings = ClusterSettings {
        name: "test".to_owned(),
        uuid: String::new(),
        external_labels: Default::default(),
        block_duration_ms: 1,
        out_of_order_window_ms: 0,
        shards: 1,
        replicas: 1,
        exemplars_max: 0,
        bootstrap_level: cluster::ClusterLevel::NEWEST,
        out_of_order_is_set: false,
        earlier_labels: None,
    };
    state.apply(ControlCommand::Establish { settings, ingesters: Vec::new() });
    for (name, zone) in [("a1", "a"), ("b1", "b"), ("a2", "a")] {
        state.apply(ControlCommand::Join {
            name: name.to_owned(),
            role: MemberRole::Ingester,
            zone: zone.to_owned(),
            grpc_address: String::new(),
            http_address: name.to_owned(),
            disk_id: String::new(),
            claimed: None,
        });
    }
    let forward = forward("a");
    // Only a heavy load is spread.
    let order = || forward.rank_members(&state, b"sender", BODY_BYTES_MAX).join(" ");
    let mut orders = [order(), order()];
    orders.sort();
    assert_eq!(orders, ["a1 a2 b1", "a2 a1 b1"]);
    forward.demote("a2", SILENT_FOR);
    assert_eq!(order(), "a1 b1 a2");
}

/// Starts an ingester that reads a push, answers this many probes, and then answers the push, or nothing any more.
async fn slow_ingester(probes: usize, then: Option<StatusCode>) -> String {
    let count = watch::Sender::new(0);
    let mut counted = count.subscribe();
    let probe = move || async move {
        count.send_modify(|count| *count += 1);
        if *count.borrow() > probes {
            pending::<()>().await;
        }
    };
    let push = move |_: Bytes| async move {
        drop(counted.wait_for(|count| *count >= probes).await);
        let Some(status) = then else { return pending().await };
        status
    };
    serve(Router::new().route(copies::PROBE_PATH, get(probe)).fallback(push)).await
}

async fn serve(router: Router) -> String {
    let (listener, address) = mute().await;
    tokio::spawn(service::http::serve(&ServiceContext::new("test"), listener, router, Default::default()));
    address
}

#[tokio::test]
async fn an_ingester_that_has_the_write_is_waited_for_while_it_runs() {
    for (then, status) in [(Some(StatusCode::NO_CONTENT), 204), (None, 202)] {
        let order = [slow_ingester(4, then).await, ingester(StatusCode::ACCEPTED).await];
        assert_eq!(forward("").send(&order, &a_push()).await.status(), status);
    }
}

#[tokio::test]
async fn no_third_member_gets_a_copy() {
    let good = ingester(StatusCode::ACCEPTED).await;
    let (_held, mute) = mute().await;
    let order = [mute, slow_ingester(4, Some(StatusCode::NO_CONTENT)).await, good.clone()];
    assert_eq!(forward("").send(&order, &a_push()).await.status(), 204);
    let busy = ingester(StatusCode::SERVICE_UNAVAILABLE).await;
    let order = [busy.clone(), busy, good];
    let to_notifiers = RequestForwarder { role: MemberRole::Alertmanager, ..forward("") };
    for push in [a_push(), ForwardedRequest { body: Bytes::new(), ..a_push() }] {
        assert_eq!(to_notifiers.send(&order, &push).await.status(), 503);
        assert_eq!(to_notifiers.send(&order[1..], &push).await.status(), 202);
    }
}

#[tokio::test]
async fn an_ingester_that_answers_only_its_probes_does_not_keep_a_write() {
    let order = [slow_ingester(usize::MAX, None).await, ingester(StatusCode::ACCEPTED).await];
    let forward = forward("");
    assert_eq!(forward.send(&order, &a_push()).await.status(), 202);
    assert!(
        forward.demoted_until.lock().contains_key(&order[0]),
        "the next write goes to the other one first"
    );
}

#[tokio::test]
async fn the_refusal_of_a_second_copy_does_not_win() {
    let (slow, slow_address) = mute().await;
    let (busy, busy_address) = mute().await;
    tokio::spawn(async move {
        let mut stream = busy.accept().await.expect("the second copy").0;
        let mut request = Vec::new();
        while !request.ends_with(&a_push().body) {
            request.push(stream.read_u8().await.expect("a request"));
        }
        let refusal = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 503 Busy\r\ncontent-length: 0\r\n\r\n";
        stream.write_all(refusal).await.expect("the querier waits");
        // The querier hangs up when it has read the refusal.
        drop(stream.read_to_end(&mut request).await);
        axum::serve(slow, Router::new().fallback(async |_: Bytes| StatusCode::NO_CONTENT)).await
    });
    assert_eq!(forward("").send(&[slow_address, busy_address], &a_push()).await.status(), 204);
}

#[tokio::test]
async fn a_long_list_is_passed_on_as_it_arrives_and_breaks_off_with_its_source() {
    use futures::{StreamExt as _, stream};

    let failure = Arc::new(tokio::sync::Notify::new());
    let list = async |State(failure): State<Arc<tokio::sync::Notify>>| {
        let end = async move {
            failure.notified().await;
            Err(std::io::Error::other("the member fails"))
        };
        Body::from_stream(stream::iter([Ok("[")]).chain(stream::once(end)))
    };
    let member = serve(Router::new().fallback(list).with_state(Arc::clone(&failure))).await;
    let request =
        ForwardedRequest { path_and_query: "/api/v2/alerts".to_owned(), ..ForwardedRequest::default() };
    let mut body = forward("").send(&[member], &request).await.into_body().into_data_stream();
    assert_eq!(body.next().await.expect("a part").expect("it has arrived"), "[");
    failure.notify_one();
    assert!(body.next().await.expect("it does not end like a complete list").is_err());
}
