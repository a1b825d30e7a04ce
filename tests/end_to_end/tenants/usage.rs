//! Which metrics nobody reads.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};

use super::{TenantClient, configure, start_standalone};
use crate::clusters::start_global;
use crate::harness::{NornProcess, free_ports, now_ms, series, until};

const NAMES: [&str; 8] =
    ["alerted", "federated", "global", "listed", "shown", "target_info", "unread", "wild_card"];

/// Waits until the metrics that the test wrote have these readers, and returns the report.
async fn until_readers(client: &TenantClient, expected: [&str; 8]) -> Value {
    until(&format!("the readers {expected:?}"), async || {
        let report = client.api.data("/api/v1/status/usage", &[]).await?;
        let metrics = report["metrics"].as_array().ok_or("no metrics")?;
        let reader = |name: &str| {
            let metric = metrics.iter().find(|metric| metric["name"] == name)?;
            metric["reader"].as_str().or(metric["state"].as_str())
        };
        if NAMES.map(reader) == expected.map(Some) { Ok(report) } else { Err(report.to_string()) }
    })
    .await
}

#[tokio::test]
async fn usage_counts_every_way_to_read_and_survives_a_kill() {
    let dir = tempfile::tempdir().expect("a directory");
    let address = format!("127.0.0.1:{}", free_ports(1));
    let norn = format!("usage: true, global: {{listen_address: '{address}', allow_unauthenticated: true}}");
    configure(dir.path(), "rule_files: [rules.yml]", &norn, "");
    let rules = "groups: [{name: g, rules: [{alert: Never, expr: 'alerted > 1e9'}]}]";
    fs::write(dir.path().join("rules.yml"), rules).expect("a file");
    let mut norn = start_standalone(dir.path()).await;
    let [own, other, _] = TenantClient::all(&norn.address);
    for client in [&own, &other] {
        client
            .writer
            .write(&NAMES.map(|name| series(name, &[], vec![(now_ms(), 1.0)])))
            .await
            .expect("acknowledged");
    }
    let grafana =
        TenantClient::new(&norn.address, &[("authorization", "Bearer token-a"), ("x-dashboard-uid", "d1")]);
    grafana.until_values(r#"info(shown{never="matches"})"#, &[]).await;
    own.until_values(r#"{__name__=~"wild.*"}"#, &[1.0]).await;
    own.until_values(r#"count({pod="none"})"#, &[]).await;
    assert_eq!(own.api.ask("/federate", &[("match[]", "federated")]).await.expect("an answer").0, 200);
    own.api.data("/api/v1/series", &[("match[]", "listed")]).await.expect("a list");
    let global = start_global(dir.path(), "global", &[("eu", &address)], "").await;
    until("the other cluster", async || global.api().instant("sum(global)", None).await).await;

    let (all, unread) = ("a reader of several tenants", "unread");
    let expected = [
        all,
        "federation of token a",
        all,
        "list of labels of token a",
        "dashboard d1",
        "dashboard d1",
        unread,
        "query of token a",
    ];
    let report = until_readers(&own, expected).await;
    assert_eq!((&report["series"], &report["unreadSeries"]), (&8.into(), &1.into()));
    assert_eq!(report["selectors"][0]["selector"], r#"{pod="none", namespace="a"}"#);
    assert_eq!(report["droppedSeries"], json!([{"match": r#"unread{namespace="a"}"#, "reason": "unread"}]));
    until_readers(&other, [all, unread, all, unread, unread, unread, unread, unread]).await;

    norn.kill();
    fs::write(dir.path().join("rules.yml"), "groups: []").expect("a file");
    let norn = start_standalone(dir.path()).await;
    let [own, _, root] = TenantClient::all(&norn.address);
    assert_eq!(until_readers(&own, expected).await["since"], report["since"]);
    let mut expected = expected;
    (expected[0], expected[2]) = (unread, "querier of another cluster");
    until_readers(&root, expected).await;

    // A selector without a name may have been after any of its metrics.
    own.until_values(r#"count({namespace="a"})"#, &[8.0]).await;
    (expected[0], expected[6]) = ("unknown", "unknown");
    assert_eq!(until_readers(&root, expected).await["droppedSeries"], json!([]));
}

#[tokio::test]
async fn usage_hides_what_a_caller_of_several_tenants_asked() {
    let dir = tempfile::tempdir().expect("a directory");
    configure(dir.path(), "", "usage: true", "  - {anonymous: true, tenants: [a, third], may: [read]}");
    let norn = start_standalone(dir.path()).await;
    let [own, other, root] = TenantClient::all(&norn.address);
    let written = NAMES.map(|name| series(name, &[], vec![(now_ms(), 1.0)]));
    for client in [&own, &other] {
        until("an acknowledgement", async || client.writer.write(&written).await).await;
    }
    let both = TenantClient::new(&norn.address, &[("x-dashboard-uid", "secret")]);
    both.until_values(r#"shown or {customer="secret"}"#, &[1.0]).await;

    let readers = |reader: &'static str| NAMES.map(|name| if name == "shown" { reader } else { "unread" });
    let report = until_readers(&own, readers("a reader of several tenants")).await;
    assert!(!report.to_string().contains("secret"), "{report}");
    assert_eq!(report["selectorsWithoutName"], 1);
    let report = until_readers(&root, readers("dashboard secret")).await;
    assert_eq!(report["selectors"][0]["reader"], "dashboard secret");
    // The caller cannot read this tenant's series.
    assert_eq!(until_readers(&other, ["unread"; 8]).await["selectorsWithoutName"], 0);
}

#[tokio::test]
async fn usage_counts_the_reads_of_shared_series_for_their_owner() {
    let dir = tempfile::tempdir().expect("a directory");
    configure(dir.path(), "", "usage: true", "shared: [a]");
    let norn = start_standalone(dir.path()).await;
    let [own, other, _] = TenantClient::all(&norn.address);
    let written = NAMES.map(|name| series(name, &[], vec![(now_ms(), 1.0)]));
    for client in [&own, &other] {
        until("an acknowledgement", async || client.writer.write(&written).await).await;
    }
    other.until_values(r#"shown{namespace="a"} or {customer="zebra"}"#, &[1.0]).await;
    own.until_values("listed", &[1.0]).await;

    let expected = NAMES.map(|name| match name {
        "shown" => "another tenant",
        "listed" => "query of token a",
        _ => "unread",
    });
    let report = until_readers(&own, expected).await;
    assert!(!report.to_string().contains("zebra"), "{report}");
    // This tenant shares nothing, so the reads of others do not count for it.
    let expected = NAMES.map(|name| if name == "shown" { "query of token zebra" } else { "unread" });
    until_readers(&other, expected).await;
}

#[tokio::test]
async fn a_tenant_sees_only_its_own_cost_and_the_reasons_for_its_own_series() {
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_ports(1);
    let job = json!({"job_name": "norn", "authorization": {"credentials": "token-root"}, "static_configs": [{"targets": [format!("127.0.0.1:{port}")]}]});
    let entry =
        json!({"match": r#"shown{namespace="zebra"}"#, "reason": "zebra is too costly", "preview": true});
    configure(dir.path(), &format!("scrape_configs: [{job}]"), &format!("dropped_series: [{entry}]"), "");
    let norn = NornProcess::standalone(dir.path(), port, &super::FLAGS).await;
    let [own, other, root] = TenantClient::all(&norn.address);
    for client in [&own, &other] {
        until("an acknowledgement", async || {
            client.writer.write(&[series("shown", &[], vec![(now_ms(), 1.0)])]).await
        })
        .await;
    }
    let list_teams = async |client: &TenantClient| {
        let now = (now_ms() / 1000 + 1).to_string();
        let found = client
            .api
            .data("/api/v1/status/usage/teams", &[("start", &now), ("end", &now), ("step", "1")])
            .await?;
        let teams =
            found["result"].as_array().into_iter().flatten().filter_map(|one| one["metric"]["team"].as_str());
        Ok::<_, String>(BTreeSet::from_iter(teams.map(str::to_owned)))
    };
    until("both teams", async || {
        list_teams(&root)
            .await
            .and_then(|teams| if teams.len() == 2 { Ok(()) } else { Err(format!("{teams:?}")) })
    })
    .await;
    assert_eq!(list_teams(&own).await, Ok(["a".to_owned()].into()));
    for (client, is_warned) in [(&own, false), (&other, true)] {
        let (_, text) = client.api.ask("/api/v1/query", &[("query", "shown")]).await.expect("an answer");
        assert_eq!(text.contains("too costly"), is_warned, "{text}");
    }
}
