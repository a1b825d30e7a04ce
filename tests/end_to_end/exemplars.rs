//! Exemplars from a scrape and from remote write, over kill -9 and a query; and what the heads hold.

use std::fs;

use proto::prometheus::{Exemplar, Label, Sample, TimeSeries, WriteRequest};
use serde_json::{Value, json};

use crate::harness::{NornProcess, RemoteWriter, ScrapeTarget, free_ports, now_ms, until};

const SCRAPED: &str = "# TYPE shop_seconds histogram\n\
    shop_seconds_bucket{le=\"1.0\"} 3 # {trace_id=\"abc\"} 0.7 1700000000.5\n\
    shop_seconds_bucket{le=\"+Inf\"} 4 # {trace_id=\"def\",span=\"1\"} 2.5\n\
    shop_seconds_count 4\nshop_seconds_sum 5.5\n# EOF\n";

/// Makes series of a remote write: one with a sample, or one with exemplars as Prometheus sends them, apart from samples.
fn series(name: &str, samples: &[i64], exemplars: &[(&str, f64, i64)]) -> TimeSeries {
    let label = |name: &str, value: &str| Label { name: name.to_owned(), value: value.to_owned() };
    let exemplar = |(trace, value, timestamp): &(&str, f64, i64)| Exemplar {
        labels: vec![label("trace_id", trace)],
        value: *value,
        timestamp: *timestamp,
    };
    TimeSeries {
        labels: vec![label("__name__", name)],
        samples: samples.iter().map(|timestamp| Sample { value: 1.0, timestamp: *timestamp }).collect(),
        exemplars: exemplars.iter().map(exemplar).collect(),
        ..TimeSeries::default()
    }
}

#[tokio::test]
async fn exemplars_are_kept_and_found() {
    let dir = tempfile::tempdir().expect("a directory");
    let target = ScrapeTarget::start_open_metrics(SCRAPED).await;
    let config = format!(
        "global: {{scrape_interval: 1s}}\nscrape_configs: [{{job_name: shop, static_configs: [{{targets: [\"{}\"]}}]}}]\n",
        target.address
    );
    fs::write(dir.path().join("prometheus.yml"), config).expect("a file");
    let port = free_ports(1);
    let mut norn = NornProcess::standalone(dir.path(), port, &["--config.file=prometheus.yml"]).await;
    // Not a whole second, which JSON writes otherwise.
    let now = now_ms() / 1000 * 1000 + 7;
    let timeseries = vec![
        series("pushed_total", &[now], &[]),
        series("pushed_total", &[], &[("1", 0.5, now - 5), ("2", 0.25, now), ("1", 0.5, now - 5)]),
        series("never_seen", &[], &[("3", 0.5, now)]),
    ];
    let request = WriteRequest { timeseries, ..WriteRequest::default() };
    RemoteWriter::new(&norn.address).write_request(&request).await.expect("acknowledged");
    let find = async |norn: &NornProcess, query: &str| {
        norn.api().data("/api/v1/query_exemplars", &[("query", query)]).await
    };
    let seconds = |ms: i64| json!(ms as f64 / 1000.0);
    let pushed = json!([{
        "seriesLabels": {"__name__": "pushed_total"},
        "exemplars": [
            {"labels": {"trace_id": "1"}, "value": "0.5", "timestamp": seconds(now - 5)},
            {"labels": {"trace_id": "2"}, "value": "0.25", "timestamp": seconds(now)},
        ],
    }]);
    for round in 0..2 {
        assert_eq!(find(&norn, "pushed_total or never_seen").await, Ok(pushed.clone()), "round {round}");
        let scraped = until("scraped exemplars", async || {
            let found = find(&norn, "rate(shop_seconds_bucket[5m])").await?;
            let is_whole = found.as_array().is_some_and(|series| series.len() == 2);
            if is_whole { Ok(found) } else { Err(format!("{found} {}", norn.log_text())) }
        })
        .await;
        let exemplars = |at: usize| -> &Value { &scraped[at]["exemplars"][0] };
        assert_eq!(scraped[0]["seriesLabels"]["le"], "+Inf");
        assert_eq!(exemplars(0)["labels"], json!({"trace_id": "def", "span": "1"}));
        let expected = json!({"labels": {"trace_id": "abc"}, "value": "0.7", "timestamp": 1_700_000_000.5});
        assert_eq!(scraped[1]["exemplars"], json!([expected]), "the same one again and again is one");
        let of_target = json!({"instance": target.address, "job": "shop"});
        let expected = json!([{"target": of_target, "type": "histogram", "help": "", "unit": ""}]);
        // Exemplars are there from the log on; this is there from the first scrape on.
        until("metadata of the target", async || {
            let reported = norn.api().data("/api/v1/targets/metadata", &[("metric", "shop_seconds")]).await?;
            if reported == expected { Ok(()) } else { Err(format!("round {round}: {reported}")) }
        })
        .await;
        norn.kill();
        norn = NornProcess::standalone(dir.path(), port, &["--config.file=prometheus.yml"]).await;
    }
    let status = norn.api().data("/api/v1/status/tsdb", &[("limit", "1")]).await.expect("it answers");
    assert!(status["headStats"]["numSeries"].as_u64() > Some(5), "{status}");
    assert_eq!(status["labelValueCountByLabelName"][0]["name"], "__name__", "{status}");
}

#[tokio::test]
async fn dropped_exemplars_do_not_count_as_written() {
    let dir = tempfile::tempdir().expect("a directory");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[]).await;
    // Remote write 2.0 by hand: every field is shorter than 128 bytes, and every time is below 128 ms.
    let field = |number: u8, bytes: &[u8]| [&[number << 3 | 2, bytes.len() as u8][..], bytes].concat();
    let exemplar = |time_ms: u8| field(4, &[3 << 3, time_ms]);
    let mut sample = vec![2 << 3];
    model::varint::push_unsigned(&mut sample, now_ms() as u64);
    let known = [field(1, &[1, 2]), field(2, &sample), exemplar(10), exemplar(20), exemplar(15)];
    let unknown = [field(1, &[1, 3]), exemplar(10)];
    let symbols = ["", "__name__", "known", "unknown"].map(|symbol| field(4, symbol.as_bytes()));
    let message = [symbols.concat(), field(5, &known.concat()), field(5, &unknown.concat())].concat();
    for attempt in ["first", "retry"] {
        let request = reqwest::Client::new()
            .post(format!("http://{}/api/v1/write", norn.address))
            .header("Content-Encoding", "snappy")
            .header("Content-Type", "application/x-protobuf;proto=io.prometheus.write.v2.Request");
        let body = snap::raw::Encoder::new().compress_vec(&message).expect("the message is small");
        let response = request.body(body).send().await.expect("it answers");
        assert_eq!(response.headers()["x-prometheus-remote-write-exemplars-written"], "2", "{attempt}");
    }
}
