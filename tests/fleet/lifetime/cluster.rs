//! The processes of the lifetime test, their configuration, and the ways to talk to them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ::model::encoding::escape_query;
use serde_json::{Value, json};

use super::model::labels;
use crate::harness::{BinaryRelease, NornProcess, ResultLabels, clock, free_ports, norn_command, now_ms};

pub(super) const INGESTERS: [&str; 3] = ["ingester-0", "ingester-1", "ingester-2"];
pub(super) const PROCESSES: [&str; 6] =
    ["ingester-0", "ingester-1", "ingester-2", "gateway", "compactor", "querier"];
/// A quarter of a window: no younger sample is late, and the border of a new label is this far ahead.
pub(super) const LATE_AFTER_MS: i64 = 5000;
const PORTS_OF_PROCESS: u16 = 3;
const LOOK_PAUSE: Duration = Duration::from_millis(400);

pub(super) struct LifetimeCluster {
    pub(super) dir: PathBuf,
    pub(super) labels: ResultLabels,
    pub(super) shards: usize,
    /// Keys of `norn.storage`.
    pub(super) storage: BTreeMap<&'static str, Value>,
    pub(super) has_tenants: bool,
    earlier_release: Option<PathBuf>,
    /// The processes that no longer run the earlier release.
    pub(super) upgraded: BTreeSet<&'static str>,
    first_port: u16,
    running: BTreeMap<&'static str, NornProcess>,
    client: reqwest::Client,
}

impl LifetimeCluster {
    pub(super) fn new(dir: &Path, earlier_release: Option<PathBuf>) -> Self {
        // The cluster may get an access file, which needs a key.
        fs::write(dir.join("cluster.key"), "0123456789abcdef").expect("a file");
        let grant = json!({"anonymous": true, "tenants": "all", "may": ["read", "write", "admin"]});
        fs::write(dir.join("access.yml"), json!({"label": "team", "grants": [grant]}).to_string())
            .expect("a file");
        let storage =
            [("block_duration", "20s"), ("downsample_5m_after", "10m"), ("log_shipping_interval", "2s")];
        Self {
            dir: dir.to_owned(),
            labels: labels(&[("cluster", "eu")]),
            shards: 2,
            storage: storage.map(|(key, value)| (key, json!(value))).into(),
            has_tenants: false,
            upgraded: if earlier_release.is_some() { BTreeSet::new() } else { PROCESSES.into() },
            earlier_release,
            first_port: free_ports(PORTS_OF_PROCESS * PROCESSES.len() as u16),
            running: BTreeMap::new(),
            client: reqwest::Client::builder()
                .no_proxy()
                .timeout(Duration::from_secs(60))
                .build()
                .expect("a client"),
        }
    }

    /// Returns a process's address for HTTP (0), gRPC (1) or OpenTelemetry (2).
    pub(super) fn address(&self, name: &str, kind: u16) -> String {
        let number = PROCESSES.iter().position(|known| *known == name).expect("a known process") as u16;
        format!("127.0.0.1:{}", self.first_port + number * PORTS_OF_PROCESS + kind)
    }

    /// Writes a line into `steps.log`.
    pub(super) fn note(&self, text: &str) {
        let mut file =
            File::options().create(true).append(true).open(self.dir.join("steps.log")).expect("a file");
        writeln!(file, "{} {text}", clock(now_ms())).expect("room on the disk");
    }

    fn configure(&self, name: &str) {
        let ingesters = INGESTERS.map(|name| json!({"name": name, "address": self.address(name, 1)}));
        let mut norn = json!({
            "cluster": {"name": "life", "shards": self.shards, "ingesters": ingesters, "key_file": "cluster.key"},
            "node": {
                "name": name,
                "http_listen_address": self.address(name, 0),
                "grpc_listen_address": self.address(name, 1),
                "otlp_listen_address": self.address(name, 2),
            },
            "storage": self.storage,
            "objstore": {"type": "FILESYSTEM", "config": {"directory": self.dir.join("bucket")}},
        });
        norn["storage"]["path"] = json!(name);
        if self.has_tenants {
            norn["access_file"] = json!("access.yml");
        }
        let config = json!({"global": {"external_labels": self.labels}, "norn": norn});
        let written = self.dir.join("new.yml");
        fs::write(&written, config.to_string()).expect("a file");
        fs::rename(written, self.dir.join(format!("{name}.yml"))).expect("a file");
    }

    /// Starts processes without waiting for them.
    pub(super) fn launch(&mut self, names: &[&'static str]) {
        for name in names {
            self.configure(name);
            let role = name.split('-').next().unwrap_or(name);
            let mut arguments = vec![role.to_owned(), format!("--config.file={name}.yml")];
            arguments.extend((role == "querier").then(|| "--web.enable-admin-api".to_owned()));
            let earlier = self.earlier_release.as_deref().filter(|_| !self.upgraded.contains(name));
            let release = earlier.map_or(BinaryRelease::Today, BinaryRelease::Earlier);
            let process =
                NornProcess::start_release(release, &self.dir, name, &self.address(name, 0), &arguments);
            self.running.insert(name, process);
        }
    }

    pub(super) async fn wait_until_ready(&mut self) {
        for process in self.running.values_mut() {
            process.ready().await;
        }
    }

    pub(super) async fn start(&mut self, names: &[&'static str]) {
        self.launch(names);
        self.wait_until_ready().await;
    }

    pub(super) fn kill(&mut self, names: &[&'static str]) {
        for name in names {
            self.running.remove(name).expect("it runs").kill();
        }
    }

    /// Stops and starts one process after the other.
    pub(super) async fn restart(&mut self, names: &[&'static str]) {
        for name in names {
            let mut process = self.running.remove(name).expect("it runs");
            process.stop().await;
            self.start(&[name]).await;
        }
    }

    pub(super) fn reload(&self) {
        for (name, process) in &self.running {
            self.configure(name);
            process.signal("HUP");
        }
    }

    /// Removes files and directories, where they exist.
    pub(super) fn wipe(&self, names: &[impl AsRef<Path>]) {
        for path in names.iter().map(|name| self.dir.join(name)).filter(|path| path.exists()) {
            fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path)).expect("it can be removed");
        }
    }

    /// Runs a command of `norn`, in which `CLUSTER` stands for the ingesters' addresses. Returns whether it succeeded, and its output.
    pub(super) fn tool(&self, words: &[&str]) -> (bool, String) {
        let mut command = norn_command();
        for word in words {
            match *word {
                "CLUSTER" => command
                    .args(INGESTERS.map(|name| format!("--cluster.address={}", self.address(name, 1))))
                    .arg(format!("--cluster.key-file={}", self.dir.join("cluster.key").display())),
                word => command.arg(word),
            };
        }
        let output = command.current_dir(&self.dir).output().expect("it starts");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        self.note(&format!("norn {}\n{text}", words.join(" ")));
        (output.status.success(), text)
    }

    /// Sends a write as senders do: to one process after the other, from the `first` on, until the response is final.
    pub(super) async fn send(
        &self,
        first: usize,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> (u16, String) {
        let takes_writes = |name: &&&str| name.starts_with("ingester") || **name == "querier";
        let mut names = self.running.keys().filter(takes_writes).cycle().skip(first);
        until("an answer to a write", async || {
            let mut request = self.client.post(self.url(names.next().expect("some run"), path, &[]));
            for (name, value) in headers {
                request = request.header(*name, *value);
            }
            let (status, text) = respond(request.body(body.to_vec())).await?;
            if status < 500 { Ok((status, text)) } else { Err(text) }
        })
        .await
    }

    /// Returns the `data` of a path of the querier's API, for a tenant or for all. An error or a warning is asked again.
    pub(super) async fn api(&self, path: &str, team: Option<&str>, parameters: &[(&str, &str)]) -> Value {
        until(&format!("an answer to {path} {parameters:?}"), async || {
            let mut request = self.client.get(self.url("querier", &format!("/api/v1/{path}"), parameters));
            if let Some(team) = team {
                request = request.header("X-Scope-OrgID", team);
            }
            let (status, text) = respond(request).await?;
            let mut json: Value = serde_json::from_str(&text).unwrap_or_default();
            if status == 200 && json.get("warnings").is_none() { Ok(json["data"].take()) } else { Err(text) }
        })
        .await
    }

    /// Posts to a path of the admin API until that succeeds.
    pub(super) async fn admin(&self, path: &str, parameters: &[(&str, &str)]) {
        let url = self.url("querier", &format!("/api/v1/admin/tsdb/{path}"), parameters);
        until(path, async || {
            let (status, text) = respond(self.client.post(&url)).await?;
            if status == 204 { Ok(()) } else { Err(text) }
        })
        .await;
    }

    /// Returns the samples of a metric with one label at all ingesters: the ingester, the label's value, and the value.
    pub(super) async fn gauges(&self, metric: &str) -> Result<Vec<(&'static str, String, f64)>, String> {
        let mut found = Vec::new();
        for name in INGESTERS {
            let (_, text) = respond(self.client.get(self.url(name, "/metrics", &[]))).await?;
            for line in text.lines().filter(|line| line.starts_with(&format!("{metric}{{"))) {
                let label = line.split('"').nth(1).unwrap_or_default().to_owned();
                let value = line.rsplit(' ').next().and_then(|value| value.parse().ok());
                found.push((name, label, value.ok_or_else(|| line.to_owned())?));
            }
        }
        Ok(found)
    }

    fn url(&self, name: &str, path: &str, parameters: &[(&str, &str)]) -> String {
        let pairs: Vec<String> =
            parameters.iter().map(|(name, value)| format!("{name}={}", escape_query(value))).collect();
        format!("http://{}{path}?{}", self.address(name, 0), pairs.join("&"))
    }
}

async fn respond(request: reqwest::RequestBuilder) -> Result<(u16, String), String> {
    let response = request.send().await.map_err(|error| format!("{error:?}"))?;
    let status = response.status().as_u16();
    Ok((status, response.text().await.map_err(|error| format!("{error:?}"))?))
}

/// Formats a time for the API.
pub(super) fn seconds(time_ms: i64) -> String {
    format!("{}.{:03}", time_ms / 1000, time_ms % 1000)
}

/// Like [`crate::harness::until`], for looks that cost more: several seeds share the machine.
pub(super) async fn until<T>(what: &str, mut look: impl AsyncFnMut() -> Result<T, String>) -> T {
    crate::harness::until(what, async || {
        let found = look().await;
        if found.is_err() {
            tokio::time::sleep(LOOK_PAUSE).await;
        }
        found
    })
    .await
}
