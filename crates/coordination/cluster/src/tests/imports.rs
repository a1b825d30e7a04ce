//! Imports in the catalogue: each unit is imported once, whatever importers do and wherever they crash.

use std::collections::BTreeMap;

use model::{BlockId, BlockMeta, BlockRange, Epoch, NodeId, ShardId, TimestampMs};

use crate::{
    ClusterSettings, ControlCommand, ControlResponse, ControlState, DownsamplingOrder, ImportState,
    ImportUnit, JobOrder, LeaseFence, MemberRole, ShardMap, StateError,
};

fn bootstrapped() -> ControlState {
    let settings = ClusterSettings {
        name: "test".to_owned(),
        uuid: "00".to_owned(),
        external_labels: BTreeMap::from([("cluster".to_owned(), "eu".to_owned())]),
        block_duration_ms: 1000,
        out_of_order_window_ms: 0,
        shards: 2,
        replicas: 1,
        exemplars_max: 0,
        bootstrap_level: crate::ClusterLevel::NEWEST,
        out_of_order_is_set: false,
        earlier_labels: None,
    };
    let mut state = ControlState::default();
    assert_eq!(
        state.apply(ControlCommand::Establish { settings, ingesters: Vec::new() }),
        ControlResponse::Done
    );
    let map = ShardMap::even(vec![vec![NodeId(1)]; 2]);
    assert_eq!(state.apply(ControlCommand::PlaceShards { map }), ControlResponse::Done);
    state
}

fn join(state: &mut ControlState) -> (NodeId, Epoch) {
    let command = ControlCommand::Join {
        name: "import".to_owned(),
        role: MemberRole::Compactor,
        zone: String::new(),
        grpc_address: String::new(),
        http_address: String::new(),
        disk_id: String::new(),
        claimed: None,
    };
    match state.apply(command) {
        ControlResponse::Joined { node, epoch } => (node, epoch),
        other => panic!("expected a membership, got {other:?}"),
    }
}

fn unit() -> ImportUnit {
    ImportUnit { source: "01ABC".to_owned(), range: BlockRange::from_ms(1000, 2000) }
}

fn block(id: BlockId, shard: u32) -> BlockMeta {
    BlockMeta {
        id,
        shard: ShardId(shard),
        range: BlockRange::from_ms(1000, 1999),
        series: 1,
        samples: 1,
        external_labels: BTreeMap::from([("cluster".to_owned(), "eu".to_owned())]),
        ..BlockMeta::default()
    }
}

fn claim(state: &mut ControlState, (node, member_epoch): (NodeId, Epoch)) -> ControlResponse {
    state.apply(ControlCommand::ClaimImport { unit: unit(), outputs: 2, node, member_epoch })
}

fn claimed(response: ControlResponse) -> (Epoch, Vec<BlockId>) {
    match response {
        ControlResponse::ImportClaimed { epoch, outputs } => (epoch, outputs),
        other => panic!("expected an import, got {other:?}"),
    }
}

fn commit(epoch: Epoch, blocks: &[BlockMeta]) -> ControlCommand {
    ControlCommand::CommitImport { unit: unit(), epoch, blocks: blocks.to_vec(), at_ms: TimestampMs(7) }
}

#[test]
fn a_unit_is_published_at_once_and_once() {
    let mut state = bootstrapped();
    let member = join(&mut state);
    let (epoch, outputs) = claimed(claim(&mut state, member));
    assert_eq!(claimed(claim(&mut state, member)), (epoch, outputs.clone()), "a claim may be repeated");
    assert_eq!(state.catalogue.active().count(), 0);
    let made = block(outputs[0], 2);
    for _ in 0..2 {
        assert_eq!(state.apply(commit(epoch, std::slice::from_ref(&made))), ControlResponse::Done);
        assert_eq!(state.catalogue.active().collect::<Vec<_>>(), [&made]);
    }
    assert_eq!(state.catalogue.orphans().collect::<Vec<_>>(), [(outputs[1], None)]);
    assert_eq!(state.catalogue.published_until_ms(ShardId(2)), TimestampMs::MIN, "the seam stays");
    assert_eq!(claim(&mut state, member), ControlResponse::ImportDone);
    let again = join(&mut state);
    assert_eq!(claim(&mut state, again), ControlResponse::ImportDone, "for ever");
    let copy = ControlState::decode(&state.encode()).expect("its own encoding");
    assert_eq!(copy, state);
    assert_eq!(copy.catalogue.import(&unit()), Some(&ImportState::Done));
}

#[test]
fn an_importer_that_died_leaves_orphans_and_no_right() {
    let mut state = bootstrapped();
    let dead = join(&mut state);
    let (old_epoch, old) = claimed(claim(&mut state, dead));
    state.apply(ControlCommand::Expire { node: dead.0, epoch: dead.1 });
    assert_eq!(state.catalogue.import(&unit()), None);
    assert_eq!(state.catalogue.orphans().count(), 2);
    let fenced = |response| matches!(response, ControlResponse::Refused(StateError::Fenced(_)));
    assert!(fenced(claim(&mut state, dead)));
    assert!(fenced(state.apply(commit(old_epoch, &[block(old[0], 1)]))));
    let next = join(&mut state);
    let (epoch, outputs) = claimed(claim(&mut state, next));
    assert!(outputs.iter().all(|id| !old.contains(id)), "no two attempts write the same object");
    assert!(fenced(state.apply(commit(old_epoch, &[block(old[0], 1)]))));
    assert_eq!(
        state.apply(commit(epoch, &[block(outputs[0], 1), block(outputs[1], 2)])),
        ControlResponse::Done
    );
    assert_eq!(state.catalogue.active().count(), 2);
}

#[test]
fn blocks_that_are_not_the_unit_s_are_refused() {
    let mut state = bootstrapped();
    let member = join(&mut state);
    let (epoch, outputs) = claimed(claim(&mut state, member));
    let good = block(outputs[0], 1);
    let labels = BTreeMap::new();
    for bad in [
        block(BlockId(1), 1),
        block(outputs[0], 9),
        BlockMeta { range: BlockRange::from_ms(999, 1999), ..good.clone() },
        BlockMeta { range: BlockRange::from_ms(1000, 2001), ..good.clone() },
        BlockMeta { external_labels: labels, ..good.clone() },
        BlockMeta { cut_index: 1, ..good.clone() },
    ] {
        let response = state.apply(commit(epoch, &[bad]));
        assert!(matches!(response, ControlResponse::Refused(StateError::Conflict(_))), "{response:?}");
    }
    let twice = [good.clone(), good.clone()];
    assert!(matches!(state.apply(commit(epoch, &twice)), ControlResponse::Refused(StateError::Conflict(_))));
    assert_eq!(state.catalogue.active().count(), 0);
    for (outputs, source, end) in [(0, "x", 2000), (5000, "x", 2000), (1, "", 2000), (1, "x", 1000)] {
        let unit = ImportUnit { source: source.to_owned(), range: BlockRange::from_ms(1000, end) };
        let claim = ControlCommand::ClaimImport { unit, outputs, node: member.0, member_epoch: member.1 };
        assert!(matches!(state.apply(claim), ControlResponse::Refused(StateError::Conflict(_))));
    }
    assert_eq!(state.apply(commit(epoch, &[good])), ControlResponse::Done);
}

/// Publishes windows 0, 1 and 2 of shard 1; returns the order that downsamples the first two.
fn with_intervals(state: &mut ControlState) -> JobOrder {
    for window in 0..3 {
        let meta = BlockMeta {
            range: BlockRange::from_ms(window * 1000, window * 1000 + 1000),
            cut_index: 1,
            ..block(BlockId(window as u128 + 1), 1)
        };
        assert_eq!(state.apply(ControlCommand::PublishBlock { meta: Box::new(meta) }), ControlResponse::Done);
    }
    let downsample = Some(DownsamplingOrder { resolution_ms: 500, window: BlockRange::from_ms(0, 2000) });
    JobOrder { inputs: vec![BlockId(1), BlockId(2)], level: 1, outputs: 1, downsample, expiry: None }
}

/// Runs a downsampling; returns the response of the catalogue, and the name of the output.
fn reduce(
    state: &mut ControlState,
    order: &JobOrder,
    member: (NodeId, Epoch),
    meanwhile: Option<ControlCommand>,
) -> (ControlResponse, BlockId) {
    let claim = ControlCommand::ClaimJob { order: order.clone(), node: member.0, member_epoch: member.1 };
    let ControlResponse::Claimed { job, epoch, outputs, .. } = state.apply(claim) else {
        panic!("not to be had")
    };
    meanwhile.into_iter().for_each(|command| assert_eq!(state.apply(command), ControlResponse::Done));
    let intervals = BlockMeta {
        resolution_ms: 500,
        level: 1,
        range: BlockRange::from_ms(0, 2000),
        ..block(outputs[0], 1)
    };
    (
        state.apply(ControlCommand::CommitJob {
            job,
            epoch,
            outputs: vec![intervals],
            at_ms: TimestampMs(3),
        }),
        outputs[0],
    )
}

fn is_active(state: &ControlState, id: BlockId) -> bool {
    state.catalogue.active().any(|meta| meta.id == id)
}

#[test]
fn intervals_that_lack_imported_samples_are_made_anew() {
    let mut state = bootstrapped();
    let member = join(&mut state);
    let order = with_intervals(&mut state);
    let (done, intervals) = reduce(&mut state, &order, member, None);
    assert_eq!(done, ControlResponse::Done);
    let (epoch, outputs) = claimed(claim(&mut state, member));
    let imported = block(outputs[0], 1);
    assert_eq!(state.apply(commit(epoch, std::slice::from_ref(&imported))), ControlResponse::Done);
    assert!(!is_active(&state, intervals));
    // The downsampling is refused without the imported block, and accepted with it.
    let claim = ControlCommand::ClaimJob { order: order.clone(), node: member.0, member_epoch: member.1 };
    assert!(matches!(state.apply(claim), ControlResponse::Refused(StateError::Conflict(_))));
    let mut inputs = vec![BlockId(1), BlockId(2), imported.id];
    inputs.sort_unstable();
    assert_eq!(reduce(&mut state, &JobOrder { inputs, ..order }, member, None).0, ControlResponse::Done);
}

#[test]
fn a_late_block_ends_intervals_and_is_published_once() {
    let mut state = bootstrapped();
    let member = join(&mut state);
    let order = with_intervals(&mut state);
    let (_, intervals) = reduce(&mut state, &order, member, None);
    let publish = |state: &mut ControlState, id, cut_at_ms| {
        let meta = Box::new(BlockMeta { cut_index: 9, ..block(BlockId(id), 1) });
        let command = ControlCommand::PublishLateBlock { meta, cut_at_ms: TimestampMs(cut_at_ms) };
        assert_eq!(state.apply(command), ControlResponse::Done);
        is_active(state, BlockId(id))
    };
    assert!(publish(&mut state, 10, 5000));
    assert!(!is_active(&state, intervals));
    assert_eq!(state.catalogue.published_until_ms(ShardId(1)), TimestampMs(3000), "the seam stays");
    assert!(publish(&mut state, 11, 6000));
    let acquire = ControlCommand::AcquireLease {
        lease: "retention".to_owned(),
        node: member.0,
        member_epoch: member.1,
    };
    let ControlResponse::Leased { epoch } = state.apply(acquire) else { panic!("the lease is free") };
    let fence = || LeaseFence { lease: "retention".to_owned(), epoch };
    let ids = || vec![BlockId(10), BlockId(11)];
    let reason = String::new();
    state.apply(ControlCommand::TombstoneBlocks {
        ids: ids(),
        at_ms: TimestampMs(5),
        reason,
        fence: fence(),
    });
    state.apply(ControlCommand::PurgeBlocks { ids: ids(), fence: fence() });
    let mut state = ControlState::decode(&state.encode()).expect("as written");
    assert!(!publish(&mut state, 10, 5000) && !publish(&mut state, 11, 6000), "their objects are gone");
}

#[test]
fn intervals_stay_where_what_they_were_made_of_is_gone() {
    let mut state = bootstrapped();
    let member = join(&mut state);
    let order = with_intervals(&mut state);
    let (_, intervals) = reduce(&mut state, &order, member, None);
    let leased = state.apply(ControlCommand::AcquireLease {
        lease: "retention".to_owned(),
        node: member.0,
        member_epoch: member.1,
    });
    let ControlResponse::Leased { epoch } = leased else { panic!("{leased:?}") };
    let fence = LeaseFence { lease: "retention".to_owned(), epoch };
    state.apply(ControlCommand::TombstoneBlocks {
        ids: vec![BlockId(1)],
        at_ms: TimestampMs(5),
        reason: String::new(),
        fence,
    });
    let (epoch, outputs) = claimed(claim(&mut state, member));
    assert_eq!(state.apply(commit(epoch, &[block(outputs[0], 1)])), ControlResponse::Done);
    assert!(is_active(&state, intervals));
    let copy = ControlState::decode(&state.encode()).expect("its own encoding");
    assert_eq!(copy, state);
}

#[test]
fn an_import_during_a_downsampling_of_its_time_refuses_the_commit() {
    let mut state = bootstrapped();
    let member = join(&mut state);
    let order = with_intervals(&mut state);
    let (epoch, outputs) = claimed(claim(&mut state, member));
    let import = commit(epoch, &[block(outputs[0], 1)]);
    let (refused, intervals) = reduce(&mut state, &order, member, Some(import));
    assert!(matches!(refused, ControlResponse::Refused(StateError::Conflict(_))), "{refused:?}");
    assert!(!is_active(&state, intervals));
}

/// Imports one block of the first shard; returns its id.
fn import(state: &mut ControlState, member: (NodeId, Epoch), source: &str, resolution_ms: i64) -> BlockId {
    let unit = ImportUnit { source: source.to_owned(), ..unit() };
    let claim = ControlCommand::ClaimImport {
        unit: unit.clone(),
        outputs: 1,
        node: member.0,
        member_epoch: member.1,
    };
    let (epoch, ids) = claimed(state.apply(claim));
    let blocks = vec![BlockMeta { resolution_ms, range: unit.range, ..block(ids[0], 1) }];
    let commit = ControlCommand::CommitImport { unit, epoch, blocks, at_ms: TimestampMs(7) };
    assert_eq!(state.apply(commit), ControlResponse::Done);
    ids[0]
}

#[test]
fn imported_intervals_stay_and_cover_no_other_block() {
    for order in [[0, 100, 1000], [1000, 100, 0], [100, 0, 1000]] {
        let mut state = bootstrapped();
        state.level = crate::ClusterLevel::NEWEST;
        let member = join(&mut state);
        let ids =
            order.map(|resolution_ms| import(&mut state, member, &resolution_ms.to_string(), resolution_ms));
        assert_eq!(state.catalogue.active().count(), 3, "{order:?}");
        let is_late = ids.map(|id| state.catalogue.get(id).expect("imported").is_late);
        assert_eq!(is_late, order.map(|resolution_ms| resolution_ms < 1000), "{order:?}");
    }
}

#[test]
fn a_forgotten_unit_is_imported_again() {
    let mut state = bootstrapped();
    let member = join(&mut state);
    let first = import(&mut state, member, &unit().source, 0);
    assert_eq!(state.apply(ControlCommand::ForgetImports { units: vec![unit()] }), ControlResponse::Done);
    assert_ne!(import(&mut state, member, &unit().source, 0), first);
    assert_eq!(state.catalogue.imports_done(), 2, "caches of results see both");
}

#[test]
fn imported_intervals_are_the_only_copy_and_that_is_stored_from_level_5_on() {
    let mut state = bootstrapped();
    state.level = crate::ClusterLevel(4);
    let member = join(&mut state);
    let text = |state: &ControlState| String::from_utf8(state.encode()).expect("JSON");
    let early = import(&mut state, member, "early", 100);
    assert!(!text(&state).contains("only_cop"), "{}", text(&state));
    state.level = crate::ClusterLevel::REPLACED_INTERVALS;
    let later = import(&mut state, member, "later", 100);
    let stored = text(&state);
    assert_eq!(stored.matches(r#""only_copy":{"start":1000,"end":2000}"#).count(), 2, "{stored}");
    assert!(stored.contains(r#""notes_only_copies":true"#), "{stored}");
    let copy = ControlState::decode(stored.as_bytes()).expect("its own encoding");
    for id in [early, later] {
        let meta = &copy.catalogue.get(id).expect("imported").meta;
        assert_eq!(copy.catalogue.only_copy(meta), Some(unit().range));
    }
}
