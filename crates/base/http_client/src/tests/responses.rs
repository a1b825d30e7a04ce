//! Servers on loopback that redirect, compress, and write headers as old devices do.

use std::path::Path;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::RawQuery;
use axum::http::header::LOCATION;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use config::HttpUrl;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::{HttpClientSettings, HttpRequestHead, HttpSession};

/// What servers were asked: method, path, whether credentials came along, and the body.
type Seen = Arc<Mutex<Vec<String>>>;

/// Starts a server that answers `/STATUS?PLACE` with this status and place, and everything else with 200. Returns its port.
async fn start(seen: Seen) -> u16 {
    let respond =
        move |method: Method, uri: Uri, RawQuery(location): RawQuery, headers: HeaderMap, body: String| {
            let credentials = if headers.contains_key("authorization") { "with" } else { "without" };
            let line = format!("{method} {} {credentials} credentials {body}", uri.path());
            seen.lock().expect("no panic under it").push(line.trim_end().to_owned());
            let status = uri.path()[1..].parse().ok().and_then(|status| StatusCode::from_u16(status).ok());
            async move { redirect(status, location) }
        };
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("bound").port();
    tokio::spawn(async move { axum::serve(listener, Router::new().fallback(respond)).await });
    port
}

fn redirect(status: Option<StatusCode>, location: Option<String>) -> Response {
    let Some(status) = status else { return "ok".into_response() };
    let Some(location) = location else { return "ok".into_response() };
    (status, [(LOCATION, HeaderValue::from_str(&location).expect("text for a header"))]).into_response()
}

fn session() -> HttpSession {
    let text = "scrape_configs: [{job_name: a, authorization: {credentials: secret}}]";
    let sources = config::ValueSources { base_dir: Path::new(""), variable: &|_| None };
    let config = config::parse(text, sources).expect("a configuration");
    HttpSession::new(HttpClientSettings::new(&config.scrape_configs[0].http))
}

#[tokio::test]
async fn redirects_keep_what_is_sent_and_credentials_of_the_host() {
    let seen = Seen::default();
    let first = start(seen.clone()).await;
    let second = start(seen.clone()).await;
    for (method, target, expected) in [
        (Method::GET, "/302?/x".to_owned(), &["GET /302 with credentials", "GET /x with credentials"][..]),
        (
            Method::GET,
            format!("/301?http://127.0.0.1:{second}/x"),
            &["GET /301 with credentials", "GET /x with credentials"],
        ),
        (
            Method::GET,
            format!("/307?http://localhost:{second}/x"),
            &["GET /307 with credentials", "GET /x without credentials"],
        ),
        (
            Method::GET,
            format!("/302?http://localhost:{second}/302?http://127.0.0.1:{first}/x"),
            &["GET /302 with credentials", "GET /302 without credentials", "GET /x without credentials"],
        ),
        (
            Method::POST,
            "/307?/x".to_owned(),
            &["POST /307 with credentials body", "POST /x with credentials body"],
        ),
        (
            Method::POST,
            "/308?/x".to_owned(),
            &["POST /308 with credentials body", "POST /x with credentials body"],
        ),
        (Method::POST, "/302?/x".to_owned(), &["POST /302 with credentials body"]),
        (Method::GET, "/304?/x".to_owned(), &["GET /304 with credentials"]),
    ] {
        let url = HttpUrl::parse(&format!("http://127.0.0.1:{first}{target}")).expect("a URL");
        let body = if method == Method::POST { Bytes::from_static(b"body") } else { Bytes::new() };
        let request = HttpRequestHead { method, url: &url, headers: &HeaderMap::new(), body };
        let response = session().send(request).await;
        assert!(response.is_ok(), "{target}: {response:?}");
        let seen = std::mem::take(&mut *seen.lock().expect("no panic under it"));
        assert_eq!(seen, expected, "{target}");
    }
}

#[tokio::test]
async fn a_url_may_name_who_asks() {
    let seen = Seen::default();
    let port = start(seen.clone()).await;
    let text = "scrape_configs: [{job_name: a}]";
    let sources = config::ValueSources { base_dir: Path::new(""), variable: &|_| None };
    let config = config::parse(text, sources).expect("a configuration");
    for (user, expected) in [("", "GET /x without credentials"), ("norn:secret@", "GET /x with credentials")]
    {
        let url = HttpUrl::parse(&format!("http://{user}127.0.0.1:{port}/x")).expect("a URL");
        let request = HttpRequestHead {
            method: Method::GET,
            url: &url,
            headers: &HeaderMap::new(),
            body: Bytes::new(),
        };
        let mut session = HttpSession::new(HttpClientSettings::new(&config.scrape_configs[0].http));
        session.send(request).await.expect("an answer");
        assert_eq!(std::mem::take(&mut *seen.lock().expect("no panic under it")), [expected]);
    }
}

/// Starts a server that sends one response as it stands.
async fn serve_once(response: Vec<u8>) -> HttpUrl {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}/", listener.local_addr().expect("bound"));
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.expect("a client");
        let _ = stream.read(&mut [0; 4096]).await;
        let _ = stream.write_all(&response).await;
    });
    HttpUrl::parse(&url).expect("a URL")
}

/// Returns what the client reads of a response.
async fn read(response: Vec<u8>) -> Result<Vec<u8>, String> {
    let url = serve_once(response).await;
    let request =
        HttpRequestHead { method: Method::GET, url: &url, headers: &HeaderMap::new(), body: Bytes::new() };
    let mut session = session();
    let response = session.send(request).await.map_err(|error| error.to_string())?;
    session.read(response, 100).await.map_err(|error| error.to_string())
}

#[tokio::test]
async fn answers_of_old_devices_and_eager_proxies_are_read() {
    let many: String = (0..300).map(|n| format!("X-Device-{n}: one\r\n")).collect();
    for headers in ["X-Device: one,\r\n two\r\n", "X-Device : one\r\n", &many, "Content-Encoding: none\r\n"] {
        let respond = format!("HTTP/1.1 200 OK\r\n{headers}Content-Length: 2\r\n\r\nok");
        assert_eq!(read(respond.into_bytes()).await.as_deref(), Ok(&b"ok"[..]), "{headers}");
    }
    // `printf ok | gzip -n`, and 101 bytes where 100 are allowed.
    let ok = b"\x1f\x8b\x08\0\0\0\0\0\0\x03\xcb\xcf\x06\0\x47\xdd\xdc\x79\x02\0\0\0";
    let long = b"\x1f\x8b\x08\0\0\0\0\0\x02\x03\xab\xa8\xa0\x03\0\0\x6f\x86\x85\xf1\x65\0\0\0";
    let respond = |body: &[u8]| {
        let head =
            format!("HTTP/1.1 200 OK\r\ncontent-encoding: gzip\r\ncontent-length: {}\r\n\r\n", body.len());
        [head.as_bytes(), body].concat()
    };
    assert_eq!(read(respond(ok)).await.as_deref(), Ok(&b"ok"[..]));
    let error = read(respond(long)).await.expect_err("too long");
    assert!(error.contains("is longer than 100 bytes"), "{error}");
}

#[tokio::test]
async fn a_large_body_comes_in_small_parts_even_after_large_headers() {
    let cookie = "c".repeat(100_000);
    let body = "0123456789".repeat(100_000);
    let text =
        format!("HTTP/1.1 200 OK\r\nset-cookie: {cookie}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let url = serve_once(text.into_bytes()).await;
    let request =
        HttpRequestHead { method: Method::GET, url: &url, headers: &HeaderMap::new(), body: Bytes::new() };
    let mut response = session().send(request).await.expect("an answer");
    assert_eq!(response.header("set-cookie").len(), cookie.len());
    let mut received: Vec<u8> = Vec::new();
    while let Some(part) = response.chunk().await.expect("a whole body") {
        assert!(part.len() < 16 << 10, "the buffer has grown to {} bytes", part.len());
        received.extend_from_slice(&part);
    }
    assert!(received == body.as_bytes());
}

#[tokio::test]
async fn a_malformed_response_keeps_its_cause() {
    use std::error::Error as _;

    let url = serve_once(b"not HTTP\r\n\r\n".to_vec()).await;
    let request =
        HttpRequestHead { method: Method::GET, url: &url, headers: &HeaderMap::new(), body: Bytes::new() };
    let error = session().send(request).await.expect_err("no response");
    let reason = error.source().expect("a reason");
    assert!(reason.source().expect("a cause").is::<hyper::Error>(), "{error:?}");
    assert_eq!(service::chain(&error), error.to_string());
}
