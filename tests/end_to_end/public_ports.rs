//! No gRPC port is a way around the credentials of HTTP, and no file that is emptied opens a running process.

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

use crate::grpc_auth::{call, with_keys};
use crate::harness::{NornProcess, free_ports, norn_command, until};
use crate::pushes::exported;

/// One user and no TLS, so that the harness can ask for readiness.
const USERS: &str = "basic_auth_users: {me: $2y$04$nornnornnornnornnornnus8YcQ8zv3aEfdyAOwVlEK32Y//EmViS}\n";
const FLAGS: [&str; 2] = ["--config.file=norn.yml", "--web.config.file=web.yml"];
const KEY: &str = "0123456789abcdef0123456789abcdef";
const ACCESS: &str = "grants: [{user: me, tenants: all, may: [read]}]";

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

/// Replaces a file, or removes it, and waits until the log says once more that the previous one stays. Returns that line.
async fn change_in_vain(norn: &NornProcess, file: &Path, text: Option<&str>) -> String {
    let list = || {
        norn.log_text()
            .lines()
            .filter(|line| line.contains("not reloaded"))
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    let before = list().len();
    match text {
        Some(text) => {
            fs::write(file.with_extension("new"), text).expect("a file");
            fs::rename(file.with_extension("new"), file).expect("it replaces the other");
        }
        None => fs::remove_file(file).expect("it is there"),
    }
    until("a rejected file", async || list().get(before).cloned().ok_or_else(|| norn.log_text())).await
}

#[tokio::test]
async fn the_first_user_is_rejected_while_another_port_is_open() {
    for (has_members_port, cure) in
        [(false, "norn.global.tls.client_ca_file"), (true, "norn.cluster.key_file")]
    {
        let dir = tempfile::tempdir().expect("a directory");
        let (port, address) =
            configure(dir.path(), "", &format!("allow_unauthenticated: {has_members_port}"));
        let grpc = format!("--grpc.listen-address=127.0.0.1:{}", free_ports(1));
        let flags: Vec<&str> = FLAGS.into_iter().chain(has_members_port.then_some(&*grpc)).collect();
        let norn = NornProcess::standalone(dir.path(), port, &flags).await;
        let line = change_in_vain(&norn, &dir.path().join("web.yml"), Some(USERS)).await;
        assert!(line.contains(cure), "{line}");
        let (_, metrics) = norn.api().get("/metrics").await.expect("an answer");
        assert!(metrics.contains("norn_files_rejected{kind=\"web configuration\"} 1"), "{metrics}");
        until("an answer to another cluster", async || read(&address, None).await).await;
    }
}

#[test]
fn no_member_with_credentials_starts_without_a_cluster_key() {
    let dir = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).expect("a file");
    write("web.yml", USERS);
    write("access.yml", ACCESS);
    write("alertmanager.yml", "{route: {receiver: a}, receivers: [{name: a}]}");
    let port = free_ports(2);
    let optional_tls = ", name: a, tls: {cert_file: a, key_file: b, ca_file: c, optional: true}";
    for (flag, section, cluster) in [
        (FLAGS[1], "", ""),
        (FLAGS[1], "", optional_tls),
        ("--log.level=info", "access_file: access.yml", ""),
    ] {
        write(
            "norn.yml",
            &format!(
                "norn: {{cluster: {{ingesters: [{{name: a, address: '127.0.0.1:{0}'}}]{cluster}}}, storage: {{path: data}}, \
                 node: {{name: a, grpc_listen_address: '127.0.0.1:{0}', http_listen_address: '127.0.0.1:{port}'}}, \
                 objstore: {{type: FILESYSTEM, config: {{directory: objects}}}}, alertmanager: {{config_file: alertmanager.yml}}, {section}}}",
                port + 1
            ),
        );
        for role in ["ingester", "querier", "gateway", "scraper", "compactor", "ruler", "alertmanager"] {
            let refusal = NornProcess::refuses(dir.path(), &[role, FLAGS[0], flag]);
            let line = refusal.text.lines().last().unwrap_or_default();
            assert!(
                refusal.code == Some(2) && line.contains("norn.cluster.key_file"),
                "{role} {flag}: {line}"
            );
        }
    }
    let checked = norn_command()
        .args(["check", "config", "norn.yml"])
        .current_dir(dir.path())
        .output()
        .expect("it starts");
    let text = String::from_utf8_lossy(&[checked.stdout, checked.stderr].concat()).into_owned();
    assert!(!checked.status.success() && text.contains("norn.cluster.key_file"), "{text}");
}

#[tokio::test]
async fn files_that_become_empty_or_vanish_turn_no_protection_off() {
    for (section, names) in [("", ["web.yml", "key"]), ("access_file: access.yml", ["web.yml", "access.yml"])]
    {
        let dir = tempfile::tempdir().expect("a directory");
        let config = format!("norn: {{cluster: {{key_file: key}}, {section}}}");
        for (name, text) in
            [("norn.yml", &*config), ("web.yml", USERS), ("access.yml", ACCESS), ("key", KEY), ("kept", KEY)]
        {
            fs::write(dir.path().join(name), text).expect("a file");
        }
        let port = free_ports(2);
        let address = format!("127.0.0.1:{}", port + 1);
        let flags = [FLAGS[0], FLAGS[1], &format!("--grpc.listen-address={address}")];
        let norn = NornProcess::standalone(dir.path(), port, &flags).await;
        let channel = |connector: Connector| connector.channel(&address).expect("an address");
        for (name, text) in names.into_iter().flat_map(|name| [(name, Some("")), (name, None)]) {
            change_in_vain(&norn, &dir.path().join(name), text).await;
            assert_eq!(norn.api().get("/metrics").await.expect("an answer").0, 401, "{name} {text:?}");
            let known = reqwest::Client::new()
                .get(format!("{}/metrics", norn.api().url()))
                .basic_auth("me", Some("secret"));
            assert_eq!(known.send().await.expect("an answer").status(), 200, "{name} {text:?}");
            assert_eq!(call(channel(Connector::default()), proto::METHODS[0]).await, Code::Unauthenticated);
            assert_ne!(
                call(channel(with_keys(&dir.path().join("kept"))), proto::METHODS[0]).await,
                Code::Unauthenticated
            );
        }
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
    fs::write(dir.path().join("key"), KEY).expect("a file");
    fs::write(dir.path().join("norn.yml"), "norn: {cluster: {key_file: key}}").expect("a file");
    let flags = [FLAGS[0], FLAGS[1], &grpc_flag, &otlp_flag];
    let _norn = NornProcess::standalone(dir.path(), port, &flags).await;
    assert_eq!(export(&old).await, Err(Code::Unauthenticated));
}
