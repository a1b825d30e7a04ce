//! Reads of very many series are answered or refused within the memory of queries, and the other reads go on.

use std::fs;

use crate::harness::{ApiClient, LocalCluster, NornProcess, RemoteWriter, free_ports, now_ms, series, until};

/// How many series are written. Their labels take 6 MB, so each shard lists them in several frames.
const SERIES: usize = 6000;
const ALL: (&str, &str) = ("match[]", "wide");

fn statement(number: usize) -> String {
    format!("{number:01000}")
}

async fn write_wide_series(address: &str) {
    let writer = RemoteWriter::new(address);
    let time_ms = now_ms();
    for first in (0..SERIES).step_by(500) {
        let batch: Vec<_> = (first..first + 500)
            .map(|number| series("wide", &[("statement", &statement(number))], vec![(time_ms, 1.0)]))
            .collect();
        until("an acknowledgement", async || writer.write(&batch).await).await;
    }
}

/// Returns the values of `statement` in a list of series.
async fn list_statements(api: &ApiClient, parameters: &[(&str, &str)]) -> Vec<String> {
    let text = until("a list", async || match api.ask("/api/v1/series", parameters).await? {
        (200, text) => Ok(text),
        (_, text) => Err(text),
    })
    .await;
    let response: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    let listed = response["data"].as_array().expect("an array");
    listed.iter().map(|labels| labels["statement"].as_str().expect("a label").to_owned()).collect()
}

#[tokio::test]
async fn a_read_that_an_ingester_has_no_memory_for_is_refused_and_names_the_cause() {
    let dir = tempfile::tempdir().expect("a directory");
    let flags = ["--query.max-total-memory-bytes=1000000", "--query.max-memory-bytes=1000000000"];
    let cluster = LocalCluster::start(dir.path(), &flags.map(str::to_owned)).await;
    let api = cluster.api();
    write_wide_series(api.address()).await;
    for (path, parameters) in [
        ("/api/v1/series", [ALL, ("partial_response", "true")]),
        ("/api/v1/label/statement/values", [ALL, ("partial_response", "false")]),
        ("/api/v1/query", [("query", "count(wide)"), ("partial_response", "true")]),
        ("/federate", [ALL, ALL]),
        ("/api/v1/status/tsdb", [("limit", "1000"), ("partial_response", "false")]),
    ] {
        // Had the querier gone on to the other replicas, it would say that the shard has no leader.
        until("the refusal of the first ingester", async || match api.ask(path, &parameters).await? {
            (503, text) if text.contains("an ingester refused the read") && !text.contains("no leader") => {
                assert!(text.contains("--query.max-total-memory-bytes"), "{text}");
                Ok(())
            }
            (status, text) => Err(format!("{path}: {status} {text:.300}")),
        })
        .await;
    }
    assert_eq!(list_statements(&api, &[ALL, ("limit", "3")]).await, [0, 1, 2].map(statement));
}

#[tokio::test]
async fn a_list_of_many_frames_is_whole_and_can_be_blocked() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("norn.yml"), "global: {external_labels: {cluster: eu}}\n").expect("a file");
    let flags = ["--config.file=norn.yml", "--web.enable-admin-api"];
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    let api = norn.api();
    assert_eq!(api.data("/api/v1/label/cluster/values", &[]).await, Ok(serde_json::json!([])));
    write_wide_series(&norn.address).await;
    assert_eq!(api.data("/api/v1/label/cluster/values", &[]).await, Ok(serde_json::json!(["eu"])));
    assert!(list_statements(&api, &[ALL]).await.into_iter().eq((0..SERIES).map(statement)));
    let allocated_bytes = api.own_metric("norn_memory_allocated_bytes").await;
    assert!((SERIES as u64 * 1000..api.own_metric("norn_memory_max_bytes").await).contains(&allocated_bytes));

    // A pattern from a YAML block ends with a line break.
    let block = [("pattern", "wid.*\n"), ("regex", "true"), ("reason", "too wide")];
    assert_eq!(api.post("/api/v1/admin/blocked_queries", &block).await.expect("an answer").0, 200);
    for path in ["/api/v1/series", "/api/v1/labels", "/api/v1/label/statement/values", "/federate"] {
        until("a blocked read", async || match api.ask(path, &[ALL]).await? {
            (400, text) if text.contains("too wide") => Ok(()),
            (status, _) => Err(format!("{path}: {status}")),
        })
        .await;
    }
    assert_eq!(api.own_metric("norn_querier_queries_blocked_total").await, 4);
    let block = [("pattern", "/api/v1/status/tsdb"), ("reason", "too dear")];
    assert_eq!(api.post("/api/v1/admin/blocked_queries", &block).await.expect("an answer").0, 200);
    until("a blocked page", async || match api.get("/api/v1/status/tsdb").await? {
        (400, text) if text.contains("too dear") => Ok(()),
        (status, _) => Err(status.to_string()),
    })
    .await;
}

/// Starts a standalone whose queries have room for about two reads of all wide series.
async fn start_with_little_memory(dir: &std::path::Path, config: &str) -> NornProcess {
    fs::write(dir.join("norn.yml"), config).expect("a file");
    let flags =
        ["--config.file=norn.yml", "--query.max-total-memory-bytes=48MB", "--query.max-memory-bytes=48MB"];
    let norn = NornProcess::standalone(dir, free_ports(1), &flags).await;
    write_wide_series(&norn.address).await;
    norn
}

#[tokio::test]
async fn reads_that_fit_alone_wait_for_each_other() {
    let dir = tempfile::tempdir().expect("a directory");
    let norn = start_with_little_memory(dir.path(), "{}").await;
    let api = norn.api();
    let federate = async || {
        let (status, text) = api.ask("/federate", &[ALL]).await.expect("an answer");
        assert_eq!(status, 200, "{text:.300}");
        text.lines().filter(|line| line.starts_with("wide{")).count()
    };
    assert_eq!(futures::future::join_all([(); 8].map(|()| federate())).await, [SERIES; 8]);
}

#[tokio::test]
async fn large_rules_of_one_group_wait_for_each_other() {
    let dir = tempfile::tempdir().expect("a directory");
    let rule = |n| format!("{{record: r{n}, expr: 'count(wide * on (statement) (wide + {n}))'}}");
    let rules =
        format!("groups: [{{name: g, interval: 20s, rules: [{}]}}]", [0, 1, 2, 3].map(rule).join(", "));
    fs::write(dir.path().join("rules.yml"), rules).expect("a file");
    let norn = start_with_little_memory(dir.path(), "rule_files: [rules.yml]").await;
    let api = norn.api();
    let expected = (4 * SERIES).to_string();
    until("the results of all rules", async || {
        let groups = api.data("/api/v1/rules", &[]).await?;
        assert!(!groups.to_string().contains("memory"), "{groups}");
        let data = api.data("/api/v1/query", &[("query", "sum({__name__=~'r.'})")]).await?;
        if data["result"][0]["value"][1] == expected { Ok(()) } else { Err(data.to_string()) }
    })
    .await;
}
