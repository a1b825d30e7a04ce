//! What a local cluster consists of: a pure function of the flags and the data directory.
//!
//! Ports are fixed by `--cluster.base-port`: two per process in the order of the table, then one more per ingester. So a
//! process restarted by hand has the same addresses.

mod clusters;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use cluster::MemberRole;
use model::time::format_duration_ms;

use crate::cli::{ClusterFlags, is_foreign_flag};
use crate::fault::FatalError;
use crate::features::FeatureFlags;
use crate::launcher::doors::WebAccess;
use crate::memory;
use crate::settings::launcher_jobs::JOB;

/// The directory under the data directory that holds all of a local cluster's processes.
pub(crate) const DIRECTORY: &str = "cluster";
/// The directory under [`DIRECTORY`] that is the object store: not the one of `norn standalone`, which is another cluster.
const OBJECTS: &str = "objects";
/// The file under [`DIRECTORY`] with the cluster key.
pub(crate) const KEY: &str = "key";
/// The name under which the local cluster is founded.
const CLUSTER_NAME: &str = "local";
/// One shard per ingester: fewer, larger groups are cheaper than many small ones.
const SHARDS: u32 = 3;
/// The processes of every local cluster, in the order of the table. Ingesters come first: the others call them.
const PROCESSES: [(MemberRole, &str); 9] = [
    (MemberRole::Ingester, "ingester-0"),
    (MemberRole::Ingester, "ingester-1"),
    (MemberRole::Ingester, "ingester-2"),
    (MemberRole::Scraper, "scraper-0"),
    (MemberRole::Scraper, "scraper-1"),
    (MemberRole::Querier, "querier"),
    (MemberRole::Gateway, "gateway"),
    (MemberRole::Compactor, "compactor"),
    (MemberRole::Ruler, "ruler"),
];

/// Process of a local cluster.
#[derive(Clone, Debug)]
pub(crate) struct PlannedProcess {
    /// `None` for a cluster of one process.
    pub(crate) role: Option<MemberRole>,
    pub(crate) name: String,
    /// `None` for roles without gRPC services.
    pub(crate) grpc_address: Option<String>,
    pub(crate) http_address: String,
    /// The address on which an ingester accepts OpenTelemetry metrics.
    pub(crate) otlp_address: Option<String>,
    /// The prefix of its HTTP routes; empty except for the querier.
    pub(crate) route_prefix: String,
    pub(crate) directory: PathBuf,
    pub(crate) log: PathBuf,
    /// Everything after the executable's name.
    pub(crate) arguments: Vec<String>,
}

/// All processes and files.
#[derive(Debug)]
pub(crate) struct ClusterPlan {
    pub(crate) nodes: Vec<PlannedProcess>,
    /// The URL for users.
    pub(crate) url: String,
    sections: BTreeMap<PathBuf, String>,
}

impl ClusterPlan {
    /// Plans a local cluster under `data_dir`, an absolute path.
    ///
    /// # Errors
    /// When the ports or the path of a given file are invalid.
    pub(crate) fn new(
        flags: &ClusterFlags,
        data_dir: &Path,
        doors: Option<&WebAccess>,
    ) -> Result<Self, FatalError> {
        // An Alertmanager runs only if a configuration file for it is given.
        let alertmanager = flags.process.alerts.alertmanager_file.as_deref().map(absolute).transpose()?;
        let last_process = alertmanager.is_some().then_some((MemberRole::Alertmanager, "alertmanager"));
        let processes: Vec<_> = PROCESSES.into_iter().chain(last_process).collect();
        let ports =
            2 * processes.len() + processes.iter().filter(|(role, _)| *role == MemberRole::Ingester).count();
        let last = usize::from(flags.base_port) + ports;
        if last > usize::from(u16::MAX) {
            let highest = usize::from(u16::MAX) - ports;
            return Err(FatalError::usage(format!(
                "--cluster.base-port {} is too high: at most {highest}",
                flags.base_port
            )));
        }
        let directory = data_dir.join(DIRECTORY);
        let own_config = directory.join("prometheus.yml");
        let prometheus = match &flags.config_file {
            Some(file) => absolute(file)?,
            None => own_config.clone(),
        };
        let mut nodes: Vec<PlannedProcess> = (0u16..)
            .zip(processes)
            .map(|(index, process)| {
                node(flags, &directory, &prometheus, flags.base_port + 2 * index, process)
            })
            .collect();
        let after_others = flags.base_port + 2 * nodes.len() as u16;
        for (port, ingester) in
            (after_others..).zip(nodes.iter_mut().filter(|node| node.role == Some(MemberRole::Ingester)))
        {
            ingester.otlp_address = Some(format!("127.0.0.1:{port}"));
        }
        let objstore = objstore(flags, &directory)?;
        let mut sections: BTreeMap<PathBuf, String> = nodes
            .iter()
            .map(|node| (node.directory.join("norn.yml"), section(flags, node, &nodes, &objstore)))
            .collect();
        if flags.config_file.is_none() {
            sections.insert(own_config, scrape_itself(&nodes, doors));
        } else {
            let jobs = directory.join("jobs.yml");
            sections.insert(jobs.clone(), scrape_itself(&nodes, doors));
            // Queriers show what is scraped.
            let shown = nodes
                .iter_mut()
                .filter(|node| matches!(node.role, Some(MemberRole::Scraper | MemberRole::Querier)));
            shown.for_each(|node| node.arguments.push(format!("--launcher.jobs={}", jobs.display())));
        }
        for node in nodes.iter_mut() {
            node.arguments.extend(doors.map(|doors| doors.arguments(node.role)).unwrap_or_default());
        }
        sections.extend(doors.map(|doors| (doors.client_file(), doors.client_config())));
        let querier = nodes.iter().find(|node| node.role == Some(MemberRole::Querier)).expect("there is one");
        let address = crate::listen::reachable(&querier.http_address);
        let url = format!("{}://{address}{}", scheme(doors), querier.route_prefix);
        if let (Some(file), Some(node)) = (alertmanager, nodes.last_mut()) {
            node.arguments.push(format!("--alertmanager.config-file={}", file.display()));
            if flags.process.web.external_url.is_none() {
                node.arguments
                    .extend([format!("--web.external-url={url}"), "--web.route-prefix=/".to_owned()]);
            }
        }
        Ok(Self { url, nodes, sections })
    }

    /// Returns the files to write, with their text.
    pub(crate) fn files(&self) -> impl Iterator<Item = (PathBuf, &str)> {
        self.sections.iter().map(|(path, text)| (path.clone(), text.as_str()))
    }

    /// Returns every address that a process will listen on, with the flag that moves it.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = (&str, &'static str)> {
        self.nodes.iter().flat_map(|node| {
            let setting = if node.role == Some(MemberRole::Querier) {
                "--web.listen-address"
            } else {
                "--cluster.base-port"
            };
            let others = [&node.grpc_address, &node.otlp_address].into_iter().flatten();
            let others = others.map(|address| (address.as_str(), "--cluster.base-port"));
            others.chain([(node.http_address.as_str(), setting)])
        })
    }

    /// Returns the command that starts a node by hand, as a shell takes it.
    pub(crate) fn command_line(&self, executable: &str, name: &str) -> Option<String> {
        let node = self.nodes.iter().find(|node| node.name == name)?;
        let words = std::iter::once(executable).chain(node.arguments.iter().map(String::as_str));
        Some(words.map(shell_word).collect::<Vec<_>>().join(" "))
    }

    /// Returns the names of all processes.
    pub(crate) fn names(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.name.clone()).collect()
    }

    /// Returns the names to stop, stage by stage: processes that use the ingesters stop before them.
    pub(crate) fn stop_stages(&self) -> [Vec<String>; 3] {
        let of = |roles: &[MemberRole]| {
            // A process that is a whole cluster stops with the ingesters.
            let role = |node: &PlannedProcess| node.role.unwrap_or(MemberRole::Ingester);
            let nodes = self.nodes.iter().filter(|node| roles.contains(&role(node)));
            nodes.map(|node| node.name.clone()).collect()
        };
        [
            of(&[MemberRole::Scraper, MemberRole::Ruler, MemberRole::Compactor, MemberRole::Alertmanager]),
            of(&[MemberRole::Querier, MemberRole::Gateway]),
            of(&[MemberRole::Ingester]),
        ]
    }
}

fn node(
    flags: &ClusterFlags,
    directory: &Path,
    prometheus: &Path,
    port: u16,
    (role, name): (MemberRole, &str),
) -> PlannedProcess {
    let directory = directory.join(name);
    let has_grpc = !matches!(role, MemberRole::Compactor | MemberRole::Alertmanager);
    let mut arguments = vec![
        format!("--config.file={}", directory.join("norn.yml").display()),
        format!("--config.prometheus-file={}", prometheus.display()),
        format!("--log.level={}", flags.process.logs.level.as_str()),
        format!("--log.format={}", flags.process.logs.format.as_str()),
    ];
    // With the generated file, ingesters would ask the cluster to drop its external labels.
    if role == MemberRole::Ingester && flags.config_file.is_none() {
        arguments.retain(|argument| !argument.starts_with("--config.prometheus-file="));
    }
    arguments.extend(flags.process.query.arguments());
    arguments.extend(flags.process.alerts.arguments());
    arguments.extend(FeatureFlags::new(&flags.process.features).flag());
    arguments.extend(flags.process.admin_api.then(|| "--web.enable-admin-api".to_owned()));
    // Scrapers and rulers follow the file, ingesters its limits, and queriers show it; Alertmanagers have one of their own.
    if !matches!(role, MemberRole::Gateway | MemberRole::Compactor) {
        arguments.extend(flags.process.reload.arguments(&flags.process.features));
    }
    let web = match role {
        MemberRole::Querier => flags.process.web.clone(),
        // Alerts link to the querier.
        MemberRole::Ruler | MemberRole::Alertmanager => flags.process.web.for_links(),
        _ => flags.process.web.for_all_roles(),
    };
    arguments.extend(web.arguments());
    arguments.retain(|argument| {
        let flag = argument.trim_start_matches('-').split('=').next().unwrap_or_default();
        !is_foreign_flag(role.as_str(), flag)
    });
    arguments.insert(0, role.to_string());
    PlannedProcess {
        role: Some(role),
        route_prefix: web.paths().route_prefix().to_owned(),
        name: name.to_owned(),
        grpc_address: has_grpc.then(|| format!("127.0.0.1:{port}")),
        otlp_address: None,
        http_address: match role {
            MemberRole::Querier => flags.listen_address.clone(),
            _ => format!("127.0.0.1:{}", port + 1),
        },
        log: directory.join("norn.log"),
        directory,
        arguments,
    }
}

/// Writes the section `norn` of one node's configuration.
fn section(flags: &ClusterFlags, node: &PlannedProcess, nodes: &[PlannedProcess], objstore: &str) -> String {
    let mut text =
        format!("# Written by norn cluster at every start.\nnorn:\n  cluster:\n    name: {CLUSTER_NAME}\n");
    let key = flags.key_file.clone().unwrap_or_else(|| node.directory.with_file_name(KEY));
    let _ = writeln!(text, "    key_file: {}", quoted(&key.display().to_string()));
    let _ = writeln!(text, "    shards: {SHARDS}\n    ingesters:");
    for ingester in nodes.iter().filter(|node| node.role == Some(MemberRole::Ingester)) {
        let address = ingester.grpc_address.as_deref().unwrap_or_default();
        let _ = writeln!(text, "      - {{name: {}, address: {}}}", ingester.name, quoted(address));
    }
    let _ = writeln!(text, "  node:\n    name: {}\n    zone: {}", node.name, node.name);
    if let Some(address) = &node.grpc_address {
        let _ = writeln!(text, "    grpc_listen_address: {}", quoted(address));
    }
    if let Some(address) = &node.otlp_address {
        let _ = writeln!(text, "    otlp_listen_address: {}", quoted(address));
    }
    let _ = writeln!(text, "    http_listen_address: {}", quoted(&node.http_address));
    let _ = writeln!(
        text,
        "  storage:\n    path: {}",
        quoted(&node.directory.join("data").display().to_string())
    );
    if node.role == Some(MemberRole::Ingester) {
        let ingesters = nodes.iter().filter(|node| node.role == Some(MemberRole::Ingester)).count() as u64;
        let _ = writeln!(text, "    heads_memory: {}B", memory::for_heads_bytes() / ingesters);
    }
    if flags.storage.bucket.is_read_only {
        let _ = writeln!(text, "    read_only_bucket: true");
    }
    let retention = &flags.storage.retention;
    if let Some(bytes) = retention.size_bytes {
        let _ = writeln!(text, "    retention_size: {bytes}B");
    }
    for (key, value) in [
        ("block_duration", flags.storage.block_duration),
        ("log_shipping_interval", flags.storage.bucket.log_shipping_interval),
        ("retention_time", retention.time),
        ("retention_5m", retention.five_minutes),
        ("retention_1h", retention.hour),
        ("undo_window", retention.undo_window),
        ("scrub_interval", retention.scrub_interval),
        ("downsample_5m_after", flags.storage.downsampling.five_minutes_after),
        ("downsample_1h_after", flags.storage.downsampling.hour_after),
    ] {
        if let Some(value) = value {
            let _ = writeln!(text, "    {key}: {}", format_duration_ms(value.as_millis() as u64));
        }
    }
    text + objstore
}

fn objstore(flags: &ClusterFlags, directory: &Path) -> Result<String, FatalError> {
    Ok(match &flags.storage.objstore_file {
        Some(file) => format!("  objstore_file: {}\n", quoted(&absolute(file)?.display().to_string())),
        None => {
            let directory = quoted(&directory.join(OBJECTS).display().to_string());
            format!("  objstore:\n    type: FILESYSTEM\n    config:\n      directory: {directory}\n")
        }
    })
}

/// Writes a configuration that scrapes every process of the cluster, whatever other jobs there are.
fn scrape_itself(nodes: &[PlannedProcess], doors: Option<&WebAccess>) -> String {
    let mut text = format!(
        "# Written by norn cluster at every start.\nscrape_configs:\n  - job_name: {JOB}\n    scrape_interval: 15s\n    \
         scrape_timeout: 10s\n"
    );
    let _ = writeln!(text, "    scheme: {}", scheme(doors));
    for line in doors.map(WebAccess::client_config).unwrap_or_default().lines() {
        let _ = writeln!(text, "    {line}");
    }
    text.push_str("    static_configs:\n");
    for node in nodes {
        let address = quoted(&crate::listen::reachable(&node.http_address));
        let path = quoted(&format!("{}/metrics", node.route_prefix));
        let _ = writeln!(text, "      - {{targets: [{address}], labels: {{__metrics_path__: {path}}}}}");
    }
    text
}

fn scheme(doors: Option<&WebAccess>) -> &'static str {
    if doors.is_some_and(|doors| doors.has_tls) { "https" } else { "http" }
}

/// Quotes a word for a shell, when it needs to be.
pub(super) fn shell_word(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_=./:,".contains(c);
    if word.chars().all(plain) { word.to_owned() } else { format!("'{}'", word.replace('\'', "'\\''")) }
}

/// Writes a YAML scalar in double quotes.
pub(super) fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

pub(super) fn absolute(file: &Path) -> Result<PathBuf, FatalError> {
    file.canonicalize().map_err(|error| FatalError::usage(format!("cannot read {}: {error}", file.display())))
}

#[cfg(test)]
mod tests {
    use config::ValueSources;
    use config::objstore::ObjstoreSource;

    use super::*;
    use crate::cli;

    fn plan(arguments: &str) -> Result<ClusterPlan, FatalError> {
        let flags: ClusterFlags = cli::parse(arguments);
        let directory = Path::new("/x/my data");
        let doors = flags.process.web.access.web_config_file().map(|file| WebAccess {
            web_config: Some(file.to_owned()),
            directory: directory.join(DIRECTORY),
            has_tls: true,
        });
        ClusterPlan::new(&flags, directory, doors.as_ref())
    }

    #[test]
    fn processes_reach_one_another_behind_closed_doors() {
        let plan = plan("norn cluster --web.config.file=/web.yml").expect("a plan");
        assert!(plan.url.starts_with("https://"), "{}", plan.url);
        for node in &plan.nodes {
            assert!(node.arguments.contains(&"--web.config.file=/web.yml".to_owned()), "{}", node.name);
            let asks = node.arguments.iter().any(|flag| flag.starts_with("--http.config.file="));
            assert_eq!(asks, node.role == Some(MemberRole::Querier), "{}", node.name);
        }
        let files: BTreeMap<PathBuf, &str> = plan.files().collect();
        let sources = ValueSources { base_dir: Path::new("/"), variable: &|_| None };
        let scrape = files[Path::new("/x/my data/cluster/prometheus.yml")];
        let job =
            discovery::Config::parse(scrape, sources).expect("a valid file").scrape_configs.swap_remove(0);
        let client = files[Path::new("/x/my data/cluster/http-client.yml")];
        let client = config::parse_http_client(client, sources).expect("a valid file");
        assert_eq!(job.http, client);
        assert!(client.tls.accepts_any && client.authentication.is_some());
    }

    #[test]
    fn every_file_is_a_valid_configuration() {
        let plan = plan("norn cluster --storage.block-duration=90s --enable-feature=a").expect("a plan");
        let sources = ValueSources { base_dir: Path::new("/"), variable: &|_| None };
        let parsed: BTreeMap<PathBuf, discovery::Config> = plan
            .files()
            .map(|(path, text)| {
                (
                    path,
                    discovery::Config::parse(text, sources).unwrap_or_else(|error| panic!("{error}\n{text}")),
                )
            })
            .collect();
        assert_eq!(parsed.len(), PROCESSES.len() + 1);
        let jobs = &parsed[Path::new("/x/my data/cluster/prometheus.yml")].scrape_configs;
        assert_eq!(jobs.len(), 1);
        assert_eq!(jobs[0].job_name, "norn");
        let norn = &parsed[Path::new("/x/my data/cluster/ingester-1/norn.yml")].norn;
        assert_eq!(norn.node.name.as_deref(), Some("ingester-1"));
        assert_eq!(norn.node.grpc_listen_address.as_deref(), Some("127.0.0.1:19102"));
        assert_eq!(norn.cluster.key_file.as_deref(), Some(Path::new("/x/my data/cluster/key")));
        assert_eq!(norn.cluster.ingesters.len(), 3);
        assert_eq!(norn.cluster.ingesters[1].address, "127.0.0.1:19102");
        assert_eq!(norn.storage.block_duration_ms, Some(90_000));
        assert_eq!(norn.storage.path.as_deref(), Some(Path::new("/x/my data/cluster/ingester-1/data")));
        let Some(ObjstoreSource::Inline(objects)) = &norn.objstore else {
            panic!("objects are in a directory")
        };
        let text = objects.thanos_yaml();
        assert!(text.contains("/x/my data/cluster/objects"), "{text}");
    }

    #[test]
    fn several_clusters_are_read_by_one_querier() {
        let flags = cli::parse("norn cluster --clusters=4");
        let plan = ClusterPlan::of_clusters(&flags, 4, Path::new("/x")).expect("a plan");
        assert_eq!(plan.names(), ["eu", "us", "asia", "c4", "global"]);
        let sources = ValueSources { base_dir: Path::new("/"), variable: &|_| None };
        let read = |name: &str| {
            let file = Path::new("/x/cluster").join(name).join("norn.yml");
            discovery::Config::parse(&plan.sections[&file], sources)
                .unwrap_or_else(|error| panic!("{name}: {error}"))
        };
        let global = read("global").norn.global;
        assert_eq!(global.clusters.len(), 4);
        let us = read("us");
        assert_eq!(us.global.external_labels["cluster"], "us");
        let address = us.norn.global.listen_address.expect("it answers others");
        assert_eq!(global.clusters[1].addresses, [config::norn::ClusterAddress::Fixed(address)]);
    }

    #[test]
    fn each_process_gets_the_flags_of_its_role() {
        let plan = plan("norn cluster --web.enable-admin-api --enable-feature=zstd-scrape").expect("a plan");
        for (name, flag, is_given) in [
            ("querier", "--web.enable-admin-api", true),
            ("gateway", "--web.enable-admin-api", false),
            ("gateway", "--query.max-samples", true),
            ("scraper-0", "--query.", false),
            ("scraper-0", "zstd-scrape", true),
            ("ruler", "--rules.alert.resend-delay", true),
        ] {
            let command = plan.command_line("norn", name).expect("it is planned");
            assert_eq!(command.contains(flag), is_given, "{flag} in {command}");
        }
    }

    #[test]
    fn ingesters_get_only_a_prometheus_file_of_the_user() {
        for (line, is_given) in [("norn cluster", false), ("norn cluster --config.file=Cargo.toml", true)] {
            let command =
                plan(line).expect("a plan").command_line("norn", "ingester-0").expect("it is planned");
            assert_eq!(command.contains("--config.prometheus-file="), is_given, "{command}");
        }
    }

    #[test]
    fn whoever_follows_the_file_looks_at_it() {
        let plan = plan("norn cluster --config.auto-reload-interval=5s").expect("a plan");
        for (name, looks) in [("scraper-0", true), ("ruler", true), ("querier", true), ("gateway", false)] {
            let command = plan.command_line("norn", name).expect("it is planned");
            assert_eq!(command.contains("--config.auto-reload-interval=5s"), looks, "{command}");
        }
    }

    #[test]
    fn the_cluster_is_scraped_beside_other_jobs() {
        let plan = plan("norn cluster --config.file=Cargo.toml").expect("a plan");
        let (path, text) = plan.files().find(|(path, _)| path.ends_with("jobs.yml")).expect("it is planned");
        let sources = ValueSources { base_dir: Path::new("/"), variable: &|_| None };
        let mut config =
            discovery::Config::parse("scrape_configs: [{job_name: app}]", sources).expect("valid");
        config.add_scrape_file(text, sources).expect("valid");
        assert_eq!(config.scrape_configs[1].job_name, JOB);
        for (name, scrapes) in [("scraper-1", true), ("querier", true), ("ruler", false)] {
            let command = plan.command_line("norn", name).expect("it is planned");
            assert_eq!(command.contains(&path.display().to_string()), scrapes, "{command}");
        }
    }

    #[test]
    fn the_querier_alone_lies_below_the_path() {
        let plan = plan("norn cluster --web.external-url=https://host/a").expect("a plan");
        assert!(plan.url.ends_with("/a"), "{}", plan.url);
        for node in &plan.nodes {
            let (prefix, is_told) = match node.role {
                Some(MemberRole::Querier) => ("/a", true),
                Some(MemberRole::Ruler) => ("", true),
                _ => ("", false),
            };
            assert_eq!(node.route_prefix, prefix, "{}", node.name);
            let flag = "--web.external-url=https://host/a".to_owned();
            assert_eq!(node.arguments.contains(&flag), is_told, "{}", node.name);
        }
    }

    #[test]
    fn a_command_to_start_again_can_be_pasted() {
        let plan = plan("norn cluster --config.file=Cargo.toml").expect("a plan");
        let command = plan.command_line("target/norn", "gateway").expect("it is planned");
        let start = "target/norn gateway '--config.file=/x/my data/cluster/gateway/norn.yml' --config.prometheus-file=";
        assert!(command.starts_with(start), "{command}");
        assert_eq!(shell_word("it's"), "'it'\\''s'");
    }

    #[test]
    fn no_address_is_given_twice() {
        let plan = plan("norn cluster --web.listen-address=127.0.0.1:9090").expect("a plan");
        let mut addresses: Vec<&str> = plan.addresses().map(|(address, _)| address).collect();
        assert_eq!(addresses.len(), 8 + 9 + 3);
        addresses.sort_unstable();
        addresses.dedup();
        assert_eq!(addresses.len(), 8 + 9 + 3);
    }

    #[test]
    fn ports_stay_below_the_end() {
        let fault = plan("norn cluster --cluster.base-port=65530").expect_err("too high").to_string();
        assert_eq!(fault, "--cluster.base-port 65530 is too high: at most 65514");
    }
}
