//! Checks the guarantees of `docs/architecture.md` after every step, with one function each. [`crate::history`] checks
//! samples.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use block::{BlockReader, ObjectStoreReader};
use cluster::{Catalogue, ControlState};
use model::{BlockId, BlockMeta, Epoch, NodeId};
use proto::control::GroupStatus;

use crate::clients::{decode, series_of};
use crate::environment::{SimulationEnvironment, address_of};
use crate::history::SeriesNumber;
use crate::survival::{self, ScaleIns};

/// Everything observed so far.
#[derive(Default)]
pub(crate) struct InvariantChecker {
    /// Hash of each version of the control state.
    states: BTreeMap<u64, u64>,
    newest: Arc<ControlState>,
    /// Each block as published, by id.
    blocks: BTreeMap<BlockId, BlockMeta>,
    leases: BTreeMap<(String, Epoch), NodeId>,
    leaders: BTreeSet<(u32, u64, u64)>,
    /// Ingesters whose replicas were all moved away.
    drained: BTreeSet<NodeId>,
    scale_ins: ScaleIns,
    /// How many changes of placement were checked.
    placements: usize,
    /// How many members were removed.
    forgotten: usize,
}

impl InvariantChecker {
    /// Checks a copy of the control state.
    pub(crate) fn see_state(&mut self, state: &Arc<ControlState>, environment: &SimulationEnvironment) {
        if state.version == 0 {
            return;
        }
        if state.version > self.newest.version {
            self.no_change_survives_less(state, environment);
            self.a_replica_goes_only_where_it_fits(state, environment);
            self.forgotten +=
                self.newest.members.keys().filter(|node| !state.members.contains_key(node)).count();
            self.newest = state.clone();
        }
        let hash = xxhash_rust::xxh3::xxh3_64(&state.encode());
        match self.states.insert(state.version, hash) {
            Some(before) if before != hash => {
                let how = format!("two copies of version {} of the control state differ", state.version);
                environment.violations.record("apply is deterministic", &how);
            }
            Some(_) => {}
            None => {
                environment.history.lock().see(state);
                let drained = state.members.values().filter(|m| m.draining && !state.holds_replicas(m.node));
                self.drained.extend(drained.map(|member| member.node));
                self.a_right_has_one_holder_an_epoch(state, environment);
                self.a_window_is_published_at_most_once(&state.catalogue, environment);
            }
        }
    }

    fn no_change_survives_less(&mut self, state: &ControlState, environment: &SimulationEnvironment) {
        self.scale_ins.note(state);
        match survival::check_changes(&self.newest, state, &self.scale_ins) {
            Ok(changes) => self.placements += changes,
            Err(how) => {
                environment.violations.record("no automatic change leaves a group able to survive less", &how)
            }
        }
    }

    fn a_replica_goes_only_where_it_fits(&self, state: &ControlState, environment: &SimulationEnvironment) {
        let Some(address) = environment.layout.without_room.map(address_of) else { return };
        let Some(member) = state.members.values().find(|member| member.grpc_address == address) else {
            return;
        };
        if let Some((shard, _)) = state.shard_map.replicas_on(member.node).next() {
            let how = format!("{} got shard {shard}", member.name);
            environment.violations.record("a replica goes only where it fits", &how);
        }
    }

    fn a_right_has_one_holder_an_epoch(&mut self, state: &ControlState, environment: &SimulationEnvironment) {
        let members = state.members.values();
        let rights = members.map(|member| (format!("member {}", member.name), member.epoch, member.node));
        let leases = state.leases.iter().map(|(name, lease)| (name.clone(), lease.epoch, lease.holder));
        for (right, epoch, holder) in rights.chain(leases) {
            let first = *self.leases.entry((right.clone(), epoch)).or_insert(holder);
            if first != holder {
                let how = format!("{right} with epoch {epoch} has {first} and {holder}");
                environment.violations.record("a right has one holder an epoch", &how);
            }
        }
    }

    fn a_window_is_published_at_most_once(
        &mut self,
        catalogue: &Catalogue,
        environment: &SimulationEnvironment,
    ) {
        let promise = "a window is published at most once, and a published block never changes";
        for meta in catalogue.iter().map(|entry| &entry.meta) {
            if let Some(known) = self.blocks.get(&meta.id) {
                if known != meta {
                    environment.violations.record(promise, &format!("block {} has changed", meta.id));
                }
                continue;
            }
            let overlaps = |other: &&BlockMeta| {
                other.shard == meta.shard
                    && !is_late(other)
                    && !is_late(meta)
                    && other.range.start < meta.range.end
                    && meta.range.start < other.range.end
            };
            if let Some(other) = self.blocks.values().find(overlaps) {
                environment
                    .violations
                    .record(promise, &format!("blocks {} and {} overlap", other.id, meta.id));
            }
            self.blocks.insert(meta.id, meta.clone());
            self.a_block_has_all_of_its_time(meta, environment);
        }
    }

    fn a_block_has_all_of_its_time(&self, meta: &BlockMeta, environment: &SimulationEnvironment) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let runtime = runtime.expect("a runtime without threads and sockets needs nothing that could lack");
        let held = match runtime.block_on(contents(environment, meta)) {
            Ok(contents) if is_late(meta) => {
                environment.history.lock().publish_late(meta.shard, meta.range, &contents)
            }
            Ok(contents) => environment.history.lock().publish(meta.shard, meta.range, &contents),
            Err(error) => return environment.violations.record("a published block can be read", &error),
        };
        if let Err(violation) = held {
            let how = format!("block {} of shard {}: {violation}", meta.id, meta.shard);
            environment.violations.record("a block has all that was acknowledged in its time", &how);
        }
    }

    /// Checks how many members would use a lease at this moment.
    pub(crate) fn a_right_has_one_holder_at_a_time(
        &self,
        holders: usize,
        environment: &SimulationEnvironment,
    ) {
        if holders > 1 {
            environment
                .violations
                .record("a right has one holder at a time", &format!("{holders} would act"));
        }
    }

    /// Records the leaders that a node reports. One term may have several leaders in turn, with growing numbers.
    pub(crate) fn note_leaders(&mut self, node: u64, groups: &[GroupStatus]) {
        let led = groups.iter().filter(|group| group.state == "leader");
        self.leaders.extend(led.map(|group| (group.group, group.term, node)));
    }

    /// Checks that no replica stopped at something its binary cannot read.
    pub(crate) fn members_read_what_is_written(
        &self,
        node: u64,
        groups: &[GroupStatus],
        environment: &SimulationEnvironment,
    ) {
        for group in groups.iter().filter(|group| group.state == "unreadable") {
            let how = format!("group {} on node {node}: {}", group.group, group.reason);
            environment.violations.record("nothing is written that a member cannot read", &how);
        }
    }

    /// Returns the newest control state observed.
    pub(crate) fn newest(&self) -> &Arc<ControlState> {
        &self.newest
    }

    /// Returns event counts: words, each followed by a number.
    pub(crate) fn reached(&self) -> String {
        let splits = self.newest.shard_map.origins.values().filter(|origin| origin.from_ms.is_some()).count();
        let elections = self.leaders.len();
        let drains = self.drained.len();
        let blocks = self.blocks.len();
        let late = self.blocks.values().filter(|meta| is_late(meta)).count();
        let Self { placements, forgotten, .. } = self;
        format!(
            "elections {elections} drains {drains} placements {placements} forgotten {forgotten} splits {splits} blocks {blocks} late-blocks {late}"
        )
    }
}

/// Returns whether a block was cut from a late head: its name begins with the time of that cut, not with its end.
fn is_late(meta: &BlockMeta) -> bool {
    (meta.id.0 >> 80) as i64 > meta.range.end.0
}

/// Reads all samples of a block from the object store.
async fn contents(
    environment: &SimulationEnvironment,
    meta: &BlockMeta,
) -> Result<BTreeMap<SeriesNumber, Vec<(i64, f64)>>, block::BlockError> {
    let objects = Arc::new(ObjectStoreReader::new(environment.objects.inside()));
    let reader = BlockReader::open(objects, meta.clone()).await?;
    let all = reader.select(&[], meta.range.closed(), usize::MAX).await?;
    let series = all.into_iter().map(|series| {
        let samples = decode(series.chunks.iter().map(|chunk| &chunk.data[..]));
        // A chunk that does not decode counts as lost samples.
        (series_of(&series.labels).unwrap_or(SeriesNumber::MAX), samples.unwrap_or_default())
    });
    Ok(series.collect())
}
