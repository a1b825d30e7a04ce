//! Generated queries over many clusters, against one Norn that holds everything.
//!
//! The clusters have one label of the data as external label; the seed says which. The series of each of its values lie in a cluster
//! of that value, some of them without the label, since the cluster puts it on them. Some lie in another cluster, and keep the label
//! as their own. What does not have the label lies in a cluster without external labels. Two of the clusters are read by way of
//! another querier. Then one is read as a store of Thanos. At last a cluster joins that has the same external label as another one and holds copies of its series.
//! Where `NORN_TEST_PEER` names the binary of the last release, one cluster behind the other querier and one beside it run that.

use std::fs;
use std::path::{Path, PathBuf};

use super::data::{self, send_series};
use super::grammar::{QueryGrammar, QueryLanguage};
use super::{QueryCase, SEED, allowed, run, when};
use crate::clusters::{start_global, start_global_with};
use crate::harness::{
    BinaryRelease, NornProcess, RandomNumbers, WrittenSeries, choose_seed, free_ports, until,
};

const QUERIES: usize = 300;
/// Labels with values that many series have.
const LABELS: [(&str, [&str; 3]); 2] = [("job", ["api", "web", "home"]), ("instance", ["a:1", "b:2", "c:3"])];
/// The clusters that may run the last release.
const EARLIER: [&str; 2] = ["cluster-1", "cluster-2"];
/// How many series of 100 lie in a cluster that has another value.
const ASTRAY_PERCENT: usize = 10;

/// Starts a cluster that holds some series, and returns where other queriers ask.
async fn start(dir: &Path, name: &str, external: &str, series: &[WrittenSeries]) -> (NornProcess, String) {
    let home = dir.join(name);
    fs::create_dir_all(&home).expect("a directory");
    let port = free_ports(2);
    let address = format!("127.0.0.1:{}", port + 1);
    let text = format!(
        "global: {{external_labels: {{{external}}}}}\nscrape_configs: []\n\
         norn: {{cluster: {{name: {name}}}, global: {{listen_address: '{address}'}}}}\n"
    );
    fs::write(home.join("norn.yml"), text).expect("a file");
    let flags = ["--config.file=norn.yml", "--storage.tsdb.retention.time=50y", super::FEATURES];
    let peer = std::env::var_os("NORN_TEST_PEER").map(PathBuf::from).filter(|_| EARLIER.contains(&name));
    let release = || peer.as_deref().map_or(BinaryRelease::Today, BinaryRelease::Earlier);
    let first = NornProcess::standalone_release(release(), &home, port, &flags).await;
    send_series(&first.address, series, &[], data::START_MS).await;
    drop(first);
    // A cluster announces old series with labels of their own when it starts; until then they would only be found by checks.
    (NornProcess::standalone_release(release(), &home, port, &flags).await, address)
}

/// Says in which cluster each series lies: those of the values, and one without external labels.
fn spread(
    all: &[WrittenSeries],
    (name, values): (&str, [&str; 3]),
    random: &mut RandomNumbers,
) -> [Vec<WrittenSeries>; 4] {
    let mut clusters: [Vec<WrittenSeries>; 4] = Default::default();
    for series in all {
        let value = series.labels.iter().find(|(label, _)| label == name).map(|(_, value)| value.as_str());
        let home = value.and_then(|value| values.iter().position(|one| *one == value));
        let mut series = series.clone();
        let Some(home) = home else {
            clusters[3].push(series);
            continue;
        };
        if random.percent(ASTRAY_PERCENT) {
            clusters[(home + 1 + random.below(3)) % 4].push(series);
            continue;
        }
        if random.percent(50) {
            series.labels.retain(|(label, _)| label != name);
        }
        clusters[home].push(series);
    }
    clusters
}

#[tokio::test]
async fn clusters_say_what_one_norn_that_holds_everything_says() {
    let seed = choose_seed(SEED);
    let mut random = RandomNumbers::new(seed);
    let dir = tempfile::tempdir().expect("a directory");
    let all = data::all();
    let label = LABELS[random.below(LABELS.len())];
    fs::write(dir.path().join("norn.yml"), "global: {}\n").expect("a file");
    let flags = ["--config.file=norn.yml", "--storage.tsdb.retention.time=50y", super::FEATURES];
    let one = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    send_series(&one.address, &all, &[], data::START_MS).await;

    let parts = spread(&all, label, &mut random);
    let external = |value: &str| format!("{}: '{value}'", label.0);
    let mut clusters = Vec::new();
    let mut addresses = Vec::new();
    for (index, series) in parts.iter().enumerate() {
        let external = label.1.get(index).map_or(String::new(), |value| external(value));
        let (norn, address) = start(dir.path(), &format!("cluster-{index}"), &external, series).await;
        clusters.push(norn);
        addresses.push(address);
    }
    let tier_address = format!("127.0.0.1:{}", free_ports(1));
    let listen = format!("    listen_address: '{tier_address}'\n");
    let behind = [("second", addresses[1].as_str()), ("unlabelled", &addresses[3])];
    let _tier = start_global(dir.path(), "tier", &behind, &listen).await;
    let entries = [("first", addresses[0].as_str()), ("tier", &tier_address), ("third", &addresses[2])];
    let global = start_global(dir.path(), "global", &entries, "    cluster_files: ['more*.yml']\n").await;
    until("all clusters", async || {
        let found = global.api().data("/api/v1/stores", &[]).await?;
        let sets =
            found["query"].as_array().into_iter().flatten().filter_map(|one| one["labelSets"].as_array());
        let count: usize = sets.map(Vec::len).sum();
        if count == 4 { Ok(()) } else { Err(found.to_string()) }
    })
    .await;
    compare(seed, &global, &one).await;

    // Series that lie astray in a store are dropped, so the reference is a querier that evaluates everything itself.
    let store = format!("    thanos: [{{name: old, addresses: ['{}']}}]\n", addresses[2]);
    let mixed = start_global(dir.path(), "mixed", &entries[..2], &store).await;
    let central =
        start_global_with(dir.path(), "central", &entries[..2], &store, &["--query.pushdown=false"]).await;
    compare(seed + 2, &mixed, &central).await;

    let copies: Vec<WrittenSeries> = parts[0].iter().filter(|_| random.percent(50)).cloned().collect();
    let (_copy, address) = start(dir.path(), "copy", &external(label.1[0]), &copies).await;
    fs::write(dir.path().join("more.yml"), format!("- {{name: copy, addresses: ['{address}']}}\n"))
        .expect("a file");
    until("a warning of equal labels", async || {
        let (_, text) = global.api().ask("/api/v1/query", &[("query", "count({__name__=~\".+\"})")]).await?;
        if text.contains("have the same external labels") { Ok(()) } else { Err(text) }
    })
    .await;
    compare(seed + 1, &global, &one).await;
}

async fn compare(seed: u64, global: &NornProcess, one: &NornProcess) {
    let mut grammar = QueryGrammar::new(seed, QueryLanguage::Older);
    let mut cases = Vec::new();
    for _ in 0..QUERIES {
        cases.push(QueryCase { query: grammar.query(), when: when(&mut grammar) });
    }
    let tally = run(cases, allowed::CLUSTERS, global.api(), one.api()).await;
    let displayed: Vec<_> = tally.unexplained.iter().take(super::PRINTED_MAX).cloned().collect();
    assert!(
        displayed.is_empty(),
        "{} differences of seed {seed}:\n{}",
        tally.unexplained.len(),
        displayed.join("\n")
    );
    assert!(tally.telling * 100 >= QUERIES * super::TELLING_PERCENT_MIN, "only {} answers", tally.telling);
}
