//! Clusters, and stores of Thanos in both directions, by TLS: with certificates that change while everything runs.

use std::fs;
use std::path::Path;
use std::time::Duration;

use tests::pki::TestAuthority;

use crate::clusters::{error_of, start_cluster, start_global};
use crate::harness::relay::{LinkQuality, NetworkRelay};
use crate::harness::{ApiClient, NornProcess, RemoteWriter, free_ports, now_ms, series, until};
use crate::real_programs::{RunningProgram, THANOS, required_path};

/// How a caller with a certificate calls.
const TLS: &str = "{ca_file: ca.pem, cert_file: me.pem, key_file: me.key, server_name: querier.eu}";

/// Writes the certificates of both ends, from a new authority.
fn write_certificates(dir: &Path) {
    let authority = TestAuthority::default();
    authority.write(&dir.join("ca.pem"));
    authority.issue(dir, "eu", &["querier.eu"]);
    authority.issue(dir, "me", &["global"]);
}

async fn counts_one(api: &ApiClient) -> Result<(), String> {
    let found = api.instant("count(one)", None).await?;
    if found.first().is_some_and(|(_, count)| *count == 1.0) { Ok(()) } else { Err(format!("{found:?}")) }
}

async fn start_with_one_series(dir: &Path) -> (NornProcess, String) {
    write_certificates(dir);
    let tls = "    tls: {cert_file: ../eu.pem, key_file: ../eu.key, client_ca_file: ../ca.pem}\n";
    let (eu, address) = start_cluster(dir, "eu", tls).await;
    let sent = [series("one", &[], vec![(now_ms(), 1.0)])];
    RemoteWriter::new(&eu.address).write(&sent).await.expect("acknowledged");
    (eu, address)
}

#[tokio::test]
async fn clusters_are_read_by_tls() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_eu, address) = start_with_one_series(dir.path()).await;
    let relay = NetworkRelay::start(&address).await;
    let write_entry = |tls: &str| {
        let entry = format!("- {{name: eu, addresses: ['{}'], tls: {tls}}}\n", relay.address);
        fs::write(dir.path().join("entries.yml"), entry).expect("a file");
    };
    write_entry("{ca_file: ca.pem, server_name: querier.eu}");
    let global = start_global(dir.path(), "global", &[], "    cluster_files: [entries.yml]\n").await;
    until("an error that says what helps", async || {
        let (_, error) = error_of(&global.api(), "count(one)", &[]).await;
        let is_clear = error.starts_with("cluster \"eu\": it cannot be reached: ")
            && error.ends_with(": it wants a certificate: set tls.cert_file and tls.key_file");
        if is_clear { Ok(()) } else { Err(error) }
    })
    .await;
    write_entry(TLS);
    until("the cluster, with a certificate", async || counts_one(&global.api()).await).await;

    // Who starts now trusts the new authority alone, so the listener has taken up its new certificate.
    write_certificates(dir.path());
    let stores = format!("    thanos: [{{name: eu, addresses: ['{address}'], tls: {TLS}}}]\n");
    let reader = start_global(dir.path(), "reader", &[], &stores).await;
    until("the cluster as a store of Thanos", async || counts_one(&reader.api()).await).await;
    relay.set(LinkQuality::Cut);
    until("a cluster that is away", async || {
        let (status, error) = error_of(&global.api(), "count(one)", &[]).await;
        if status == 503 { Ok(()) } else { Err(error) }
    })
    .await;
    relay.set(LinkQuality::Open(Duration::ZERO));
    until("the cluster, by new certificates", async || counts_one(&global.api()).await).await;
}

#[tokio::test]
#[ignore = "needs Thanos"]
async fn thanos_reads_a_cluster_by_tls() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_eu, address) = start_with_one_series(dir.path()).await;
    let port = free_ports(2);
    let http = format!("127.0.0.1:{port}");
    let arguments = [
        "query".to_owned(),
        format!("--http-address={http}"),
        format!("--grpc-address=127.0.0.1:{}", port + 1),
        format!("--endpoint={address}"),
        "--grpc-client-tls-secure".to_owned(),
        "--grpc-client-tls-ca=ca.pem".to_owned(),
        "--grpc-client-tls-cert=me.pem".to_owned(),
        "--grpc-client-tls-key=me.key".to_owned(),
        "--grpc-client-server-name=querier.eu".to_owned(),
    ];
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let _querier = RunningProgram::start(&required_path(THANOS), &arguments, dir.path());
    until("a Querier that reads the cluster", async || counts_one(&ApiClient::new(&http)).await).await;
}
