//! A cluster of ingesters, a querier and a gateway, each a separate process with a normal configuration file.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::StreamExt as _;
use proto::connect::Connector;
use proto::control::control_client::ControlClient;
use proto::control::{GroupStatus, StatusRequest, StatusResponse};
use proto::ingest::ingest_client::IngestClient;
use proto::ingest::{AppendRequest, AppendResponse};
use proto::store::scope::Of;
use proto::store::store_client::StoreClient;
use proto::store::{LabelsRequest, Scope, ShardScope};
use tokio::sync::{Mutex, MutexGuard};

use crate::harness::shim::{FaultSwitch, FaultSwitches};
use crate::harness::{ApiClient, NornProcess, ProcessHost, norn_binary, run_command, until};

/// Initial number of ingesters; each holds all shards.
pub(crate) const INGESTERS: usize = 3;
/// Number of processes: the ingesters, the querier, the gateway.
pub(crate) const PROCESSES: u16 = 5;
/// The group that holds the control state; shards are groups from 1 to [`SHARDS`].
pub(crate) const CONTROL: u32 = 0;
pub(crate) const SHARDS: u32 = 3;
/// Timeout for the status of an ingester: a suspended one accepts connections but does not respond.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Settings that differ between clusters, as in the configuration file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterOptions {
    /// Length of the windows that become blocks.
    pub(crate) block_duration: &'static str,
    /// Number of series above which a shard is split.
    pub(crate) split_series: u64,
    /// Whether leaders copy their logs to the bucket.
    pub(crate) ships_logs: bool,
    /// How long an ingester may be away before its replicas are rebuilt.
    pub(crate) replace_after: Duration,
}

impl ClusterOptions {
    pub(crate) const USUAL: Self = Self {
        block_duration: "2h",
        split_series: 0,
        ships_logs: true,
        replace_after: Duration::from_secs(300),
    };
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self::USUAL
    }
}

/// One process of the cluster, running or not.
struct ClusterProcess {
    name: String,
    role: &'static str,
    host: ProcessHost,
    switches: FaultSwitches,
    process: Option<NornProcess>,
}

impl ClusterProcess {
    fn new(dir: &Path, name: String, role: &'static str, host: ProcessHost) -> Self {
        let switches = FaultSwitches::new(dir, &name);
        Self { name, role, host, switches, process: None }
    }
}

/// A running cluster; all its processes end when it is dropped.
pub(crate) struct FaultsCluster {
    dir: PathBuf,
    /// The initial ingesters, the querier, the gateway, then later ingesters.
    nodes: Vec<ClusterProcess>,
    shape: ClusterOptions,
    /// Host on which operator commands run.
    operator: ProcessHost,
    connector: Connector,
    _guard: MutexGuard<'static, ()>,
}

/// Allows one cluster at a time: with too little processor time for heartbeats, leaders change without any fault.
static ONE_CLUSTER: Mutex<()> = Mutex::const_new(());

impl FaultsCluster {
    /// Starts a cluster of [`PROCESSES`] on as many hosts, with its files and objects in `dir`, and waits until it is ready.
    pub(crate) async fn start(dir: &Path, hosts: Vec<ProcessHost>) -> Self {
        Self::start_as(ClusterOptions::default(), dir, hosts).await
    }

    /// Starts a cluster with special settings.
    pub(crate) async fn start_as(shape: ClusterOptions, dir: &Path, hosts: Vec<ProcessHost>) -> Self {
        let names = (0..INGESTERS).map(|index| (format!("ingester-{index}"), "ingester"));
        let others = ["querier", "gateway"].map(|role| (role.to_owned(), role));
        let node = |((name, role), host)| ClusterProcess::new(dir, name, role, host);
        let nodes: Vec<ClusterProcess> = names.chain(others).zip(hosts).map(node).collect();
        assert_eq!(nodes.len(), usize::from(PROCESSES), "a host for each process");
        let connector = Connector::default();
        let guard = ONE_CLUSTER.lock().await;
        let dir = dir.to_owned();
        let operator = nodes[INGESTERS].host.clone();
        let mut cluster = Self { dir, nodes, shape, operator, connector, _guard: guard };
        cluster.nodes.iter().for_each(|node| cluster.configure(node));
        for index in 0..cluster.nodes.len() {
            cluster.begin(index);
        }
        for index in 0..cluster.nodes.len() {
            cluster.ready(index).await;
        }
        cluster
    }

    /// Starts another ingester, waits until it is ready, and returns its index.
    pub(crate) async fn add_ingester(&mut self, name: &str, host: ProcessHost) -> usize {
        self.add(name, "ingester", host).await
    }

    /// Starts a process that notifies according to `alertmanager.yml` in the cluster's directory, and waits until it is
    /// ready.
    pub(crate) async fn add_alertmanager(&mut self, name: &str, host: ProcessHost) {
        self.add(name, "alertmanager", host).await;
    }

    async fn add(&mut self, name: &str, role: &'static str, host: ProcessHost) -> usize {
        let node = ClusterProcess::new(&self.dir, name.to_owned(), role, host);
        self.configure(&node);
        self.nodes.push(node);
        let index = self.nodes.len() - 1;
        self.begin(index);
        self.ready(index).await;
        index
    }

    /// Runs a command of the binary against the cluster, like an operator, and returns its output.
    ///
    /// # Errors
    /// The output of the failed command.
    pub(crate) async fn operate(&self, arguments: &[&str]) -> Result<String, String> {
        let running = self.nodes.iter().filter(|node| node.role == "ingester" && node.process.is_some());
        let addresses: Vec<&str> = running.map(|node| node.host.grpc.as_str()).collect();
        let address = format!("--cluster.address={}", addresses.join(","));
        self.command(&[arguments, &[&address]].concat()).await
    }

    /// Runs a command of the binary, and returns its output.
    ///
    /// # Errors
    /// The output of the failed command.
    pub(crate) async fn command(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command = self.operator.command(norn_binary());
        command.args(arguments);
        run_command(command).await
    }

    /// Waits until no shard has a dead or moving replica, and all replicas of each are equal.
    pub(crate) async fn agree(&self) {
        until("whole shards whose replicas agree", async || {
            let shards = self.operate(&["admin", "shards"]).await?;
            if shards.contains("(dead)") || shards.contains("changing") {
                return Err(shards);
            }
            self.operate(&["admin", "verify"]).await
        })
        .await;
    }

    /// Waits until every shard has published its blocks up to a time.
    pub(crate) async fn published(&self, time_ms: i64) {
        let api = self.api();
        until("published blocks", async || {
            let status = api.data("/api/v1/status/cluster", &[]).await?;
            let shards = status["shards"].as_array().ok_or("no shards")?;
            let is_published = |shard: &serde_json::Value| {
                shard["publishedUntil"].as_i64().is_some_and(|until_ms| until_ms > time_ms)
            };
            if shards.iter().all(is_published) { Ok(()) } else { Err(format!("{shards:?}")) }
        })
        .await;
    }

    /// Starts a stopped process; [`FaultsCluster::ready`] waits for it.
    pub(crate) fn begin(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        assert!(node.process.is_none(), "{} runs", node.name);
        let mut command = node.host.command(norn_binary());
        command.arg(node.role).arg(format!("--config.file={}/{}.yml", self.dir.display(), node.name));
        // Killed when dropped, however the test ends.
        command.arg(format!("--launcher.pid={}", std::process::id()));
        command.envs(node.switches.environment.iter().cloned());
        node.process = Some(NornProcess::spawn(&self.dir, &node.name, &node.host.http, command));
    }

    /// Waits until a started process is ready.
    pub(crate) async fn ready(&mut self, index: usize) {
        self.process(index).ready().await;
    }

    /// Kills a process as `kill -9` does, and waits until it is gone.
    pub(crate) fn kill(&mut self, index: usize) {
        let mut process = self.nodes[index].process.take().expect("it runs");
        process.kill();
    }

    /// Returns a running process.
    pub(crate) fn process(&mut self, index: usize) -> &mut NornProcess {
        self.nodes[index].process.as_mut().expect("it runs")
    }

    /// Waits until a process exits, and returns its log.
    pub(crate) async fn ended(&mut self, index: usize) -> String {
        let mut process = self.nodes[index].process.take().expect("it runs");
        process.ended().await;
        process.log_text()
    }

    /// Enables a fault of a process; 0 disables it.
    pub(crate) fn switch(&self, index: usize, switch: FaultSwitch, value: i64) {
        self.nodes[index].switches.set(switch, value);
    }

    /// Returns the data directory of an ingester.
    pub(crate) fn data(&self, index: usize) -> PathBuf {
        self.dir.join(&self.nodes[index].name)
    }

    /// Returns the remote write addresses of the ingesters.
    pub(crate) fn write_addresses(&self) -> Vec<String> {
        self.nodes[..INGESTERS].iter().map(|node| node.host.http.clone()).collect()
    }

    /// Returns the querier's API.
    pub(crate) fn api(&self) -> ApiClient {
        ApiClient::new(&self.nodes[INGESTERS].host.http)
    }

    /// Requests the status of an ingester's groups.
    pub(crate) async fn status(&self, index: usize) -> Result<StatusResponse, String> {
        let channel =
            self.connector.channel(&self.nodes[index].host.grpc).map_err(|error| error.to_string())?;
        let mut client = ControlClient::new(channel);
        let response = tokio::time::timeout(STATUS_TIMEOUT, client.status(StatusRequest {})).await;
        let response = response.map_err(|_| "no answer in time".to_owned())?;
        response.map(tonic::Response::into_inner).map_err(|status| status.message().to_owned())
    }

    /// Waits until an ingester has applied everything that the leaders have now.
    pub(crate) async fn caught_up(&self, index: usize) {
        let mut goals = BTreeMap::new();
        for group in 0..=SHARDS {
            let leader = self.leader(group).await;
            let status = until("a leader's status", async || self.group(leader, group).await).await;
            goals.insert(group, status.last_log_index);
        }
        until("a replica to catch up", async || {
            for (group, goal) in &goals {
                let applied = self.group(index, *group).await?.applied_index;
                if applied < *goal {
                    return Err(format!("group {group}: {applied} of {goal}"));
                }
            }
            Ok(())
        })
        .await;
    }

    /// Requests the status of one group from an ingester.
    pub(crate) async fn group(&self, index: usize, group: u32) -> Result<GroupStatus, String> {
        let groups = self.status(index).await?.groups;
        let found = groups.into_iter().find(|status| status.group == group);
        found.ok_or_else(|| format!("ingester {index} has no replica of group {group}"))
    }

    /// Returns the ingester that claims to lead a group; of two, the one with the higher term.
    pub(crate) async fn leader(&self, group: u32) -> usize {
        let runs =
            |index: &usize| self.nodes[*index].role == "ingester" && self.nodes[*index].process.is_some();
        until("a leader", async || {
            let mut best: Option<(u64, usize)> = None;
            for index in (0..self.nodes.len()).filter(runs) {
                let status = self.group(index, group).await.ok().filter(|status| status.state == "leader");
                best = best.max(status.map(|status| (status.term, index)));
            }
            best.map(|(_, index)| index).ok_or_else(|| format!("nobody leads group {group}"))
        })
        .await
    }

    /// Sends one request to an ingester, as a writer does.
    pub(crate) async fn append(&self, index: usize, request: AppendRequest) -> AppendResponse {
        let channel = self.connector.channel(&self.nodes[index].host.grpc).expect("a valid address");
        let requests = futures::stream::iter([request]).chain(futures::stream::pending());
        let mut responses = IngestClient::new(channel).append(requests).await.expect("it runs").into_inner();
        responses.message().await.expect("it runs").expect("each request is answered")
    }

    /// Asks an ingester for the series of a shard up to a time, as a querier does.
    pub(crate) async fn list_series(
        &self,
        index: usize,
        shard: ShardScope,
        end_ms: i64,
    ) -> Result<(), tonic::Status> {
        let channel = self.connector.channel(&self.nodes[index].host.grpc).expect("a valid address");
        let scope = Some(Scope { of: Some(Of::Shard(shard)), ..Scope::default() });
        let request = LabelsRequest { scope, end_ms, ..LabelsRequest::default() };
        StoreClient::new(channel).series(request).await.map(drop)
    }

    /// Writes the configuration file of one process.
    fn configure(&self, node: &ClusterProcess) {
        let ingesters: Vec<String> = self.nodes[..INGESTERS]
            .iter()
            .map(|node| format!("{{name: {}, address: \"{}\"}}", node.name, node.host.grpc))
            .collect();
        let ClusterOptions { block_duration, split_series, ships_logs, replace_after } = self.shape;
        let replace_after = replace_after.as_secs();
        let shipping = if ships_logs { "" } else { ", log_shipping_interval: 0s" };
        let text = format!(
            "norn:\n  cluster: {{name: faults, shards: {SHARDS}, split_series: {split_series}, \
             replace_after: {replace_after}s, ingesters: [{}]}}\n  \
             node: {{name: {name}, zone: {name}, grpc_listen_address: \"{}\", http_listen_address: \"{}\"}}\n  \
             storage: {{path: \"{}\", block_duration: {block_duration}{shipping}}}\n  \
             objstore: {{type: FILESYSTEM, config: {{directory: \"{}\"}}}}\n",
            ingesters.join(", "),
            node.host.grpc,
            node.host.http,
            self.dir.join(&node.name).display(),
            self.dir.join("objects").display(),
            name = node.name,
        );
        let alertmanager = match node.role {
            "alertmanager" => {
                format!(
                    "  alertmanager: {{config_file: \"{}\"}}\n",
                    self.dir.join("alertmanager.yml").display()
                )
            }
            _ => String::new(),
        };
        fs::write(self.dir.join(format!("{}.yml", node.name)), text + &alertmanager).expect("a file");
    }
}
