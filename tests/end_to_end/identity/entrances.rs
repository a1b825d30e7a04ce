//! The ways into a cluster that take samples with their own timestamps.

use std::collections::BTreeMap;
use std::path::Path;

use model::varint::{push_bytes, push_unsigned};
use model::{BlockId, BlockRange, LabelSet, Samples, TimestampMs};
use prost::Message as _;
use serde_json::{Value, json};

use super::model::SentSample;
use crate::harness::{ApiClient, LocalCluster, WrittenSeries, norn_command};

/// A way into the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entrance {
    RemoteWrite1,
    RemoteWrite2,
    Otlp,
    Import,
}

impl Entrance {
    /// The pushes, then the import.
    pub(super) const ALL: [Self; 4] = [Self::RemoteWrite1, Self::RemoteWrite2, Self::Otlp, Self::Import];

    /// Sends samples to an ingester, or imports them; all must be accepted.
    pub(super) async fn send(self, cluster: &LocalCluster, ingester: &str, samples: &[SentSample]) {
        let address = &cluster.node(ingester).http;
        match self {
            Self::RemoteWrite1 => {
                let one = |sample: &SentSample| WrittenSeries {
                    labels: named(sample),
                    samples: vec![(sample.time_ms, sample.value)],
                };
                let series: Vec<_> = samples.iter().map(one).collect();
                cluster.remote(ingester).write(&series).await.expect("acknowledged");
            }
            Self::RemoteWrite2 => write_2(address, samples).await,
            Self::Otlp => export(address, samples).await,
            Self::Import => import(&cluster.configuration(ingester), samples),
        }
    }
}

fn named(sample: &SentSample) -> Vec<(String, String)> {
    std::iter::once(("__name__".to_owned(), "m".to_owned())).chain(sample.labels.clone()).collect()
}

async fn write_2(address: &str, samples: &[SentSample]) {
    let field = |out: &mut Vec<u8>, number: u8, bytes: &[u8]| {
        out.push(number << 3 | 2);
        push_bytes(out, bytes);
    };
    let mut message = Vec::new();
    field(&mut message, 4, b"");
    let mut symbols = 0;
    for sample in samples {
        let mut references = Vec::new();
        for text in named(sample).into_iter().flat_map(|(name, value)| [name, value]) {
            field(&mut message, 4, text.as_bytes());
            symbols += 1;
            push_unsigned(&mut references, symbols);
        }
        let mut series = Vec::new();
        field(&mut series, 1, &references);
        // Samples have the same encoding in both versions.
        let point = proto::prometheus::Sample { timestamp: sample.time_ms, value: sample.value };
        field(&mut series, 2, &point.encode_to_vec());
        field(&mut message, 5, &series);
    }
    let request = reqwest::Client::new()
        .post(format!("http://{address}/api/v1/write"))
        .header("Content-Encoding", "snappy")
        .header("Content-Type", "application/x-protobuf;proto=io.prometheus.write.v2.Request")
        .body(snap::raw::Encoder::new().compress_vec(&message).expect("the message is small"));
    let response = request.send().await.expect("it answers");
    assert!(response.status().is_success(), "{:?}", response.text().await);
}

async fn export(address: &str, samples: &[SentSample]) {
    let point = |sample: &SentSample| {
        let attribute = |(key, value)| json!({"key": key, "value": {"stringValue": value}});
        let attributes: Vec<Value> = sample.labels.iter().map(attribute).collect();
        let time_ns = (sample.time_ms * 1_000_000).to_string();
        json!({"asDouble": sample.value, "timeUnixNano": time_ns, "attributes": attributes})
    };
    let metric = json!({"name": "m", "gauge": {"dataPoints": samples.iter().map(point).collect::<Vec<_>>()}});
    let export = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]});
    let response = ApiClient::new(address).post_json("/api/v1/otlp/v1/metrics", &export).await;
    let (status, text) = response.expect("it answers");
    assert!(status == 200 && !text.contains("rejectedDataPoints"), "{status} {text}");
}

fn import(configuration: &Path, samples: &[SentSample]) {
    let mut series = BTreeMap::<LabelSet, BTreeMap<i64, f64>>::new();
    for sample in samples {
        series.entry(LabelSet::from_pairs(named(sample))).or_default().insert(sample.time_ms, sample.value);
    }
    let times = || samples.iter().map(|sample| sample.time_ms);
    let range = BlockRange::from_ms(times().min().expect("a sample"), times().max().expect("a sample") + 1);
    let dir = tempfile::tempdir().expect("a directory");
    // The cluster imports a block of one name only once.
    let id = BlockId(TimestampMs::now().0 as u128);
    let mut writer = tsdb::BlockWriter::create(dir.path(), id, range).expect("writable");
    for (labels, points) in series {
        let mut samples = Samples::default();
        points.into_iter().for_each(|(time_ms, value)| samples.push(TimestampMs(time_ms), value));
        writer.add(&labels, &samples).expect("writable");
    }
    writer.finish().expect("writable");
    let mut command = norn_command();
    // The samples belong between those that came by other entrances.
    command.args(["import", "tsdb", "--interleave"]).arg(dir.path()).arg("--config.file").arg(configuration);
    let output = command.output().expect("the binary starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
