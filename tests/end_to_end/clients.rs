//! Clients as they are: requests that Go's servers take, and Norn below a path of a reverse proxy.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::harness::{NornProcess, free_ports, until};

/// Sends a request as it is written here, and returns the response.
async fn send(address: &str, request: &str) -> String {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    stream.write_all(request.as_bytes()).await.expect("it reads");
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.expect("it answers and closes");
    String::from_utf8(response).expect("answers are text")
}

#[tokio::test]
async fn requests_come_as_people_write_them() {
    let dir = tempfile::tempdir().expect("a directory");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[]).await;
    let long = format!("query=7%23{}", "a".repeat(1 << 20));
    let part = "--x\r\nContent-Disposition: form-data; name=\"query\"\r\n\r\n7\r\n--x--\r\n";
    let end = "Host: a\r\nConnection: close\r\n";
    for (line, more) in [
        ("GET /api/v1/query?query=label_replace(vector(7),\"a\",\"b\",\"\",\"\")", String::new()),
        ("GET /api/v1/query?query=vector(7)>1", String::new()),
        ("GET /api/v1/query?query=7#comment", String::new()),
        ("GET //api//v1/query/?query=7", String::new()),
        ("GET http://elsewhere/api/v1/query?query=7", String::new()),
        (&format!("GET /api/v1/query?{long}"), String::new()),
        ("GET /api/v1/query?query=7", (0..300).map(|at| format!("X-{at}: a\r\n")).collect()),
        ("GET /api/v1/query?query=7", "X-Folded: a,\r\n b\r\n".to_owned()),
        (
            "POST /api/v1/query",
            format!(
                "Content-Type: multipart/form-data; boundary=x\r\nContent-Length: {}\r\n\r\n{part}",
                part.len()
            ),
        ),
    ] {
        let (headers, body) = more.split_once("\r\n\r\n").unwrap_or((&more, ""));
        let headers = if body.is_empty() { headers.to_owned() } else { format!("{headers}\r\n") };
        let response = send(&norn.address, &format!("{line} HTTP/1.1\r\n{end}{headers}\r\n{body}")).await;
        assert!(response.contains("\"7\""), "{}: {response}", &line[..line.len().min(80)]);
    }
    for (line, status, body) in [
        ("GET /nowhere", "404 Not Found", "404 page not found\n"),
        ("DELETE /api/v1/query", "405 Method Not Allowed", "Method Not Allowed\n"),
    ] {
        let response = send(&norn.address, &format!("{line} HTTP/1.1\r\n{end}\r\n")).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status}")) && response.ends_with(body),
            "{line}: {response}"
        );
    }
}

#[tokio::test]
async fn norn_lies_below_a_path() {
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_ports(1);
    let address = format!("127.0.0.1:{port}");
    let flags = [
        "standalone".to_owned(),
        format!("--web.listen-address={address}"),
        format!("--data.dir={}", dir.path().join("data").display()),
        "--web.external-url=https://tools.example/prometheus/".to_owned(),
        // Half of all compose files have these.
        "--web.console.libraries=/etc/prometheus/console_libraries".to_owned(),
        "--web.console.templates=/etc/prometheus/consoles".to_owned(),
    ];
    let mut norn = NornProcess::start(dir.path(), "standalone", &format!("{address}/prometheus"), &flags);
    norn.ready().await;
    until("its own metrics", async || {
        let found = norn.api().instant("up == 1", None).await?;
        if found.is_empty() { Err(norn.log_text()) } else { Ok(()) }
    })
    .await;
    for (path, expected) in [
        ("/", "location: /prometheus/"),
        ("/prometheus", "location: /prometheus/"),
        ("/prometheus/", "location: /prometheus/query"),
        ("/prometheus/graph?g0.expr=up", "location: /prometheus/query?g0.expr=up"),
        ("/prometheus/query", "<div id=\"root\">"),
        ("/prometheus/api/v1/targets", "https://tools.example/prometheus/metrics"),
        ("/api/v1/query?query=1", "404 page not found"),
        ("/metrics", "404 page not found"),
    ] {
        let response =
            send(&address, &format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")).await;
        assert!(response.contains(expected), "{path}: {response}");
    }
    let log = norn.log_text();
    assert_eq!(log.matches("have no effect").count(), 1, "{log}");
}
