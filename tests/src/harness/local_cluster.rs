//! A cluster started by `norn cluster`, known from the table that it prints.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use proto::connect::{CallCredentials, Connector};
use proto::control::control_client::ControlClient;
use proto::control::{StatusRequest, StatusResponse};
use proto::key::ClusterKeys;

use crate::harness::process::{print_end, send_signal};
use crate::harness::{ApiClient, BinaryRelease, NornProcess, RemoteWriter, free_ports, recovered, until};

/// The processes that the table must show: ingesters, scrapers, querier, gateway, compactor, ruler.
const PROCESSES: usize = 9;

/// By default a shard that is slow for a second answers from old data, with a warning, and a busy machine can be that slow. Tests
/// want exact answers and assert no speed, so their queries wait for a leader, and fail if there is none within five seconds.
const NO_STALE_READS: &str = "--query.max-staleness=0s";

/// A configuration of a cluster that scrapes nobody, not even itself: where windows are short, samples of now would have those cut that
/// a test has not written yet.
pub const NO_SCRAPES: &str = "scrape_configs: [{job_name: norn}]\n";

/// One line of the table.
#[derive(Clone, Debug)]
pub struct ListedProcess {
    /// The command that it runs, such as `ingester`.
    pub role: String,
    /// Its name in the cluster, such as `ingester-0`.
    pub name: String,
    /// Its pid before any restart.
    pub pid: u32,
    /// The address of its gRPC server, or `-`.
    pub grpc: String,
    /// The address of its HTTP server.
    pub http: String,
    log: PathBuf,
}

/// A running local cluster; all its processes end with it.
pub struct LocalCluster {
    launcher: NornProcess,
    dir: PathBuf,
    /// The processes that the launcher started.
    pub nodes: Vec<ListedProcess>,
    /// Nodes started by hand, by name.
    again: BTreeMap<String, NornProcess>,
    /// Of those that the launcher never knew: their address and how they are started.
    added: BTreeMap<String, (String, Vec<String>)>,
    connector: Connector,
}

impl LocalCluster {
    /// Starts a cluster with its data in `<dir>/data`, and waits until it says that it is ready.
    pub async fn start(dir: &Path, more: &[String]) -> Self {
        Self::start_at(dir, free_ports(24), more).await
    }

    /// Starts a cluster on the 22 ports from `first` on, 24 with an Alertmanager.
    pub async fn start_at(dir: &Path, first: u16, more: &[String]) -> Self {
        Self::start_release(BinaryRelease::Today, dir, first, more).await
    }

    /// As [`LocalCluster::start_at`], with the binary of a release.
    pub async fn start_release(release: BinaryRelease<'_>, dir: &Path, first: u16, more: &[String]) -> Self {
        let address = format!("127.0.0.1:{first}");
        let mut arguments = vec!["cluster".to_owned(), format!("--web.listen-address={address}")];
        arguments.push(format!("--cluster.base-port={}", first + 1));
        arguments.push(format!("--data.dir={}", dir.join("data").display()));
        arguments.extend(more.iter().cloned());
        let sets_staleness = more.iter().any(|flag| flag.starts_with("--query.max-staleness="));
        if matches!(release, BinaryRelease::Today) && !sets_staleness {
            arguments.push(NO_STALE_READS.to_owned());
        }
        recovered::lose_first_cluster(release, dir, &address, &arguments).await;
        let mut launcher = NornProcess::start_release(release, dir, "launcher", &address, &arguments);
        until("the cluster's readiness", async || launcher.still_runs_without("ready in")).await;
        let nodes: Vec<ListedProcess> =
            launcher.log_text().lines().filter_map(|line| ListedProcess::read(dir, line)).collect();
        let notifies = more.iter().any(|flag| flag.starts_with("--alertmanager.config-file="));
        assert_eq!(nodes.len(), PROCESSES + usize::from(notifies), "{}", launcher.log_text());
        // The launcher makes no key if the configuration names one.
        let keys = ClusterKeys::open(&dir.join("data/cluster/key")).ok().map(Arc::new);
        let connector = Connector::new(CallCredentials { keys, tls: None });
        Self {
            launcher,
            dir: dir.to_owned(),
            nodes,
            again: BTreeMap::new(),
            added: BTreeMap::new(),
            connector,
        }
    }

    /// Stops all processes as an operator does, and starts the cluster again on the same ports with the binary of a release.
    pub async fn restart(mut self, release: BinaryRelease<'_>, more: &[String]) -> Self {
        assert!(self.again.is_empty(), "only the launcher's own processes stop with it");
        self.launcher.stop().await;
        // The table and the line about readiness are read from this log.
        fs::remove_file(self.dir.join("launcher.log")).expect("the launcher wrote it");
        let first = self.launcher.address.parse::<SocketAddr>().expect("an address").port();
        Self::start_release(release, &self.dir, first, more).await
    }

    /// Returns the querier's API.
    pub fn api(&self) -> ApiClient {
        self.launcher.api()
    }

    /// Returns a sender to one ingester.
    pub fn remote(&self, name: &str) -> RemoteWriter {
        RemoteWriter::new(&self.node(name).http)
    }

    /// Returns the launcher.
    pub fn launcher(&mut self) -> &mut NornProcess {
        &mut self.launcher
    }

    /// Returns a node by its name.
    pub fn node(&self, name: &str) -> &ListedProcess {
        self.nodes.iter().find(|node| node.name == name).expect("the table shows it")
    }

    /// Returns the configuration file of a node.
    pub fn configuration(&self, name: &str) -> PathBuf {
        self.dir.join("data/cluster").join(name).join("norn.yml")
    }

    /// Returns what a node has logged.
    pub fn log_text(&self, name: &str) -> String {
        match self.again.get(name) {
            Some(norn) => norn.log_text(),
            None => fs::read_to_string(&self.node(name).log).expect("its log"),
        }
    }

    /// Kills a node as `kill -9` does, and waits until it is gone.
    pub async fn kill(&mut self, name: &str) {
        if let Some(mut norn) = self.again.remove(name) {
            norn.kill();
            return;
        }
        let pid = self.node(name).pid;
        send_signal(pid, "KILL");
        let line = format!("{name} (pid {pid}) was killed by signal 9");
        let launcher = &mut self.launcher;
        until("the launcher's line about the kill", async || launcher.still_runs_without(&line)).await;
    }

    /// Stops a node as an operator does, and waits until it is gone.
    pub async fn stop(&mut self, name: &str) {
        self.signal(name, "TERM");
        if let Some(mut norn) = self.again.remove(name) {
            norn.ended().await;
            return;
        }
        let line = format!("{name} (pid {})", self.node(name).pid);
        let launcher = &mut self.launcher;
        until("the launcher's line about the end", async || launcher.still_runs_without(&line)).await;
    }

    /// Returns a node that was started again.
    pub fn again(&mut self, name: &str) -> &mut NornProcess {
        self.again.get_mut(name).expect("it was started again")
    }

    /// Starts a killed node again and waits until it is ready.
    pub async fn start_again(&mut self, name: &str) {
        self.begin_again(name);
        self.wait_again(name).await;
    }

    /// Starts a killed node again with the command that the launcher printed.
    pub fn begin_again(&mut self, name: &str) {
        self.begin_release(name, BinaryRelease::Today);
    }

    /// As [`LocalCluster::begin_again`], with the binary of a release.
    pub fn begin_release(&mut self, name: &str, release: BinaryRelease<'_>) {
        if let Some((http, arguments)) = self.added.get(name) {
            let norn = NornProcess::start_release(release, &self.dir, name, http, arguments);
            self.again.insert(name.to_owned(), norn);
            return;
        }
        let text = self.launcher.log_text();
        let start = format!("{name} (pid ");
        let line = text.lines().rev().find(|line| line.starts_with(&start));
        let line = line.expect("the launcher says how");
        let (_, command) = line.split_once("Start it again: ").expect("the line ends with a command");
        let arguments: Vec<String> = command.split(' ').skip(1).map(str::to_owned).collect();
        let log = format!("{name}-again");
        let norn = NornProcess::start_release(release, &self.dir, &log, &self.node(name).http, &arguments);
        self.again.insert(name.to_owned(), norn);
    }

    /// Starts a further scraper that is configured like another, and waits until it is ready.
    pub async fn add_scraper(&mut self, name: &str, like: &str) {
        self.add(name, like, BinaryRelease::Today).await;
    }

    /// Starts a further node that is configured like another, and waits until it is ready. Returns its HTTP address.
    pub async fn add(&mut self, name: &str, like: &str, release: BinaryRelease<'_>) -> String {
        self.add_with(name, like, release, &[]).await
    }

    /// As [`LocalCluster::add`], with more flags.
    pub async fn add_with(
        &mut self,
        name: &str,
        like: &str,
        release: BinaryRelease<'_>,
        more: &[String],
    ) -> String {
        let directory = |name: &str| self.dir.join("data/cluster").join(name);
        let known = self.node(like);
        let first = free_ports(2);
        let [grpc, http] = [first, first + 1].map(|port| format!("127.0.0.1:{port}"));
        let text = fs::read_to_string(directory(like).join("norn.yml")).expect("its configuration");
        let text = text.replace(like, name).replace(&known.http, &http);
        let text = if known.grpc == "-" { text } else { text.replace(&known.grpc, &grpc) };
        fs::create_dir_all(directory(name)).expect("a directory");
        let file = directory(name).join("norn.yml");
        fs::write(&file, text).expect("a file");
        let mut arguments = vec![
            known.role.clone(),
            format!("--config.file={}", file.display()),
            format!("--config.prometheus-file={}", self.dir.join("prometheus.yml").display()),
        ];
        arguments.extend(more.iter().cloned());
        let mut norn = NornProcess::start_release(release, &self.dir, name, &http, &arguments);
        norn.ready().await;
        self.again.insert(name.to_owned(), norn);
        self.added.insert(name.to_owned(), (http.clone(), arguments));
        http
    }

    /// Sends a signal to a node.
    pub fn signal(&self, name: &str, signal: &str) {
        match self.again.get(name) {
            Some(norn) => norn.signal(signal),
            None => send_signal(self.node(name).pid, signal),
        }
    }

    /// Waits until a node that was started again is ready.
    pub async fn wait_again(&mut self, name: &str) {
        self.again(name).ready().await;
    }

    /// Returns a client of the control group that has the cluster's key.
    pub fn control(&self) -> session::ControlClient {
        session::ControlClient::new(self.connector.clone(), vec![self.node("ingester-0").grpc.clone()])
    }

    /// Returns the control state of the first ingester.
    pub async fn control_state(&self) -> Result<Box<cluster::ControlState>, String> {
        let channel =
            self.connector.channel(&self.node("ingester-0").grpc).map_err(|error| error.to_string())?;
        let first =
            async { session::StateStream::open(channel, 0, super::wait::HUNG).await?.receive().await };
        match first.await.map_err(|error| error.to_string())? {
            session::StateUpdate::Snapshot(state) => Ok(state),
            _ => Err("no snapshot came first".to_owned()),
        }
    }

    /// Asks an ingester what it knows of its groups.
    pub async fn status(&self, name: &str) -> Result<StatusResponse, String> {
        let channel = self.connector.channel(&self.node(name).grpc).map_err(|error| error.to_string())?;
        let response = ControlClient::new(channel).status(StatusRequest {}).await;
        response.map(tonic::Response::into_inner).map_err(|status| status.message().to_owned())
    }

    /// Returns the name of the ingester that leads the most shards of those that `asked` knows.
    pub async fn leader(&self, asked: &str) -> String {
        let node = until("a shard's leader", async || {
            let status = self.status(asked).await?;
            let leaders = status.groups.iter().filter(|group| group.group > 0 && group.leader > 0);
            let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
            leaders.for_each(|group| *counts.entry(group.leader).or_default() += 1);
            let most = counts.into_iter().max_by_key(|(_, count)| *count);
            most.map(|(node, _)| node).ok_or_else(|| "no shard has a leader".to_owned())
        })
        .await;
        ingester_name(node)
    }

    /// Returns the name of the ingester that leads the control group, as `asked` knows it.
    pub async fn control_leader(&self, asked: &str) -> String {
        let node = until("a leader of the control group", async || {
            let leader = self.status(asked).await?.leader;
            if leader > 0 { Ok(leader) } else { Err("none".to_owned()) }
        })
        .await;
        ingester_name(node)
    }
}

/// Node ids of the first ingesters are positions in the configuration, counted from 1.
fn ingester_name(node: u64) -> String {
    format!("ingester-{}", node - 1)
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.nodes.iter().for_each(|node| print_end(&node.log));
        }
    }
}

impl NornProcess {
    /// Returns whether its log has a line that starts with `start`; fails when it has ended.
    fn still_runs_without(&mut self, start: &str) -> Result<(), String> {
        let text = self.log_text();
        if text.lines().any(|line| line.starts_with(start)) {
            return Ok(());
        }
        assert!(self.runs(), "the launcher ended:\n{text}");
        Err(text)
    }
}

impl ListedProcess {
    fn read(dir: &Path, line: &str) -> Option<Self> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [role, name, pid, grpc, http, log] = words.as_slice() else { return None };
        let pid = pid.parse().ok()?;
        let own = |text: &str| text.to_owned();
        Some(Self {
            role: own(role),
            name: own(name),
            pid,
            grpc: own(grpc),
            http: own(http),
            log: dir.join(log),
        })
    }
}
