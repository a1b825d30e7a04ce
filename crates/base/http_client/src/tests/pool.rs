//! Which connections are used again: after silence, after a refusal, and with age.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use config::{HttpClient, HttpUrl};
use futures::future::join_all;
use http::{HeaderMap, Method};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use crate::{HttpClientSettings, HttpPool, HttpRequestHead};

#[derive(Default)]
struct ServerState {
    /// Connections are numbered from 0. Those below this number get no response.
    dead_below: AtomicUsize,
    swallowed: Notify,
    status: AtomicUsize,
}

/// Answers each request with the number of its connection.
async fn serve(stream: TcpStream, number: usize, state: Arc<ServerState>) {
    let mut lines = BufReader::new(stream).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        if line.is_empty() && number < state.dead_below.load(Ordering::Relaxed) {
            state.swallowed.notify_one();
        } else if line.is_empty() {
            let status = state.status.load(Ordering::Relaxed);
            let response = format!("HTTP/1.1 {status} X\r\ncontent-length: 1\r\n\r\n{number}");
            lines.get_mut().write_all(response.as_bytes()).await.expect("the client waits");
        }
    }
}

async fn ask(pool: &HttpPool, url: &HttpUrl) -> usize {
    let mut session = pool.session(&url.address);
    let request =
        HttpRequestHead { method: Method::GET, url, headers: &HeaderMap::new(), body: Bytes::new() };
    let response = session.send(request).await.expect("a response");
    usize::from(session.read(response, 1).await.expect("a body")[0] - b'0')
}

async fn start() -> (HttpPool, HttpUrl, Arc<ServerState>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = HttpUrl::parse(&format!("http://{}/", listener.local_addr().expect("bound"))).expect("a URL");
    let state = Arc::new(ServerState { status: 200.into(), ..ServerState::default() });
    let shared = Arc::clone(&state);
    tokio::spawn(async move {
        for number in 0..usize::MAX {
            tokio::spawn(serve(listener.accept().await.expect("a client").0, number, Arc::clone(&shared)));
        }
    });
    (HttpPool::new(HttpClientSettings::new(&HttpClient::default())), url, state)
}

#[tokio::test]
async fn a_connection_ends_with_a_refusal_or_a_server_error() {
    for (status, next) in [(200, 0), (400, 0), (404, 0), (429, 0), (401, 1), (403, 1), (500, 1), (503, 1)] {
        let (pool, url, state) = start().await;
        state.status.store(status, Ordering::Relaxed);
        assert_eq!([ask(&pool, &url).await, ask(&pool, &url).await], [0, next], "{status}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_in_steady_use_ends_with_its_age() {
    let (pool, url, _) = start().await;
    for expected in [0, 0, 1, 1, 2] {
        assert_eq!(ask(&pool, &url).await, expected);
        tokio::time::advance(service::tcp::CONNECTION_AGE_MAX / 2).await;
    }
}

#[tokio::test]
async fn a_request_that_is_given_up_closes_the_idle_connections() {
    let (pool, url, state) = start().await;
    let opened = join_all((0..4).map(|_| ask(&pool, &url))).await.into_iter().max().expect("four") + 1;
    assert!(ask(&pool, &url).await < opened, "a connection is used again");
    state.dead_below.store(opened, Ordering::Relaxed);
    for expected in [None, Some(opened)] {
        let answered_on = tokio::select! {
            number = ask(&pool, &url) => Some(number),
            () = state.swallowed.notified() => None,
        };
        assert_eq!(answered_on, expected);
    }
}
