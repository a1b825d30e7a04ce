//! Generated queries of a tenant, against a twin: a Norn that holds only what that tenant may read.
//!
//! Another tenant has the same series with other values, and asks everything first, so that caches hold its results.

use std::fs;
use std::path::Path;

use super::data::{self, send_series};
use super::grammar::{QueryGrammar, QueryLanguage};
use super::{FEATURES, PRINTED_MAX, QueryCase, SEED, TELLING_PERCENT_MIN, allowed, run, when};
use crate::harness::{BinaryRelease, NornProcess, WrittenSeries, choose_seed, free_ports, until};
use crate::releases::{last_release, released_binary};
use crate::tenants::{GRANTS, TenantClient};

const QUERIES: usize = 200;
/// Where the scope is more than a matcher in the text.
const TRAPS: [&str; 6] = [
    "info(errors_total)",
    "info(requests_total, {__name__=\"build_info\"})",
    "absent(missing{namespace=\"a\"})",
    "absent(errors_total{namespace=\"zebra\"})",
    "sum(rate(requests_total[5m]))",
    "count by (namespace) ({__name__=~\".+\"})",
];
const FLAGS: [&str; 4] =
    ["--config.file=norn.yml", "--storage.tsdb.retention.time=50y", "--storage.block-duration=30m", FEATURES];
const JOBS: [&str; 3] = ["api", "web", "home"];

fn with_label(all: &[WrittenSeries], name: &str, value: &str) -> Vec<WrittenSeries> {
    let mut all = all.to_vec();
    for series in &mut all {
        series.labels.push((name.to_owned(), value.to_owned()));
        series.labels.sort();
    }
    all
}

/// Returns the series of the tenant, and those of both tenants.
fn for_tenants(all: &[WrittenSeries]) -> (Vec<WrittenSeries>, Vec<WrittenSeries>) {
    let own = with_label(all, "namespace", "a");
    let mut other = with_label(all, "namespace", "zebra");
    let values = other.iter_mut().flat_map(|series| &mut series.samples).map(|(_, value)| value);
    values.filter(|value| value.is_finite()).for_each(|value| *value += 1000.0);
    (own.clone(), [own, other].concat())
}

async fn start(
    release: BinaryRelease<'_>,
    home: &Path,
    config: &str,
    series: &[WrittenSeries],
) -> NornProcess {
    fs::create_dir_all(home).expect("a directory");
    fs::write(home.join("norn.yml"), config).expect("a file");
    let norn = NornProcess::standalone_release(release, home, free_ports(1), &FLAGS).await;
    send_series(&norn.address, series, &[], data::START_MS).await;
    until("blocks", async || {
        let blocks = norn.api().data("/api/v1/status/blocks", &[]).await?;
        if blocks["blocks"][0].is_object() { Ok(()) } else { Err(blocks.to_string()) }
    })
    .await;
    norn
}

fn write_access_file(dir: &Path) {
    let for_the_harness = "  - {anonymous: true, tenants: all, may: [read, write, admin]}\n";
    fs::write(dir.join("access.yml"), format!("{GRANTS}{for_the_harness}")).expect("a file");
}

async fn compare(seed: u64, shared: &NornProcess, twin: &NornProcess) {
    let cases = || {
        let mut grammar = QueryGrammar::new(seed, QueryLanguage::Older);
        let mut queries: Vec<String> = (0..QUERIES).map(|_| grammar.query()).collect();
        queries.extend(TRAPS.repeat(4).into_iter().map(str::to_owned));
        queries.into_iter().map(|query| QueryCase { query, when: when(&mut grammar) }).collect()
    };
    let [own, other, root] = TenantClient::all(&shared.address);
    let warming = run(cases(), &[], other.api, root.api).await;
    assert!(warming.unexplained.len() > QUERIES / 4, "the tenants' data must show in the answers");
    let tally = run(cases(), allowed::TENANTS, own.api, twin.api()).await;
    let displayed: Vec<_> = tally.unexplained.iter().take(PRINTED_MAX).cloned().collect();
    assert!(
        displayed.is_empty(),
        "{} differences of seed {seed}:\n{}",
        tally.unexplained.len(),
        displayed.join("\n")
    );
    assert!(tally.telling * 100 >= QUERIES * TELLING_PERCENT_MIN, "only {} answers", tally.telling);
}

fn seed() -> u64 {
    choose_seed(SEED)
}

#[tokio::test]
async fn a_tenant_gets_the_answers_of_a_norn_of_its_own() {
    let dir = tempfile::tempdir().expect("a directory");
    write_access_file(dir.path());
    let (own, both) = for_tenants(&data::all());
    let twin = start(BinaryRelease::Today, &dir.path().join("twin"), "global: {}\n", &own).await;
    let config = "norn: {access_file: access.yml, cluster: {shards: 2}}\n";
    let shared = start(BinaryRelease::Today, dir.path(), config, &both).await;
    compare(seed(), &shared, &twin).await;
}

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn so_it_does_over_clusters_of_two_releases() {
    let dir = tempfile::tempdir().expect("a directory");
    let earlier = released_binary(last_release());
    let mut parts: [Vec<WrittenSeries>; 3] = Default::default();
    for series in data::all() {
        let home = JOBS.iter().position(|job| series.labels.iter().any(|(_, value)| value == job));
        parts[home.unwrap_or(2)].push(series);
    }
    let (mut clusters, mut entries, mut readable) = (Vec::new(), Vec::new(), Vec::new());
    for (name, part) in JOBS.into_iter().zip(&parts) {
        let release = if name == "api" { BinaryRelease::Earlier(&earlier) } else { BinaryRelease::Today };
        let address = format!("127.0.0.1:{}", free_ports(1));
        let config = format!(
            "global: {{external_labels: {{site: {name}}}}}\nnorn: {{cluster: {{name: {name}}}, global: {{listen_address: '{address}'}}}}\n"
        );
        let (own, both) = for_tenants(part);
        clusters.push(start(release, &dir.path().join(name), &config, &both).await);
        entries.push(format!("{{name: {name}, addresses: ['{address}']}}"));
        readable.extend(with_label(&own, "site", name));
    }
    let twin = start(BinaryRelease::Today, &dir.path().join("twin"), "global: {}\n", &readable).await;
    write_access_file(dir.path());
    let config =
        format!("norn: {{access_file: access.yml, global: {{clusters: [{}]}}}}\n", entries.join(", "));
    fs::write(dir.path().join("norn.yml"), config).expect("a file");
    for pushes_down in [true, false] {
        let address = format!("127.0.0.1:{}", free_ports(1));
        let flags = [format!("--web.listen-address={address}"), format!("--query.pushdown={pushes_down}")];
        let arguments = ["querier", FLAGS[0], FEATURES, &flags[0], &flags[1]].map(str::to_owned);
        let mut global = NornProcess::start(dir.path(), "global", &address, &arguments);
        global.ready().await;
        compare(seed() + 1 + u64::from(pushes_down), &global, &twin).await;
    }
}
