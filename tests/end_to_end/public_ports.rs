//! The gRPC ports for callers from outside the cluster are no way around the users of `--web.config.file`.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;

use otlp::wire::metrics_service_client::MetricsServiceClient;
use proto::connect::Connector;
use proto::foreign::{self, Pings};
use proto::thanos::LabelNamesRequest;
use proto::thanos::store_client::StoreClient;
use proto::tls::{Dialer, ServerFiles};
use tests::pki::TestAuthority;
use tonic::Code;

use crate::grpc_auth::call;
use crate::harness::{NornProcess, free_ports, until};
use crate::pushes::exported;

/// One user and no TLS, so that the harness can ask for readiness.
const USERS: &str = "basic_auth_users: {me: $2y$04$nornnornnornnornnornnus8YcQ8zv3aEfdyAOwVlEK32Y//EmViS}\n";
const FLAGS: [&str; 2] = ["--config.file=norn.yml", "--web.config.file=web.yml"];
/// A method of each kind of caller, and one that does not exist.
const METHODS: [&str; 5] = [
    "/norn.clusters.v1.Clusters/Watch",
    "/thanos.Query/Query",
    "/thanos.Store/LabelNames",
    "/thanos.Targets/Targets",
    "/norn.unknown.Service/Method",
];

/// Writes the files of [`FLAGS`], and returns a port for HTTP and the address for other clusters.
fn configure(dir: &Path, web: &str, global: &str) -> (u16, String) {
    let port = free_ports(2);
    let address = format!("127.0.0.1:{}", port + 1);
    let text = format!(
        "global: {{external_labels: {{cluster: eu}}}}\nnorn:\n  global:\n    listen_address: '{address}'\n    {global}\n"
    );
    fs::write(dir.join("norn.yml"), text).expect("a file");
    fs::write(dir.join("web.yml"), web).expect("a file");
    (port, address)
}

/// Asks for label names as Thanos does.
async fn read(address: &str, tls: Option<ServerFiles>) -> Result<(), String> {
    let tls = tls.map(|files| Arc::new(Dialer::open(files).expect("valid files")));
    let channel = foreign::channel(address, None, tls, Pings::Left).expect("an address");
    let response = StoreClient::new(channel).label_names(LabelNamesRequest::default()).await;
    response.map(drop).map_err(|status| format!("{status:?}"))
}

#[test]
fn a_process_with_users_does_not_start_with_an_open_port_for_other_clusters() {
    let dir = tempfile::tempdir().expect("a directory");
    TestAuthority::default().issue(dir.path(), "eu", &["querier.eu"]);
    for global in ["", "allow_unauthenticated: false", "tls: {cert_file: eu.pem, key_file: eu.key}"] {
        let (port, _) = configure(dir.path(), USERS, global);
        let listen = format!("--web.listen-address=127.0.0.1:{port}");
        let refusal = NornProcess::refuses(dir.path(), &["standalone", &listen, FLAGS[0], FLAGS[1]]);
        let line = refusal.text.lines().last().unwrap_or_default();
        assert_eq!(refusal.code, Some(2), "{global}: {}", refusal.text);
        for key in ["listen_address", "tls.client_ca_file", "allow_unauthenticated"] {
            assert!(line.contains(&format!("norn.global.{key}")), "{global}: {line}");
        }
    }
}

#[tokio::test]
async fn the_first_user_closes_the_port_for_other_clusters() {
    let dir = tempfile::tempdir().expect("a directory");
    let (port, address) = configure(dir.path(), "", "");
    let norn = NornProcess::standalone(dir.path(), port, &FLAGS).await;
    until("an answer while HTTP is open", async || read(&address, None).await).await;
    fs::write(dir.path().join("web.yml"), USERS).expect("a file");
    until("closed doors", async || match norn.api().get("/metrics").await? {
        (401, _) => Ok(()),
        (status, _) => Err(status.to_string()),
    })
    .await;
    let channel = Connector::default().channel(&address).expect("an address");
    for path in METHODS {
        assert_eq!(call(channel.clone(), path).await, Code::Unauthenticated, "{path}");
    }
}

#[tokio::test]
async fn the_port_for_other_clusters_may_be_open_on_purpose() {
    let dir = tempfile::tempdir().expect("a directory");
    let (port, address) = configure(dir.path(), USERS, "allow_unauthenticated: true");
    let _norn = NornProcess::standalone(dir.path(), port, &FLAGS).await;
    until("an answer without credentials", async || read(&address, None).await).await;
}

#[tokio::test]
async fn with_a_client_ca_the_port_for_other_clusters_answers_only_callers_with_a_certificate() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let authority = TestAuthority::default();
    authority.write(&dir.join("ca.pem"));
    authority.issue(dir, "eu", &["querier.eu"]);
    authority.issue(dir, "me", &["global"]);
    let (port, address) =
        configure(dir, USERS, "tls: {cert_file: eu.pem, key_file: eu.key, client_ca_file: ca.pem}");
    let _norn = NornProcess::standalone(dir, port, &FLAGS).await;
    let anonymous = ServerFiles {
        authorities: Some(dir.join("ca.pem")),
        identity: None,
        name: Some("querier.eu".to_owned()),
    };
    let known = ServerFiles { identity: Some((dir.join("me.pem"), dir.join("me.key"))), ..anonymous.clone() };
    until("an answer with a certificate", async || read(&address, Some(known.clone())).await).await;
    assert!(read(&address, Some(anonymous)).await.is_err(), "TLS without a certificate");
    assert!(read(&address, None).await.is_err(), "no TLS");
}

/// Sends metrics as an exporter of OpenTelemetry does.
pub(crate) async fn export(address: &str) -> Result<(), Code> {
    let channel = Connector::default().channel(address).expect("an address");
    MetricsServiceClient::new(channel).export(exported()).await.map(drop).map_err(|status| status.code())
}

#[tokio::test]
async fn exporters_have_a_port_of_their_own_and_a_warning_on_the_old_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_ports(3);
    let old = format!("127.0.0.1:{}", port + 1);
    let own = format!("127.0.0.1:{}", port + 2);
    let grpc_flag = format!("--grpc.listen-address={old}");
    let otlp_flag = format!("--otlp.listen-address={own}");
    let norn = NornProcess::standalone(dir.path(), port, &[&grpc_flag, &otlp_flag]).await;
    let warnings = || norn.log_text().matches("OpenTelemetry metrics sent to the cluster port").count();
    assert_eq!(export(&own).await, Ok(()));
    let found = norn.api().instant("http_requests_total{job=\"demo/shop\"}", None).await.expect("an answer");
    assert_eq!(found.len(), 2, "{found:?}");
    assert_eq!(warnings(), 0);
    assert_eq!(export(&old).await, Ok(()));
    until("the warning", async || if warnings() == 1 { Ok(()) } else { Err(norn.log_text()) }).await;
}

#[tokio::test]
async fn a_web_configuration_closes_both_ports_to_exporters() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("web.yml"), USERS).expect("a file");
    // The process could not start if it tried to listen here.
    let held = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = free_ports(2);
    let old = format!("127.0.0.1:{}", port + 1);
    let grpc_flag = format!("--grpc.listen-address={old}");
    let otlp_flag = format!("--otlp.listen-address={}", held.local_addr().expect("bound"));
    let flags = ["--web.config.file=web.yml", &grpc_flag, &otlp_flag];
    let _norn = NornProcess::standalone(dir.path(), port, &flags).await;
    assert_eq!(export(&old).await, Err(Code::Unauthenticated));
}
