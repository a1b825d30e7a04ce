//! A reload blocks queries and relabels pushed series, and the rule of the page Usage drops pushed metrics.

use std::fs;

use serde_json::json;

use super::{TenantClient, configure};
use crate::dropped_series::until_value;
use crate::harness::{ApiClient, NornProcess, free_ports, now_ms, series, until};

pub(super) async fn until_blocked(api: &ApiClient, query: &str, reason: &str) {
    until("a refused query", async || match api.instant(query, None).await {
        Err(refusal) if refusal.starts_with("400") && refusal.contains(reason) => Ok(()),
        outcome => Err(format!("{outcome:?}")),
    })
    .await;
}

async fn until_counted(root: &TenantClient, line: &str) {
    until(line, async || {
        let (_, metrics) = root.api.get("/metrics").await?;
        if metrics.lines().any(|found| found == line) { Ok(()) } else { Err("another count".to_owned()) }
    })
    .await;
}

#[tokio::test]
async fn a_reload_blocks_queries_and_drops_pushed_metrics() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(
        dir.path().join("rules.yml"),
        "groups: [{name: g, rules: [{record: total, expr: sum(wanted)}]}]",
    )
    .expect("a file");
    configure(dir.path(), "rule_files: [rules.yml]", "usage: true", "");
    let flags = ["--config.file=norn.yml", "--web.enable-lifecycle"];
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    let [own, other, root] = TenantClient::all(&norn.address);
    let start_ms = now_ms() - 10_000;
    let write = async |client: &TenantClient, value: f64| {
        let samples = vec![(start_ms + value as i64, value)];
        client
            .writer
            .write(&["junk", "wanted"].map(|name| series(name, &[("request", "7")], samples.clone())))
            .await
    };
    until("an acknowledgement", async || write(&own, 1.0).await).await;
    own.until_values("wanted", &[1.0]).await;
    own.api
        .data("/api/v1/query", &[("query", "count(junk)"), ("count_usage", "false")])
        .await
        .expect("an answer");
    let preview = [("query", r#"avg(junk{__ignore_usage__=""})"#)];
    own.api.data("/api/v1/query", &preview).await.expect("an answer");
    let usage = until("the usage", async || own.api.data("/api/v1/status/usage", &[]).await).await;
    let proposed = &usage["droppedSeries"];
    assert_eq!(*proposed, json!([{"match": r#"junk{namespace="a"}"#, "reason": "unread"}]));

    let blocks = json!([{"pattern": "sum.*", "regex": true, "reason": "too slow"}, {"pattern": "count(junk)", "tenant": "zebra"}]);
    let text = format!(
        "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: [rules.yml]\nnorn:\n  access_file: access.yml\n  usage: true\n  \
         blocked_queries: {blocks}\n  dropped_series: {proposed}\n  push_relabel_configs: [{{action: labelkeep, regex: __name__}}]\n"
    );
    fs::write(dir.path().join("norn.yml"), text).expect("a file");
    assert_eq!(root.api.post("/-/reload", &[]).await, Ok((200, String::new())));

    until_blocked(&own.api, "sum(wanted)", "norn.blocked_queries: too slow").await;
    until_blocked(&other.api, "count (junk)", "no reason").await;
    until_value(&own.api, "count(junk)", Some(1.0)).await;
    until_counted(&root, "norn_querier_queries_blocked_total 2").await;
    assert_eq!(
        root.api.post("/api/v1/admin/blocked_queries", &[("pattern", "up")]).await.expect("an answer").0,
        500
    );

    write(&own, 2.0).await.expect("dropping is no error");
    write(&other, 4.0).await.expect("an acknowledgement");
    until_value(&own.api, "junk", Some(1.0)).await;
    own.until_values("wanted{request=''}", &[2.0]).await;
    other.until_values("junk{request=''}", &[4.0]).await;
    until_counted(&root, "norn_push_samples_dropped_total{protocol=\"remote_write_1\"} 1").await;
    // The rule has the blocked text, and goes on.
    root.until_values("total", &[7.0]).await;
    assert_eq!(own.push("job/batch", "junk 8\nwanted_too 9\n").await, 200);
    own.until_values("wanted_too", &[9.0]).await;
    until_value(&own.api, "junk", Some(1.0)).await;
    check_merged_series_are_refused(&own, start_ms).await;
}

/// Pushes two series in turn that differ only in a label that the rules remove.
async fn check_merged_series_are_refused(client: &TenantClient, start_ms: i64) {
    let mut outcomes = Vec::new();
    for (step, pod) in (0..).zip(["a", "b", "a", "b"]) {
        let one = series("merged", &[("pod", pod)], vec![(start_ms + step * 1000, step as f64)]);
        outcomes.push(client.writer.write(&[one]).await);
    }
    let refusal = format!("{:?}", outcomes.pop());
    assert!(
        refusal.contains("400") && refusal.contains("and another series into one: series merged"),
        "{refusal}"
    );
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    client.until_values("merged", &[2.0]).await;
}
