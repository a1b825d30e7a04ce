//! Control commands whose effect depends on the cluster level, and which the logs in `tests/stored` lack.
//!
//! Each log here is replayed at the last level with the old effect and at the first with the new one, and both hashes are pinned.
//! The commands are spelled out as the releases of those levels encoded them, so that they do not follow a change of our types.

use std::sync::Arc;

use alerts::{AlertCommand, GroupRight, RuleChange, RuleId};
use model::{Epoch, LabelSet, TimestampMs};
use serde_json::{Value, json};

use super::control_replica::ControlReplay;

const HOUR_MS: i64 = 3_600_000;
const FIVE_MINUTES_MS: i64 = 300_000;
/// The time of all commands that need one.
const NOW_MS: i64 = 100 * HOUR_MS;

/// The log of a cluster with one shard, which is applied as it is written.
struct ControlLog {
    replay: ControlReplay,
    level: u32,
}

/// The node and the epoch of a membership.
struct Membership {
    node: Value,
    epoch: Value,
}

/// Writes a log at each of the levels, and compares the hashes of its replay.
async fn check(pinned: [(u32, &str); 2], write: impl AsyncFn(&mut ControlLog)) {
    let mut found = Vec::new();
    for (level, _) in pinned {
        let mut log = ControlLog { replay: ControlReplay::start().await, level };
        write(&mut log).await;
        found.push((level, log.replay.finish().await.to_line()));
    }
    assert_eq!(found, pinned.map(|(level, hash)| (level, format!("control_steps={hash}"))));
}

fn settings() -> Value {
    json!({
        "name": "norn", "uuid": "6b3ae456fd6039a285b9867809bdc2c9", "external_labels": {}, "block_duration_ms": 2 * HOUR_MS,
        "out_of_order_window_ms": HOUR_MS / 2, "shards": 1, "replicas": 1, "exemplars_max": 100,
    })
}

fn shard_map() -> Value {
    json!({"shards": {"1": {"replicas": [1], "epoch": 0, "settled": false}}, "runs": [[0, 1]]})
}

fn first_ingesters() -> Value {
    json!([{"node": 1, "name": "a", "grpc_address": "a"}])
}

fn hours(start: i64, end: i64) -> Value {
    json!({"start": start * HOUR_MS, "end": end * HOUR_MS})
}

fn block_id(number: u8) -> Value {
    json!(format!("01JXT22AH0163N74RV4S5R1Y{number:02}"))
}

fn block(id: &Value, range: &Value, resolution_ms: i64) -> Value {
    let object = json!({"key": id, "size_bytes": 9, "tail_bytes": 1, "crc32c": 0});
    let mut meta = json!({
        "id": id, "shard": 1, "range": range, "level": 0, "cut_index": 0, "series": 1, "samples": 1, "external_labels": {},
        "series_object": object, "chunks_object": object,
    });
    if resolution_ms > 0 {
        meta["resolution_ms"] = json!(resolution_ms);
    }
    meta
}

impl ControlLog {
    /// Applies a command that a level may refuse.
    async fn try_apply(&mut self, command: Value) -> Value {
        serde_json::from_slice(&self.replay.apply(command.to_string().into()).await).expect("a response")
    }

    async fn apply(&mut self, command: Value) -> Value {
        let response = self.try_apply(command).await;
        assert!(response.get("refused").is_none(), "{response}");
        response
    }

    async fn bootstrap(&mut self) {
        self.apply(json!({"establish": {"settings": settings(), "ingesters": first_ingesters()}})).await;
        self.apply(json!({"raise_level": {"level": self.level, "release": "", "newest_member": 0}})).await;
        self.apply(json!({"place_shards": {"map": shard_map()}})).await;
    }

    /// Bootstraps the cluster on the state of a lost one, which has these finished imports and HA pairs.
    async fn restore(&mut self, imports: Value, ha_pairs: Value) {
        let state = json!({
            "version": 9, "level": self.level, "settings": settings(), "members": {}, "shard_map": shard_map(),
            "catalogue": {"blocks": {}, "published_until_ms": {}, "imports": imports},
            "leases": {}, "ha_pairs": ha_pairs, "next_node": 1, "last_epoch": 5,
        });
        let uuid = "71d2ce4a0c647a08fcbab8b7d90a7c4b";
        self.apply(json!({"restore": {"state": state, "uuid": uuid, "ingesters": first_ingesters()}})).await;
    }

    async fn join(&mut self, role: &str, name: &str) -> Membership {
        let join = json!({"name": name, "role": role, "zone": "", "grpc_address": name, "http_address": "", "disk_id": name});
        let mut response = self.apply(json!({"join": join})).await;
        Membership { node: response["joined"]["node"].take(), epoch: response["joined"]["epoch"].take() }
    }

    /// Returns the epoch of the lease.
    async fn acquire(&mut self, member: &Membership, lease: &str) -> u64 {
        let acquire = json!({"lease": lease, "node": member.node, "member_epoch": member.epoch});
        self.apply(json!({"acquire_lease": acquire})).await["leased"]["epoch"].as_u64().expect("an epoch")
    }

    async fn publish(&mut self, id: &Value, range: Value) {
        self.apply(json!({"publish_block": {"meta": block(id, &range, 0)}})).await;
    }

    /// Returns the id of the new block.
    async fn downsample(
        &mut self,
        member: &Membership,
        input: &Value,
        window: Value,
        resolution_ms: i64,
    ) -> Value {
        let downsample = json!({"resolution_ms": resolution_ms, "window": window});
        let order = json!({"inputs": [input], "level": 0, "outputs": 1, "downsample": downsample});
        let claim = json!({"order": order, "node": member.node, "member_epoch": member.epoch});
        let claimed = &self.apply(json!({"claim_job": claim})).await["claimed"];
        let id = &claimed["outputs"][0];
        let outputs = [block(id, &window, resolution_ms)];
        let commit =
            json!({"job": claimed["job"], "epoch": claimed["epoch"], "outputs": outputs, "at_ms": NOW_MS});
        self.apply(json!({"commit_job": commit})).await;
        id.clone()
    }

    /// Imports one block; a level may refuse the commit.
    async fn import(&mut self, member: &Membership, range: Value, resolution_ms: i64) {
        let unit = json!({"source": "01JXT24540WY1JRNPR9NC3GMWP", "range": range});
        let claim = json!({"unit": unit, "outputs": 1, "node": member.node, "member_epoch": member.epoch});
        let claimed = &self.apply(json!({"claim_import": claim})).await["import_claimed"];
        let blocks = [block(&claimed["outputs"][0], &range, resolution_ms)];
        let commit = json!({"unit": unit, "epoch": claimed["epoch"], "blocks": blocks, "at_ms": NOW_MS});
        self.try_apply(json!({"commit_import": commit})).await;
    }

    /// Bootstraps a cluster whose first two hours are left only as intervals, since retention has removed their raw block.
    async fn bootstrap_with_intervals(&mut self) -> Membership {
        self.bootstrap().await;
        let compactor = self.join("compactor", "c").await;
        self.publish(&block_id(1), hours(0, 2)).await;
        self.downsample(&compactor, &block_id(1), hours(0, 2), FIVE_MINUTES_MS).await;
        let lease = "compactor/retention";
        let fence = json!({"lease": lease, "epoch": self.acquire(&compactor, lease).await});
        let tombstone = json!({"ids": [block_id(1)], "at_ms": NOW_MS, "reason": "retention", "fence": fence});
        self.apply(json!({"tombstone_blocks": tombstone})).await;
        compactor
    }
}

#[tokio::test]
async fn a_restore_spreads_the_epochs_from_level_5_on() {
    check([(4, "cbf618a6"), (5, "97147715")], async |log| log.restore(json!({}), json!({})).await).await;
}

#[tokio::test]
async fn intervals_are_imported_from_level_4_on() {
    check([(3, "7001303a"), (4, "f5c2a5a3")], async |log| {
        log.bootstrap().await;
        let importer = log.join("compactor", "c").await;
        log.import(&importer, hours(0, 2), FIVE_MINUTES_MS).await;
    })
    .await;
}

#[tokio::test]
async fn the_oldest_notes_of_imports_are_dropped_from_level_4_on() {
    check([(3, "efc6eb63"), (4, "23eb1399")], async |log| {
        let imports = (1..=20_000).map(|end_ms| (format!("a 0 {end_ms}"), "done")).collect();
        log.restore(imports, json!({})).await;
        let importer = log.join("compactor", "c").await;
        log.import(&importer, hours(0, 2), 0).await;
    })
    .await;
}

#[tokio::test]
async fn a_block_that_is_imported_under_intervals_is_late_from_level_4_on() {
    check([(3, "c9c0339b"), (4, "46a9c0c0")], async |log| {
        let importer = log.bootstrap_with_intervals().await;
        log.import(&importer, hours(0, 2), 0).await;
    })
    .await;
}

#[tokio::test]
async fn a_block_that_a_downsampling_hides_is_late_from_level_4_on() {
    check([(3, "66166947"), (4, "b7e9918f")], async |log| {
        log.bootstrap().await;
        let compactor = log.join("compactor", "c").await;
        log.publish(&block_id(1), hours(0, 2)).await;
        log.publish(&block_id(2), hours(2, 4)).await;
        let intervals = log.downsample(&compactor, &block_id(1), hours(0, 2), FIVE_MINUTES_MS).await;
        log.downsample(&compactor, &intervals, hours(0, 4), HOUR_MS).await;
    })
    .await;
}

// The commands of the next two logs came with level 4. Level 5 changed how the catalogue knows the only copies of samples.

#[tokio::test]
async fn a_block_of_late_samples_under_intervals_is_late() {
    check([(4, "1d0a7aec"), (5, "19d466e4")], async |log| {
        log.bootstrap_with_intervals().await;
        let meta = block(&block_id(2), &hours(0, 2), 0);
        log.apply(json!({"publish_late_block": {"meta": meta, "cut_at_ms": NOW_MS}})).await;
    })
    .await;
}

#[tokio::test]
async fn a_copy_that_an_undo_activates_under_intervals_is_late() {
    check([(4, "b24ee58f"), (5, "274584c9")], async |log| {
        log.bootstrap_with_intervals().await;
        let delete = "00000000000000030000000000000000";
        let selectors = json!([[{"name": "__name__", "op": "=", "value": "up"}]]);
        let order = json!({"id": delete, "selectors": selectors, "start_ms": 0, "end_ms": HOUR_MS});
        let copy = block(&block_id(2), &hours(0, 2), 0);
        for change in [
            json!({"open_delete": {"order": order, "at_ms": NOW_MS}}),
            json!({"reserve_copy": {"block": copy["id"], "at_ms": NOW_MS}}),
            json!({"keep_copy": {"delete": delete, "meta": copy, "at_ms": NOW_MS}}),
            json!({"cancel_delete": {"delete": delete, "at_ms": NOW_MS}}),
        ] {
            log.apply(json!({"change_history": {"change": change}})).await;
        }
    })
    .await;
}

#[tokio::test]
async fn silent_ha_pairs_make_room_from_level_4_on() {
    check([(3, "a1800429"), (4, "bf42ed35")], async |log| {
        let pairs =
            (0..1_000).map(|pair| (pair.to_string(), json!({"replica": "a", "heard_ms": 0}))).collect();
        log.restore(json!({}), pairs).await;
        log.try_apply(json!({"hear_replica": {"pair": "new", "replica": "a", "at_ms": NOW_MS}})).await;
    })
    .await;
}

#[tokio::test]
async fn a_majority_changes_the_settings_from_level_9_on() {
    check([(8, "634ad6dc"), (9, "0e82244c")], async |log| {
        log.bootstrap().await;
        let mut ingesters = Vec::new();
        for name in ["a", "b", "c"] {
            ingesters.push(log.join("ingester", name).await);
        }
        let wanted = json!({
            "external_labels": {"cluster": "new"}, "forgets_former_labels": false, "out_of_order_window_ms": null, "replicas": 1,
        });
        for Membership { node, epoch } in ingesters {
            let want = json!({"node": node, "epoch": epoch, "wanted": wanted, "at_ms": NOW_MS});
            log.apply(json!({"want_settings": want})).await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_large_rule_leaves_a_reserve_of_alerts_from_level_6_on() {
    /// Ten such changes reach into the last tenth of the alert state.
    const ALERTS_PER_CHANGE: usize = 9_001;
    check([(5, "12947165"), (6, "584faa78")], async |log| {
        log.bootstrap().await;
        let ruler = log.join("ruler", "r").await;
        let group = "ruler/file/group".to_owned();
        let right = GroupRight { epoch: Epoch(log.acquire(&ruler, &group).await), group };
        let at_ms = TimestampMs(NOW_MS);
        log.replay.apply(AlertCommand::Take { right: right.clone(), at_ms }.encode().into()).await;
        // The stored form of an alert that is pending since time 0, with the value 0 and no annotations.
        let pending: Arc<[u8]> = Arc::new([0; 11]);
        for first in (0..10).map(|change| change * ALERTS_PER_CHANGE) {
            let labels =
                (first..first + ALERTS_PER_CHANGE).map(|n| LabelSet::from_pairs([("n", n.to_string())]));
            let change = RuleChange {
                rule: RuleId::new("Large", [], 0),
                evaluated_ms: at_ms,
                settled_ms: at_ms,
                before_gap_ms: None,
                source: "".into(),
                removed: Vec::new(),
                put: labels.map(|labels| (labels, pending.clone())).collect(),
            };
            log.replay
                .apply(AlertCommand::Change { right: right.clone(), rules: vec![change] }.encode().into())
                .await;
        }
    })
    .await;
}
