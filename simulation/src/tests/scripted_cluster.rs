//! A cluster in virtual time whose processes a test starts and kills. Time passes only while the test waits.

use std::sync::Arc;
use std::time::Duration;

use ::ingester::IngesterConfig;
use axum::body::{Body, Bytes};
use cluster::{ClusterLevel, MemberRole};
use http::Request;
use model::encoding::escape_query;
use serde_json::Value;
use tempfile::TempDir;
use tokio::sync::oneshot;
use tower::ServiceExt as _;

use super::outside::OutsideServers;
use super::roles::{ProcessAccess, RoleProcess};
use crate::ambient;
use crate::cluster_simulation::SimulationSize;
use crate::environment::{ClusterLayout, REPLICAS, SimulationEnvironment};
use crate::ingester::{self, IngesterStart};
use crate::machine::{CrashKind, SimulatedMachine};
use crate::network::{DELAY_MIN, MachineNumber};
use crate::random::SplitMix;
use crate::trace::EventTrace;

const SEED: u64 = 1;
/// The longest wait, in virtual time. Norn promises to tell a person within three minutes that alerting fails.
const WAIT_MAX: Duration = Duration::from_secs(180);
/// How often a wait checks its condition.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The machine of the querier. Those before it run the ingesters.
pub(super) const QUERIER: MachineNumber = REPLICAS;
/// The machine of the servers that are not part of the cluster.
const OUTSIDE: MachineNumber = 100;

/// The product's own timers, where the runs of seeds have shorter ones.
const LAYOUT: ClusterLayout = ClusterLayout {
    zones: 0,
    lease: IngesterConfig::LEASE,
    block_duration_ms: 2 * 3_600_000,
    replace_after: Duration::from_secs(300),
    cluster_label: Some("eu"),
    ..ClusterLayout::SMALL
};

pub(super) struct ScriptedCluster {
    pub(super) outside: Arc<OutsideServers>,
    outside_machine: SimulatedMachine,
    environment: SimulationEnvironment,
    rule_file: &'static str,
    nodes: Vec<ScriptedNode>,
    now: Duration,
}

struct ScriptedNode {
    machine: SimulatedMachine,
    role: MemberRole,
    directory: TempDir,
    access: Arc<ProcessAccess>,
    starts: u64,
}

impl ScriptedCluster {
    /// Starts three ingesters, a querier and `other_roles`, and gives the test's thread virtual clocks.
    ///
    /// `rule_file` is relative, since its name decides when groups are evaluated, and by which ruler.
    pub(super) fn start(rule_file: &'static str, other_roles: &[MemberRole]) -> Self {
        ambient::begin(SEED);
        let size =
            SimulationSize { layout: LAYOUT, shards: 2, split_series: 0, ..SimulationSize::draw(SEED) };
        let environment = SimulationEnvironment::new(SEED, size, EventTrace::default());
        let outside = Arc::<OutsideServers>::default();
        let mut outside_machine = SimulatedMachine::new(OUTSIDE);
        outside_machine.start(Arc::clone(&outside).run(environment.network.clone(), OUTSIDE));
        let mut cluster =
            Self { outside, outside_machine, environment, rule_file, nodes: Vec::new(), now: Duration::ZERO };
        for role in [MemberRole::Ingester; REPLICAS].iter().chain(&[MemberRole::Querier]).chain(other_roles) {
            cluster.add(*role);
        }
        cluster.tick();
        cluster
    }

    /// Starts one more process, on a machine of its own.
    pub(super) fn add(&mut self, role: MemberRole) {
        let number = self.nodes.len();
        self.nodes.push(ScriptedNode {
            machine: SimulatedMachine::new(number),
            role,
            directory: tempfile::tempdir().expect("a directory"),
            access: Arc::default(),
            starts: 0,
        });
        self.start_process(number);
    }

    /// Starts the process of a machine that is down.
    pub(super) fn start_process(&mut self, number: MachineNumber) {
        let node = &mut self.nodes[number];
        node.starts += 1;
        let environment = self.environment.clone();
        let process = RoleProcess { environment, machine: number, access: Arc::clone(&node.access) };
        match node.role {
            MemberRole::Ingester => {
                let start = IngesterStart {
                    environment: process.environment,
                    machine: number,
                    level: ClusterLevel::NEWEST,
                    life: node.starts,
                    disk: node.machine.disk.clone(),
                    disk_is_bad: Arc::default(),
                    directory: node.directory.path().to_owned(),
                    slot: Arc::default(),
                };
                node.machine.start(ingester::run(start));
            }
            MemberRole::Querier => node.machine.start(process.run_querier()),
            MemberRole::Scraper => node.machine.start(process.run_scraper()),
            MemberRole::Ruler => node.machine.start(process.run_ruler(self.rule_file)),
            MemberRole::Alertmanager => node.machine.start(process.run_notifier()),
            MemberRole::Gateway | MemberRole::Compactor => {
                panic!("no script lasts until a block is published")
            }
        }
    }

    pub(super) fn kill(&mut self, number: MachineNumber) {
        let node = &mut self.nodes[number];
        node.access = Arc::default();
        node.machine.crash(CrashKind::Kill, &self.environment.network, &mut SplitMix::new(SEED, "kill"));
    }

    /// Returns the machines on which a role runs now.
    pub(super) fn running(&self, role: MemberRole) -> Vec<MachineNumber> {
        let nodes = self.nodes.iter().filter(|node| node.role == role && node.machine.is_up());
        nodes.map(|node| node.machine.number).collect()
    }

    /// Returns the first machine whose metrics have this line. Ingesters are left out.
    pub(super) fn find_by_metric(&self, line: &str) -> Option<MachineNumber> {
        self.nodes.iter().position(|node| {
            let metrics = node.access.context.get().map(|context| context.metrics().encode());
            metrics.unwrap_or_default().lines().any(|other| other == line)
        })
    }

    /// Lets time pass until a check succeeds. Fails the test with its last error after [`WAIT_MAX`].
    pub(super) fn until<T>(
        &mut self,
        what: &str,
        mut check: impl FnMut(&mut Self) -> Result<T, String>,
    ) -> T {
        println!("{:?}: waiting for {what}", self.now);
        let deadline = self.now + WAIT_MAX;
        loop {
            match check(self) {
                Ok(value) => return value,
                Err(error) => assert!(self.now < deadline, "waited in vain for {what}: {error}"),
            }
            let next_check = self.now + POLL_INTERVAL;
            while self.now < next_check {
                self.tick();
            }
        }
    }

    /// Lets time pass until an instant query finds exactly one series.
    pub(super) fn until_found(&mut self, query: &str) {
        self.until(query, |cluster| {
            let data = cluster.get(&format!("/api/v1/query?query={}", escape_query(query)))?;
            if data["result"].as_array().map(Vec::len) == Some(1) { Ok(()) } else { Err(data.to_string()) }
        });
    }

    /// Returns the `data` of a response of the querier's API, whatever it warns of.
    pub(super) fn get(&mut self, uri: &str) -> Result<Value, String> {
        let body = self.call(Request::get(uri).body(Body::empty()).expect("a valid request"))?;
        Ok(serde_json::from_slice::<Value>(&body).expect("the API answers in JSON")["data"].take())
    }

    /// Sends a request to the querier, and lets time pass until it has answered.
    pub(super) fn call(&mut self, request: Request<Body>) -> Result<Bytes, String> {
        let querier = &self.nodes[QUERIER];
        let api = querier.access.api.get().ok_or("the querier is not running")?.clone();
        let (sender, mut receiver) = oneshot::channel();
        querier.machine.spawn(async move {
            let Ok(response) = api.oneshot(request).await;
            let status = response.status();
            let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.expect("a whole body");
            sender.send((status, body)).expect("the test waits");
        });
        let deadline = self.now + WAIT_MAX;
        while self.now < deadline {
            self.tick();
            if let Ok((status, body)) = receiver.try_recv() {
                return if status.is_success() { Ok(body) } else { Err(format!("{status}: {body:?}")) };
            }
        }
        panic!("the querier does not answer");
    }

    fn tick(&mut self) {
        self.now += DELAY_MIN;
        self.outside_machine.run_until(self.now);
        for node in &mut self.nodes {
            node.machine.run_until(self.now);
            assert_eq!(node.machine.exit(), None, "{} {} has stopped", node.role, node.machine.number);
        }
        ambient::set_elapsed(self.now);
    }
}
