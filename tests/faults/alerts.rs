//! Network partitions and notifications: the side with the majority notifies, the other one is silent, and the loss of
//! the majority is itself reported. So is a disk that hangs.

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{
    ApiClient, ClusterLoad, ClusterOptions, FaultSwitch, FaultsCluster, INGESTERS, NetworkLab, PROCESSES,
    ProcessHost, WebhookInbox, now_ms, tell, until,
};

const OUTAGE: &str = "NornControlGroupUnavailable";
const REDUNDANCY_LOST: &str = "NornRedundancyLost";

/// Returns a host for another process beside an ingester.
fn beside(host: &ProcessHost) -> ProcessHost {
    let at = |address: &str, port: u16| {
        let ip = address.rsplit_once(':').expect("an address has a port").0;
        format!("{ip}:{port}")
    };
    ProcessHost { grpc: at(&host.grpc, 9195), http: at(&host.http, 9190), entry: host.entry.clone() }
}

/// Writes the configuration of the Alertmanagers.
fn configure(dir: &Path, inbox: &WebhookInbox) {
    let config = format!(
        "route: {{receiver: hook, group_by: [alertname], group_wait: 100ms, group_interval: 1s}}\n\
         receivers: [{{name: hook, webhook_configs: [{{url: 'http://{}'}}]}}]\n",
        inbox.address
    );
    fs::write(dir.join("alertmanager.yml"), config).expect("a file");
}

async fn notifies(address: &str) -> bool {
    let metrics = ApiClient::new(address).get("/metrics").await.map_or(String::new(), |(_, text)| text);
    metrics.lines().any(|line| line == "norn_alertmanager_notifies 1")
}

/// Waits until exactly one of two notifies, and returns its index.
async fn the_one(addresses: &[String; 2]) -> usize {
    until("one to notify", async || match (notifies(&addresses[0]).await, notifies(&addresses[1]).await) {
        (true, false) => Ok(0),
        (false, true) => Ok(1),
        both => Err(format!("{both:?}")),
    })
    .await
}

async fn post(address: &str, name: &str) {
    let alert = json!([{ "labels": { "alertname": name }, "endsAt": "2100-01-01T00:00:00Z" }]);
    until("the alert to be taken", async || {
        match ApiClient::new(address).post_json("/api/v2/alerts", &alert).await? {
            (200, _) => Ok(()),
            (status, text) => Err(format!("{status} {text}")),
        }
    })
    .await;
}

fn about(inbox: &WebhookInbox, name: &str) -> Vec<Value> {
    let messages = inbox.got().into_iter().map(|got| got.body);
    messages.filter(|message| message["commonLabels"]["alertname"] == name).collect()
}

async fn notified(inbox: &WebhookInbox, name: &str, status: &str) {
    until("a message", async || {
        let messages = about(inbox, name);
        if messages.iter().any(|message| message["status"] == status) {
            Ok(())
        } else {
            Err(format!("{messages:?}"))
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alertmanager_that_outlives_all_disks_notifies_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let inbox = WebhookInbox::start().await;
    configure(dir.path(), &inbox);
    let mut hosts = ProcessHost::local(PROCESSES + 1);
    let host = hosts.pop().expect("one more than the cluster needs");
    let mut cluster = FaultsCluster::start(dir.path(), hosts).await;
    cluster.add_alertmanager("am-0", host.clone()).await;
    // Makes the lost log longer than the new one gets in this test.
    for _ in 0..200 {
        post(&host.http, "Before").await;
    }
    notified(&inbox, "Before", "firing").await;
    (0..INGESTERS).for_each(|index| cluster.kill(index));
    (0..INGESTERS).for_each(|index| fs::remove_dir_all(cluster.data(index)).expect("it lies there"));
    let bucket = format!("--objstore.dir={}", dir.path().join("objects").display());
    cluster.command(&["recover", "bucket", &bucket, "--yes"]).await.expect("it reads the bucket");
    (0..INGESTERS).for_each(|index| cluster.begin(index));
    post(&host.http, "After").await;
    notified(&inbox, "After", "firing").await;
}

#[test]
#[ignore = "takes 4 minutes"]
fn a_parted_network_is_told_once_and_a_lost_majority_soon() {
    NetworkLab::run(async |lab| {
        let dir = tempfile::tempdir().expect("a directory");
        let inbox = WebhookInbox::start_at(&NetworkLab::client_ip()).await;
        configure(dir.path(), &inbox);
        let hosts = lab.hosts();
        let locations = [beside(&hosts[0]), beside(&hosts[1])];
        let mut cluster = FaultsCluster::start(dir.path(), hosts).await;
        for (name, location) in ["am-0", "am-1"].into_iter().zip(&locations) {
            cluster.add_alertmanager(name, location.clone()).await;
        }
        let addresses = locations.map(|location| location.http);
        let holder = the_one(&addresses).await;
        post(&addresses[holder], "Before").await;
        notified(&inbox, "Before", "firing").await;

        // It still reaches its receiver, but of the cluster only the ingester on its host.
        for other in (0..NetworkLab::CLIENT).filter(|other| *other != holder) {
            lab.cut(holder, other);
            lab.cut(other, holder);
        }
        let next = until("the other one to notify", async || {
            let is_next = notifies(&addresses[1 - holder]).await && !notifies(&addresses[holder]).await;
            if is_next { Ok(1 - holder) } else { Err("not yet".to_owned()) }
        })
        .await;
        post(&addresses[next], "Parted").await;
        notified(&inbox, "Parted", "firing").await;
        lab.heal();
        the_one(&addresses).await;

        let parted_at = now_ms();
        for host in 0..INGESTERS {
            for other in (0..INGESTERS).filter(|other| *other != host) {
                lab.cut(other, host);
            }
        }
        notified(&inbox, OUTAGE, "firing").await;
        let after_s = (now_ms() - parted_at) / 1000;
        tell(format_args!("faults: people hear that the majority is gone after {after_s} s"));
        assert!(after_s <= 180, "{after_s} s");
        // Each process has its own timer, and the later one would say nothing once the majority is back.
        until("the message of the other process", async || {
            let messages = about(&inbox, OUTAGE);
            if messages.len() >= 2 { Ok(()) } else { Err(format!("{messages:?}")) }
        })
        .await;
        lab.heal();
        notified(&inbox, OUTAGE, "resolved").await;
        for name in ["Before", "Parted"] {
            assert_eq!(about(&inbox, name).len(), 1, "{name} is told once");
        }
        let firing = about(&inbox, OUTAGE).into_iter().filter(|message| message["status"] == "firing");
        assert_eq!(firing.count(), 2, "neither process knows whether the other is left");
    });
}

/// With the usual `replace_after` of five minutes, the page has six.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute, and checks times"]
async fn a_hung_disk_pages_and_is_rebuilt_while_nobody_waits_ten_seconds() {
    let dir = tempfile::tempdir().expect("a directory");
    let inbox = WebhookInbox::start().await;
    configure(dir.path(), &inbox);
    let mut hosts = ProcessHost::local(PROCESSES + 2);
    let [spare, notifier] = [(); 2].map(|()| hosts.pop().expect("two more than the cluster needs"));
    let replace_after = Duration::from_secs(10);
    let options = ClusterOptions { replace_after, ..ClusterOptions::default() };
    let mut cluster = FaultsCluster::start_as(options, dir.path(), hosts).await;
    cluster.add_alertmanager("am-0", notifier).await;
    let spare = cluster.add_ingester("ingester-3", spare).await;
    until("the share of the fourth ingester", async || {
        let groups = cluster.status(spare).await?.groups;
        if groups.len() > 2 { Ok(()) } else { Err(format!("{groups:?}")) }
    })
    .await;
    cluster.agree().await;
    let load = ClusterLoad::start(&cluster);
    load.writable_since(load.now()).await;

    let hung = cluster.leader(1).await;
    let name = format!("ingester-{}", if hung == spare { INGESTERS } else { hung });
    let hung_ms = now_ms();
    cluster.switch(hung, FaultSwitch::SyncDelayMs, 3_600_000);
    let cause = format!("{name} has a hung disk");
    let paged_ms = until("a page that names the disk", async || {
        let mut messages = inbox.got().into_iter();
        let page = messages.find(|got| {
            let text = got.body.to_string();
            got.body["commonLabels"]["alertname"] == REDUNDANCY_LOST
                && text.contains(&cause)
                && text.contains(r#""severity":"critical""#)
        });
        page.map(|got| got.at_ms).ok_or_else(|| format!("{:?}", inbox.got()))
    })
    .await;
    until("shards without that ingester", async || {
        let shards = cluster.operate(&["admin", "shards"]).await?;
        if shards.contains(&name) || shards.contains("changing") { Err(shards) } else { Ok(()) }
    })
    .await;
    let [paged, rebuilt] = [paged_ms, now_ms()].map(|at_ms| Duration::from_millis((at_ms - hung_ms) as u64));
    notified(&inbox, REDUNDANCY_LOST, "resolved").await;
    load.writable_since(load.now()).await;

    let summary = load.finish(&cluster).await;
    let waits = [summary.write_wait_max, summary.read_wait_max];
    tell(format_args!(
        "faults: a hung disk: paged after {paged:.1?}, rebuilt after {rebuilt:.1?}, longest push and query {waits:.1?}; {summary}"
    ));
    assert!(paged < replace_after + Duration::from_secs(60), "the page came after {paged:?}");
    assert!(waits.iter().all(|wait| *wait < Duration::from_secs(10)), "a push and a query waited {waits:?}");
}
