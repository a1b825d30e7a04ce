//! A hub reads two clusters, and these read their bucket, through real load balancers. No strict query may fail or be wrong while
//! the balancers reload, the queriers restart, and servers fall silent.
//!
//! [`proxy`] runs nginx for `eu` and HAProxy for `us`, [`site`] the clusters, and [`load`] the queries.

mod load;
mod proxy;
mod site;

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::json;
use tokio::time::sleep;

use self::load::QueryLoad;
use self::site::{BalancedSite, local_address, start_norn};
use crate::configuration::minio;
use crate::fault::{BUCKET, Site};
use crate::harness::{LinkQuality, NornProcess, api_at, now_ms, tell, until};
use crate::history::History;
use crate::{number, program};

const QUERIES: u64 = 600;
/// Longer than pings and watches take to find a silent querier.
const QUERIER_LOSS: Duration = Duration::from_secs(14);
/// Longer than the balancers take to find a silent server of the bucket.
const BUCKET_LOSS: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, Debug)]
enum Event {
    /// Only nginx's own limit of requests retires connections.
    Nothing,
    Reload,
    RollingRestart,
    /// A querier is frozen. Its port still takes connections, so neither balancer notices.
    LostQuerier(usize),
    LostBucketServer,
}

const EVENTS: [Event; 6] = [
    Event::Nothing,
    Event::Reload,
    Event::RollingRestart,
    Event::LostQuerier(0),
    Event::LostQuerier(1),
    Event::LostBucketServer,
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO, nginx and HAProxy"]
async fn global_queries_hold_behind_load_balancers() {
    let dir = tempfile::Builder::new().prefix("norn-balanced-").tempdir().expect("a directory").keep();
    tell(format_args!("logs in {}", dir.display()));
    let bucket = start_bucket(&dir).await;
    let history = History::until(now_ms());
    let mut sites = <[BalancedSite; 2]>::from(tokio::join!(
        BalancedSite::start(&dir, Site::Eu, &bucket.address, history),
        BalancedSite::start(&dir, Site::Us, &bucket.address, history),
    ));
    let entries =
        sites.each_ref().map(|site| json!({"name": site.site.name(), "addresses": [site.proxy.clusters]}));
    let address = local_address();
    let section = json!({"node": {"http_listen_address": address, "grpc_listen_address": local_address()}, "global": {"clusters": entries}});
    let mut hub = start_norn(&dir, "querier", "hub", &address, &json!({"norn": section}));
    hub.ready().await;
    until("both clusters and their blocks", async || load::ask(&hub.api(), history, 0).await).await;

    let queries_per_event = number("NORN_FLEET_QUERIES", QUERIES).div_ceil(EVENTS.len() as u64);
    let mut failures = Vec::new();
    for event in EVENTS {
        let load = QueryLoad::start(&hub.api(), history);
        let [eu, us] = &mut sites;
        tokio::join!(happen(event, eu), happen(event, us));
        let report = load.finish(queries_per_event).await;
        tell(format_args!(
            "{event:?}: {} queries, {} failed, the slowest took {:.1?}",
            report.asked,
            report.failures.len(),
            report.slowest
        ));
        failures.extend(report.failures.into_iter().take(5).map(|failure| format!("{event:?}: {failure}")));
    }
    for site in Site::BOTH {
        let hedges =
            hub.api().own_metric(&format!("norn_querier_remote_hedges_total{{entry=\"{site}\"}}")).await;
        let retries =
            hub.api().own_metric(&format!("norn_querier_remote_retries_total{{entry=\"{site}\"}}")).await;
        tell(format_args!("{site}: {retries} retries, {hedges} hedges"));
        assert!(hedges + retries > 0, "no event has reached the reads of {site}");
    }
    // Before the assertion, or each process would print the end of its log.
    drop((hub, sites, bucket));
    assert!(failures.is_empty(), "logs in {}\n{}", dir.display(), failures.join("\n"));
    fs::remove_dir_all(dir).expect("the test's directory");
}

async fn start_bucket(dir: &Path) -> NornProcess {
    let address = local_address();
    let command = minio(&program("NORN_TEST_MINIO", None), dir, &address);
    let bucket = NornProcess::spawn(dir, BUCKET, &address, command);
    until("the bucket", async || match api_at(&address).get("/minio/health/cluster").await? {
        (200, _) => Ok(()),
        response => Err(format!("{response:?}")),
    })
    .await;
    bucket
}

async fn happen(event: Event, site: &mut BalancedSite) {
    match event {
        Event::Nothing => {}
        Event::Reload => site.proxy.reload().await,
        Event::RollingRestart => {
            for number in 0..site.queriers.len() {
                site.queriers[number].signal("TERM");
                site.restart_querier(number).await;
            }
        }
        Event::LostQuerier(number) => {
            site.queriers[number].signal("STOP");
            sleep(QUERIER_LOSS).await;
            site.queriers[number].signal("KILL");
            site.restart_querier(number).await;
        }
        Event::LostBucketServer => {
            let reads = site.bucket_reads().await;
            site.bucket_links[0].set(LinkQuality::Stalled);
            sleep(BUCKET_LOSS).await;
            until("reads of the bucket", async || {
                if site.bucket_reads().await > reads + 2 { Ok(()) } else { Err("too few".to_owned()) }
            })
            .await;
            site.bucket_links[0].set(LinkQuality::Open(Duration::ZERO));
        }
    }
}
