//! Who is answered by a gRPC server with certificates: members of the cluster, each to what belongs to its role.
//! And when exporters of OpenTelemetry, which are no members, are answered.

use std::future::poll_fn;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use http::Request;
use proto::connect::{CallCredentials, Connector, serve};
use proto::guard::{CallGuard, KeylessCalls};
use proto::key::ClusterKeys;
use proto::tls::{ClusterTls, TlsFiles};
use tests::pki::TestAuthority;
use tokio::net::TcpListener;
use tonic::Code;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::service::Routes;

const STATUS: &str = "/norn.control.v1.Control/Status";
const RAFT: &str = "/norn.raft.v1.Raft/Call";
const RELAY: &str = "/norn.relay.v1.Relay";
const EXPORT: &str = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";

fn files(directory: &Path, name: &str, cluster: &str) -> TlsFiles {
    TlsFiles {
        certificate: directory.join(format!("{name}.pem")),
        key: directory.join(format!("{name}.key")),
        authorities: directory.join("ca.pem"),
        cluster: cluster.to_owned(),
        is_optional: false,
    }
}

fn credentials(files: TlsFiles) -> CallCredentials {
    CallCredentials { keys: None, tls: Some(Arc::new(ClusterTls::open(files).expect("valid files"))) }
}

/// Serves no method at all, and returns where.
async fn start(credentials: CallCredentials) -> String {
    start_behind(CallGuard::new(credentials)).await
}

/// As [`start`], with a guard that still answers members without a key.
async fn start_behind(guard: Arc<CallGuard>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    guard.treat_keyless(KeylessCalls::Answered);
    tokio::spawn(serve(listener, Routes::default(), guard, std::future::pending()));
    address
}

/// Returns what a server answers: [`Code::Unimplemented`] when the call gets through; `None` when there is no connection.
async fn call(credentials: CallCredentials, address: &str, path: &str) -> Option<Code> {
    send(credentials, address, Request::post(path)).await
}

async fn send(credentials: CallCredentials, address: &str, request: http::request::Builder) -> Option<Code> {
    let mut channel = Connector::new(credentials).channel(address).expect("an address");
    let request = request.header("content-type", "application/grpc").body(Body::empty());
    poll_fn(|context| GrpcService::<Body>::poll_ready(&mut channel, context)).await.ok()?;
    let response = GrpcService::call(&mut channel, request.expect("a request")).await.ok()?;
    response.headers().get("grpc-status").map(|code| Code::from_bytes(code.as_bytes()))
}

#[tokio::test]
async fn members_are_answered_by_their_roles() {
    let dir = tempfile::tempdir().expect("a directory");
    let ours = dir.path().to_owned();
    let foreign = dir.path().join("foreign");
    std::fs::create_dir(&foreign).expect("a directory");
    for directory in [&ours, &foreign] {
        let authority = TestAuthority::default();
        authority.write(&directory.join("ca.pem"));
        for role in ["ingester", "scraper"] {
            authority.issue(directory, role, &["a.norn", &format!("{role}.a.norn")]);
        }
        authority.issue(directory, "other", &["b.norn", "ingester.b.norn"]);
        authority.issue(directory, "nobody", &["a.norn"]);
    }
    let address = start(credentials(files(&ours, "ingester", "a"))).await;
    let member =
        |directory: &PathBuf, name: &str, cluster: &str| credentials(files(directory, name, cluster));
    for (who, status, raft) in [
        (member(&ours, "ingester", "a"), Some(Code::Unimplemented), Some(Code::Unimplemented)),
        (member(&ours, "scraper", "a"), Some(Code::Unimplemented), Some(Code::PermissionDenied)),
        (member(&ours, "nobody", "a"), Some(Code::PermissionDenied), Some(Code::PermissionDenied)),
        (member(&ours, "other", "b"), None, None),
        (member(&foreign, "ingester", "a"), None, None),
        (CallCredentials::default(), None, None),
    ] {
        assert_eq!(call(who.clone(), &address, STATUS).await, status, "{who:?}");
        assert_eq!(call(who, &address, RAFT).await, raft);
    }
    for (who, path, named, expected, why) in [
        ("scraper", STATUS.to_owned(), "ruler", Code::Unimplemented, "its own role counts"),
        ("scraper", RAFT.to_owned(), "ingester", Code::PermissionDenied, "only an ingester names a role"),
        ("ingester", RAFT.to_owned(), "scraper", Code::PermissionDenied, "a relay adds no rights"),
        ("scraper", format!("{RELAY}{STATUS}"), "", Code::Unimplemented, "it may relay what it may call"),
        ("scraper", format!("{RELAY}{RAFT}"), "", Code::PermissionDenied, "and nothing else"),
    ] {
        let request = Request::post(path).header("norn-relayed-role", named);
        assert_eq!(send(member(&ours, who, "a"), &address, request).await, Some(expected), "{why}");
    }
    let error = ClusterTls::open(files(&ours, "other", "a")).expect_err("it is of another cluster");
    assert!(error.to_string().ends_with("other.pem: it does not have the name a.norn"), "{error}");
}

#[tokio::test]
async fn certificates_come_and_are_replaced_while_processes_run() {
    let dir = tempfile::tempdir().expect("a directory");
    let authority = TestAuthority::default();
    authority.write(&dir.path().join("ca.pem"));
    authority.issue(dir.path(), "ingester", &["a.norn", "ingester.a.norn"]);
    let optional = || credentials(TlsFiles { is_optional: true, ..files(dir.path(), "ingester", "a") });
    let with = start(optional()).await;
    let without = start(CallCredentials::default()).await;
    for (who, address) in [
        (CallCredentials::default(), &with),
        (optional(), &with),
        (optional(), &without),
        (credentials(files(dir.path(), "ingester", "a")), &with),
    ] {
        assert_eq!(call(who.clone(), address, STATUS).await, Some(Code::Unimplemented), "{who:?}");
    }
    assert_eq!(call(credentials(files(dir.path(), "ingester", "a")), &without, STATUS).await, None);
    // From now on nobody trusts the first authority.
    let server = credentials(files(dir.path(), "ingester", "a"));
    let address = start(server.clone()).await;
    let old = credentials(files(dir.path(), "ingester", "a"));
    let next = TestAuthority::default();
    next.write(&dir.path().join("ca.pem"));
    next.issue(dir.path(), "ingester", &["a.norn", "ingester.a.norn"]);
    server.tls.expect("it has certificates").look();
    assert_eq!(call(old, &address, STATUS).await, None);
    let new = credentials(files(dir.path(), "ingester", "a"));
    assert_eq!(call(new, &address, STATUS).await, Some(Code::Unimplemented));
}

#[tokio::test]
async fn a_server_that_is_closed_to_exporters_answers_them_only_with_its_key() {
    let dir = tempfile::tempdir().expect("a directory");
    let with_key = |key: &str| {
        let file = dir.path().join(key);
        std::fs::write(&file, key).expect("a file");
        CallCredentials { keys: Some(Arc::new(ClusterKeys::open(&file).expect("a key"))), tls: None }
    };
    let member = with_key("0123456789abcdef");
    let stranger = with_key("fedcba9876543210");
    let keyless = CallCredentials::default();
    for (server, caller, path, expected, why) in [
        (&member, &member, EXPORT, Code::Unimplemented, "it has the key"),
        (&member, &stranger, EXPORT, Code::Unauthenticated, "it has another key"),
        (&member, &keyless, EXPORT, Code::Unauthenticated, "it has no key"),
        (&member, &keyless, STATUS, Code::Unimplemented, "members have time to get the key"),
        (&keyless, &keyless, EXPORT, Code::Unauthenticated, "there is no key"),
        (&keyless, &stranger, EXPORT, Code::Unauthenticated, "no key is the right one"),
    ] {
        let guard = CallGuard::new(server.clone());
        guard.close_to_exporters();
        let address = start_behind(guard).await;
        assert_eq!(call(caller.clone(), &address, path).await, Some(expected), "{why}");
    }
}

#[tokio::test]
async fn members_get_no_time_for_the_key_where_http_asks_for_credentials() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("key");
    std::fs::write(&file, "0123456789abcdef").expect("a file");
    let member =
        CallCredentials { keys: Some(Arc::new(ClusterKeys::open(&file).expect("a key"))), tls: None };
    let open = service::http::HttpAccess::default();
    for (http, expected) in
        [(open.clone(), Code::Unimplemented), (open.left_to_routes(), Code::Unauthenticated)]
    {
        let guard = CallGuard::new(member.clone());
        guard.close_with(http);
        let address = start_behind(guard).await;
        assert_eq!(call(CallCredentials::default(), &address, STATUS).await, Some(expected));
        assert_eq!(call(member.clone(), &address, STATUS).await, Some(Code::Unimplemented));
    }
}
