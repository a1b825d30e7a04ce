//! Teams that share one Norn by `norn.access_file`. That their responses are right is shown by `differential::tenants`.

mod alerts;
mod brake;
mod label;
mod leaks;
mod limits;
mod mimir;
mod operator;
mod resource_limits;
mod ruler_api;
mod sole;
mod survival;
mod twin;
mod usage;
mod writes;

use std::fs;
use std::path::Path;

use proto::prometheus::{Exemplar, Label, MetricMetadata, WriteRequest};
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};

use crate::differential::FEATURES;
use crate::harness::{
    ApiClient, LocalCluster, NornProcess, RemoteWriter, free_ports, request, series, until,
};

/// The tokens are `token-a` of the tenant `a`, `token-b` of `zebra`, and `token-root`.
pub(crate) const GRANTS: &str = "
grants:
  - {token_sha256: a70bf50e531ce1a817561f2f5d5b6645d4e806becf58ccc5e8cf6b8045a090a8, name: a, tenants: [a], may: [read, write, silence]}
  - {token_sha256: 49e2bb7eab54cf09b409ffafd3fa8a8a955a60eb972faacaefbed3dbd3207132, name: zebra, tenants: [zebra], may: [read, write, silence]}
  - {token_sha256: 9143f1e7a5d04bb6d27b1748ceb49a233bd9ff2c687afb3c2a5ea4506256aac5, name: root, tenants: all, may: [read, write, silence, admin]}
";
const FLAGS: [&str; 3] = ["--config.file=norn.yml", "--alertmanager.config-file=alertmanager.yml", FEATURES];

/// A caller of one process.
pub(crate) struct TenantClient {
    pub(crate) api: ApiClient,
    writer: RemoteWriter,
    http: reqwest::Client,
}

impl TenantClient {
    /// Returns the callers `a`, `zebra` and `root`.
    pub(crate) fn all(address: &str) -> [Self; 3] {
        ["a", "b", "root"]
            .map(|name| Self::new(address, &[("authorization", &format!("Bearer token-{name}"))]))
    }

    fn new(address: &str, headers: &[(&'static str, &str)]) -> Self {
        let header = |(name, value): &(&'static str, &str)| {
            (HeaderName::from_static(name), HeaderValue::from_str(value).expect("a header"))
        };
        let headers: HeaderMap = headers.iter().map(header).collect();
        let http = reqwest::Client::builder().default_headers(headers).build().expect("a client");
        let url = format!("http://{address}");
        Self {
            api: ApiClient::over(&url, http.clone()),
            writer: RemoteWriter::over(&url, http.clone()),
            http,
        }
    }

    /// Replaces a group as a client of the Pushgateway does, and returns the status.
    async fn push(&self, group: &str, text: &str) -> u16 {
        let request = self.http.put(format!("{}/metrics/{group}", self.api.url())).body(text.to_owned());
        request.send().await.expect("an answer").status().as_u16()
    }

    /// Waits until a query has these values, in ascending order.
    async fn until_values(&self, query: &str, expected: &[f64]) {
        until(&format!("{query} to be {expected:?}"), async || {
            let found = self.api.instant(&format!("sort({query})"), None).await?;
            if found.iter().map(|(_, value)| value).eq(expected) { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await;
    }
}

/// Returns a write of `count` series `queue_length` with the value 1, whose help and exemplars have a text.
pub(crate) fn described_write(text: &str, count: usize, time_ms: i64) -> WriteRequest {
    let one = |id: usize| series("queue_length", &[("id", &id.to_string())], vec![(time_ms, 1.0)]);
    let mut write = request(&(0..count).map(one).collect::<Vec<_>>());
    for series in &mut write.timeseries {
        let labels = vec![Label { name: "trace_id".to_owned(), value: text.to_owned() }];
        series.exemplars.push(Exemplar { labels, value: 1.0, timestamp: time_ms });
    }
    let metric_family_name = "queue_length".to_owned();
    write.metadata.push(MetricMetadata {
        metric_family_name,
        help: text.to_owned(),
        ..MetricMetadata::default()
    });
    write
}

/// Writes the files of [`FLAGS`]. `norn` holds further keys of that section, `access` further keys or grants.
pub(crate) fn configure(dir: &Path, config: &str, norn: &str, access: &str) {
    let config = format!(
        "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\n{config}\nnorn: {{access_file: access.yml, {norn}}}\n"
    );
    fs::write(dir.join("norn.yml"), config).expect("a file");
    fs::write(dir.join("access.yml"), format!("{GRANTS}{access}\n")).expect("a file");
    let routes = "route: {receiver: nobody, group_by: [namespace]}\nreceivers: [{name: nobody}]\n";
    fs::write(dir.join("alertmanager.yml"), routes).expect("a file");
}

async fn start_standalone(dir: &Path) -> NornProcess {
    NornProcess::standalone(dir, free_ports(1), &FLAGS).await
}

async fn start_cluster(dir: &Path) -> LocalCluster {
    LocalCluster::start(dir, &FLAGS.map(str::to_owned)).await
}

#[test]
fn an_invalid_access_file_is_an_error_at_the_start() {
    let dir = tempfile::tempdir().expect("a directory");
    configure(dir.path(), "", "", "  - {user: ann, tenants: [a], may: [raed]}");
    let listen = format!("--web.listen-address=127.0.0.1:{}", free_ports(1));
    for role in ["standalone", "cluster"] {
        let refusal = NornProcess::refuses(dir.path(), &[role, &listen, FLAGS[0]]);
        assert!(refusal.code > Some(0) && !refusal.text.contains("ignores"), "{role}: {}", refusal.text);
        assert!(
            refusal.text.contains("access.yml") && refusal.text.contains("raed"),
            "{role}: {}",
            refusal.text
        );
    }
}
