//! The files and command lines of all processes. Files are written as JSON, which is YAML too.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tests::pki::TestAuthority;

use crate::fault::{BUCKET, PROMETHEUS_PAIR, ROLES, Site};
use crate::harness::{CACHE_ALL_GRAPHS, free_ports};
use crate::starts::GLOBAL_SUM;

/// The Prometheus that gives the reference answers at the end.
pub(crate) const REFERENCE: &str = "reference";
/// Queries that a querier runs at once. Fewer than by default, so that few panels fill them.
pub(crate) const QUERY_PERMITS: usize = 4;
/// How often leaders ship their logs.
pub(crate) const SHIPPING_INTERVAL_MS: i64 = 10_000;
/// So short that no windows are merged. Else at some times of day all history is in the newest block, which any retention keeps.
pub(crate) const RETENTION: &str = "3d";
const BUCKET_USER: &str = "fleet";
const BUCKET_PASSWORD: &str = "fleet-test-password";

pub(crate) struct Programs {
    pub(crate) norn: PathBuf,
    pub(crate) minio: PathBuf,
    pub(crate) prometheus: PathBuf,
    /// The directory into which Debian's package was unpacked.
    pub(crate) alertmanager: PathBuf,
}

/// Where a process listens.
pub(crate) struct Listeners {
    pub(crate) http: String,
    pub(crate) grpc: String,
    /// A querier's port for the other cluster, or an ingester's for OTLP.
    pub(crate) external: String,
}

/// The addresses of the test's own servers, as one cluster uses them.
pub(crate) struct SiteAddresses {
    pub(crate) bucket: String,
    pub(crate) remote_queriers: Vec<String>,
    /// By querier: the addresses at which it first contacts the ingesters.
    pub(crate) first_ingesters: BTreeMap<String, Vec<String>>,
    pub(crate) receivers: String,
    pub(crate) target: String,
    pub(crate) write: String,
}

/// Writes the files of processes, and makes their commands.
pub(crate) struct Configuration<'a> {
    pub(crate) dir: &'a Path,
    pub(crate) programs: &'a Programs,
    pub(crate) listeners: &'a BTreeMap<String, Listeners>,
}

/// Reserves ports for every process, by its name.
pub(crate) fn listeners() -> BTreeMap<String, Listeners> {
    let mut names: Vec<String> =
        [BUCKET, REFERENCE].into_iter().chain(PROMETHEUS_PAIR).map(str::to_owned).collect();
    names.extend(Site::BOTH.iter().flat_map(|site| ROLES.iter().flat_map(|role| site.processes(role))));
    let first = free_ports(3 * names.len() as u16);
    let listeners = (first..).step_by(3).map(|port| {
        let [http, grpc, external] = [port, port + 1, port + 2].map(|port| format!("127.0.0.1:{port}"));
        Listeners { http, grpc, external }
    });
    names.into_iter().zip(listeners).collect()
}

impl Configuration<'_> {
    /// Returns the command of every process, by its name. They run in the test's directory.
    pub(crate) fn commands(&self, addresses: [&SiteAddresses; 2]) -> BTreeMap<String, Command> {
        let mut commands = BTreeMap::from([(
            BUCKET.to_owned(),
            minio(&self.programs.minio, self.dir, &self.listeners[BUCKET].http),
        )]);
        let reference = json!({"storage": {"tsdb": {"out_of_order_time_window": "1w"}}});
        let mut reference = self.prometheus(REFERENCE, &reference);
        reference.arg("--web.enable-remote-write-receiver");
        commands.insert(REFERENCE.to_owned(), reference);
        for name in PROMETHEUS_PAIR {
            commands.insert(name.to_owned(), self.prometheus(name, &replica_file(name, addresses)));
        }
        let authority = TestAuthority::default();
        for (site, addresses) in Site::BOTH.into_iter().zip(addresses) {
            let dir = self.dir.join(site.name());
            fs::create_dir_all(&dir).expect("a directory");
            authority.write(&dir.join("ca.pem"));
            self.write(&format!("{site}/rules.yml"), &rule_file());
            self.write(&format!("{site}/alertmanager.yml"), &alertmanager_file(&addresses.receivers));
            self.write(&format!("{site}/bucket.yml"), &bucket_file(site, &addresses.bucket));
            for role in ROLES {
                authority.issue(&dir, role, &[&format!("{site}.norn"), &format!("{role}.{site}.norn")]);
                for name in site.processes(role) {
                    let command = if site.runs_norn_as(role) {
                        self.norn(site, role, &name, addresses)
                    } else {
                        self.alertmanager(site, &name)
                    };
                    commands.insert(name, command);
                }
            }
        }
        commands
    }

    fn prometheus(&self, name: &str, file: &Value) -> Command {
        self.write(&format!("{name}.yml"), file);
        let mut command = Command::new(&self.programs.prometheus);
        command.args([
            format!("--config.file={name}.yml"),
            format!("--storage.tsdb.path={name}"),
            format!("--web.listen-address={}", self.listeners[name].http),
        ]);
        command
    }

    fn alertmanager(&self, site: Site, name: &str) -> Command {
        // Debian's build reads its templates from /usr/share, so it gets a mount namespace of its own.
        let start =
            r#"mount --bind "$0/usr/share" /usr/share && exec "$0/usr/bin/prometheus-alertmanager" "$@""#;
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c", start]).arg(&self.programs.alertmanager);
        command.args([
            format!("--config.file={site}/alertmanager.yml"),
            format!("--storage.path={name}"),
            format!("--web.listen-address={}", self.listeners[name].http),
            "--cluster.listen-address=".to_owned(),
        ]);
        command
    }

    fn norn(&self, site: Site, role: &str, name: &str, addresses: &SiteAddresses) -> Command {
        let mut file = json!({
            "global": {"external_labels": {"cluster": site.name()}, "evaluation_interval": "5s"},
            "rule_files": ["rules.yml"],
            "norn": self.norn_section(site, role, name, addresses),
        });
        if !site.runs_norn_as("alertmanager") {
            let address = &self.listeners[&site.processes("alertmanager")[0]].http;
            file["alerting"] = json!({"alertmanagers": [{"static_configs": [{"targets": [address]}]}]});
        }
        self.write(&format!("{name}.yml"), &file);
        let mut command = Command::new(&self.programs.norn);
        command.arg(role).arg(format!("--config.file={}/{name}.yml", self.dir.display()));
        command.arg(format!("--query.max-concurrency={QUERY_PERMITS}"));
        command.arg(CACHE_ALL_GRAPHS);
        command.args(["--web.enable-lifecycle", "--web.enable-admin-api"]);
        command
    }

    fn norn_section(&self, site: Site, role: &str, name: &str, addresses: &SiteAddresses) -> Value {
        let node_name = |name: &str| name.replace('/', "-");
        let ingester = |name: &String| json!({"name": node_name(name), "address": self.listeners[name].grpc});
        let ingesters: Vec<Value> = site.processes("ingester").iter().map(ingester).collect();
        let Listeners { http, grpc, external } = &self.listeners[name];
        let mut tls = json!({"cert_file": format!("{role}.pem"), "key_file": format!("{role}.key"), "ca_file": "ca.pem"});
        let mut section = json!({
            "cluster": {"name": site.name(), "shards": 2, "ingesters": ingesters, "tls": tls},
            "node": {"name": node_name(name), "http_listen_address": http, "grpc_listen_address": grpc},
            "storage": {"path": self.dir.join(name)},
            "objstore": bucket_file(site, &addresses.bucket),
        });
        match role {
            "ingester" => {
                section["node"]["otlp_listen_address"] = json!(external);
                section["storage"]["log_shipping_interval"] = json!(format!("{SHIPPING_INTERVAL_MS}ms"));
            }
            "compactor" => section["storage"]["retention_time"] = json!(RETENTION),
            // Too small for any block, so that every panel over history needs the bucket.
            "gateway" => section["gateway"] = json!({"cache_size": "1B", "cache_memory": "1B"}),
            "alertmanager" => section["alertmanager"] = json!({"config_file": "alertmanager.yml"}),
            "querier" => {
                for (index, address) in addresses.first_ingesters[name].iter().enumerate() {
                    section["cluster"]["ingesters"][index]["address"] = json!(address);
                }
                let other = site.other();
                tls["server_name"] = json!(format!("querier.{other}.norn"));
                section["global"] = json!({
                    "listen_address": external,
                    "tls": {"cert_file": "querier.pem", "key_file": "querier.key", "client_ca_file": "ca.pem"},
                    "clusters": [{"name": other.name(), "addresses": addresses.remote_queriers, "tls": tls}],
                });
            }
            _ => {}
        }
        section
    }

    fn write(&self, name: &str, content: &Value) {
        fs::write(self.dir.join(name), format!("{content:#}\n")).expect("a file");
    }
}

/// Creates the buckets of both clusters, and returns the command of their server.
pub(crate) fn minio(program: &Path, dir: &Path, address: &str) -> Command {
    for site in Site::BOTH {
        fs::create_dir_all(dir.join(format!("{BUCKET}/norn-{site}"))).expect("a directory");
    }
    let mut command = Command::new(program);
    command.args(["server", BUCKET, "--certs-dir=bucket-certs", "--address", address]);
    command.envs([
        ("MINIO_ROOT_USER", BUCKET_USER),
        ("MINIO_ROOT_PASSWORD", BUCKET_PASSWORD),
        ("MINIO_BROWSER", "off"),
        ("MINIO_UPDATE", "off"),
    ]);
    command
}

pub(crate) fn bucket_file(site: Site, endpoint: &str) -> Value {
    json!({"type": "S3", "config": {
        "bucket": format!("norn-{site}"), "endpoint": endpoint, "region": "us-east-1",
        "insecure": true, "access_key": BUCKET_USER, "secret_key": BUCKET_PASSWORD,
    }})
}

/// One pair serves both clusters, with a job and a queue for each.
fn replica_file(name: &str, addresses: [&SiteAddresses; 2]) -> Value {
    let mut jobs = Vec::new();
    let mut queues = Vec::new();
    for (site, addresses) in Site::BOTH.map(Site::name).into_iter().zip(addresses) {
        let targets = json!([{"targets": [addresses.target]}]);
        jobs.push(json!({"job_name": site, "metrics_path": format!("/{name}"), "static_configs": targets}));
        queues.push(json!({
            "url": format!("http://{}/api/v1/write", addresses.write),
            "write_relabel_configs": [
                {"source_labels": ["job", "__name__"], "regex": format!("{site};fleet_.*"), "action": "keep"},
                {"target_label": "cluster", "replacement": site},
            ],
            // After an outage, rules should be back before the samples are: that is when alerts resolve falsely.
            "queue_config": {"batch_send_deadline": "1s", "min_backoff": "500ms", "max_backoff": "30s", "max_shards": 1},
            "metadata_config": {"send": false},
        }));
    }
    json!({
        "global": {"scrape_interval": "3s", "external_labels": {"__replica__": name}},
        "scrape_configs": jobs,
        "remote_write": queues,
    })
}

/// No rule names a cluster. Most have a group of their own, so that both rulers get some.
fn rule_file() -> Value {
    let mut rules = vec![
        json!({"alert": "Watchdog", "expr": "vector(1)"}),
        json!({"alert": "SteadyErrors", "expr": "rate(fleet_errors_total[2m]) > 0"}),
        json!({"alert": "Probe", "expr": "fleet_probe"}),
        json!({"alert": "Crowd", "expr": "last_over_time(fleet_crowd[20s])"}),
        json!({"record": "fleet:weight", "expr": "sum(fleet_weight)"}),
    ];
    // As with Sloth, several groups of both clusters record one name, and others alert on it.
    for id in crate::target::STEADY_IDS {
        let errors = format!("sum(rate(fleet_errors_total{{id='{id}'}}[2m]))");
        rules.push(json!({"record": "slo:errors", "expr": errors, "labels": {"id": id}}));
        let labels = json!({"job": "{{ $externalLabels.cluster }}"});
        rules.push(
            json!({"alert": "BudgetBurn", "expr": format!("slo:errors{{id='{id}'}} > 0"), "labels": labels}),
        );
    }
    let group = |(index, rule)| json!({"name": format!("group-{index}"), "rules": [rule]});
    let mut groups: Vec<Value> = rules.into_iter().enumerate().map(group).collect();
    groups.push(global_group());
    json!({"groups": groups})
}

/// Returns rules whose results change if a cluster is silently left out.
fn global_group() -> Value {
    let labels = json!({"job": "{{ $externalLabels.cluster }}"});
    json!({"name": "global", "scope": "all", "rules": [
        {"alert": "BothClusters", "expr": format!("{GLOBAL_SUM} == {}", Site::total_weight()), "labels": labels},
        {"record": "fleet:total_weight", "expr": GLOBAL_SUM},
        // Without any result while the other cluster is away, the group would raise the alarm of an outage here.
        {"record": "fleet:one", "expr": "vector(1)"},
    ]})
}

fn alertmanager_file(receivers: &str) -> Value {
    json!({
        "route": {
            "receiver": "chat", "group_by": ["..."], "group_wait": "1s",
            "routes": [
                {"matchers": ["alertname=Watchdog"], "receiver": "pager", "group_interval": "5s", "repeat_interval": "5s"},
                {"matchers": ["alertname!=Crowd"], "receiver": "pager", "group_interval": "5s"},
            ],
        },
        "receivers": [
            {"name": "chat", "webhook_configs": [{"url": format!("http://{receivers}/chat"), "send_resolved": false}]},
            {"name": "pager", "webhook_configs": [{"url": format!("http://{receivers}/pager")}]},
        ],
    })
}
