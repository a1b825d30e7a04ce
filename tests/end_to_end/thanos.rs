//! Thanos reads Norn, and Norn reads stores of Thanos. Norn's own store stands in for one of Thanos, since both speak the same; a real
//! Querier is asked too.

use std::fs;
use std::path::Path;

use proto::thanos::query_client::QueryClient;
use proto::thanos::store_client::StoreClient;
use proto::thanos::{LabelNamesRequest, PartialResponseStrategy, QueryRequest, query_response};
use serde_json::Value;
use tonic::transport::Endpoint;

use crate::harness::relay::{LinkQuality, NetworkRelay};
use crate::harness::{ApiClient, NornProcess, RemoteWriter, free_ports, now_ms, series, until};
use crate::real_programs::{RunningProgram, THANOS, required_path};

/// Starts a cluster of one process, and returns it with the address at which others ask.
async fn start_cluster(dir: &Path, name: &str) -> (NornProcess, String) {
    start_reader(dir, name, "eu", "[]").await
}

/// Starts one with an external label `cluster`, which reads some stores.
async fn start_reader(dir: &Path, name: &str, cluster: &str, stores: &str) -> (NornProcess, String) {
    let home = dir.join(name);
    fs::create_dir_all(&home).expect("a directory");
    let port = free_ports(2);
    let address = format!("127.0.0.1:{}", port + 1);
    let text = format!(
        "global: {{external_labels: {{cluster: {cluster}}}}}\nscrape_configs: []\n\
         norn: {{cluster: {{name: {name}}}, global: {{listen_address: '{address}', thanos: {stores}}}}}\n"
    );
    fs::write(home.join("norn.yml"), text).expect("a file");
    (NornProcess::standalone(&home, port, &["--config.file=norn.yml"]).await, address)
}

async fn start_querier(dir: &Path, global: &str) -> NornProcess {
    fs::write(dir.join("global.yml"), format!("norn: {{global: {global}}}\n")).expect("a file");
    let address = format!("127.0.0.1:{}", free_ports(1));
    let config = format!("--config.file={}", dir.join("global.yml").display());
    let listen = format!("--web.listen-address={address}");
    let arguments = ["querier".to_owned(), config, listen, "--query.cluster-patience=2s".to_owned()];
    let mut norn = NornProcess::start(dir, "global", &address, &arguments);
    norn.ready().await;
    norn
}

/// Writes a counter for each of some pods, a sample each ten seconds, each as large as the sample's number times `factor`.
async fn write(norn: &NornProcess, end_ms: i64, factor: i64) {
    let samples =
        |pod: i64| (0..60).map(|i| (end_ms - (59 - i) * 10_000, (factor * i * (pod + 1)) as f64)).collect();
    let sent: Vec<_> =
        (0..5).map(|pod| series("served_total", &[("pod", &pod.to_string())], samples(pod))).collect();
    RemoteWriter::new(&norn.address).write(&sent).await.expect("acknowledged");
}

/// Asks both for the same, and compares what is in the responses.
async fn same_responses(ours: &ApiClient, theirs: &ApiClient, end_ms: i64) {
    let end = (end_ms / 1000).to_string();
    let start = (end_ms / 1000 - 300).to_string();
    for query in [
        "served_total",
        "sum by (cluster) (rate(served_total[1m]))",
        "served_total{cluster='eu',pod=~'1|2'}",
        "max_over_time(served_total[2m]) - min_over_time(served_total[2m])",
        "count by (pod) (served_total{cluster!='eu'})",
    ] {
        let parameters = [("query", query), ("start", &start), ("end", &end), ("step", "30")];
        let respond = async |api: &ApiClient| {
            let data = api.data("/api/v1/query_range", &parameters).await.expect(query);
            let mut series = data["result"].as_array().expect("a matrix").clone();
            series.sort_by_key(|series: &Value| series["metric"].to_string());
            series
        };
        assert_eq!(respond(ours).await, respond(theirs).await, "{query}");
    }
    for path in ["/api/v1/labels", "/api/v1/label/pod/values", "/api/v1/label/cluster/values"] {
        let parameters = [("match[]", "served_total")];
        let ours = ours.data(path, &parameters).await.expect(path);
        assert_eq!(ours, theirs.data(path, &parameters).await.expect(path), "{path}");
    }
}

#[tokio::test]
async fn a_store_is_read_by_the_store_api() {
    let dir = tempfile::tempdir().expect("a directory");
    let (eu, address) = start_cluster(dir.path(), "eu").await;
    let end_ms = now_ms() / 1000 * 1000;
    write(&eu, end_ms, 1).await;
    let ours =
        start_querier(dir.path(), &format!("{{thanos: [{{name: old, addresses: ['{address}']}}]}}")).await;
    same_responses(&ours.api(), &eu.api(), end_ms).await;
}

#[tokio::test]
#[ignore = "needs Thanos"]
async fn a_real_querier_reads_norn() {
    let dir = tempfile::tempdir().expect("a directory");
    let (eu, address) = start_cluster(dir.path(), "eu").await;
    let end_ms = now_ms() / 1000 * 1000;
    write(&eu, end_ms, 1).await;
    let thanos = required_path(THANOS);
    let port = free_ports(2);
    let http = format!("127.0.0.1:{port}");
    let listen = [format!("--http-address={http}"), format!("--grpc-address=127.0.0.1:{}", port + 1)];
    let endpoint = format!("--endpoint={address}");
    for more in [
        "--query.mode=local",
        "--query.mode=distributed",
        "--grpc-compression=snappy",
        "--grpc.proxy-strategy=lazy",
    ] {
        let arguments = ["query", &listen[0], &listen[1], &endpoint, more];
        let _querier = RunningProgram::start(&thanos, &arguments, dir.path());
        let theirs = ApiClient::new(&http);
        until("a Querier that knows Norn", async || {
            let found = theirs.instant("count(served_total)", Some(end_ms)).await?;
            if found.is_empty() { Err("no series".to_owned()) } else { Ok(()) }
        })
        .await;
        same_responses(&theirs, &eu.api(), end_ms).await;
    }
}

#[tokio::test]
async fn whole_queries_are_about_the_own_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    let (eu, eu_address) = start_cluster(dir.path(), "eu").await;
    let stores = format!("[{{name: eu, addresses: ['{eu_address}']}}]");
    let (us, us_address) = start_reader(dir.path(), "us", "us", &stores).await;
    let end_ms = now_ms() / 1000 * 1000;
    write(&eu, end_ms, 1).await;
    write(&us, end_ms, 1).await;
    let query = "count(served_total)";
    until("the series of both", async || {
        let found = us.api().instant(query, Some(end_ms)).await?;
        if found.iter().any(|(_, count)| *count == 10.0) { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;

    let endpoint = Endpoint::from_shared(format!("http://{us_address}")).expect("an address");
    let mut client = QueryClient::new(endpoint.connect().await.expect("it is reached"));
    let request =
        QueryRequest { query: query.to_owned(), time_seconds: end_ms / 1000, ..QueryRequest::default() };
    let mut response = client.query(request).await.expect("it answers").into_inner();
    let mut counts = Vec::new();
    while let Some(message) = response.message().await.expect("a whole answer") {
        if let Some(query_response::Result::Timeseries(series)) = message.result {
            counts.extend(series.samples.iter().map(|sample| sample.value));
        }
    }
    assert_eq!(counts, [5.0]);
}

#[tokio::test]
async fn a_querier_that_aborts_gets_no_list_without_a_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_ports(2);
    let [address, nobody] = [port, port + 1].map(|port| format!("127.0.0.1:{port}"));
    let global =
        format!("{{listen_address: '{address}', clusters: [{{name: eu, addresses: ['{nobody}']}}]}}");
    let _tier = start_querier(dir.path(), &global).await;
    let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("an address");
    let mut client = StoreClient::new(endpoint.connect().await.expect("it is reached"));
    let request = |strategy: PartialResponseStrategy| LabelNamesRequest {
        end: i64::MAX,
        partial_response_strategy: strategy.into(),
        ..LabelNamesRequest::default()
    };
    let refusal =
        client.label_names(request(PartialResponseStrategy::Abort)).await.expect_err("eu is missing");
    assert!(refusal.message().starts_with("cluster \"eu\": it cannot be reached"), "{refusal}");
    let response = client.label_names(request(PartialResponseStrategy::Warn)).await.expect("it answers");
    assert!(response.get_ref().warnings[0].starts_with("partial result: cluster \"eu\""), "{response:?}");
}

#[tokio::test]
async fn a_source_is_one_more_cluster_and_a_silent_store_is_named() {
    let dir = tempfile::tempdir().expect("a directory");
    let (eu, eu_address) = start_cluster(dir.path(), "eu").await;
    let (us, us_address) = start_reader(dir.path(), "us", "us", "[]").await;
    let end_ms = now_ms() / 1000 * 1000;
    write(&eu, end_ms, 1).await;
    write(&us, end_ms, 1000).await;
    let relay = NetworkRelay::start(&us_address).await;
    let store = &relay.address;
    let global = format!(
        "{{clusters: [{{name: eu, addresses: ['{eu_address}']}}], thanos: [{{name: old, addresses: ['{store}']}}]}}"
    );
    let querier = start_querier(dir.path(), &global).await;
    let api = querier.api();
    let ask = async |query: &str, more: &[(&str, &str)]| {
        let (_, text) =
            api.ask("/api/v1/query", &[&[("query", query)], more].concat()).await.expect("it answers");
        serde_json::from_str::<Value>(&text).expect("JSON")
    };
    let sum = "sum(served_total{pod='0'})";
    let explained = until("a store that has announced its labels", async || {
        let response = ask(sum, &[("explain", "true")]).await;
        let is_pushed = response["data"]["explain"]["pushed"].to_string().contains("cluster \\\"eu\\\"");
        if is_pushed { Ok(response) } else { Err(response.to_string()) }
    })
    .await;
    assert_eq!(explained["data"]["result"][0]["value"][1], "59059");
    let source = &explained["data"]["explain"]["clusters"][1];
    assert!(source["name"] == "old" && source["bytes"].as_u64() > Some(0), "{explained}");
    for (chosen, expected) in [("eu", "59"), ("old", "59000"), ("eu,old", "59059")] {
        assert_eq!(ask(sum, &[("clusters", chosen)]).await["data"]["result"][0]["value"][1], expected);
    }
    let time = (end_ms / 1000).to_string();
    for query in [
        "topk(2, served_total)",
        "quantile by (cluster) (0.5, rate(served_total[1m]))",
        "count by (pod) (served_total / on (cluster, pod) served_total)",
        "served_total{cluster='us'} / ignoring (cluster) served_total{cluster='eu'}",
        "absent(served_total{cluster='asia'})",
    ] {
        let central = ask(query, &[("time", &time), ("pushdown", "false")]).await;
        assert!(central["data"]["result"][0].is_object(), "{central}");
        assert_eq!(ask(query, &[("time", &time)]).await, central, "{query}");
    }

    relay.set(LinkQuality::Stalled);
    let named = format!("thanos \"old\": {store}: no answer within ");
    let partial = ask(sum, &[("partial_response", "true")]).await;
    assert_eq!(partial["data"]["result"][0]["value"][1], "59");
    assert!(partial["warnings"][0].as_str().is_some_and(|warning| warning.contains(&named)), "{partial}");
    let strict = ask(sum, &[]).await;
    assert!(strict["error"].as_str().is_some_and(|error| error.starts_with(&named)), "{strict}");
    let stores = api.data("/api/v1/stores", &[]).await.expect("it answers");
    assert!(
        stores["query"][1]["lastError"].as_str().is_some_and(|error| error.starts_with(store)),
        "{stores}"
    );
}

#[tokio::test]
async fn a_cluster_that_moved_is_one_line_over_the_boundary() {
    let dir = tempfile::tempdir().expect("a directory");
    let (old, old_address) = start_cluster(dir.path(), "old").await;
    let (new, new_address) = start_cluster(dir.path(), "new").await;
    let end_ms = now_ms() / 10_000 * 10_000;
    write(&old, end_ms, 1).await;
    write(&new, end_ms, 1000).await;
    let since_ms = end_ms - 300_000;
    let since = jiff::Timestamp::from_millisecond(since_ms).expect("a time");
    let querier = async |since: &str| {
        let global = format!(
            "{{clusters: [{{name: eu, addresses: ['{new_address}']{since}}}], \
             thanos: [{{name: old, addresses: ['{old_address}']}}]}}"
        );
        start_querier(dir.path(), &global).await
    };
    let seamed = querier(&format!(", since: '{since}'")).await;
    let found = seamed.api().raw("served_total{pod=\"0\"}[10m]", end_ms).await.expect("it answers");
    let [(_, samples)] = found.as_slice() else { panic!("one series, not {found:?}") };
    assert_eq!(samples.len(), 60, "{samples:?}");
    for (time_ms, value) in samples {
        let number = 59 - (end_ms - time_ms) / 10_000;
        let factor = if *time_ms < since_ms { 1 } else { 1000 };
        assert_eq!(*value, (factor * number) as f64, "at {time_ms}");
    }
    let chosen = [("query", "count_over_time(served_total{pod='0'}[1h])"), ("clusters", "eu")];
    let counted = seamed.api().data("/api/v1/query", &chosen).await.expect("it answers");
    assert_eq!(counted["result"][0]["value"][1], "60", "a chosen cluster keeps its past");
    let other = [series("served_total", &[("cluster", "us")], vec![(since_ms - 10_000, 1.0)])];
    RemoteWriter::new(&old.address).write(&other).await.expect("acknowledged");
    for (chosen, expected) in [("eu", &["eu"][..]), ("eu,old", &["eu", "us"])] {
        let values = seamed.api().data("/api/v1/label/cluster/values", &[("clusters", chosen)]).await;
        assert_eq!(values.expect("it answers"), serde_json::json!(expected));
    }
    drop(seamed);
    // Without a time, the cluster is Norn's alone, and the response says so.
    let unseamed = querier("").await;
    for query in ["served_total{pod='0'}", "sum(served_total{pod='0',cluster='eu'})"] {
        let response = crate::sources::ask(&unseamed, query, &[]).await;
        assert_eq!(response["data"]["result"][0]["value"][1], "59000");
        assert!(response["warnings"].to_string().contains("set since for that cluster"), "{response}");
    }
}

#[tokio::test]
async fn a_counter_that_began_anew_rises_evenly_over_the_boundary() {
    let dir = tempfile::tempdir().expect("a directory");
    let end_ms = now_ms() / 10_000 * 10_000;
    let mut addresses = Vec::new();
    let mut clusters = Vec::new();
    // Two servers of a pair, five seconds apart, and Norn.
    for (name, labels, later_ms) in
        [("a", "eu, replica: a", 0), ("b", "eu, replica: b", 5_000), ("new", "eu", 0)]
    {
        let (norn, address) = start_reader(dir.path(), name, labels, "[]").await;
        // It rises by one each ten seconds, and begins anew at the tenth sample.
        let value = |i: i64| if i < 10 { 100 + i } else { i - 10 };
        let samples = (0..30).map(|i| (end_ms - (29 - i) * 10_000 - later_ms, value(i) as f64)).collect();
        let sent = [series("served_total", &[], samples)];
        RemoteWriter::new(&norn.address).write(&sent).await.expect("acknowledged");
        clusters.push(norn);
        addresses.push(address);
    }
    let since = jiff::Timestamp::from_millisecond(end_ms - 100_000).expect("a time");
    let [a, b, new] = addresses.as_slice() else { panic!("three addresses") };
    let global = format!(
        "{{clusters: [{{name: eu, addresses: ['{new}'], since: '{since}'}}], \
         thanos: [{{name: old, addresses: ['{a}', '{b}'], replica_labels: [replica]}}]}}"
    );
    let querier = start_querier(dir.path(), &global).await;
    let found =
        querier.api().instant("increase(served_total[250s])", Some(end_ms)).await.expect("it answers");
    let [(_, increase)] = found.as_slice() else { panic!("one series, not {found:?}") };
    // 23 steps, the one at which it began anew left out, and at most two more by extrapolation.
    assert!((22.0..=25.5).contains(increase), "{increase}");
}
