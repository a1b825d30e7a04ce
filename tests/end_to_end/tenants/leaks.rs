//! One tenant has a marker in all its names, values and texts. Another calls every route and RPC, and never gets to see it.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use prost::Message;
use proto::clusters::WatchRequest;
use proto::clusters::clusters_client::ClustersClient;
use proto::connect::Channel;
use proto::foreign::{self, Pings};
use proto::prometheus::{LabelMatcher, ReadQuery, ReadRequest};
use proto::thanos::{self, info};
use proto::tls::{Dialer, ServerFiles};
use reqwest::Method;
use serde_json::{Value, json};
use tests::pki::TestAuthority;
use tonic::{Code, Response, Status, Streaming};

use super::{FLAGS, TenantClient, alerts, configure, ruler_api};
use crate::harness::{LocalCluster, NornProcess, ScrapeTarget, free_ports, now_ms, series, until};

const MARKER: &str = "zebra";
const EVERYTHING: &str = r#"{__name__=~".+"}"#;
const RULES: &str = r#"
groups:
  - name: zebra-rules
    rules: [{alert: zebra_alert, expr: zebra_scraped, labels: {namespace: zebra}, annotations: {text: zebra}}]
  - name: platform
    rules:
      - {alert: Scraped, expr: up, annotations: {text: "{{ $labels.namespace }}"}}
      - {record: failing, expr: 'up * on () up'}
"#;
/// Routes that show the marker to who may see it, so that the others' silence means something.
const SHOWING: [&str; 20] = [
    "/api/v1/alerts",
    "/api/v1/label/{name}/values",
    "/api/v1/labels",
    "/api/v1/metadata",
    "/api/v1/metrics",
    "/api/v1/query",
    "/api/v1/read",
    "/api/v1/rules",
    "/api/v1/scrape_pools",
    "/api/v1/search/metric_names",
    "/api/v1/series",
    "/api/v1/status/ha_pairs",
    "/api/v1/status/top_queries",
    "/api/v1/status/usage",
    "/api/v1/status/usage/check",
    "/api/v1/targets",
    "/api/v1/targets/metadata",
    "/api/v2/alerts",
    "/api/v2/silences",
    "/federate",
];

/// Gives both tenants a target and alerts, and configures everything that keeps names.
async fn configure_both(dir: &Path, norn: &str, grants: &str) -> [ScrapeTarget; 2] {
    let own = ScrapeTarget::start("# HELP own Its own\nown 1\n").await;
    let other = ScrapeTarget::start("# HELP zebra_scraped zebra\nzebra_scraped{zebra=\"zebra\"} 1\n").await;
    let job = |name: &str, target: &ScrapeTarget| json!({"job_name": name, "static_configs": [{"targets": [target.address], "labels": {"namespace": name}}]});
    let config =
        format!("rule_files: [rules.yml]\nscrape_configs: {}", json!([job("a", &own), job(MARKER, &other)]));
    fs::write(dir.join("rules.yml"), RULES).expect("a file");
    let norn = format!("usage: true, limits: {{label: namespace, series: 1000}}, {norn}");
    configure(dir, &config, &norn, grants);
    [own, other]
}

/// Leaves the marker wherever a tenant can, and returns the id of its silence.
async fn leave_marker(other: &TenantClient) -> String {
    let pair = [series("zebra_sent", &[("__replica__", MARKER), ("cluster", MARKER)], vec![(now_ms(), 1.0)])];
    until("an acknowledgement", async || other.writer.write(&pair).await).await;
    assert_eq!(other.push("job/zebra", "# HELP zebra_pushed zebra\nzebra_pushed 1\n").await, 200);
    other.until_values(r#"count({__name__=~"zebra_.+"}) or {zebra="never"}"#, &[3.0]).await;
    until("both alerts at the notifier", async || {
        let alerts = other.api.json("/api/v2/alerts").await?;
        if alerts.as_array().map(Vec::len) == Some(2) { Ok(()) } else { Err(alerts.to_string()) }
    })
    .await;
    alerts::silence(other, "zebra_alert").await
}

/// Calls a route with a value for every parameter that any route requires.
async fn call(client: &TenantClient, method: &Method, path: &str, silence: &str) -> (u16, String) {
    let now = now_ms() / 1000;
    let (start, end) = ((now - 60).to_string(), (now + 1).to_string());
    // No entry of the dropped series may match everything.
    let selector = if path.ends_with("usage/check") { r#"{__name__=~"[a-z].+"}"# } else { EVERYTHING };
    let parameters = [
        ("query", EVERYTHING),
        ("match[]", selector),
        ("start", &start),
        ("end", &end),
        ("step", "1"),
        ("label", "namespace"),
        ("scrapePool", "a"),
        ("labels", "{}"),
        ("analyze", "true"),
        ("limit", "1000"),
    ];
    // These filter by the pool, and by the labels that a rule sets.
    let is_filtered = ["/api/v1/targets", "/api/v1/rules"].contains(&path);
    let is_wanted = |name: &str| !is_filtered && (name != "label" || path.ends_with("label_values"));
    let pairs = parameters.iter().filter(|(name, _)| is_wanted(name));
    let pairs: Vec<_> =
        pairs.map(|(name, value)| format!("{name}={}", model::encoding::escape_query(value))).collect();
    let id = if path.contains("silence") { silence } else { "1" };
    let filled = path
        .replace("{name}", "namespace")
        .replace("{id}", id)
        .replace("{*group}", "job/x")
        .replace(['{', '}', '*'], "");
    let mut request =
        client.http.request(method.clone(), format!("{}{filled}?{}", client.api.url(), pairs.join("&")));
    if path == "/api/v1/read" {
        let matchers = vec![LabelMatcher { r#type: 2, name: "__name__".to_owned(), value: ".+".to_owned() }];
        let queries = vec![ReadQuery { end_timestamp_ms: now_ms(), matchers, ..ReadQuery::default() }];
        let body = ReadRequest { queries, ..ReadRequest::default() }.encode_to_vec();
        request = request.body(snap::raw::Encoder::new().compress_vec(&body).expect("small enough"));
    }
    let response = request.send().await.expect(path);
    let status = response.status().as_u16();
    if path.ends_with("/live") {
        // It never ends, and sends what `/api/v1/notifications` lists.
        return (status, String::new());
    }
    let body = response.bytes().await.expect(path).to_vec();
    let body = snap::raw::Decoder::new().decompress_vec(&body).unwrap_or(body);
    (status, String::from_utf8_lossy(&body).into_owned())
}

/// Returns each method and path that a process serves.
async fn routes(root: &TenantClient) -> Vec<(Method, String)> {
    let document = root.api.json("/api/v1/openapi.yaml").await.expect("the routes");
    let mut all = Vec::new();
    for route in document["x-routes"].as_array().expect("a list") {
        let methods = route["methods"].as_array().expect("a list").iter().filter_map(Value::as_str);
        let path = route["path"].as_str().expect("a path");
        all.extend(methods.map(|method| (method.parse().expect("a method"), path.to_owned())));
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn no_route_of_any_role_shows_another_tenant() {
    let dir = tempfile::tempdir().expect("a directory");
    let _targets = configure_both(dir.path(), "", &ruler_api::grant_rules()).await;
    let flags = Vec::from_iter(FLAGS.into_iter().chain([ruler_api::ENABLE]).map(str::to_owned));
    let cluster = LocalCluster::start(dir.path(), &flags).await;
    let [_, other, _] = TenantClient::all(cluster.api().address());
    other.upload("/namespace", "{name: group, rules: [{record: zebra, expr: zebra_never}]}").await;
    let silence = leave_marker(&other).await;
    let mut showing = BTreeSet::new();
    let mut errors = Vec::new();
    for node in &cluster.nodes {
        let [own, _, root] = TenantClient::all(&node.http);
        let nobody = TenantClient::new(&node.http, &[]);
        for (method, path) in routes(&root).await {
            let location = format!("{} {method} {path}", node.name);
            let (status, text) = call(&own, &method, &path, &silence).await;
            // A new route that refuses these parameters would pass without having been tried.
            let is_tried = method != Method::GET || path.contains('{') || [200, 403].contains(&status);
            if text.contains(MARKER) || !is_tried {
                errors.push(format!("{location}: {status} {text}"));
            }
            let (status, text) = call(&nobody, &method, &path, &silence).await;
            if status != 401 && !path.starts_with("/-/") || text.contains(MARKER) {
                errors.push(format!("{location} without credentials: {status} {text}"));
            }
            let is_read = method == Method::GET || path == "/api/v1/read";
            if is_read && call(&root, &method, &path, &silence).await.1.contains(MARKER) {
                showing.insert(path);
            }
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    let silent: Vec<_> = SHOWING.iter().filter(|path| !showing.contains(**path)).collect();
    assert!(silent.is_empty(), "the marker was not there to be leaked: {silent:?}");
    let kept = other.api.json(&format!("/api/v2/silence/{silence}")).await.expect("its silence");
    assert_eq!(kept["status"]["state"], "active");
}

async fn streamed<T: Debug>(response: Result<Response<Streaming<T>>, Status>) -> String {
    let mut messages = match response {
        Ok(response) => response.into_inner(),
        Err(refusal) => return format!("{refusal:?}"),
    };
    let mut text = String::new();
    while let Some(message) = messages.message().await.transpose() {
        // Labels are printed as numbers.
        let bytes = format!("{:?}", MARKER.as_bytes());
        text += &format!("{message:?}").replace(bytes.trim_matches(['[', ']']), MARKER);
    }
    text
}

/// Returns the responses to all of Thanos's calls; the first eight have something to show.
async fn thanos_responses(channel: &Channel) -> Vec<String> {
    let mut store = thanos::store_client::StoreClient::new(channel.clone());
    let mut query = thanos::query_client::QueryClient::new(channel.clone());
    let matchers =
        vec![thanos::LabelMatcher { r#type: 2, name: "__name__".to_owned(), value: ".+".to_owned() }];
    let (end, now) = (i64::MAX, now_ms() / 1000 + 1);
    let series = thanos::SeriesRequest { max_time: end, matchers, ..Default::default() };
    let values = thanos::LabelValuesRequest { label: "namespace".to_owned(), end, ..Default::default() };
    let instant = thanos::QueryRequest { query: EVERYTHING.to_owned(), ..Default::default() };
    let range = thanos::QueryRangeRequest {
        query: EVERYTHING.to_owned(),
        start_time_seconds: now - 5,
        end_time_seconds: now,
        interval_seconds: 1,
        ..Default::default()
    };
    let metadata = thanos::MetricMetadataRequest { limit: -1, ..Default::default() };
    let exemplars = thanos::ExemplarsRequest { query: EVERYTHING.to_owned(), end, ..Default::default() };
    let statistics = thanos::TsdbStatisticsRequest { limit: 100, ..Default::default() };
    vec![
        streamed(store.series(series).await).await,
        format!("{:?}", store.label_names(thanos::LabelNamesRequest { end, ..Default::default() }).await),
        format!("{:?}", store.label_values(values).await),
        streamed(query.query(instant).await).await,
        streamed(query.query_range(range).await).await,
        streamed(
            thanos::rules_client::RulesClient::new(channel.clone())
                .rules(thanos::RulesRequest::default())
                .await,
        )
        .await,
        streamed(
            thanos::targets_client::TargetsClient::new(channel.clone())
                .targets(thanos::TargetsRequest::default())
                .await,
        )
        .await,
        streamed(
            thanos::metadata_client::MetadataClient::new(channel.clone()).metric_metadata(metadata).await,
        )
        .await,
        streamed(thanos::exemplars_client::ExemplarsClient::new(channel.clone()).exemplars(exemplars).await)
            .await,
        streamed(thanos::status_client::StatusClient::new(channel.clone()).tsdb_statistics(statistics).await)
            .await,
        format!(
            "{:?}",
            info::info_client::InfoClient::new(channel.clone()).info(info::InfoRequest::default()).await
        ),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_with_a_tenants_certificate_shows_another_tenant() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let authority = TestAuthority::default();
    authority.write(&dir.join("ca.pem"));
    for name in ["norn", "own", "hub", "stranger"] {
        authority.issue(dir, name, &[name]);
    }
    let address = format!("127.0.0.1:{}", free_ports(1));
    let global = format!(
        "global: {{listen_address: '{address}', tls: {{cert_file: norn.pem, key_file: norn.key, client_ca_file: ca.pem}}}}"
    );
    let grants = "  - {certificate: own, tenants: [a], may: [read]}\n  - {certificate: hub, tenants: all, may: [read]}";
    let _targets = configure_both(dir, &global, grants).await;
    let norn: NornProcess = super::start_standalone(dir).await;
    let [own, other, _] = TenantClient::all(&norn.address);
    leave_marker(&other).await;
    own.until_values("own", &[1.0]).await;
    until("the platform's rule, which a tenant sees once it has an alert", async || {
        let rules = own.api.json("/api/v1/rules").await?.to_string();
        if rules.contains("Scraped") { Ok(()) } else { Err(rules) }
    })
    .await;
    let [own, hub, stranger] = ["own", "hub", "stranger"].map(|name| {
        let identity = Some((dir.join(format!("{name}.pem")), dir.join(format!("{name}.key"))));
        let files =
            ServerFiles { authorities: Some(dir.join("ca.pem")), identity, name: Some("norn".to_owned()) };
        let tls = Arc::new(Dialer::open(files).expect("valid files"));
        foreign::channel(&address, None, Some(tls), Pings::Left).expect("an address")
    });
    for response in &thanos_responses(&hub).await[..8] {
        assert!(response.contains(MARKER), "{response}");
    }
    for (index, response) in thanos_responses(&own).await.iter().enumerate() {
        assert!(!response.contains(MARKER) && (index >= 8 || response.starts_with("Ok(")), "{response}");
    }
    for response in thanos_responses(&stranger).await {
        assert!(response.contains("PermissionDenied"), "{response}");
    }
    let refusal =
        ClustersClient::new(own).watch(WatchRequest::default()).await.expect_err("it needs all tenants");
    assert_eq!(refusal.code(), Code::PermissionDenied);
}
