//! Tenants stay apart through a rolling upgrade and a recovery.

use std::fs;

use cluster::ClusterLevel;

use super::brake::until_blocked;
use super::{FLAGS, TenantClient, configure, described_write};
use crate::harness::{
    BinaryRelease, LocalCluster, NornProcess, SHIP_EACH_SECOND, free_ports, now_ms, recover_bucket, series,
    until,
};
use crate::recovery::shipped;
use crate::releases::{admin_level, await_level, last_release, released_binary};

const ACCESS: &str = "tenants: {a: {limits: {query_range: 1h}}}";

/// Writes one series of `a` and two of `zebra`, with a help text that names the tenant and the step.
async fn write_both(address: &str, step: &str) {
    let [own, other, _] = TenantClient::all(address);
    for (client, name, count) in [(own, "a", 1), (other, "zebra", 2)] {
        let write = described_write(&format!("{name} {step}"), count, now_ms());
        until("an acknowledgement", async || client.writer.write_request(&write).await).await;
    }
}

async fn check_apart(address: &str) {
    let [own, other, _] = TenantClient::all(address);
    for (client, count) in [(&own, 1.0), (&other, 2.0)] {
        client.until_values("count(last_over_time(queue_length[30m]))", &[count]).await;
    }
    let refusal =
        own.api.instant("count_over_time(queue_length[2h])", None).await.expect_err("beyond its limit");
    assert!(refusal.contains("query_range"), "{refusal}");
    assert_eq!(TenantClient::new(address, &[]).api.get("/api/v1/labels").await.expect("an answer").0, 401);
}

/// Waits until `a` sees its own help of a step, and checks that it does not see the other's.
async fn check_metadata(address: &str, step: &str) {
    let [own, ..] = TenantClient::all(address);
    let seen = until("its help text", async || {
        let seen = own.api.data("/api/v1/metadata", &[]).await?["queue_length"].to_string();
        if seen.contains(&format!("\"a {step}\"")) { Ok(seen) } else { Err(seen) }
    })
    .await;
    assert!(!seen.contains(&format!("zebra {step}")), "{seen}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn tenants_stay_apart_through_an_upgrade() {
    let binary = released_binary(last_release());
    let dir = tempfile::tempdir().expect("a directory");
    configure(dir.path(), "scrape_configs: [{job_name: norn}]", "", ACCESS);
    let flags = [FLAGS[0], "--web.enable-admin-api"].map(str::to_owned);
    let mut cluster =
        LocalCluster::start_release(BinaryRelease::Earlier(&binary), dir.path(), free_ports(22), &flags)
            .await;
    let address = cluster.api().address().to_owned();
    let [own, _, root] = TenantClient::all(&address);
    write_both(&address, "before").await;
    for name in [
        "ingester-0",
        "ingester-1",
        "ingester-2",
        "gateway",
        "querier",
        "ruler",
        "scraper-0",
        "scraper-1",
        "compactor",
    ] {
        cluster.stop(name).await;
        cluster.start_again(name).await;
        write_both(&address, "during").await;
        check_apart(&address).await;
        let metadata = until("metadata", async || root.api.data("/api/v1/metadata", &[]).await).await;
        assert!(
            metadata.as_object().is_some_and(|families| families.keys().eq(["queue_length"])),
            "{name}: {metadata}"
        );
    }
    admin_level(&cluster, BinaryRelease::Today, "raise").await;
    await_level(&root.api, ClusterLevel::NEWEST).await;
    let blocked = root.api.post("/api/v1/admin/blocked_queries", &[("pattern", "up")]).await;
    assert_eq!(blocked.expect("an answer").0, 200);
    until_blocked(&own.api, "up", "blocked").await;
    write_both(&address, "after").await;
    check_apart(&address).await;
    check_metadata(&address, "after").await;
}

#[tokio::test]
async fn tenants_and_blocked_queries_outlive_the_loss_of_all_disks() {
    let dir = tempfile::tempdir().expect("a directory");
    configure(dir.path(), "", "", ACCESS);
    let flags = [FLAGS[0], SHIP_EACH_SECOND, "--web.enable-admin-api"];
    let mut lost = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    let [_, _, root] = TenantClient::all(&lost.address);
    let block = [("pattern", "up"), ("reason", "ask Ann")];
    assert_eq!(root.api.post("/api/v1/admin/blocked_queries", &block).await.expect("an answer").0, 200);
    write_both(&lost.address, "before").await;
    let objects = dir.path().join("data/objects");
    let filler = async || {
        root.writer.write(&[series("filler", &[], vec![(now_ms(), 1.0)])]).await.ok();
    };
    shipped(&objects.join("log/1"), filler).await;
    until("a manifest with the block", async || {
        let manifests = fs::read_dir(objects.join("manifest")).map_err(|error| error.to_string())?;
        let mut texts = manifests.flatten().filter_map(|file| fs::read_to_string(file.path()).ok());
        if texts.any(|text| text.contains("ask Ann")) { Ok(()) } else { Err("none".to_owned()) }
    })
    .await;
    lost.kill();
    let bucket = format!("--objstore.dir={}", objects.display());
    until("an approved recovery", async || recover_bucket(dir.path(), &[&bucket, "--yes"]).await).await;
    fs::remove_dir_all(dir.path().join("data/ingester")).expect("nothing runs there");

    let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    check_apart(&norn.address).await;
    check_metadata(&norn.address, "before").await;
    let [own, ..] = TenantClient::all(&norn.address);
    until_blocked(&own.api, "up", "ask Ann").await;
}
