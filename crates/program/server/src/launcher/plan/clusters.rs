//! Several small clusters on one machine, each one process that scrapes itself, and a querier over all of them.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use cluster::MemberRole;

use super::{ClusterPlan, DIRECTORY, PlannedProcess, forwarded, quoted};
use crate::cli::ClusterFlags;
use crate::fatal::FatalError;

/// The names of the first clusters; further ones have numbers.
const NAMES: [&str; 3] = ["eu", "us", "asia"];

impl ClusterPlan {
    /// Plans this many clusters under `data_dir`, an absolute path.
    ///
    /// # Errors
    /// When flags are given that are for one cluster.
    pub(crate) fn for_clusters(
        flags: &ClusterFlags,
        count: u16,
        data_dir: &Path,
    ) -> Result<Self, FatalError> {
        let given = [
            flags.config_file.as_deref(),
            flags.storage.objstore_file.as_deref(),
            flags.process.alerts.alertmanager_file.as_deref(),
            flags.process.web.access.web_config_file(),
        ];
        if given.iter().any(Option::is_some) {
            return Err(FatalError::usage(
                "--clusters starts open clusters that scrape themselves: leave out --config.file, --objstore.config-file, \
                 --alertmanager.config-file and --web.config.file",
            ));
        }
        let directory = data_dir.join(DIRECTORY);
        let mut nodes = Vec::new();
        let mut sections = BTreeMap::new();
        let mut entries =
            "# Written by norn cluster at every start.\nnorn:\n  global:\n    clusters:\n".to_owned();
        for index in 0..count {
            let name = NAMES
                .get(usize::from(index))
                .map_or_else(|| format!("c{}", index + 1), |name| (*name).to_owned());
            let port = flags.base_port + 2 * index;
            let address = format!("127.0.0.1:{port}");
            let _ = writeln!(entries, "      - {{name: {name}, addresses: [{}]}}", quoted(&address));
            let node = small_cluster(flags, &directory.join(&name), &name, port);
            sections.insert(node.directory.join("norn.yml"), section(&name, &address, &node.http_address));
            nodes.push(node);
        }
        let node = global(flags, &directory.join("global"));
        sections.insert(node.directory.join("norn.yml"), entries);
        let url = format!("http://{}{}", crate::listen::reachable(&node.http_address), node.route_prefix);
        nodes.push(node);
        Ok(Self { nodes, url, sections })
    }
}

/// Returns how the command line of each process begins.
fn begin_command(command: &str, directory: &Path) -> Vec<String> {
    vec![command.to_owned(), format!("--config.file={}", directory.join("norn.yml").display())]
}

fn small_cluster(flags: &ClusterFlags, directory: &Path, name: &str, port: u16) -> PlannedProcess {
    let http_address = format!("127.0.0.1:{}", port + 1);
    let mut arguments = begin_command("standalone", directory);
    arguments.extend(forwarded::for_standalone(flags));
    arguments.push(format!("--data.dir={}", directory.join("data").display()));
    arguments.push(format!("--web.listen-address={http_address}"));
    PlannedProcess {
        role: None,
        name: name.to_owned(),
        grpc_address: Some(format!("127.0.0.1:{port}")),
        otlp_address: None,
        http_address,
        route_prefix: String::new(),
        log: directory.join("norn.log"),
        directory: directory.to_owned(),
        arguments,
    }
}

fn global(flags: &ClusterFlags, directory: &Path) -> PlannedProcess {
    let mut arguments = begin_command("querier", directory);
    arguments.push(format!("--web.listen-address={}", flags.listen_address));
    arguments.extend(forwarded::for_role(flags, MemberRole::Querier));
    PlannedProcess {
        role: Some(MemberRole::Querier),
        name: "global".to_owned(),
        grpc_address: None,
        otlp_address: None,
        http_address: flags.listen_address.clone(),
        route_prefix: flags.process.web.paths().route_prefix().to_owned(),
        log: directory.join("norn.log"),
        directory: directory.to_owned(),
        arguments,
    }
}

/// Writes the configuration of a cluster that scrapes itself and answers the querier over all.
fn section(name: &str, address: &str, http_address: &str) -> String {
    let address = quoted(address);
    let http_address = quoted(http_address);
    format!(
        "# Written by norn cluster at every start.\nglobal:\n  scrape_interval: 5s\n  external_labels: {{cluster: {name}}}\n\
         scrape_configs:\n  - job_name: norn\n    static_configs:\n      - targets: [{http_address}]\n\
         norn:\n  cluster: {{name: {name}}}\n  global: {{listen_address: {address}}}\n"
    )
}
