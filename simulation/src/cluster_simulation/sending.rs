//! Remote write: whatever happens meanwhile, the receiver has every sample in the end.
//!
//! 1. The link to the receiver is cut for at least three windows. All ingesters lose power, one loses its disk, a shard splits, and
//!    late samples arrive.
//! 2. The link returns, but loses requests and responses. The seed's own faults hit the cluster while it sends its backlog.
//! 3. All is healed, and the receiver's samples are compared with the history.

use std::time::Duration;

use cluster::ClusterLevel;

use super::{ClusterSimulation, FAULTS_FROM, RECOVERY_MAX, SETTLED_MAX, SimulationSize};
use crate::environment::{BLOCK_DURATION_MS, ClusterLayout, REPLICAS};
use crate::machine::CrashKind;
use crate::random::SplitMix;
use crate::schedule::{InjectedFault, ScheduledFault};

const WINDOW: Duration = Duration::from_millis(BLOCK_DURATION_MS as u64);

impl SimulationSize {
    /// Draws the size of a cluster that sends to a receiver.
    pub(crate) fn sending(seed: u64) -> Self {
        let layout = ClusterLayout {
            has_receiver: true,
            write_pause_ms: (100, 700),
            read_pause_ms: (400, 1200),
            looks_a_status: 5,
            ..ClusterLayout::SMALL
        };
        Self { layout, rulers: 1, shards: 1, split_series: 6, fault: WINDOW, ..Self::draw(seed) }
    }
}

impl ClusterSimulation {
    /// Runs an outage of the link to the receiver, and then the seed's schedule.
    pub(crate) fn run_sending(&mut self) {
        let mut events = std::mem::take(&mut self.events);
        // A second lost disk may be more than a cluster survives.
        events.retain(|event| !matches!(event.fault, InjectedFault::LoseDisk(_) | InjectedFault::Upgrade(_)));
        for number in 0..self.machines.len() {
            self.machines[number].level = ClusterLevel::NEWEST;
            self.start(number);
        }
        self.wait_for_writes("a new cluster takes writes", RECOVERY_MAX);
        self.run_link_outage();

        self.environment.receiver.lock().lost_per_mille = 200;
        events.iter_mut().for_each(|event| event.at = event.at + self.now - FAULTS_FROM);
        self.events = events;
        self.pass_time(self.size.fault);
        self.heal();
        self.environment.receiver.lock().lost_per_mille = 0;
        self.wait_for_writes("writes succeed again once all is healed", RECOVERY_MAX);
        self.finish();
        self.wait("the receiver has every stored sample", SETTLED_MAX, Self::compare_receiver);
        println!(
            "seed {}: {} samples were sent again",
            self.environment.seed,
            self.environment.receiver.lock().repeats
        );
    }

    fn run_link_outage(&mut self) {
        let mut random = SplitMix::new(self.environment.seed, "sending");
        self.pass_time(random.millis(0, 2000));
        self.environment.receiver.lock().lost_per_mille = 1000;
        let until = self.now + 3 * WINDOW;
        let mut faults = [
            InjectedFault::Down((0..self.size.ingesters).collect(), CrashKind::Power),
            InjectedFault::LoseDisk(random.below(REPLICAS as u64) as usize),
        ];
        faults.rotate_left(random.below(2) as usize);
        for fault in faults {
            self.pass_time(random.millis(500, 6000));
            self.begin(ScheduledFault { at: self.now, lasts: random.millis(100, 1000), fault });
            self.wait_for_writes("a dead receiver delays no write", RECOVERY_MAX);
        }
        self.pass_time(until.saturating_sub(self.now));
        self.wait("a dead receiver delays no split and no block", SETTLED_MAX, |simulation| {
            let state = simulation.invariants.newest();
            let is_done =
                state.catalogue.active().any(|meta| state.shard_map.origins.contains_key(&meta.shard));
            (!is_done).then(|| "no new shard has a block".to_owned())
        });
    }

    /// Returns a sample in which the receiver differs from the cluster.
    fn compare_receiver(&self) -> Option<String> {
        let mut history = self.environment.history.lock();
        let now = history.now();
        let compared = history.query(i64::MIN..=i64::MAX, now, &self.environment.receiver.lock().samples);
        compared.err().map(|violation| violation.to_string())
    }
}
