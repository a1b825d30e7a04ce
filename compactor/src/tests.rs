//! The compactor with a real control state and a local directory as object store.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster::{
    BlockState, ControlCommand, ControlResponse, ControlState, LeaseFence, MemberRole, SelectorRule,
};
use model::{BlockId, BlockMeta, BlockRange, NodeId, ObjectMeta, ShardId, TimestampMs};
use object_store::local::LocalFileSystem;
use proto::connect::Connector;
use service::ServiceContext;
use session::{AlarmMetrics, ClusterSession, SessionConfig};
use tests::control::{CLUSTER, CONTROL_ADDRESS, MemControl};
use tests::harness::until;

use crate::plan::ConfiguredRetention;
use crate::settings::{is_shorter, may_shorten};
use crate::{Compactor, CompactorConfig, CompactorError};

const LEASE: &str = "compactor/retention";
const HOUR: Duration = Duration::from_secs(3600);

/// A cluster with a directory as object store.
struct RetentionBench {
    dir: tempfile::TempDir,
    connector: Connector,
    control: MemControl,
}

impl RetentionBench {
    fn new() -> Self {
        let connector = Connector::default();
        let control = MemControl::start(&connector);
        Self { dir: tempfile::tempdir().expect("a folder for the test"), connector, control }
    }

    fn config(&self, retention: Option<Duration>) -> CompactorConfig {
        let objects = Arc::new(LocalFileSystem::new_with_prefix(self.dir.path()).expect("it exists"));
        let raw_ms = Some(retention.map_or(0, |retention| retention.as_millis() as u64));
        let rules = ConfiguredRetention { raw_ms, ..ConfiguredRetention::default() };
        CompactorConfig {
            interval: Duration::from_millis(5),
            ..CompactorConfig::new(objects, rules, self.path("spool"))
        }
    }

    /// Starts a compactor; the context stops it.
    async fn start(&self, name: &str, config: CompactorConfig) -> ServiceContext {
        let context = ServiceContext::new("compactor");
        let session = SessionConfig {
            cluster: CLUSTER.into(),
            seeds: vec![CONTROL_ADDRESS.into()],
            role: MemberRole::Compactor,
            name: name.into(),
            zone: String::new(),
            grpc_address: String::new(),
            http_address: String::new(),
            disk_id: None,
            claimed: None,
            software: cluster::MemberRelease::own(),
        };
        let session = ClusterSession::new(session, self.connector.clone());
        let alarms = AlarmMetrics::default();
        context.metrics().register(|registry| alarms.register(registry));
        session.count_alarms_in(&alarms);
        context.spawn("session", Arc::clone(&session).run(context.shutdown()));
        let compactor = Compactor::build(config, &context, session).await.expect("a valid configuration");
        compactor.start();
        context
    }

    /// Publishes a block that ended `age` ago, with objects in the directory.
    fn publish(&self, id: u128, age: Duration) -> BlockMeta {
        let end_ms = now_ms() - age.as_millis() as i64;
        let object = |name: &str| {
            let key = format!("b/{id}/{name}");
            std::fs::create_dir_all(self.path(&format!("b/{id}"))).expect("the folder is writable");
            std::fs::write(self.path(&key), b"bytes").expect("the folder is writable");
            ObjectMeta { key, size_bytes: 5, tail_bytes: 1, crc32c: 0 }
        };
        let meta = BlockMeta {
            id: BlockId(id),
            shard: ShardId(id as u32),
            range: BlockRange::from_ms(end_ms - 1000, end_ms),
            cut_index: 1,
            series: 1,
            samples: 1,
            series_object: object("series.parquet"),
            chunks_object: object("chunks.parquet"),
            ..BlockMeta::default()
        };
        let published = self.control.apply(ControlCommand::PublishBlock { meta: Box::new(meta.clone()) });
        assert_eq!(published, ControlResponse::Done);
        meta
    }

    /// Tombstones a block `age` ago, under a lease with another name.
    fn tombstone(&self, id: u128, age: Duration) {
        let node = self.control.add_member(MemberRole::Compactor, "another", "");
        let member_epoch = self.control.state().members[&node].epoch;
        let lease = "another".to_owned();
        let command = ControlCommand::AcquireLease { lease: lease.clone(), node, member_epoch };
        let ControlResponse::Leased { epoch } = self.control.apply(command) else {
            panic!("the lease is free")
        };
        let done = self.control.apply(ControlCommand::TombstoneBlocks {
            ids: vec![BlockId(id)],
            at_ms: TimestampMs(now_ms() - age.as_millis() as i64),
            reason: "test".into(),
            fence: LeaseFence { lease, epoch },
        });
        assert_eq!(done, ControlResponse::Done);
        // A member that never says what it reads would keep all objects.
        self.control.expire(node);
    }

    fn path(&self, key: &str) -> std::path::PathBuf {
        self.dir.path().join(key)
    }

    fn has_objects(&self, meta: &BlockMeta) -> [bool; 2] {
        [&meta.series_object, &meta.chunks_object].map(|object| Path::exists(&self.path(&object.key)))
    }
}

fn now_ms() -> i64 {
    model::TimestampMs::now().0
}

/// Returns `(id, is active)` of every block.
fn blocks(state: &ControlState) -> Vec<(u128, bool)> {
    state.catalogue.iter().map(|entry| (entry.meta.id.0, entry.state == BlockState::Active)).collect()
}

fn holder(state: &ControlState) -> Option<NodeId> {
    state.leases.get(LEASE).map(|lease| lease.holder)
}

async fn until_deletion_alarms(context: &ServiceContext, count: u32) {
    until_metric(context, &format!("norn_alarm_causes{{alarm=\"NornDeletionsFailing\"}} {count}\n")).await;
}

async fn until_metric(context: &ServiceContext, line: &str) {
    until(line, async || {
        let metrics = context.metrics().encode();
        if metrics.contains(line) { Ok(()) } else { Err(metrics) }
    })
    .await;
}

async fn stop(context: ServiceContext) {
    assert_eq!(context.ready(), Ok(()));
    assert_eq!(context.stop(Duration::from_secs(60)).await, Vec::<String>::new());
}

#[tokio::test]
async fn old_blocks_are_tombstoned_and_keep_their_objects_for_the_delay() {
    let bench = RetentionBench::new();
    let old = bench.publish(1, 3 * HOUR);
    bench.publish(2, HOUR / 2);
    bench.publish(3, Duration::ZERO);
    let context = bench.start("c-0", bench.config(Some(HOUR))).await;
    let state = bench.control.wait(|state| blocks(state) == [(1, false), (2, true), (3, true)]).await;
    let BlockState::Tombstoned { reason, at_ms, .. } = &state.catalogue.get(BlockId(1)).unwrap().state else {
        panic!("block 1 is tombstoned")
    };
    assert_eq!(reason, "older than the retention of 1h");
    assert!((now_ms() - 60_000..=now_ms()).contains(&at_ms.0));
    assert_eq!(bench.has_objects(&old), [true, true]);
    stop(context).await;
    assert_eq!(bench.has_objects(&old), [true, true]);
}

#[tokio::test]
async fn a_corrected_retention_revives_blocks() {
    let bench = RetentionBench::new();
    let old = bench.publish(1, 3 * HOUR);
    bench.publish(2, Duration::ZERO);
    let typo = CompactorConfig { deletion_delay: Duration::ZERO, ..bench.config(Some(HOUR)) };
    let context = bench.start("c-0", typo).await;
    bench.control.wait(|state| blocks(state) == [(1, false), (2, true)]).await;
    stop(context).await;
    let context = bench.start("c-0", bench.config(Some(4 * HOUR))).await;
    bench.control.wait(|state| blocks(state) == [(1, true), (2, true)]).await;
    assert_eq!(bench.has_objects(&old), [true, true]);
    stop(context).await;
}

#[tokio::test]
async fn a_typo_raises_an_alarm_and_a_rollback_to_no_setting_undoes_it() {
    const ALARM: &str = "norn_alarm_causes{alarm=\"NornRetentionDroppedMuch\"}";
    let bench = RetentionBench::new();
    bench.publish(1, 3 * HOUR);
    bench.publish(2, Duration::ZERO);
    let unset = CompactorConfig { retention: ConfiguredRetention::default(), ..bench.config(None) };
    let context = bench.start("c-0", unset.clone()).await;
    let first = bench.control.wait(|state| state.retention.is_some()).await;
    stop(context).await;
    let context = bench.start("c-0", bench.config(Some(HOUR))).await;
    until_metric(&context, &format!("{ALARM} 1\n")).await;
    assert_eq!(blocks(&bench.control.state()), [(1, false), (2, true)]);
    stop(context).await;
    let context = bench.start("c-0", unset).await;
    let state = bench.control.wait(|state| blocks(state) == [(1, true), (2, true)]).await;
    assert_eq!(state.retention.map(|set| set.rules), first.retention.map(|set| set.rules));
    until_metric(&context, &format!("{ALARM} 0\n")).await;
    stop(context).await;
}

#[tokio::test]
async fn a_compactor_without_a_setting_undoes_nothing_without_a_majority() {
    let bench = RetentionBench::new();
    bench.publish(1, 3 * HOUR);
    bench.publish(2, Duration::ZERO);
    let context = bench.start("c-0", bench.config(Some(4 * HOUR))).await;
    bench.control.wait(|state| state.retention.is_some()).await;
    stop(context).await;
    let short = bench.start("c-0", bench.config(Some(HOUR))).await;
    let in_force = bench.control.wait(|state| blocks(state).contains(&(1, false))).await.retention;
    // This one counts, but has not said what it has loaded.
    bench.control.add_member(MemberRole::Compactor, "starting", "");
    let unset = CompactorConfig { retention: ConfiguredRetention::default(), ..bench.config(None) };
    let stale = bench.start("c-1", unset).await;
    stop(short).await;
    bench.publish(3, 2 * HOUR);
    let state = bench.control.wait(|state| blocks(state).contains(&(3, false))).await;
    assert_eq!(state.retention, in_force);
    stop(stale).await;
}

#[tokio::test]
async fn a_compactor_that_is_left_alone_lengthens_the_retention_but_does_not_shorten_it() {
    let bench = RetentionBench::new();
    let long = bench.start("long", bench.config(Some(4 * HOUR))).await;
    bench.control.wait(|state| state.retention.is_some()).await;
    stop(long).await;
    let raw_ms = |state: &ControlState| state.retention.and_then(|set| set.rules.raw_ms);
    let longer = bench.start("other", bench.config(Some(5 * HOUR))).await;
    bench.control.wait(|state| raw_ms(state) == Some(5 * 3_600_000)).await;
    stop(longer).await;

    let short = bench.start("other", bench.config(Some(HOUR))).await;
    bench.publish(1, 3 * HOUR);
    bench.publish(2, Duration::ZERO);
    bench.publish(3, 6 * HOUR);
    let state = bench.control.wait(|state| blocks(state).contains(&(3, false))).await;
    let config = bench.config(Some(HOUR));
    assert!(is_shorter(&config.retention, &state, TimestampMs::now()) && !may_shorten(&state));
    let away = state.members.values().find(|member| member.name == "long").expect("it is remembered");
    assert_eq!(blocks(&state), [(1, true), (2, true), (3, false)]);
    bench.control.apply(ControlCommand::Forget { node: away.node, epoch: away.epoch });
    bench.control.wait(|state| blocks(state).contains(&(1, false))).await;
    stop(short).await;
}

#[tokio::test]
async fn objects_of_old_tombstones_are_deleted_and_purged() {
    let bench = RetentionBench::new();
    let gone = bench.publish(1, HOUR);
    let fresh = bench.publish(2, HOUR);
    let kept = bench.publish(3, HOUR);
    bench.tombstone(1, 2 * HOUR);
    bench.tombstone(2, HOUR / 2);
    // One object is already deleted, as after a kill between the two.
    std::fs::remove_file(bench.path(&gone.series_object.key)).unwrap();
    let context = bench.start("c-0", bench.config(None)).await;
    bench.control.wait(|state| blocks(state) == [(2, false), (3, true)]).await;
    assert_eq!(bench.has_objects(&gone), [false, false]);
    assert_eq!(bench.has_objects(&fresh), [true, true]);
    assert_eq!(bench.has_objects(&kept), [true, true]);
    let metrics = context.metrics().encode();
    for line in ["norn_compactor_blocks_deleted_total 1\n", "norn_compactor_block_bytes_deleted_total 10\n"] {
        assert!(metrics.contains(line), "{line} in {metrics}");
    }
    stop(context).await;
}

#[tokio::test]
async fn a_block_that_cannot_be_deleted_hinders_no_other() {
    let bench = RetentionBench::new();
    let bad = bench.publish(1, HOUR);
    let good = bench.publish(2, HOUR);
    // A non-empty directory cannot be deleted as a file.
    std::fs::remove_file(bench.path(&bad.series_object.key)).unwrap();
    std::fs::create_dir_all(bench.path(&bad.series_object.key).join("inside")).unwrap();
    bench.tombstone(1, 3 * HOUR);
    bench.tombstone(2, 2 * HOUR);
    let context = bench.start("c-0", bench.config(None)).await;
    bench.control.wait(|state| blocks(state) == [(1, false)]).await;
    assert_eq!(bench.has_objects(&good), [false, false]);
    let metrics = context.metrics().encode();
    assert!(!metrics.contains("norn_compactor_block_delete_failures_total 0\n"), "{metrics}");
    until_deletion_alarms(&context, 1).await;
    std::fs::remove_dir_all(bench.path(&bad.series_object.key)).unwrap();
    until_deletion_alarms(&context, 0).await;
    bench.control.wait(|state| blocks(state).is_empty()).await;
    stop(context).await;
}

#[tokio::test]
async fn one_compactor_works_and_another_takes_over() {
    let bench = RetentionBench::new();
    let first = bench.start("c-0", bench.config(Some(HOUR))).await;
    let state = bench.control.wait(|state| holder(state).is_some()).await;
    let first_node = holder(&state);
    let second = bench.start("c-1", bench.config(Some(HOUR))).await;
    bench.control.wait(|state| state.live(MemberRole::Compactor).count() == 2).await;
    assert_eq!(holder(&bench.control.state()), first_node);
    stop(first).await;
    let state = bench.control.wait(|state| holder(state).is_some_and(|node| Some(node) != first_node)).await;
    let epoch = state.leases[LEASE].epoch;
    bench.publish(1, 3 * HOUR);
    bench.publish(2, Duration::ZERO);
    let state = bench.control.wait(|state| blocks(state) == [(1, false), (2, true)]).await;
    assert_eq!(state.leases[LEASE].epoch, epoch);
    stop(second).await;
}

#[tokio::test]
async fn a_shorter_retention_waits_for_a_majority_and_keeps_its_undo_window() {
    let bench = RetentionBench::new();
    let old = bench.publish(1, 3 * HOUR);
    bench.publish(2, Duration::ZERO);
    let selector_rules = vec![SelectorRule { matchers: Vec::new(), keep_ms: Some(60_000) }];
    let shorter = CompactorConfig { selector_rules, ..bench.config(Some(HOUR)) };
    let first = bench.start("c-0", bench.config(Some(4 * HOUR))).await;
    let in_force = bench.control.wait(|state| state.retention.is_some()).await.retention;
    let second = bench.start("c-1", shorter.clone()).await;
    until_metric(&second, "norn_compactor_retention_settings_waiting 4\n").await;
    // Retention goes on meanwhile, as it was.
    bench.publish(3, 5 * HOUR);
    let state = bench.control.wait(|state| blocks(state).contains(&(3, false))).await;
    assert_eq!(blocks(&state), [(1, true), (2, true), (3, false)]);
    assert!(state.retention == in_force && state.catalogue.selector_retention().is_none());
    // The first one holds the lease, and must give it to one of the majority.
    let third = bench.start("c-2", shorter).await;
    let state = bench.control.wait(|state| blocks(state).contains(&(1, false))).await;
    assert!(state.catalogue.selector_retention().is_some());
    assert!(state.catalogue.get(old.id).is_some_and(|entry| entry.is_retired));
    until_metric(&first, "norn_compactor_retention_settings_waiting 4\n").await;
    until_metric(&second, "norn_compactor_retention_settings_waiting 0\n").await;
    for context in [first, second, third] {
        stop(context).await;
    }
}

#[tokio::test]
async fn a_stale_compactor_with_the_lease_lifts_no_limit() {
    let bench = RetentionBench::new();
    bench.publish(1, Duration::ZERO);
    let first = bench.start("c-0", bench.config(Some(HOUR))).await;
    let in_force = bench.control.wait(|state| state.retention.is_some()).await.retention;
    // This one counts, but has not said what it has loaded.
    bench.control.add_member(MemberRole::Compactor, "starting", "");
    let stale = bench.start("c-1", bench.config(None)).await;
    stop(first).await;
    bench.publish(2, 3 * HOUR);
    let state = bench.control.wait(|state| blocks(state).contains(&(2, false))).await;
    assert_eq!(state.retention, in_force);
    stop(stale).await;
}

#[tokio::test]
async fn a_lost_membership_is_taken_again_with_a_new_epoch() {
    let bench = RetentionBench::new();
    let context = bench.start("c-0", bench.config(Some(HOUR))).await;
    let state = bench.control.wait(|state| holder(state).is_some()).await;
    let lost = state.leases[LEASE].clone();
    bench.control.expire(lost.holder);
    let state = bench.control.wait(|state| holder(state) == Some(lost.holder)).await;
    assert!(state.leases[LEASE].epoch > lost.epoch);
    bench.publish(1, 3 * HOUR);
    bench.publish(2, Duration::ZERO);
    bench.control.wait(|state| blocks(state) == [(1, false), (2, true)]).await;
    stop(context).await;
}

#[tokio::test]
async fn durations_that_cannot_be_meant_are_refused() {
    let bench = RetentionBench::new();
    let session = || {
        let config = SessionConfig {
            cluster: CLUSTER.into(),
            seeds: Vec::new(),
            role: MemberRole::Compactor,
            name: "c".into(),
            zone: String::new(),
            grpc_address: String::new(),
            http_address: String::new(),
            disk_id: None,
            claimed: None,
            software: cluster::MemberRelease::own(),
        };
        ClusterSession::new(config, bench.connector.clone())
    };
    let context = ServiceContext::new("compactor");
    let retention = ConfiguredRetention { undo_ms: Some(48 * 60_000), ..ConfiguredRetention::default() };
    let hasty = CompactorConfig { retention, ..bench.config(None) };
    assert!(matches!(Compactor::build(hasty, &context, session()).await, Err(CompactorError::UndoWindow)));
    let selector_rules = vec![SelectorRule { matchers: Vec::new(), keep_ms: Some(7_200_000) }];
    let cut_short = CompactorConfig { selector_rules, ..bench.config(Some(HOUR)) };
    let refusal = Compactor::build(cut_short, &context, session()).await.err().map(|error| error.to_string());
    let expected = "norn.storage.retention_rules[0].keep: 2h is longer than the retention of 1h, which limits all rules: \
                    set norn.storage.retention_time to 2h or more";
    assert_eq!(refusal.as_deref(), Some(expected));
    let busy = CompactorConfig { interval: Duration::ZERO, ..bench.config(None) };
    assert!(matches!(Compactor::build(busy, &context, session()).await, Err(CompactorError::Interval)));
}
