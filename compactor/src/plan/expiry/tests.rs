//! Retention rules with all other planners, on the real catalogue. Each import is one series, named after its source.

use cluster::{
    ControlResponse, DeleteId, DeleteOrder, EarlierLabels, MatcherText, RetentionRules, ShardDelete,
    StateError,
};

use super::*;
use crate::plan::history_tests::{DAY_MS, HistoryBench, NOW_MS, RAW_FOR_A_WEEK};
use crate::plan::{FIVE_MINUTES_MS, HOUR_MS, discarded};

const FOR_EVER: RetentionRules = RetentionRules::from_time(None);
const RESOLUTIONS_MS: [i64; 3] = [0, FIVE_MINUTES_MS, HOUR_MS];

/// Returns rules from sources and days; an empty source means all series, and zero days no limit.
fn rules(days_of_sources: &[(&str, i64)]) -> Vec<SelectorRule> {
    let rule = |(source, days): &(&str, i64)| {
        let matcher = MatcherText { name: "source".into(), op: "=".into(), value: (*source).into() };
        let matchers = if source.is_empty() { Vec::new() } else { vec![matcher] };
        SelectorRule { matchers, keep_ms: (*days > 0).then_some(days * DAY_MS) }
    };
    days_of_sources.iter().map(rule).collect()
}

impl HistoryBench {
    /// Sets rules whose wait ends now.
    pub(in crate::plan) fn set_rules(&mut self, days_of_sources: &[(&str, i64)]) {
        let yesterday_ms = NOW_MS.saturating_sub(DAY_MS);
        let command = selector_rules_change(&self.state, &rules(days_of_sources), yesterday_ms, &self.fence);
        self.apply(command.expect("the rules differ"));
    }

    /// Imports two hours of a day.
    fn import_day(&mut self, source: &'static str, day: i64) {
        self.import(source, day * DAY_MS, day * DAY_MS + 2 * HOUR_MS);
    }

    /// Returns the sources and days that the active blocks of a resolution have.
    fn held(&self, resolution_ms: i64) -> Vec<(&'static str, i64)> {
        let blocks = self.state.catalogue.active().filter(|meta| meta.resolution_ms == resolution_ms);
        let days = blocks.flat_map(|meta| &self.samples[&meta.id]).map(|(source, ms)| (*source, ms / DAY_MS));
        days.collect::<BTreeSet<_>>().into_iter().collect()
    }

    fn undoable(&self) -> Vec<BlockId> {
        let kept = self.state.catalogue.iter().filter(|entry| entry.expired_keep_ms().is_some());
        kept.map(|entry| entry.meta.id).collect()
    }

    /// Has one raw block with two series, of which the rules remove one. Returns that rewrite.
    fn with_due_block() -> (Self, JobOrder) {
        let mut bench = Self::new();
        bench.import_day("slo", 10);
        bench.import_day("debug", 10);
        bench.step(FOR_EVER);
        bench.set_rules(&[("debug", 30)]);
        bench.count_series();
        let [order] = expiries(&bench.state.catalogue, NOW_MS, &[]).try_into().expect("one rewrite");
        (bench, order)
    }
}

#[test]
fn the_first_matching_rule_holds_in_all_resolutions_whenever_samples_come() {
    for steps in [0, 1, 2, 3, 5, 8, 13, 100] {
        let mut bench = HistoryBench::new();
        bench.set_rules(&[("slo", 0), ("debug", 20), ("", 50)]);
        // Day 30 has nothing to keep, and day 50 ends two hours too late for the last rule.
        for (source, day) in [
            ("slo", 10),
            ("other", 10),
            ("other", 30),
            ("other", 50),
            ("debug", 50),
            ("debug", 10),
            ("debug", 85),
        ] {
            bench.import_day(source, day);
            for _ in 0..steps {
                bench.step(FOR_EVER);
            }
        }
        bench.settle(FOR_EVER);
        for resolution_ms in RESOLUTIONS_MS {
            let expected = [("debug", 85), ("other", 50), ("slo", 10)];
            assert_eq!(bench.held(resolution_ms), expected, "{steps} steps, resolution {resolution_ms}");
        }
    }
}

#[test]
fn a_block_is_rewritten_once_and_only_if_it_has_series_to_remove() {
    let mut bench = HistoryBench::new();
    for (source, day) in [("slo", 10), ("debug", 10), ("other", 10), ("slo", 30)] {
        bench.import_day(source, day);
    }
    bench.settle(FOR_EVER);
    bench.set_rules(&[("slo", 0), ("debug", 20), ("", 50)]);
    bench.settle(FOR_EVER);
    assert_eq!(bench.undoable().len(), RESOLUTIONS_MS.len());
    // This merges the rewritten raw block with another, which has nothing to remove.
    bench.import_day("slo", 11);
    bench.settle(FOR_EVER);
    assert_eq!(bench.undoable().len(), RESOLUTIONS_MS.len());
    assert_eq!(bench.held(0), [("slo", 10), ("slo", 11), ("slo", 30)]);
}

#[test]
fn intervals_that_are_due_before_their_raw_block_are_not_made_again_and_again() {
    let mut bench = HistoryBench::new();
    bench.import("debug", 10 * DAY_MS, 11 * DAY_MS);
    bench.settle(FOR_EVER);
    bench.import("debug", 13 * DAY_MS, 13 * DAY_MS + HOUR_MS);
    bench.step(FOR_EVER);
    bench.set_rules(&[("", 88)]);
    bench.count_series();
    let catalogue = &bench.state.catalogue;
    let progress = catalogue.selector_retention().expect("they are set").progress(catalogue, NOW_MS);
    assert_eq!((progress.blocks_due, expiries(catalogue, NOW_MS, &[])), (2, Vec::new()));
    bench.set_rules(&[("", 80)]);
    bench.settle(FOR_EVER);
    assert_eq!(RESOLUTIONS_MS.map(|resolution_ms| bench.held(resolution_ms).len()), [0; 3]);
}

#[test]
fn a_change_of_the_rules_brings_everything_back_at_any_moment() {
    for (retention, raw_missing) in [(FOR_EVER, 0), (RAW_FOR_A_WEEK, 360)] {
        for (before, after) in (0..7).flat_map(|before| (0..12).map(move |after| (before, after))) {
            let mut bench = HistoryBench::new();
            [("slo", 10), ("other", 10), ("slo", 30)]
                .into_iter()
                .for_each(|(source, day)| bench.import_day(source, day));
            for _ in 0..before {
                bench.step(retention);
            }
            bench.set_rules(&[("typo", 0), ("other", 0), ("", 50)]);
            for _ in 0..after {
                bench.step(retention);
            }
            bench.set_rules(&[]);
            assert_eq!(bench.undoable(), []);
            bench.settle(retention);
            let missing = RESOLUTIONS_MS.map(|resolution_ms| bench.missing(resolution_ms));
            assert_eq!(missing, [raw_missing, 0, 0], "{before} and {after} steps, {retention:?}");
        }
    }
}

#[test]
fn changed_rules_wait_for_a_day() {
    let (mut bench, order) = HistoryBench::with_due_block();
    let catalogue = &bench.state.catalogue;
    assert_eq!(expiries(catalogue, NOW_MS.saturating_sub(1), &[]), []);
    assert_eq!(expiries(catalogue, NOW_MS, &[order]), [], "another job reads the block");
    // A clock that runs ahead removes nothing more.
    bench.set_rules(&[("debug", 90)]);
    bench.count_series();
    assert_eq!(expiries(&bench.state.catalogue, TimestampMs::MAX, &[]), []);
}

#[test]
fn a_job_does_not_outlive_its_rules() {
    let (mut bench, order) = HistoryBench::with_due_block();
    let (node, member_epoch) = bench.worker;
    let claimed = bench.state.apply(ControlCommand::ClaimJob { order: order.clone(), node, member_epoch });
    let ControlResponse::Claimed { job, epoch, .. } = claimed else { panic!("{claimed:?}") };
    bench.set_rules(&[("debug", 95)]);
    bench.count_series();
    let refused =
        ControlResponse::Refused(StateError::Conflict("the retention rules have changed".to_owned()));
    let commit = ControlCommand::CommitJob { job, epoch, outputs: Vec::new(), at_ms: NOW_MS };
    assert_eq!(bench.state.apply(commit), refused);
    bench.apply(ControlCommand::AbortJob { job, epoch, bad: Vec::new() });
    assert_eq!(bench.state.apply(ControlCommand::ClaimJob { order, node, member_epoch }), refused);
    assert_eq!(bench.missing(0), 0);
}

#[test]
fn a_rewritten_block_stays_for_the_undo_window_if_the_size_limit_has_room() {
    let (mut bench, order) = HistoryBench::with_due_block();
    bench.run(&order);
    let catalogue = &bench.state.catalogue;
    let undo_ms = 48 * HOUR_MS;
    assert!(expired_share(catalogue, NOW_MS, undo_ms) > 0.0);
    assert_eq!(expired_share(catalogue, NOW_MS + undo_ms, undo_ms), 0.0);
    // Each of the three blocks has two bytes.
    for (hours, size_bytes, is_given_up) in
        [(47, None, false), (48, None, true), (47, Some(6), false), (1, Some(5), true)]
    {
        let retention = RetentionRules { size_bytes, ..FOR_EVER };
        let ids = discarded(catalogue, NOW_MS + hours * HOUR_MS, retention, undo_ms, HOUR_MS);
        assert_eq!(ids == order.inputs, is_given_up, "{hours} h, {size_bytes:?}");
    }
    let fence = bench.fence.clone();
    bench.apply(ControlCommand::TombstoneBlocks {
        ids: order.inputs,
        at_ms: NOW_MS,
        reason: String::new(),
        fence,
    });
    bench.set_rules(&[]);
    assert_eq!(bench.held(0), [("slo", 10)], "a discarded block stays so");
}

#[test]
fn an_undo_does_not_bring_back_what_was_deleted_meanwhile() {
    let (mut bench, order) = HistoryBench::with_due_block();
    bench.run(&order);
    let id = DeleteId(7);
    let delete =
        DeleteOrder { id, selectors: Vec::new(), labels: None, start_ms: TimestampMs(0), end_ms: NOW_MS };
    let shards =
        vec![ShardDelete { shard: ShardId(1), index: 9, frozen_until_ms: None, published_until_ms: None }];
    bench.apply(ControlCommand::RequestDelete { order: delete, shards, at_ms: NOW_MS });
    bench.set_rules(&[]);
    let restored = bench.state.catalogue.get(order.inputs[0]).expect("it was kept");
    assert_eq!((&restored.state, restored.deletes.contains_key(&id)), (&BlockState::Active, true));
}

#[test]
fn rules_are_set_once_and_again_for_new_external_labels() {
    let mut bench = HistoryBench::new();
    let configured = rules(&[("debug", 30)]);
    let change =
        |bench: &HistoryBench, rules| selector_rules_change(&bench.state, rules, NOW_MS, &bench.fence);
    assert_eq!(change(&bench, &[]), None, "without rules nothing is stored");
    bench.set_rules(&[("debug", 30)]);
    assert_eq!(change(&bench, &configured), None);
    let settings = std::sync::Arc::make_mut(bench.state.settings.as_mut().expect("it is founded"));
    settings.external_labels.insert("site".into(), "b".into());
    settings.earlier_labels =
        Some(EarlierLabels { original: BTreeMap::new(), former: Vec::new(), borders: Vec::new() });
    let command = change(&bench, &configured).expect("selectors may match other series now");
    bench.apply(command);
    let set = bench.state.catalogue.selector_retention().expect("they are set");
    assert_eq!(set.labels.as_ref().map(|labels| &*labels.external["site"]), Some("b"));
    assert_eq!(set.from_ms, NOW_MS + DAY_MS);
}
