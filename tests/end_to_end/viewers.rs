//! Many viewers: their large queries have a lane of their own, and an operator can see whose they are and block them.

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use serde_json::{Value, json};

use crate::clusters::{start_cluster, start_global_with};
use crate::harness::{ApiClient, NornProcess, RemoteWriter, free_ports, now_ms, series, until};
use crate::sources::{Site, ask, becomes, refresh, steady, value};

const BLOCKS: &str = "/api/v1/admin/blocked_queries";
const LARGE_READS: &str = "norn_querier_large_reads_total";

/// Returns a client that sends Grafana's headers for a panel of the dashboard `shop`.
pub(crate) fn view_panel(norn: &NornProcess, panel: &str) -> ApiClient {
    let headers = [("x-dashboard-uid", "shop"), ("x-panel-id", panel), ("x-grafana-user", "<b>zoë")]
        .map(|(name, value)| (name.parse().expect("a name"), value.as_bytes().try_into().expect("a value")));
    let client = reqwest::Client::builder().default_headers(headers.into_iter().collect()).build();
    ApiClient::over(norn.api().url(), client.expect("a client"))
}

async fn write_pods(norn: &NornProcess) {
    let pods = (0..2100).map(|pod| series("pods", &[("pod", &pod.to_string())], vec![(now_ms(), 1.0)]));
    RemoteWriter::new(&norn.address).write(&pods.collect::<Vec<_>>()).await.expect("acknowledged");
}

async fn find_origin(norn: &NornProcess, origin: &Value) -> Value {
    until("the origin's cost", async || {
        let costs = norn.api().data("/api/v1/status/top_queries", &[("by", "origin")]).await?;
        let cost = costs.as_array().into_iter().flatten().find(|cost| cost["origin"] == *origin);
        cost.cloned().ok_or_else(|| costs.to_string())
    })
    .await
}

pub(crate) async fn wait_for_status(api: &ApiClient, expected: u16) {
    until("the status of a query", async || {
        let (status, text) = api.ask("/api/v1/query", &[("query", "1")]).await?;
        if status == expected { Ok(()) } else { Err(text) }
    })
    .await;
}

#[tokio::test]
async fn only_large_queries_of_people_move_to_their_lane() {
    let dir = tempfile::tempdir().expect("a directory");
    let rules = "groups: [{name: all, interval: 1s, rules: [{record: total, expr: sum(pods)}]}]";
    std::fs::write(dir.path().join("rules.yml"), rules).expect("a file");
    std::fs::write(dir.path().join("norn.yml"), "rule_files: [rules.yml]").expect("a file");
    let flags = ["--config.file=norn.yml", "--query.max-large-concurrency=1"];
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    let api = norn.api();
    write_pods(&norn).await;
    let check = async |query: &str, pushdown: &str, expected: &str| {
        let data = api
            .data("/api/v1/query", &[("query", query), ("pushdown", pushdown), ("partial_response", "true")])
            .await?;
        if data["result"][0]["value"][1] == expected { Ok(()) } else { Err(data.to_string()) }
    };
    until("the rule's result", async || check("total", "", "2100").await).await;
    assert_eq!(check("sum(pods{pod=~'1.'})", "", "10").await, Ok(()));
    assert_eq!(api.own_metric(LARGE_READS).await, 0);
    // A hundred series are many at 30,000 steps.
    assert_eq!(check("sum(last_over_time(pods{pod=~'1..'}[5m:10ms]))", "", "100").await, Ok(()));
    assert_eq!(api.own_metric(LARGE_READS).await, 1);
    let crowd = ["true", "false"].repeat(4).into_iter().map(|pushdown| check("sum(pods)", pushdown, "2100"));
    assert_eq!(join_all(crowd).await, vec![Ok(()); 8]);
    assert!(api.own_metric(LARGE_READS).await >= 9);
    let (_, metrics) = api.get("/metrics").await.expect("an answer");
    for pool in ["rules", "people"] {
        let name = format!("norn_work_pool_wait_seconds_count{{pool=\"{pool}\"}} ");
        let turns = metrics.lines().find_map(|line| line.strip_prefix(&name));
        assert!(turns.is_some_and(|turns| turns != "0"), "the pool of {pool} gave {turns:?} turns");
    }
    let costs = api.data("/api/v1/status/top_queries", &[("by", "origin")]).await.expect("a list");
    assert!(
        costs[0]["origin"]["ruleGroup"].as_str().is_some_and(|group| group.ends_with("rules.yml;all")),
        "{costs}"
    );
}

#[tokio::test]
async fn a_crowd_that_waits_leaves_connections_for_probes_and_pushes() {
    let dir = tempfile::tempdir().expect("a directory");
    // Nothing is accepted here, so each query waits for this server.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = silent.local_addr().expect("it is bound");
    let config =
        format!("remote_read: [{{url: 'http://{address}/read', read_recent: true, remote_timeout: 10m}}]");
    std::fs::write(dir.path().join("norn.yml"), config).expect("a file");
    let flags = ["--config.file=norn.yml", "--web.max-connections=16", "--query.timeout=10m"];
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    let api = norn.api();
    let mut crowd: FuturesUnordered<_> =
        (0..40).map(|_| api.ask("/api/v1/query", &[("query", "up")])).collect();
    for _ in 12..40 {
        let (status, text) = crowd.next().await.expect("a viewer").expect("an answer");
        assert!(status == 503 && text.contains("they hold 12 of --web.max-connections=16"), "{text}");
    }
    let other = ApiClient::over(api.url(), reqwest::Client::new());
    assert_eq!(other.get("/-/ready").await.expect("an answer").0, 200);
    write_pods(&norn).await;
    assert_eq!(other.own_metric("norn_querier_connection_refusals_total").await, 28);
}

#[tokio::test]
async fn a_panel_is_logged_and_blocked_by_its_name() {
    let dir = tempfile::tempdir().expect("a directory");
    let config =
        "global: {query_log_file: queries.log}\nnorn: {blocked_queries: [{dashboard: shop, panel: 1}]}";
    std::fs::write(dir.path().join("norn.yml"), config).expect("a file");
    let flags = ["--config.file=norn.yml", "--web.enable-admin-api"];
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    let api = norn.api();
    for (action, panel, statuses) in [
        ("", "2", [400, 400, 200]),
        ("", "", [400, 400, 400]),
        ("/remove", "", [400, 400, 200]),
        ("/remove", "2", [400, 200, 200]),
    ] {
        let response =
            api.post(&format!("{BLOCKS}{action}"), &[("dashboard", "shop"), ("panel", panel)]).await;
        assert_eq!(response.expect("an answer").0, 200);
        for (panel, status) in ["1", "2", "3"].into_iter().zip(statuses) {
            wait_for_status(&view_panel(&norn, panel), status).await;
        }
        wait_for_status(&api, 200).await;
    }
    let origin = json!({"dashboard": "shop", "panel": "3", "user": "<b>zoë"});
    until("a line in the query log", async || {
        let log = std::fs::read_to_string(dir.path().join("queries.log")).unwrap_or_default();
        log.contains(&origin.to_string()).then_some(()).ok_or(log)
    })
    .await;
}

#[tokio::test]
async fn a_cluster_lists_who_asks_through_a_hub() {
    let dir = tempfile::tempdir().expect("a directory");
    let (cluster, address) = start_cluster(dir.path(), "eu", "").await;
    write_pods(&cluster).await;
    let hub =
        start_global_with(dir.path(), "hub", &[("eu", &address)], "", &["--web.enable-admin-api"]).await;
    let [start, end] = [-60, 60].map(|offset| (now_ms() / 1000 + offset).to_string());
    let graph = [("query", "sum(pods)"), ("start", &start), ("end", &end), ("step", "20")];
    until("a graph", async || view_panel(&hub, "7").data("/api/v1/query_range", &graph).await).await;
    let mut origin = json!({"dashboard": "shop", "panel": "7", "user": "<b>zoë"});
    let at_hub = find_origin(&hub, &origin).await;
    assert_eq!((&at_hub["range"]["stepMs"], &at_hub["users"]), (&json!(20_000), &json!(["<b>zoë"])));
    origin["throughHub"] = true.into();
    let at_cluster = find_origin(&cluster, &origin).await;
    assert_eq!((&at_cluster["query"], &at_cluster["range"]), (&at_hub["query"], &at_hub["range"]));
    assert!(at_cluster["samplesRead"].as_u64() >= Some(2100), "{at_cluster}");
    assert!(cluster.api().own_metric(LARGE_READS).await > 0);
    let (status, text) = hub.api().post(BLOCKS, &[("dashboard", "shop")]).await.expect("an answer");
    assert!(status == 400 && text.contains(r#"in its file: {\"dashboard\":\"shop\"}"#), "{text}");
}

/// Waits until a querier shares the answers that lack `us`, and checks that nobody gets them who has not accepted that.
async fn check_sharing_without_us(norn: &NornProcess, instant: &[(&str, &str)], end_ms: i64) {
    const SHARED: &str = "norn_query_shared_answers_total";
    let api = norn.api();
    until("a shared partial answer", async || {
        let before = api.own_metric(SHARED).await;
        let answer = ask(norn, "sum(load)", instant).await;
        let warning = answer["warnings"][0].as_str().unwrap_or_default();
        assert!(value(&answer) == Some("2") && warning.contains("partial result"), "{answer}");
        assert!(warning.contains(r#"cluster "us": "#), "{answer}");
        (api.own_metric(SHARED).await > before).then_some(()).ok_or(answer.to_string())
    })
    .await;
    for query in ["sum(load)", "sum by (cluster) (load)", "load"] {
        until("a cached partial graph", async || {
            let steps = refresh(norn, query, end_ms, &[("partial_response", "true")]).await;
            (steps == 10).then_some(()).ok_or(format!("{steps} steps of {query}"))
        })
        .await;
    }
    let headers = [("fromalert".parse().expect("a name"), "true".parse().expect("a value"))];
    let client = reqwest::Client::builder().default_headers(headers.into_iter().collect()).build();
    let alert = ApiClient::over(api.url(), client.expect("a client"));
    let [start, end] = [end_ms - 300_000, end_ms].map(|time_ms| (time_ms / 1000).to_string());
    for (client, partial) in [(&api, "false"), (&alert, "true")] {
        let both = [("query", "sum(load)"), ("partial_response", partial)];
        let graph = [("start", start.as_str()), ("end", end.as_str()), ("step", "30")];
        for (path, more) in [("/api/v1/query", instant), ("/api/v1/query_range", graph.as_slice())] {
            let (status, text) =
                client.ask(path, &[both.as_slice(), more].concat()).await.expect("an answer");
            assert_eq!(status, 503, "{path}: {text}");
        }
    }
}

#[tokio::test]
async fn partial_answers_are_shared_at_each_tier_until_the_cluster_is_back() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let end_ms = now_ms() / 30_000 * 30_000;
    let eu = Site::plain(dir, "cluster: eu").await;
    let mut us = Site::plain(dir, "cluster: us").await;
    // These samples cover the present, and the multiple of `max_age` before it.
    for (site, each) in [(&eu, 1.0), (&us, 10.0)] {
        site.write(&steady("load", 0..2, end_ms, each)).await;
    }
    let address = format!("127.0.0.1:{}", free_ports(1));
    let listen = format!("    listen_address: '{address}'\n");
    let hub = start_global_with(dir, "hub", &[("eu", &eu.address), ("us", &us.address)], &listen, &[]).await;
    let top = start_global_with(dir, "top", &[("hub", &address)], "", &[]).await;
    becomes(&top, "sum(load)", "22").await;

    us.norn.kill();
    let instant = [("partial_response", "true"), ("max_age", "1m")];
    for norn in [&hub, &top] {
        check_sharing_without_us(norn, &instant, end_ms).await;
    }

    let home = us.config.parent().expect("it is in a directory").to_owned();
    let port = us.norn.address.rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port");
    us.norn = NornProcess::standalone(&home, port, &["--config.file=norn.yml"]).await;
    for norn in [&hub, &top] {
        until("an uncached answer with all clusters", async || {
            let answer = ask(norn, "sum(load)", &[("partial_response", "true")]).await;
            (value(&answer) == Some("22")).then_some(()).ok_or(answer.to_string())
        })
        .await;
        let answer = ask(norn, "sum(load)", &instant).await;
        assert!(value(&answer) == Some("22") && answer["warnings"].is_null(), "{answer}");
        assert_eq!(refresh(norn, "sum(load)", end_ms, &[("partial_response", "true")]).await, 0);
    }
}
