//! What a tenant pushes has its label, by every protocol and through the querier too.

use std::fs;

use otlp::wire::metrics_service_client::MetricsServiceClient;
use proto::connect::Connector;
use tonic::{Code, Request};

use super::{FLAGS, TenantClient, configure, start_cluster, start_standalone};
use crate::harness::{NornProcess, ScrapeTarget, free_ports, now_ms, series, until};
use crate::pushes::exported;
use crate::real_programs::{PROMETHEUS, RunningProgram, required_path};

#[tokio::test(flavor = "multi_thread")]
async fn equal_series_of_two_tenants_are_stored_apart() {
    let dir = tempfile::tempdir().expect("a directory");
    configure(dir.path(), "", "", "");
    let cluster = start_cluster(dir.path()).await;
    let at_ms = now_ms();
    for (way, address) in
        [("forwarded", cluster.api().address()), ("direct", &cluster.node("ingester-0").http)]
    {
        let [own, other, root] = TenantClient::all(address);
        let by_header =
            TenantClient::new(address, &[("authorization", "Bearer token-root"), ("x-scope-orgid", "c")]);
        for (client, replica, value) in
            [(&own, "r0", 1.0), (&own, "r1", 9.0), (&other, "r1", 2.0), (&by_header, "r2", 3.0)]
        {
            let sent = [series(way, &[("__replica__", replica), ("cluster", way)], vec![(at_ms, value)])];
            until("an acknowledgement", async || client.writer.write(&sent).await).await;
        }
        for (client, value) in [(&own, 4), (&other, 5)] {
            assert_eq!(client.push(&format!("job/{way}"), &format!("{way} {value}\n")).await, 200);
        }
        let mixed = [
            series(way, &[("namespace", "a")], vec![(at_ms, 6.0)]),
            series(way, &[("namespace", "zebra")], vec![(at_ms, 9.0)]),
        ];
        let refusal = own.writer.write(&mixed).await.expect_err("one is of another tenant");
        assert!(refusal.starts_with("400") && refusal.contains("zebra"), "{refusal}");
        assert_eq!(own.push("job/forged/namespace/zebra", &format!("{way} 9\n")).await, 400);
        assert_eq!(
            own.push(&format!("job/{way}-overridden"), &format!("{way}{{namespace=\"zebra\"}} 8\n")).await,
            200
        );
        root.writer.write(&[series(way, &[], vec![(at_ms, 7.0)])]).await.expect("it needs no label");
        let borrowing =
            TenantClient::new(address, &[("authorization", "Bearer token-a"), ("thanos-tenant", "zebra")]);
        assert!(borrowing.writer.write(&mixed[1..]).await.expect_err("not granted").starts_with("403"));

        let [own, other, root] = TenantClient::all(cluster.api().address());
        root.until_values(way, &[1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 7.0, 8.0]).await;
        own.until_values(way, &[1.0, 4.0, 6.0, 8.0]).await;
        other.until_values(way, &[2.0, 5.0]).await;
    }
}

#[tokio::test]
async fn exporters_send_their_token_as_metadata() {
    let dir = tempfile::tempdir().expect("a directory");
    configure(dir.path(), "", "", "");
    let address = format!("127.0.0.1:{}", free_ports(1));
    let listen = format!("--otlp.listen-address={address}");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[FLAGS[0], &listen]).await;
    let mut exporter = MetricsServiceClient::new(Connector::default().channel(&address).expect("an address"));
    assert_eq!(exporter.export(exported()).await.expect_err("no token").code(), Code::Unauthenticated);
    let mut request = Request::new(exported());
    request.metadata_mut().insert("authorization", "Bearer token-a".parse().expect("a value"));
    exporter.export(request).await.expect("it may write");
    let [own, other, root] = TenantClient::all(&norn.address);
    own.until_values("target_info", &[1.0]).await;
    other.until_values("target_info", &[]).await;
    root.until_values(r#"{namespace!="a", job!="", job!="norn"}"#, &[]).await;
}

#[tokio::test]
#[ignore = "needs Prometheus 3"]
async fn two_prometheus_pairs_with_equal_labels_keep_their_samples() {
    let dir = tempfile::tempdir().expect("a directory");
    configure(dir.path(), "", "", "  - {anonymous: true, tenants: by_header, may: [write]}");
    let norn = start_standalone(dir.path()).await;
    let mut running = Vec::new();
    for (tenant, value) in [("a", 1), ("zebra", 2)] {
        let target = ScrapeTarget::start(&format!("load {value}\n")).await;
        let mut senders = Vec::new();
        for replica in 0..2 {
            let home = dir.path().join(format!("{tenant}-{replica}"));
            fs::create_dir(&home).expect("a directory");
            let config = format!(
                "global: {{scrape_interval: 1s, external_labels: {{cluster: prod, __replica__: {tenant}-{replica}}}}}\n\
                 remote_write: [{{url: 'http://{}/api/v1/push', headers: {{X-Scope-OrgID: {tenant}}}, queue_config: {{batch_send_deadline: 1s}}}}]\n\
                 scrape_configs: [{{job_name: app, static_configs: [{{targets: ['{}'], labels: {{instance: one}}}}]}}]\n",
                norn.address, target.address
            );
            fs::write(home.join("prometheus.yml"), config).expect("a file");
            let listen = format!("--web.listen-address=127.0.0.1:{}", free_ports(1));
            senders.push(RunningProgram::start(
                &required_path(PROMETHEUS),
                &["--config.file=prometheus.yml", "--storage.tsdb.path=data", &listen],
                &home,
            ));
        }
        running.push((target, senders));
    }
    let [own, other, root] = TenantClient::all(&norn.address);
    root.until_values("load", &[1.0, 2.0]).await;
    own.until_values("load", &[1.0]).await;
    other.until_values("load", &[2.0]).await;
}
