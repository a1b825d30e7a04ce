//! What all machines of a simulation share and the product does not contain: the network, the object store, and the
//! records of reads and writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::ClusterSettings;
use cluster::command::FirstIngester;
use model::NodeId;
use parking_lot::Mutex;

use crate::alert_history::AlertHistory;
use crate::cluster_simulation::SimulationSize;
use crate::history::SampleHistory;
use crate::network::{MachineNumber, SimulatedNetwork};
use crate::objects::SimulatedStore;
use crate::progress::ProgressLog;
use crate::receiver::SimulatedReceiver;
use crate::trace::EventTrace;

/// Name of every simulated cluster.
pub(crate) const CLUSTER: &str = "simulated";
/// Number of replicas per shard.
pub(crate) const REPLICAS: usize = 3;
/// Length of a window: short, so that a run has many.
pub(crate) const BLOCK_DURATION_MS: i64 = 5_000;
/// Maximum age of an out-of-order sample: a quarter of a window, the default, with which late samples are accepted.
pub(crate) const OUT_OF_ORDER_MS: i64 = BLOCK_DURATION_MS / 4;
/// Duration of a membership after its last heartbeat.
pub(crate) const LEASE: Duration = Duration::from_secs(2);

/// What differs between the usual small clusters and a large one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterLayout {
    /// Number of ingesters that found the cluster.
    pub(crate) first_ingester_count: usize,
    /// Machines take turns among this many zones; with 0, they have none.
    pub(crate) zones: usize,
    pub(crate) lease: Duration,
    pub(crate) block_duration_ms: i64,
    /// The value of the external label `cluster`.
    pub(crate) cluster_label: Option<&'static str>,
    pub(crate) series_a_writer: u32,
    /// Pause between two samples of a series, ms: minimum and maximum.
    pub(crate) write_pause_ms: (u64, u64),
    /// Pause between two reads, ms: minimum and maximum.
    pub(crate) read_pause_ms: (u64, u64),
    /// How many reads each reader has in flight.
    pub(crate) reads_at_once: usize,
    /// How long an ingester may be unreachable before it is replaced.
    pub(crate) replace_after: Duration,
    /// How long a member that is gone and holds nothing is remembered.
    pub(crate) forget_after: Duration,
    /// An ingester that has no memory for heads.
    pub(crate) without_room: Option<MachineNumber>,
    /// Ingesters are asked for their status at one in this many looks. It is odd, so that both shifts of a cluster of six get a turn.
    pub(crate) looks_a_status: u64,
    /// Whether ingesters send their samples to a receiver of remote write.
    pub(crate) has_receiver: bool,
}

impl ClusterLayout {
    pub(crate) const SMALL: Self = Self {
        first_ingester_count: REPLICAS,
        zones: usize::MAX,
        lease: LEASE,
        block_duration_ms: BLOCK_DURATION_MS,
        cluster_label: None,
        series_a_writer: 4,
        write_pause_ms: (20, 250),
        read_pause_ms: (50, 400),
        reads_at_once: 1,
        replace_after: Duration::from_secs(5),
        forget_after: ::ingester::IngesterConfig::FORGET_AFTER,
        without_room: None,
        looks_a_status: 1,
        has_receiver: false,
    };
}

/// Given to every machine; clones share it.
#[derive(Clone)]
pub(crate) struct SimulationEnvironment {
    pub(crate) seed: u64,
    pub(crate) network: SimulatedNetwork,
    pub(crate) objects: SimulatedStore,
    pub(crate) trace: EventTrace,
    pub(crate) history: Arc<Mutex<SampleHistory>>,
    pub(crate) alerts: Arc<Mutex<AlertHistory>>,
    pub(crate) receiver: Arc<Mutex<SimulatedReceiver>>,
    pub(crate) violations: ViolationLog,
    pub(crate) progress: ProgressLog,
    pub(crate) first_ingesters: Arc<Vec<FirstIngester>>,
    pub(crate) layout: ClusterLayout,
    pub(crate) shards: u32,
    /// Number of series above which a shard is split; 0 disables splits.
    pub(crate) split_series: u64,
}

/// Violated guarantees, earliest first.
#[derive(Clone, Default)]
pub(crate) struct ViolationLog(Arc<Mutex<Vec<String>>>);

impl ViolationLog {
    /// Records a violated guarantee.
    pub(crate) fn record(&self, promise: &str, how: &dyn std::fmt::Display) {
        let at = crate::ambient::elapsed().as_secs_f64();
        self.0.lock().push(format!("{at:.3} s: {promise}: {how}"));
    }

    pub(crate) fn all(&self) -> Vec<String> {
        self.0.lock().clone()
    }
}

/// Returns the address of a machine's services.
pub(crate) fn address_of(machine: MachineNumber) -> String {
    format!("machine-{machine}:1")
}

/// Returns the address of an ingester's HTTP server.
pub(crate) fn http_address_of(machine: MachineNumber) -> String {
    format!("machine-{machine}:2")
}

impl SimulationEnvironment {
    /// Creates the environment of a cluster whose first ingesters run on the machines from 0 on.
    pub(crate) fn new(seed: u64, size: SimulationSize, trace: EventTrace) -> Self {
        let SimulationSize { layout, shards, split_series, .. } = size;
        let first = |machine: usize| FirstIngester {
            node: NodeId(machine as u64 + 1),
            name: format!("ingester-{machine}"),
            grpc_address: address_of(machine),
        };
        Self {
            seed,
            network: SimulatedNetwork::new(seed, trace.clone()),
            objects: SimulatedStore::new(seed, trace.clone()),
            trace,
            history: Arc::default(),
            alerts: Arc::default(),
            receiver: Arc::new(Mutex::new(SimulatedReceiver::new(seed))),
            violations: ViolationLog::default(),
            progress: ProgressLog::default(),
            first_ingesters: Arc::new((0..layout.first_ingester_count).map(first).collect()),
            layout,
            shards,
            split_series,
        }
    }

    /// Returns the settings with which the cluster is bootstrapped.
    pub(crate) fn settings(&self) -> ClusterSettings {
        ClusterSettings {
            name: CLUSTER.to_owned(),
            uuid: format!("{:032x}", self.seed),
            external_labels: BTreeMap::from_iter(
                self.layout.cluster_label.map(|value| ("cluster".to_owned(), value.to_owned())),
            ),
            block_duration_ms: self.layout.block_duration_ms,
            out_of_order_window_ms: self.layout.block_duration_ms / 4,
            shards: self.shards,
            replicas: REPLICAS as u32,
            exemplars_max: 0,
            bootstrap_level: cluster::ClusterLevel::NEWEST,
            out_of_order_is_set: false,
            earlier_labels: None,
        }
    }
}
