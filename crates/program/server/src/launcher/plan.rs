//! What a local cluster consists of: a pure function of the flags and the data directory.
//!
//! Ports are fixed by `--cluster.base-port`: two per process in the order of the table, then one more per ingester. So a
//! process restarted by hand has the same addresses.

mod clusters;
mod files;
mod forwarded;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cluster::MemberRole;

pub(super) use self::files::quoted;
use self::files::{objstore, scrape_itself, section};
use crate::cli::ClusterFlags;
use crate::fatal::FatalError;
use crate::launcher::auth::WebAccess;

/// The directory under the data directory that holds all of a local cluster's processes.
pub(crate) const DIRECTORY: &str = "cluster";
/// The file under [`DIRECTORY`] with the cluster key.
pub(crate) const KEY: &str = "key";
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
        auth: Option<&WebAccess>,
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
            sections.insert(own_config, scrape_itself(&nodes, auth));
        } else {
            let jobs = directory.join("jobs.yml");
            sections.insert(jobs.clone(), scrape_itself(&nodes, auth));
            // Queriers show what is scraped.
            let displayed = nodes
                .iter_mut()
                .filter(|node| matches!(node.role, Some(MemberRole::Scraper | MemberRole::Querier)));
            displayed.for_each(|node| node.arguments.push(format!("--launcher.jobs={}", jobs.display())));
        }
        for node in nodes.iter_mut() {
            node.arguments.extend(auth.map(|auth| auth.arguments(node.role)).unwrap_or_default());
        }
        sections.extend(auth.map(|auth| (auth.client_file(), auth.client_config())));
        let querier = nodes.iter().find(|node| node.role == Some(MemberRole::Querier)).expect("there is one");
        let address = crate::listen::reachable(&querier.http_address);
        let url = format!("{}://{address}{}", scheme(auth), querier.route_prefix);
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
    let mut arguments =
        vec![role.to_string(), format!("--config.file={}", directory.join("norn.yml").display())];
    // With the generated file, ingesters would ask the cluster to drop its external labels.
    if role != MemberRole::Ingester || flags.config_file.is_some() {
        arguments.push(format!("--config.prometheus-file={}", prometheus.display()));
    }
    arguments.extend(forwarded::for_role(flags, role));
    PlannedProcess {
        role: Some(role),
        route_prefix: match role {
            MemberRole::Querier => flags.process.web.paths().route_prefix().to_owned(),
            _ => String::new(),
        },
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

fn scheme(auth: Option<&WebAccess>) -> &'static str {
    if auth.is_some_and(|auth| auth.has_tls) { "https" } else { "http" }
}

/// Quotes a word for a shell, when it needs to be.
pub(super) fn shell_word(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_=./:,".contains(c);
    if word.chars().all(plain) { word.to_owned() } else { format!("'{}'", word.replace('\'', "'\\''")) }
}

pub(super) fn absolute(file: &Path) -> Result<PathBuf, FatalError> {
    file.canonicalize().map_err(|error| FatalError::usage(format!("cannot read {}: {error}", file.display())))
}

#[cfg(test)]
mod tests;
