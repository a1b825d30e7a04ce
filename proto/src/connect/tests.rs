//! Callers who send too much, or nothing at all, over real sockets: each is refused, and others are answered.

use futures::future::join_all;
use http::Request;
use model::ErrorKind;
use service::ServiceContext;
use service::http::{HttpSite, base_router};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::{Code, Response, Status};

use super::*;
use crate::error::kind_of_status;
use crate::foreign::{self, Pings};
use crate::query::query_client::QueryClient;
use crate::query::query_server::{Query, QueryServer};
use crate::query::{InstantRequest, InstantResponse, ReachRequest, ReachResponse};

/// Answers everything with nothing.
struct Empty;

#[tonic::async_trait]
impl Query for Empty {
    async fn instant(&self, _: tonic::Request<InstantRequest>) -> Result<Response<InstantResponse>, Status> {
        Ok(Response::new(InstantResponse::default()))
    }

    async fn reach(&self, _: tonic::Request<ReachRequest>) -> Result<Response<ReachResponse>, Status> {
        Ok(Response::new(ReachResponse::default()))
    }
}

async fn start() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    let routes = Routes::new(QueryServer::new(Empty));
    tokio::spawn(serve(listener, routes, CallGuard::open(), std::future::pending()));
    address
}

fn channel(address: &str) -> Channel {
    Connector::default().channel(address).expect("an address")
}

async fn is_answered(address: &str) {
    let response = QueryClient::new(channel(address)).instant(InstantRequest::default()).await;
    response.expect("others are answered");
}

#[tokio::test]
async fn messages_past_their_limit_are_refused_by_their_length() {
    let address = start().await;
    let long = InstantRequest { query: "x".repeat(5 << 20), ..InstantRequest::default() };
    let refusal = QueryClient::new(channel(&address)).instant(long).await.expect_err("it is too long");
    assert_eq!(refusal.code(), Code::OutOfRange, "{refusal}");
    for (head, code) in [(&b"\0\xff\xff\xff\xff"[..], Code::OutOfRange), (b"\x01\0\0\0\x01x", Code::Internal)]
    {
        let request =
            Request::post("/norn.query.v1.Query/Instant").header("content-type", "application/grpc");
        let body = Body::new(http_body_util::Full::new(bytes::Bytes::from_static(head)));
        let response = channel(&address).oneshot(request.body(body).expect("a request")).await;
        let headers = response.expect("an answer").headers().clone();
        assert_eq!(headers[GRPC_STATUS], (code as i32).to_string(), "{head:?}: {headers:?}");
    }
    is_answered(&address).await;
}

#[tokio::test]
async fn thousands_of_calls_without_end_keep_nobody_waiting() {
    let address = start().await;
    let endless = channel(&address);
    let calls = (0..2 * STREAMS_MAX).map(|_| {
        let body = Body::new(http_body_util::StreamBody::new(futures::stream::pending::<
            Result<http_body::Frame<bytes::Bytes>, Status>,
        >()));
        let request =
            Request::post("/norn.query.v1.Query/Instant").header("content-type", "application/grpc");
        endless.clone().oneshot(request.body(body).expect("a request"))
    });
    tokio::select! {
        _ = join_all(calls) => panic!("calls without end are not answered"),
        () = async {
            for _ in 0..10 {
                is_answered(&address).await;
            }
        } => {}
    }
}

/// Encodes a short HTTP/2 frame (RFC 9113, 4.1).
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, payload.len() as u8, kind, flags][..], &stream.to_be_bytes(), payload].concat()
}

#[tokio::test]
async fn calls_that_timed_out_during_a_stall_do_not_close_the_connection() {
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const SETTINGS: u8 = 4;
    const GO_AWAY: u8 = 7;
    const LAST_STREAM: u32 = 1001;
    // `POST /` without a body, from HPACK's static table.
    let call = |stream| frame(HEADERS, 5, stream, b"\x83\x86\x84");
    // A server that was paused finds all of this in its socket at once.
    let mut backlog = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    backlog.extend(frame(SETTINGS, 0, 0, &[]));
    for stream in (1..LAST_STREAM).step_by(2) {
        backlog.extend(call(stream));
        backlog.extend(frame(RESET, 0, stream, &[0, 0, 0, 8]));
    }
    backlog.extend(call(LAST_STREAM));
    let mut socket = TcpStream::connect(start().await).await.expect("it listens");
    socket.write_all(&backlog).await.expect("it is open");
    let mut head = [0; 9];
    while head[3] != HEADERS || head[5..] != LAST_STREAM.to_be_bytes() {
        socket.read_exact(&mut head).await.expect("it stays open");
        let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
        socket.read_exact(&mut payload).await.expect("a whole frame");
        assert_ne!(head[3], GO_AWAY, "{}", String::from_utf8_lossy(&payload));
    }
}

#[tokio::test]
async fn connections_that_say_nothing_are_closed() {
    let address = start().await;
    let mut silent = Vec::new();
    for _ in 0..100 {
        silent.push(TcpStream::connect(&address).await.expect("it listens"));
    }
    is_answered(&address).await;
    for mut stream in silent {
        assert_eq!(stream.read(&mut [0; 64]).await.expect("it is closed in order"), 0);
    }
}

#[tokio::test]
async fn a_web_server_at_the_address_counts_as_an_unreachable_peer() {
    let context = ServiceContext::new("test");
    let one_page_for_all = base_router(&context).fallback(async || "Welcome");
    for (router, status) in [(base_router(&context), "404 Not Found"), (one_page_for_all, "200 OK")] {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        tokio::spawn(service::http::serve(&context, listener, router, HttpSite::default()));
        for channel in
            [channel(&address), foreign::channel(&address, None, None, Pings::Left).expect("an address")]
        {
            let failure =
                QueryClient::new(channel).reach(ReachRequest::default()).await.expect_err("no such route");
            assert_eq!(kind_of_status(&failure), ErrorKind::Unavailable, "{failure}");
            assert!(
                failure.message().contains(&format!("HTTP status {status} instead of gRPC")),
                "{failure}"
            );
        }
    }
}

#[tokio::test]
async fn a_foreign_server_is_called_by_its_configured_name() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound");
    let (sender, mut uris) = tokio::sync::mpsc::unbounded_channel();
    let noting = tower::util::MapRequestLayer::new(move |request: Request<Body>| {
        sender.send(request.uri().to_string()).expect("the test listens");
        request
    });
    let router = server().layer(noting).add_routes(Routes::new(QueryServer::new(Empty)));
    tokio::spawn(router.serve_with_incoming(TcpIncoming::from(listener)));
    for (name, host) in [(None, "127.0.0.1"), (Some("norn.example"), "norn.example"), (Some("::1"), "[::1]")]
    {
        let channel = foreign::channel(&address.to_string(), name, None, Pings::Left).expect("an address");
        QueryClient::new(channel).reach(ReachRequest::default()).await.expect("it is answered");
        let expected = format!("http://{host}:{}/norn.query.v1.Query/Reach", address.port());
        assert_eq!(uris.recv().await, Some(expected));
    }
}

#[tokio::test]
async fn idle_connections_make_room_for_new_ones() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    let router = server().layer(layer_fn(CountedCalls)).add_routes(Routes::new(QueryServer::new(Empty)));
    tokio::spawn(router.serve_with_incoming(incoming::<Acceptor>(listener, None, 2)));
    let mut clients: Vec<_> = (0..5).map(|_| QueryClient::new(channel(&address))).collect();
    // The first client connects again.
    for index in [0, 1, 2, 3, 4, 0] {
        clients[index].instant(InstantRequest::default()).await.expect("it is answered");
    }
}

#[tokio::test]
async fn channels_that_nobody_asks_for_are_dropped() {
    let connector = Connector::default();
    connector.serve_in_process("here:1", Routes::default());
    let start = Instant::now();
    for (address, age) in [("127.0.0.1:1", 0), ("127.0.0.1:2", 0), ("127.0.0.1:2", 1), ("127.0.0.1:3", 1)] {
        connector.channel_at(address, start + CHANNEL_IDLE_MAX * age).expect("an address");
    }
    let mut kept: Vec<String> = connector.channels.lock().unwrap().keys().cloned().collect();
    kept.sort();
    assert_eq!(kept, ["127.0.0.1:2", "127.0.0.1:3", "here:1"]);
}

#[test]
fn a_channel_to_the_wrong_node_is_dialed_again_but_not_for_each_call() {
    let dials = Arc::new(Mutex::new(0));
    let counted = Arc::clone(&dials);
    let connector = Connector::dialing(move |_| {
        *counted.lock().unwrap() += 1;
        Ok(BoxCloneSyncService::new(tower::service_fn(|_| async { Err(ChannelError::new("unused")) })))
    });
    let start = Instant::now();
    for (second, expected) in [(0, 1), (4, 1), (5, 2), (9, 2), (10, 3)] {
        let now = start + Duration::from_secs(second);
        connector.drop_wrong_channel_at("ingester-1:9095", "this is node 3", now);
        drop(connector.channel_at("ingester-1:9095", now).unwrap());
        assert_eq!(*dials.lock().unwrap(), expected, "at second {second}");
        assert_eq!(connector.count_drops("ingester-1:9095") + 1, expected);
    }
}
