//! Without an access file, Norn serves the first tenant that writes, and refuses the others in a way that senders retry.

use std::fs;

use otlp::wire::metrics_service_client::MetricsServiceClient;
use proto::connect::Connector;
use tonic::Code;

use super::TenantClient;
use crate::harness::{LocalCluster, NornProcess, free_ports, now_ms, series, until};
use crate::pushes::exported;

/// Checks that a request was refused for now, with the cure and without the other tenant's name.
fn check_refusal<T: std::fmt::Debug>(result: Result<T, String>) {
    let refusal = result.expect_err("a refusal");
    assert!(
        refusal.contains("503") && refusal.contains("norn.access_file") && !refusal.contains("shop"),
        "{refusal}"
    );
}

async fn write(address: &str, headers: &[(&'static str, &str)], name: &str) -> Result<(), String> {
    TenantClient::new(address, headers).writer.write(&[series(name, &[], vec![(now_ms(), 1.0)])]).await
}

async fn read(address: &str, tenant: &str) -> Result<(), String> {
    match TenantClient::for_tenant(address, tenant).api.get("/api/v1/query?query=1").await? {
        (200, _) => Ok(()),
        (status, text) => Err(format!("{status}: {text}")),
    }
}

#[tokio::test]
async fn every_process_of_a_cluster_serves_the_same_tenant() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = LocalCluster::start(dir.path(), &[]).await;
    let querier = &cluster.node("querier").http;
    read(querier, "mistyped").await.expect("a reader claims nothing");
    until("the first write", async || {
        write(&cluster.node("ingester-0").http, &[("x-scope-orgid", "shop")], "first").await
    })
    .await;
    for name in ["ingester-1", "ingester-2", "querier"] {
        let address = &cluster.node(name).http;
        check_refusal(write(address, &[("x-scope-orgid", "bank")], "of_bank").await);
        check_refusal(write(address, &[("thanos-tenant", "bank")], "of_bank").await);
        let served: [&[_]; 4] = [
            &[("x-scope-orgid", "shop")],
            &[("x-scope-orgid", "anonymous")],
            &[("x-scope-orgid", "shop"), ("thanos-tenant", "default-tenant")],
            &[],
        ];
        for headers in served {
            until("a write", async || write(address, headers, "served").await).await;
        }
    }
    until("the querier to know", async || read(querier, "bank").await.err().ok_or("answered".to_owned()))
        .await;
    check_refusal(read(querier, "bank").await);
    check_refusal(read(querier, "shop|bank").await);
    read(querier, "shop").await.expect("its own series");
    assert_eq!(cluster.api().instant("of_bank", None).await, Ok(Vec::new()));
    let (_, metrics) = cluster.api().get("/metrics").await.expect("an answer");
    assert!(metrics.contains("norn_access_refusals_total{reason=\"second_tenant\"}"));
    assert_eq!(cluster.log_text("querier").matches("reason=second_tenant").count(), 1);
    assert!(cluster.log_text("querier").contains("served_tenant=shop"));
}

#[tokio::test]
async fn both_ports_for_exporters_refuse_a_second_tenant_also_after_a_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_ports(3);
    let addresses = [1, 2].map(|offset| format!("127.0.0.1:{}", port + offset));
    let flags = [
        format!("--grpc.listen-address={}", addresses[0]),
        format!("--otlp.listen-address={}", addresses[1]),
    ];
    let start = async || NornProcess::standalone(dir.path(), port, &[&flags[0], &flags[1]]).await;
    let export = async |address: &str, tenant: &str| {
        let mut request = tonic::Request::new(exported());
        request.metadata_mut().insert("x-scope-orgid", tenant.parse().expect("a value"));
        let channel = Connector::default().channel(address).expect("an address");
        MetricsServiceClient::new(channel).export(request).await.map(drop).map_err(|status| status.code())
    };
    let mut norn = start().await;
    assert_eq!(export(&addresses[0], "shop").await, Ok(()));
    norn.kill();
    let _norn = start().await;
    for address in &addresses {
        assert_eq!(export(address, "bank").await, Err(Code::Unavailable));
        assert_eq!(export(address, "shop").await, Ok(()));
    }
}

#[tokio::test]
async fn a_hub_serves_the_first_tenant_that_reads() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("hub.yml"), "norn: {global: {clusters: []}}").expect("a file");
    let address = format!("127.0.0.1:{}", free_ports(1));
    let arguments =
        ["querier".to_owned(), "--config.file=hub.yml".to_owned(), format!("--web.listen-address={address}")];
    let mut hub = NornProcess::start(dir.path(), "hub", &address, &arguments);
    hub.ready().await;
    read(&address, "shop").await.expect("the first");
    check_refusal(read(&address, "bank").await);
    read(&address, "shop").await.expect("the first again");
}
