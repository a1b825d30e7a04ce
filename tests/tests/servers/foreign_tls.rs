//! What is said when a server of others cannot be reached by TLS: one line with the cause and what helps.

use std::future::poll_fn;
use std::path::Path;
use std::sync::Arc;

use http::Request;
use proto::connect::{Channel, serve_public};
use proto::foreign::{Pings, channel};
use proto::tls::{Acceptor, Dialer, ListenerFiles, ServerFiles};
use tests::pki::TestAuthority;
use tokio::net::TcpListener;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::service::Routes;

/// Serves no method at all, and returns where.
async fn start(files: Option<ListenerFiles>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    let tls = files.map(|files| Arc::new(Acceptor::open(files).expect("valid files")));
    tokio::spawn(serve_public(listener, Routes::default(), tls, std::future::pending()));
    address
}

/// Calls a server, and returns why it was not reached.
async fn call(address: &str, files: Option<ServerFiles>) -> Result<(), String> {
    let tls = files.map(|files| Arc::new(Dialer::open(files).expect("valid files")));
    call_on(channel(address, None, tls, Pings::Sent).expect("an address")).await
}

async fn call_on(mut channel: Channel) -> Result<(), String> {
    let request = Request::post("/a/b").header("content-type", "application/grpc").body(Body::empty());
    let ready = poll_fn(|context| GrpcService::<Body>::poll_ready(&mut channel, context)).await;
    ready.map_err(|error| error.to_string())?;
    let response = GrpcService::call(&mut channel, request.expect("a request")).await;
    response.map(drop).map_err(|error| error.to_string())
}

fn listener(dir: &Path, name: &str, client_authorities: Option<&str>) -> Option<ListenerFiles> {
    Some(ListenerFiles {
        certificate: dir.join(format!("{name}.pem")),
        key: dir.join(format!("{name}.key")),
        client_authorities: client_authorities.map(|file| dir.join(file)),
    })
}

#[tokio::test]
async fn each_error_says_what_helps() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let authority = TestAuthority::default();
    let stranger = TestAuthority::default();
    authority.write(&dir.join("ca.pem"));
    stranger.write(&dir.join("other-ca.pem"));
    authority.issue(dir, "eu", &["querier.eu"]);
    authority.issue(dir, "me", &["global"]);
    authority.issue_expired(dir, "old", &["querier.eu"]);
    stranger.issue(dir, "other", &["global"]);
    let open = start(listener(dir, "eu", None)).await;
    let closed = start(listener(dir, "eu", Some("ca.pem"))).await;
    let expired = start(listener(dir, "old", None)).await;
    let plain = start(None).await;
    let files = |authorities: &str, identity: Option<&str>, name: &str| {
        let pair = |name: &str| (dir.join(format!("{name}.pem")), dir.join(format!("{name}.key")));
        let authorities = Some(dir.join(authorities));
        let identity = identity.map(pair);
        Some(ServerFiles { authorities, identity, name: Some(name.to_owned()) })
    };
    for (address, files, expected) in [
        (&open, files("ca.pem", None, "querier.eu"), ""),
        (&closed, files("ca.pem", Some("me"), "querier.eu"), ""),
        (&plain, None, ""),
        (
            &closed,
            files("ca.pem", None, "querier.eu"),
            "it wants a certificate: set tls.cert_file and tls.key_file",
        ),
        (
            &closed,
            files("ca.pem", Some("other"), "querier.eu"),
            "it refuses the certificate of tls.cert_file: take one that an authority of its client_ca_file signed",
        ),
        (
            &closed,
            files("ca.pem", Some("old"), "querier.eu"),
            "the certificate of tls.cert_file has expired: renew it",
        ),
        (
            &open,
            files("other-ca.pem", None, "querier.eu"),
            "its certificate is not signed by an authority of tls.ca_file: add the one that signed it",
        ),
        (
            &open,
            files("ca.pem", None, "querier.us"),
            "its certificate is for querier.eu, not for querier.us: set tls.server_name",
        ),
        (&expired, files("ca.pem", None, "querier.eu"), "its certificate has expired: renew it there"),
        (
            &plain,
            files("ca.pem", None, "querier.eu"),
            "it does not speak TLS: remove tls, or give it a certificate",
        ),
        (&open, None, "it speaks TLS: set tls"),
    ] {
        let reported = call(address, files.clone()).await.err().unwrap_or_default();
        assert_eq!(reported, expected, "{files:?}");
    }
    let missing = Dialer::open(files("none.pem", None, "querier.eu").expect("some")).err();
    assert!(missing.is_some_and(|error| error.to_string().contains("none.pem: No such file")));
}

#[tokio::test]
async fn a_connection_does_not_outlive_its_certificate() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let authority = TestAuthority::default();
    authority.write(&dir.join("ca.pem"));
    authority.issue(dir, "eu", &["127.0.0.1"]);
    let own = authority.issue(dir, "me", &["global"]);
    let address = start(listener(dir, "eu", Some("ca.pem"))).await;
    let identity = Some((own.certificate, own.key));
    let files = ServerFiles { authorities: Some(dir.join("ca.pem")), identity, name: None };
    let tls = Arc::new(Dialer::open(files).expect("valid files"));
    let channel = channel(&address, None, Some(Arc::clone(&tls)), Pings::Sent).expect("an address");
    assert_eq!(call_on(channel.clone()).await, Ok(()));
    // Only a new handshake can show the server this one.
    authority.issue_expired(dir, "me", &["global"]);
    tls.look();
    assert!(call_on(channel).await.is_err_and(|error| error.contains("has expired")));
}
