//! Queries over several clusters: processes of their own with relays between them, which delay, stall and cut.
//!
//! Where `NORN_TEST_PEER` names the binary of the last release, one of the three clusters runs it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;

use crate::differential::FEATURES;
use crate::harness::relay::{LinkQuality, NetworkRelay};
use crate::harness::{
    ApiClient, BinaryRelease, NornProcess, RemoteWriter, WrittenSeries, free_ports, now_ms, series, until,
};
use crate::pushdown::alike;

/// Three clusters and a querier over them.
pub(crate) struct ThreeClusters {
    pub(crate) clusters: Vec<NornProcess>,
    pub(crate) relays: Vec<NetworkRelay>,
    pub(crate) global: NornProcess,
    _dir: tempfile::TempDir,
}

const NAMES: [&str; 3] = ["eu", "us", "asia"];
/// The one that may run the last release.
const EARLIER: &str = "us";

/// Starts a cluster of one process that answers the queriers of others, and returns where.
pub(crate) async fn start_cluster(dir: &Path, name: &str, more: &str) -> (NornProcess, String) {
    start_cluster_release(BinaryRelease::Today, dir, name, more).await
}

/// Like [`start_cluster`], with the binary of a release.
pub(crate) async fn start_cluster_release(
    release: BinaryRelease<'_>,
    dir: &Path,
    name: &str,
    more: &str,
) -> (NornProcess, String) {
    let home = dir.join(name);
    fs::create_dir_all(&home).expect("a directory");
    let port = free_ports(2);
    let address = format!("127.0.0.1:{}", port + 1);
    let text = format!(
        "global: {{external_labels: {{cluster: {name}}}}}\nscrape_configs: []\nnorn:\n  cluster: {{name: {name}}}\n  global:\n    \
         listen_address: '{address}'\n{more}"
    );
    fs::write(home.join("norn.yml"), text).expect("a file");
    let norn = NornProcess::standalone_release(release, &home, port, &["--config.file=norn.yml"]).await;
    (norn, address)
}

/// Starts a querier without a cluster of its own over these addresses.
pub(crate) async fn start_global(
    dir: &Path,
    name: &str,
    clusters: &[(&str, &str)],
    more: &str,
) -> NornProcess {
    start_global_with(dir, name, clusters, more, &[]).await
}

/// Like [`start_global`], with more flags.
pub(crate) async fn start_global_with(
    dir: &Path,
    name: &str,
    clusters: &[(&str, &str)],
    more: &str,
    flags: &[&str],
) -> NornProcess {
    start_global_release(BinaryRelease::Today, dir, name, clusters, more, flags).await
}

/// Like [`start_global_with`], with the binary of a release.
pub(crate) async fn start_global_release(
    release: BinaryRelease<'_>,
    dir: &Path,
    name: &str,
    clusters: &[(&str, &str)],
    more: &str,
    flags: &[&str],
) -> NornProcess {
    let port = free_ports(1);
    let mut text = format!("norn:\n  global:\n{more}    clusters:\n");
    for (name, address) in clusters {
        text += &format!("      - {{name: {name}, addresses: ['{address}']}}\n");
    }
    let file = dir.join(format!("{name}.yml"));
    fs::write(&file, text).expect("a file");
    let address = format!("127.0.0.1:{port}");
    let mut arguments = vec![
        "querier".to_owned(),
        format!("--config.file={}", file.display()),
        format!("--web.listen-address={address}"),
        "--query.cluster-timeout=2s".to_owned(),
        FEATURES.to_owned(),
    ];
    arguments.extend(flags.iter().map(|flag| (*flag).to_owned()));
    let mut norn = NornProcess::start_release(release, dir, name, &address, &arguments);
    norn.ready().await;
    norn
}

impl ThreeClusters {
    pub(crate) async fn start() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let mut clusters = Vec::new();
        let mut relays = Vec::new();
        let peer = std::env::var_os("NORN_TEST_PEER").map(PathBuf::from);
        for name in NAMES {
            let release = match &peer {
                Some(binary) if name == EARLIER => BinaryRelease::Earlier(binary),
                _ => BinaryRelease::Today,
            };
            let (norn, address) = start_cluster_release(release, dir.path(), name, "").await;
            clusters.push(norn);
            relays.push(NetworkRelay::start(&address).await);
        }
        let entries: Vec<_> =
            NAMES.iter().zip(&relays).map(|(name, relay)| (*name, relay.address.as_str())).collect();
        let global = start_global(dir.path(), "global", &entries, "").await;
        Self { clusters, relays, global, _dir: dir }
    }

    /// Writes the same kind of series to each cluster, with values that say whose they are.
    pub(crate) async fn write(&self, end_ms: i64) {
        for (number, cluster) in self.clusters.iter().enumerate() {
            let pod = |pod: usize| {
                let value = |i: i64| (i * (1 + pod as i64) + 1000 * number as i64) as f64;
                let samples = (0..60).map(|i| (end_ms - (59 - i) * 10_000, value(i))).collect();
                series("served_total", &[("pod", &pod.to_string())], samples)
            };
            let sent: Vec<WrittenSeries> = (0..5).map(pod).collect();
            RemoteWriter::new(&cluster.address).write(&sent).await.expect("acknowledged");
        }
    }

    /// Returns the clusters that evaluate a part of a query.
    async fn owners(&self, query: &str, end_ms: i64) -> Vec<String> {
        let parameters = [("query", query), ("time", &*format!("{}", end_ms / 1000)), ("explain", "true")];
        let data = self.global.api().data("/api/v1/query", &parameters).await.expect(query);
        let runs = data["explain"]["pushed"].as_array().cloned().unwrap_or_default();
        let name =
            |run: &Value| run["owner"].as_str().and_then(|owner| owner.split('"').nth(1)).map(str::to_owned);
        runs.iter().filter_map(name).collect()
    }

    /// Waits until each cluster has looked at its series: before that, they may have any label of their own, and it is always asked.
    async fn know_labels(&self, end_ms: i64) {
        for name in NAMES {
            until("clusters that know their labels", async || {
                let query = format!("sum(served_total{{cluster=\"{name}\"}}) or vector(0)");
                let found = self.owners(&query, end_ms).await;
                if found == [name] { Ok(()) } else { Err(format!("{found:?}")) }
            })
            .await;
        }
    }
}

/// Returns the error of a query that must have one.
pub(crate) async fn error_of(api: &ApiClient, query: &str, more: &[(&str, &str)]) -> (u16, String) {
    let parameters = [&[("query", query)], more].concat();
    let (status, text) = api.ask("/api/v1/query", &parameters).await.expect("it answers");
    let response: Value = serde_json::from_str(&text).expect("JSON");
    (status, response["error"].as_str().unwrap_or_default().to_owned())
}

#[tokio::test]
async fn clusters_are_one_and_a_missing_one_is_named() {
    let world = ThreeClusters::start().await;
    let api = world.global.api();
    let end_ms = now_ms();
    world.write(end_ms).await;
    let found = api.instant("count by (cluster) (served_total)", Some(end_ms)).await.expect("it answers");
    let mut counts: Vec<_> =
        found.iter().map(|(labels, value)| (labels["cluster"].as_str(), *value)).collect();
    counts.sort_by_key(|(cluster, _)| *cluster);
    assert_eq!(counts, [("asia", 5.0), ("eu", 5.0), ("us", 5.0)]);
    let names = api.data("/api/v1/label/cluster/values", &[]).await.expect("it answers");
    assert_eq!(names, serde_json::json!(["asia", "eu", "us"]));
    let names = api.data("/api/v1/labels", &[("match[]", "served_total")]).await.expect("it answers");
    assert_eq!(names, serde_json::json!(["__name__", "cluster", "pod"]));
    let found = api.data("/api/v1/series", &[("match[]", "served_total{pod='1',cluster=~'eu|us'}")]).await;
    assert_eq!(found.expect("it answers").as_array().map(Vec::len), Some(2));

    world.know_labels(end_ms).await;
    world.relays[1].set(LinkQuality::Cut);
    let named = "cluster \"us\": it cannot be reached: ";
    until("an error that names the cluster", async || {
        let (status, error) = error_of(&api, "sum(served_total)", &[]).await;
        if status == 503 && error.starts_with(named) { Ok(()) } else { Err(format!("{status} {error}")) }
    })
    .await;
    // Who cannot have anything is not missed.
    let eu = api.instant("count(served_total{cluster='eu'})", Some(end_ms)).await.expect("it answers");
    assert_eq!(eu[0].1, 5.0);
    let parameters = [("query", "count(served_total)"), ("partial_response", "true")];
    let (status, text) = api.ask("/api/v1/query", &parameters).await.expect("it answers");
    let response: Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!((status, &response["data"]["result"][0]["value"][1]), (200, &"10".into()), "{text}");
    let warning = response["warnings"][0].as_str().expect("a warning");
    assert!(warning.starts_with(&format!("partial result: {named}")), "{warning}");

    let response = reqwest::get(format!("{}/api/v1/query?query=up&partial_response=true", api.url())).await;
    assert_eq!(response.expect("it answers").headers()["cache-control"], "no-store");
    let url = format!("{}/api/v1/query?query=count(served_total)&partial_response=true", api.url());
    let response =
        reqwest::Client::new().get(url).header("FromAlert", "true").send().await.expect("it answers");
    assert_eq!(response.status(), 503, "an alert rule of Grafana gets no partial answer");

    world.relays[1].set(LinkQuality::Open(Duration::from_millis(30)));
    until("the cluster again", async || {
        let found = api.instant("count(served_total)", Some(end_ms)).await?;
        if found[0].1 == 15.0 { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
    until("a round trip as long as the way", async || {
        let stores = api.data("/api/v1/stores", &[]).await?;
        let round_trip = stores["query"][1]["roundTripSeconds"].as_f64();
        if round_trip.is_some_and(|seconds| seconds >= 0.06) { Ok(()) } else { Err(stores.to_string()) }
    })
    .await;
    // A cluster that takes connections and says nothing is given up where it may be missing.
    world.relays[2].set(LinkQuality::Stalled);
    let (status, text) = api.ask("/api/v1/query", &parameters).await.expect("it answers");
    let response: Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!((status, &response["data"]["result"][0]["value"][1]), (200, &"10".into()), "{text}");
    until("a cluster that counts as away", async || {
        let (status, error) = error_of(&api, "sum(served_total)", &[]).await;
        let is_named = error.starts_with("cluster \"asia\": it cannot be reached: ");
        if status == 503 && is_named { Ok(()) } else { Err(format!("{status} {error}")) }
    })
    .await;
}

#[tokio::test]
async fn statistics_and_dropped_targets_of_another_cluster_are_shown() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let (eu, eu_address) = start_cluster(dir, "eu", "").await;
    let (_us, us_address) = start_cluster(dir, "us", "").await;
    let job =
        "{job_name: none, static_configs: [{targets: ['a:1', 'b:1']}], relabel_configs: [{action: drop}]}";
    let file = dir.join("eu/norn.yml");
    let text = fs::read_to_string(&file).expect("it was written");
    fs::write(file, text.replace("scrape_configs: []", &format!("scrape_configs: [{job}]"))).expect("a file");
    eu.signal("HUP");
    let sent = [series("served_total", &[], vec![(now_ms(), 1.0)])];
    RemoteWriter::new(&eu.address).write(&sent).await.expect("acknowledged");
    let global = start_global(dir, "global", &[("eu", &eu_address), ("us", &us_address)], "").await;
    let api = global.api();
    let statistics = api.data("/api/v1/status/tsdb", &[("clusters", "eu")]).await.expect("it answers");
    assert_eq!(
        statistics["seriesCountByMetricName"],
        serde_json::json!([{"name": "served_total", "value": 1}])
    );
    let (_, refusal) = api.ask("/api/v1/status/tsdb", &[]).await.expect("it answers");
    assert!(refusal.contains("choose it with the parameter clusters"), "{refusal}");
    until("the dropped targets", async || {
        let targets = api.data("/api/v1/targets", &[]).await?;
        if targets["droppedTargetCounts"]["none"] == 2 { Ok(()) } else { Err(targets.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn a_release_that_cannot_evaluate_a_query_sends_samples_and_is_named() {
    const RELEASE: &str = env!("CARGO_PKG_VERSION");
    const NEWER: &str = "9.99.9";
    const { assert!(NEWER.len() == RELEASE.len(), "the relay must not change the length of a message") };
    let dir = tempfile::tempdir().expect("a directory");
    let (eu, address) = start_cluster(dir.path(), "eu", "").await;
    let sent = [series("served_total", &[], vec![(now_ms(), 9.0)])];
    RemoteWriter::new(&eu.address).write(&sent).await.expect("acknowledged");
    // Through the relay it is another release, which does not know one function.
    let relay = NetworkRelay::replacing(&address, &[(RELEASE, NEWER), ("sqrt(", "tqrs(")]).await;
    let global = start_global(dir.path(), "global", &[("eu", &relay.address)], "").await;
    let known = global.api().json("/api/v1/query?query=abs(served_total)").await.expect("it answers");
    assert_eq!((&known["data"]["result"][0]["value"][1], &known["warnings"]), (&"9".into(), &Value::Null));
    let response = global.api().json("/api/v1/query?query=sqrt(served_total)").await.expect("it answers");
    assert_eq!(response["data"]["result"][0]["value"][1], "3");
    let expected = format!("cluster \"eu\": its norn {NEWER} cannot evaluate this query for norn {RELEASE}");
    assert!(
        response["warnings"][0].as_str().is_some_and(|warning| warning.starts_with(&expected)),
        "{response}"
    );
}

#[tokio::test]
async fn a_cluster_behind_two_tiers_counts_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let (eu, eu_address) = start_cluster(dir.path(), "eu", "").await;
    let (us, us_address) = start_cluster(dir.path(), "us", "").await;
    for norn in [&eu, &us] {
        let sent = [series("one", &[], vec![(now_ms(), 1.0)])];
        RemoteWriter::new(&norn.address).write(&sent).await.expect("acknowledged");
    }
    let ports = free_ports(2);
    let [first, second] = [ports, ports + 1].map(|port| format!("127.0.0.1:{port}"));
    let listen = |address: &str| format!("    listen_address: '{address}'\n");
    // Each of the two reads the other as well.
    let entries = [("eu", eu_address.as_str()), ("other", &second)];
    let west = start_global(dir.path(), "west", &entries, &listen(&first)).await;
    let entries = [("eu", eu_address.as_str()), ("us", &us_address), ("other", &first)];
    let east = start_global(dir.path(), "east", &entries, &listen(&second)).await;
    for tier in [&west, &east] {
        until("both clusters, once", async || {
            let found = tier.api().instant("sum(one)", None).await?;
            if found.first().is_some_and(|(_, sum)| *sum == 2.0) { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await;
    }
}

/// Queries of all kinds of work: by each cluster alone, as states, as rows, and from samples.
const QUERIES: [&str; 24] = [
    "served_total",
    "sum(rate(served_total[1m]))",
    "sum by (cluster) (rate(served_total[1m]))",
    "avg without (cluster) (served_total)",
    "stddev by (pod) (served_total)",
    "quantile(0.7, served_total)",
    "quantile by (cluster) (0.7, served_total)",
    "topk(3, served_total)",
    "count_values(\"value\", served_total % 7)",
    "served_total / ignoring (pod) group_left () sum by (cluster) (served_total)",
    "sum by (pod) (served_total * on (cluster, pod) group_left () served_total)",
    "served_total - on (pod) group_left () max by (pod) (served_total)",
    "sum(served_total{cluster=\"eu\"}) or vector(0)",
    "sum(served_total{cluster=~\"us|asia\"})",
    "served_total{cluster!=\"eu\"} > 1000 or vector(1)",
    "absent(served_total{pod=\"none\"}) + scalar(count(served_total))",
    "sum(served_total{cluster=\"none\"})",
    "max_over_time(sum by (cluster) (rate(served_total[1m]))[3m:30s])",
    "label_replace(served_total, \"cluster\", \"all\", \"cluster\", \"eu\")",
    "sum by (cluster, zone) (label_replace(served_total, \"zone\", \"z$1\", \"pod\", \"(.).*\"))",
    "sum(served_total) / count(served_total)",
    "sum by (cluster) (copied_total)",
    "count(copied_total)",
    "time() - max(timestamp(served_total))",
];

#[tokio::test]
async fn queries_say_what_one_norn_that_holds_everything_says() {
    let world = ThreeClusters::start().await;
    let dir = tempfile::tempdir().expect("a directory");
    let one = NornProcess::standalone(dir.path(), free_ports(1), &[]).await;
    let end_ms = now_ms();
    world.write(end_ms).await;
    let mut all = Vec::new();
    for (number, cluster) in world.clusters.iter().enumerate() {
        let found = cluster.api().raw("served_total[20m]", end_ms).await.expect("it answers");
        all.extend(
            found
                .into_iter()
                .map(|(labels, samples)| WrittenSeries { labels: labels.into_iter().collect(), samples }),
        );
        // Each holds a copy of the same series, which says whose it is.
        let copy = series("copied_total", &[("cluster", "us"), ("pod", "1")], vec![(end_ms, 7.0)]);
        let own = series("copied_total", &[("cluster", NAMES[number]), ("pod", "2")], vec![(end_ms, 1.0)]);
        let sent = [copy, own];
        RemoteWriter::new(&cluster.address).write(&sent).await.expect("acknowledged");
        all.extend(sent.into_iter().skip(usize::from(number > 0)));
    }
    RemoteWriter::new(&one.address).write(&all).await.expect("acknowledged");
    let seconds = |ms: i64| format!("{}", ms / 1000);
    let start = seconds(end_ms - 300_000);
    let end = seconds(end_ms);
    for query in QUERIES {
        let range = [("query", query), ("start", &start), ("end", &end), ("step", "17")];
        let instant = [("query", query), ("time", &end)];
        for (path, parameters) in
            [("/api/v1/query_range", range.as_slice()), ("/api/v1/query", instant.as_slice())]
        {
            let ask = async |api: ApiClient| {
                let mut result = api.data(path, parameters).await.expect(query)["result"].take();
                // The order of an instant vector says nothing here.
                result.as_array_mut().expect("a vector").sort_by_key(|one| one["metric"].to_string());
                result
            };
            let expected = ask(one.api()).await;
            let found = ask(world.global.api()).await;
            assert!(alike(&found, &expected), "{query}: {found} is not {expected}");
        }
    }
}

#[tokio::test]
async fn every_answer_is_complete_or_says_what_is_missing() {
    let world = ThreeClusters::start().await;
    let api = world.global.api();
    let end_ms = now_ms();
    world.write(end_ms).await;
    world.know_labels(end_ms).await;
    let end = format!("{}", end_ms / 1000);
    let start = format!("{}", end_ms / 1000 - 300);
    let range = [("start", start.as_str()), ("end", &end), ("step", "60")];
    let ask = async |query: &str, more: &[(&str, &str)]| {
        let parameters = [&[("query", query)], range.as_slice(), more].concat();
        let (status, text) = api.ask("/api/v1/query_range", &parameters).await.expect("it answers");
        (status, serde_json::from_str::<Value>(&text).expect("JSON"))
    };
    let mut complete = Vec::new();
    for query in QUERIES {
        let (status, response) = ask(query, &[]).await;
        assert_eq!((status, response["warnings"].as_array()), (200, None), "{query}: {response}");
        complete.push(response["data"]["result"].clone());
    }
    // One is far away, and one is gone.
    world.relays[2].set(LinkQuality::Open(Duration::from_millis(100)));
    world.relays[0].set(LinkQuality::Cut);
    let mut named = 0;
    for (query, complete) in QUERIES.iter().zip(&complete) {
        let (status, response) = ask(query, &[]).await;
        let error = response["error"].as_str().unwrap_or_default();
        match status {
            200 => {
                assert!(alike(&response["data"]["result"], complete), "{query}: {response} is not {complete}")
            }
            _ => {
                assert!(
                    status == 503 && error.starts_with("cluster \"eu\": "),
                    "{query}: {status} {response}"
                )
            }
        }
        let (partial, response) = ask(query, &[("partial_response", "true")]).await;
        let warnings = response["warnings"].to_string();
        assert_eq!(partial, 200, "{query}: {response}");
        assert_eq!(
            warnings.contains("partial result: cluster \\\"eu\\\": "),
            status != 200,
            "{query}: {response}"
        );
        // No cluster has this value, so the one that is gone might have it by now.
        assert_eq!(
            warnings.contains("was left out"),
            query.contains("cluster=\"none\""),
            "{query}: {response}"
        );
        named += usize::from(status != 200);
    }
    assert!(named > QUERIES.len() / 2, "most queries need the cluster that is gone, not {named}");
    for list in [
        "labels",
        "label/pod/values",
        "series?match[]=served_total",
        "metadata",
        "query_exemplars?query=served_total",
        "rules",
        "alerts",
        "targets",
    ] {
        let response = api.json(&format!("/api/v1/{list}")).await.expect(list);
        let warning = response["warnings"][0].as_str().unwrap_or_default();
        assert!(warning.starts_with("partial result: cluster \"eu\": "), "{list}: {response}");
    }
}

#[tokio::test]
async fn a_query_is_evaluated_where_its_cluster_is() {
    let world = ThreeClusters::start().await;
    let api = world.global.api();
    let end_ms = now_ms();
    world.write(end_ms).await;
    world.know_labels(end_ms).await;
    let owners = async |query: &str| world.owners(query, end_ms).await;
    assert_eq!(owners("sum(served_total)").await, NAMES);
    assert_eq!(owners("sum(served_total{cluster=~\"eu|asia\"})").await, ["eu", "asia"]);

    let parameters = [("query", "sum(served_total{cluster!=\"asia\"})"), ("explain", "true")];
    let data = api.data("/api/v1/query", &parameters).await.expect("it answers");
    let clusters = &data["explain"]["clusters"];
    assert_eq!(
        clusters[2],
        serde_json::json!({"name": "asia", "leftOut": "the query excludes cluster=\"asia\""})
    );
    assert_eq!(
        (&clusters[0]["name"], clusters[0]["bytes"].as_u64() > Some(0)),
        (&"eu".into(), true),
        "{data}"
    );
    assert_eq!(clusters[0]["owner"], data["explain"]["pushed"][0]["owner"]);

    let chosen = [("query", "count(served_total)"), ("clusters", "us,asia")];
    let data = api.data("/api/v1/query", &chosen).await.expect("it answers");
    assert_eq!(data["result"][0]["value"][1], "10");
    let (status, error) = error_of(&api, "up", &[("clusters", "mars")]).await;
    assert_eq!((status, error.contains("no cluster is called \"mars\"")), (400, true), "{error}");
    let stores = api.data("/api/v1/stores", &[]).await.expect("it answers");
    let names: Vec<_> =
        stores["query"].as_array().expect("a list").iter().map(|store| &store["name"]).collect();
    assert_eq!(names, NAMES);
    assert_eq!(stores["query"][1]["labelSets"], serde_json::json!([{"cluster": "us"}]));
    assert!(stores["query"][1]["lastSeen"].is_string(), "{stores}");
}

#[tokio::test]
async fn three_clusters_start_with_one_command() {
    let dir = tempfile::tempdir().expect("a directory");
    let first = free_ports(7);
    let address = format!("127.0.0.1:{first}");
    let arguments = [
        "cluster".to_owned(),
        "--clusters=3".to_owned(),
        format!("--web.listen-address={address}"),
        format!("--cluster.base-port={}", first + 1),
        format!("--data.dir={}", dir.path().join("data").display()),
    ];
    let norn = NornProcess::start(dir.path(), "launcher", &address, &arguments);
    until("the clusters' readiness", async || {
        let text = norn.log_text();
        if text.contains("ready in") { Ok(()) } else { Err(text) }
    })
    .await;
    let found = norn.api().instant("count by (cluster) (up == 1)", None).await.expect("it answers");
    assert_eq!(found.len(), 3, "{found:?} {}", norn.log_text());
    let targets = norn.api().data("/api/v1/targets", &[]).await.expect("it answers");
    let targets = targets["activeTargets"].as_array().expect("a list").clone();
    let mut clusters: Vec<_> = targets.iter().map(|target| target["labels"]["cluster"].clone()).collect();
    clusters.sort_by_key(Value::to_string);
    assert_eq!(clusters, ["asia", "eu", "us"]);
}
