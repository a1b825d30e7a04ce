//! The contract of every kind of source in a querier, and how the series and cached results of several sources are merged.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::clusters::start_global;
use crate::harness::{NornProcess, RemoteWriter, WrittenSeries, free_ports, now_ms, series, until};

/// A cluster of one process and two shards.
pub(crate) struct Site {
    pub(crate) norn: NornProcess,
    /// Where other queriers ask.
    pub(crate) address: String,
    pub(crate) config: PathBuf,
}

impl Site {
    /// Starts one with these external labels. `global` goes into `norn.global`, and `top` into the top level of the configuration.
    pub(crate) async fn start(dir: &Path, labels: &str, (global, top): (&str, &str), flags: &[&str]) -> Self {
        let port = free_ports(2);
        let home = dir.join(port.to_string());
        fs::create_dir_all(&home).expect("a directory");
        let address = format!("127.0.0.1:{}", port + 1);
        let text = format!(
            "global: {{external_labels: {{{labels}}}}}\nscrape_configs: []\n{top}\n\
             norn: {{cluster: {{shards: 2}}, global: {{listen_address: '{address}', {global}}}}}\n"
        );
        let config = home.join("norn.yml");
        fs::write(&config, text).expect("a file");
        let flags = [&["--config.file=norn.yml", "--web.enable-admin-api"], flags].concat();
        Self { norn: NornProcess::standalone(&home, port, &flags).await, address, config }
    }

    pub(crate) async fn plain(dir: &Path, labels: &str) -> Self {
        Self::start(dir, labels, ("", ""), &[]).await
    }

    /// Replaces a text in the configuration, and waits until the change is in force.
    pub(crate) async fn reload(&self, old: &str, new: &str) {
        let text = fs::read_to_string(&self.config).expect("a file");
        fs::write(&self.config, text.replace(old, new)).expect("a file");
        self.norn.signal("HUP");
        until(new, async || {
            let displayed = self.norn.api().data("/api/v1/status/config", &[]).await?;
            let is_applied = displayed["notApplied"].as_array().is_none_or(Vec::is_empty);
            let is_read = displayed["yaml"].as_str().is_some_and(|yaml| yaml.replace('"', "").contains(new));
            (is_applied && is_read).then_some(()).ok_or(displayed.to_string())
        })
        .await;
    }

    pub(crate) async fn write(&self, sent: &[WrittenSeries]) {
        RemoteWriter::new(&self.norn.address).write(sent).await.expect("acknowledged");
    }
}

/// Returns the whole response of an API path.
async fn get(norn: &NornProcess, path: &str, parameters: &[(&str, &str)]) -> Value {
    let (_, text) = norn.api().ask(path, parameters).await.expect("it answers");
    serde_json::from_str(&text).expect("JSON")
}

/// Returns the whole response of an instant query.
pub(crate) async fn ask(norn: &NornProcess, query: &str, more: &[(&str, &str)]) -> Value {
    get(norn, "/api/v1/query", &[&[("query", query)], more].concat()).await
}

/// Returns the only value of a response, if it has one.
pub(crate) fn value(response: &Value) -> Option<&str> {
    response["data"]["result"].as_array().filter(|result| result.len() == 1)?[0]["value"][1].as_str()
}

/// Waits until a query has a value, and no warning.
pub(crate) async fn becomes(norn: &NornProcess, query: &str, expected: &str) {
    until(&format!("{query} to be {expected}"), async || {
        let response = ask(norn, query, &[]).await;
        if value(&response) == Some(expected) && response["warnings"].is_null() {
            Ok(())
        } else {
            Err(response.to_string())
        }
    })
    .await;
}

/// Returns series with a sample of one value every 30 seconds of the last five minutes.
pub(crate) fn steady(name: &str, pods: std::ops::Range<u32>, end_ms: i64, value: f64) -> Vec<WrittenSeries> {
    let samples: Vec<_> = (0..=10).map(|step| (end_ms - 300_000 + step * 30_000, value)).collect();
    pods.map(|pod| series(name, &[("pod", &pod.to_string())], samples.clone())).collect()
}

/// Asks for the last five minutes, checks that the cache changes nothing, and returns how many steps came from it.
pub(crate) async fn refresh(norn: &NornProcess, query: &str, end_ms: i64, more: &[(&str, &str)]) -> u64 {
    let [start, end] = [end_ms - 300_000, end_ms].map(|time_ms| (time_ms / 1000).to_string());
    let range = [&[("query", query), ("start", &*start), ("end", &*end), ("step", "30")], more].concat();
    let path = "/api/v1/query_range";
    let found = get(norn, path, &[range.as_slice(), &[("explain", "true")]].concat()).await;
    let expected = get(norn, path, &[range.as_slice(), &[("nocache", "1")]].concat()).await;
    assert_eq!(found["status"], "success", "{query}: {found}");
    assert_eq!(found["data"]["result"], expected["data"]["result"], "{query}");
    assert_eq!(found["warnings"].is_null(), expected["warnings"].is_null(), "{query}: {found}");
    found["data"]["explain"]["cachedSteps"].as_u64().unwrap_or(0)
}

/// The cluster `eu`, which reads `us` through one kind of source. Its own cluster is the other source of every check.
struct Reader {
    kind: &'static str,
    site: Site,
    /// Whether lists of labels include the source.
    lists: bool,
    /// Whether the source says what has changed.
    is_cached: bool,
    /// Whether a query fails without the source.
    is_required: bool,
}

impl Reader {
    /// Only clusters of Norn are known to do no more with a further matcher than leave out the series that fail it.
    async fn check_joins(&self) {
        let Self { kind, site: Site { norn, .. }, .. } = self;
        let response = ask(norn, "sum(load{pod='0'} * load)", &[("explain", "true")]).await;
        let selects = response["data"]["explain"]["selects"].as_array().map(Vec::len);
        let expected = if ["cluster", "tier"].contains(kind) { 1 } else { 2 };
        assert_eq!((value(&response), selects), (Some("101"), Some(expected)), "{kind}: {response}");
    }

    async fn check_responses(&self) {
        let Self { kind, site: Site { norn, .. }, .. } = self;
        becomes(norn, "sum(load)", "22").await;
        for pushdown in ["true", "false"] {
            let more = [("pushdown", pushdown)];
            for (query, expected) in
                [("sum(load)", "22"), ("sum(load{cluster='us'})", "20"), ("sum(load{cluster='eu'})", "2")]
            {
                let response = ask(norn, query, &more).await;
                assert_eq!(
                    (value(&response), &response["warnings"]),
                    (Some(expected), &Value::Null),
                    "{kind}: {query}"
                );
            }
            // Each source has fewer series than the limit, and both together have more.
            for query in
                ["wide", "sum(wide)", "sum by (cluster) (rate(wide[2m]))", "count(wider{cluster='us'})"]
            {
                let response = ask(norn, query, &more).await;
                let error = response["error"].as_str().unwrap_or_default();
                assert!(
                    error.contains("the 5 that --query.max-series allows"),
                    "{kind}: {query}: {response}"
                );
            }
        }
        let all = if self.lists { json!(["eu", "us"]) } else { json!(["eu"]) };
        for (limit, expected, is_cut) in [("2", all, false), ("1", json!(["eu"]), self.lists)] {
            let response = get(norn, "/api/v1/label/cluster/values", &[("limit", limit)]).await;
            let warnings = if is_cut { json!(["results truncated due to limit"]) } else { Value::Null };
            assert_eq!((&response["data"], &response["warnings"]), (&expected, &warnings), "{kind}");
        }
        let listed = get(norn, "/api/v1/series", &[("match[]", "load")]).await;
        assert_eq!(listed["data"].as_array().map(Vec::len), Some(if self.lists { 4 } else { 2 }), "{kind}");
    }

    async fn check_outage(&self) {
        let Self { kind, site: Site { norn, .. }, .. } = self;
        let strict = ask(norn, "sum(load)", &[]).await;
        let said = if self.is_required { &strict["error"] } else { &strict["warnings"] };
        assert!(said.to_string().contains("far"), "{kind}: {strict}");
        let partial = ask(norn, "sum(load)", &[("partial_response", "true")]).await;
        assert_eq!(value(&partial), Some("2"), "{kind}: {partial}");
        assert!(partial["warnings"].to_string().contains("far"), "{kind}: {partial}");
        let expected = if self.lists { json!(["eu", "us"]) } else { json!(["eu"]) };
        until("the missing cluster among the values", async || {
            let names = get(norn, "/api/v1/label/cluster/values", &[]).await;
            assert_eq!(names["warnings"].is_array(), self.lists, "{kind}: {names}");
            if names["data"] == expected { Ok(()) } else { Err(format!("{kind}: {names}")) }
        })
        .await;
        let others = get(norn, "/api/v1/label/cluster/values", &[("match[]", "load{cluster!='us'}")]).await;
        assert_eq!(others["data"], json!(["eu"]), "{kind}");
    }
}

#[tokio::test]
async fn every_kind_of_source_keeps_the_contract() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let end_ms = now_ms() / 30_000 * 30_000;
    let mut us = Site::plain(dir, "cluster: us").await;
    us.write(
        &[
            steady("load", 0..2, end_ms, 10.0),
            steady("wide", 0..3, end_ms, 1.0),
            steady("wider", 0..6, end_ms, 1.0),
        ]
        .concat(),
    )
    .await;
    let tier_address = format!("127.0.0.1:{}", free_ports(1));
    let listen = format!("    listen_address: '{tier_address}'\n");
    let _tier = start_global(dir, "tier", &[("us", &us.address)], &listen).await;
    let entry = |key: &str, address: &str| {
        (format!("{key}: [{{name: far, addresses: ['{address}']}}]"), String::new())
    };
    let read = format!(
        "remote_read: [{{name: far, url: 'http://{}/api/v1/read', read_recent: true, filter_external_labels: false}}]",
        us.norn.address
    );
    let mut readers = Vec::new();
    for (kind, (global, top), lists, is_cached, is_required) in [
        ("cluster", entry("clusters", &us.address), true, true, true),
        ("tier", entry("clusters", &tier_address), true, true, true),
        ("thanos", entry("thanos", &us.address), true, false, true),
        ("remote read", (String::new(), read), false, false, false),
    ] {
        let site = Site::start(dir, "cluster: eu", (&global, &top), &["--query.max-series=5"]).await;
        site.write(&[steady("load", 0..2, end_ms, 1.0), steady("wide", 0..3, end_ms, 1.0)].concat()).await;
        readers.push(Reader { kind, site, lists, is_cached, is_required });
    }
    for reader in &readers {
        reader.check_responses().await;
        reader.check_joins().await;
        assert_eq!(refresh(&reader.site.norn, "sum(load)", end_ms, &[]).await, 0, "{}", reader.kind);
    }
    us.write(&[series("load", &[("pod", "late")], vec![(end_ms - 40_000, 5.0)])]).await;
    for Reader { kind, site, is_cached, .. } in &readers {
        assert_eq!(
            refresh(&site.norn, "sum(load)", end_ms, &[]).await,
            if *is_cached { 9 } else { 0 },
            "{kind}"
        );
    }
    us.norn.kill();
    for reader in &readers {
        reader.check_outage().await;
    }
}

#[tokio::test]
async fn cached_results_follow_deletes_outages_and_the_set_of_clusters() {
    const SUM: &str = "sum(load)";
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let end_ms = now_ms() / 30_000 * 30_000;
    let eu = Site::plain(dir, "cluster: eu").await;
    let mut us = Site::plain(dir, "cluster: us").await;
    eu.write(&steady("load", 0..2, end_ms, 1.0)).await;
    us.write(&steady("load", 0..2, end_ms, 10.0)).await;
    let global =
        start_global(dir, "global", &[("eu", &eu.address)], "    cluster_files: ['more*.yml']\n").await;
    let partial = [("partial_response", "true")];
    let twice = async |query: &str, more: &[(&str, &str)]| {
        [refresh(&global, query, end_ms, more).await, refresh(&global, query, end_ms, more).await]
    };
    assert_eq!(twice(SUM, &partial).await, [0, 10]);

    fs::write(dir.join("more.yml"), format!("- {{name: us, addresses: ['{}']}}\n", us.address))
        .expect("a file");
    becomes(&global, SUM, "22").await;
    assert_eq!(twice(SUM, &[]).await, [0, 10], "a cluster came");
    assert_eq!(twice(SUM, &[("clusters", "eu")]).await, [0, 10], "a cluster is not chosen");
    assert_eq!(twice(SUM, &[]).await, [0, 10]);
    let from = ((end_ms - 100_000) / 1000).to_string();
    let deleted = us
        .norn
        .api()
        .post("/api/v1/admin/tsdb/delete_series", &[("match[]", "load{pod='1'}"), ("start", &from)])
        .await;
    assert_eq!(deleted.expect("it answers").0, 204);
    assert!(matches!(twice(SUM, &[]).await, [0..=7, 10]), "samples were deleted");

    // A cluster that had nothing for a query gets a series with the other's label.
    let of_eu = "sum(load{cluster='eu'})";
    assert_eq!(twice(of_eu, &[]).await[0], 0);
    us.write(&[series("load", &[("cluster", "eu"), ("pod", "copy")], vec![(end_ms - 60_000, 100.0)])]).await;
    assert!(refresh(&global, of_eu, end_ms, &[]).await <= 8);

    us.norn.kill();
    assert_eq!(refresh(&global, SUM, end_ms, &partial).await, 0, "a complete result is not continued");
    fs::write(dir.join("more.yml"), "[]\n").expect("a file");
    becomes(&global, SUM, "2").await;
    assert_eq!(twice(SUM, &[]).await, [0, 10], "a cluster went");
}

#[tokio::test]
async fn series_of_two_clusters_stay_two_although_their_labels_are_equal() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let end_ms = now_ms() / 1000 * 1000;
    let eu = Site::plain(dir, "cluster: eu").await;
    let us = Site::plain(dir, "cluster: us").await;
    for (site, later_s, base) in [(&eu, 0, 1000), (&us, 7, 10_000)] {
        let samples: Vec<_> = (0..20)
            .map(|step| (end_ms - 600_000 + (step * 30 + later_s) * 1000, (base + step * 30) as f64))
            .collect();
        let named = |cluster| series("commits_total", &[("cluster", cluster)], samples.clone());
        site.write(&[named("pg-main"), named("us")]).await;
    }
    let tier_address = format!("127.0.0.1:{}", free_ports(1));
    let listen = format!("    listen_address: '{tier_address}'\n");
    let tier = start_global(dir, "tier", &[("eu", &eu.address), ("us", &us.address)], &listen).await;
    let above = start_global(dir, "above", &[("tier", &tier_address)], "").await;
    let time = (end_ms / 1000).to_string();
    for (norn, pushdown) in [(&tier, "true"), (&tier, "false"), (&above, "true"), (&above, "false")] {
        let more = [("time", &*time), ("pushdown", pushdown)];
        let sum = ask(norn, "round(sum(rate(commits_total{cluster='pg-main'}[5m])), 0.01)", &more).await;
        assert_eq!(value(&sum), Some("2"), "{sum}");
        assert!(sum["warnings"].to_string().contains("norn_cluster tells them apart"), "{sum}");
        let both = ask(norn, "commits_total{cluster='pg-main'}", &more).await;
        assert_eq!(
            [0, 1].map(|at| &both["data"]["result"][at]["metric"]["norn_cluster"]),
            ["eu", "us"],
            "{both}"
        );
        // This one says whose it is, so the other cluster has a copy.
        let copies = ask(norn, "round(rate(commits_total{cluster='us'}[5m]), 0.01)", &more).await;
        assert!(
            value(&copies)
                .is_some_and(|rate| rate.parse::<f64>().is_ok_and(|rate| (0.9..=1.0).contains(&rate))),
            "{copies}"
        );
        assert!(copies["warnings"].to_string().contains("merged as replicas"), "{copies}");
    }
}

#[tokio::test]
async fn clusters_without_labels_both_count_unless_one_is_a_mirror() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let sites = [Site::plain(dir, "").await, Site::plain(dir, "").await];
    for (site, value) in sites.iter().zip([4.0, 6.0]) {
        site.write(&[series("load", &[], vec![(now_ms(), value)])]).await;
    }
    let tier_address = format!("127.0.0.1:{}", free_ports(1));
    let listen = format!("    listen_address: '{tier_address}'\n");
    let tier =
        start_global(dir, "tier", &[("a", &sites[0].address), ("b", &sites[1].address)], &listen).await;
    let above = start_global(dir, "above", &[("tier", &tier_address)], "").await;
    for norn in [&tier, &above] {
        until("the sum of both", async || {
            let sum = ask(norn, "sum(load)", &[]).await;
            if value(&sum) == Some("10") { Ok(()) } else { Err(sum.to_string()) }
        })
        .await;
    }
    let both = ask(&tier, "load", &[]).await;
    assert_eq!([0, 1].map(|at| &both["data"]["result"][at]["metric"]["norn_cluster"]), ["a", "b"], "{both}");
    let entry = format!("- {{name: b, addresses: ['{}'], mirror_of: a}}\n", sites[1].address);
    fs::write(dir.join("copy.yml"), entry).expect("a file");
    let mirrored =
        start_global(dir, "mirrored", &[("a", &sites[0].address)], "    cluster_files: [copy.yml]\n").await;
    becomes(&mirrored, "sum(load)", "4").await;
}

#[tokio::test]
async fn since_and_replicas_hold_for_series_with_their_own_cluster_label() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let end_ms = now_ms() / 1000 * 1000;
    let old = Site::plain(dir, "cluster: eu").await;
    let new = Site::plain(dir, "cluster: eu").await;
    for (site, later_ms) in [(&old, 0), (&new, 2000)] {
        let samples = (0..20).map(|step| (end_ms - 600_000 + step * 30_000 + later_ms, 1.0)).collect();
        site.write(&[series("pg_up", &[("cluster", "pg-main")], samples)]).await;
    }
    let since = jiff::Timestamp::from_millisecond(end_ms - 310_000).expect("a time");
    let entries = format!("- {{name: new, addresses: ['{}'], since: '{since}'}}\n", new.address);
    fs::write(dir.join("new.yml"), entries).expect("a file");
    let seamed =
        start_global(dir, "seamed", &[("old", &old.address)], "    cluster_files: [new.yml]\n").await;
    let replicas = start_global(dir, "replicas", &[("old", &old.address), ("new", &new.address)], "").await;
    for (norn, warns) in [(&seamed, false), (&replicas, true)] {
        let response = ask(norn, "count_over_time(pg_up[1h])", &[]).await;
        assert_eq!((value(&response), response["warnings"].is_array()), (Some("20"), warns), "{response}");
    }
}

#[tokio::test]
async fn merged_replicas_keep_resets_and_may_have_ended() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let end_ms = now_ms() / 1000 * 1000;
    let first = Site::plain(dir, "cluster: eu").await;
    let second = Site::plain(dir, "cluster: eu").await;
    let restarted = (0..20).map(|step| (end_ms - 600_000 + step * 30_000, (step % 12 * 10) as f64)).collect();
    let ended =
        vec![(end_ms - 600_000, 1.0), (end_ms - 570_000, 2.0), (end_ms - 200_000, model::stale_nan())];
    let sent = [series("restarted_total", &[], restarted), series("ended_total", &[], ended)];
    first.write(&sent).await;
    second.write(&sent).await;
    let hub = start_global(dir, "hub", &[("first", &first.address), ("second", &second.address)], "").await;
    let time = (end_ms / 1000).to_string();
    for (query, is_empty) in [
        ("resets(restarted_total[1h])", false),
        ("increase(restarted_total[1h])", false),
        ("irate(restarted_total[1h] offset 4m)", false),
        ("rate(ended_total[5m])", true),
    ] {
        let expected = ask(&first.norn, query, &[("time", &time)]).await;
        let merged = ask(&hub, query, &[("time", &time)]).await;
        assert_eq!(value(&expected).is_none(), is_empty, "{query}: {expected}");
        assert_eq!(
            (merged["status"].as_str(), value(&merged)),
            (Some("success"), value(&expected)),
            "{query}: {merged}"
        );
    }
}
