//! Retention rules in the control state: their stored bytes, their level, the preview, and a recovery.

use model::{BlockId, BlockMeta, TimestampMs};

use crate::tests::jobs::{block, bootstrapped, join};
use crate::{ControlCommand, ControlResponse, ControlState, RuleSamples, StateError};

/// Golden bytes. Later releases must read them.
const SET: &str = r#"{"change_history":{"change":{"set_selector_rules":{"rules":[{"matchers":[{"name":"a","op":"=","value":"b"}],"keep_ms":null},{"matchers":[],"keep_ms":3000}],"from_ms":90000,"fence":{"lease":"l","epoch":2}}}}}"#;
const COUNT: &str = r#"{"change_history":{"change":{"count_series":{"block":"00000000000000000000000001","version":6,"series":[1,3]}}}}"#;
const START: &str = r#"{"change_history":{"change":{"start_selector_rules":{"version":6,"at_ms":7}}}}"#;
const CLAIM: &str = r#"{"claim_job":{"order":{"inputs":["00000000000000000000000001"],"level":0,"outputs":1,"expiry":{"version":6,"keep_ms":3000}},"node":1,"member_epoch":1}}"#;
const STORED: [&str; 2] = [
    r#""kept_for":{"expired":{"keep_ms":3000}},"series_by_rule":[1,3]"#,
    r#""selector_retention":{"rules":[{"matchers":[{"name":"a","op":"=","value":"b"}],"keep_ms":null},{"matchers":[],"keep_ms":3000}],"version":6,"from_ms":7}"#,
];

fn apply(state: &mut ControlState, text: &str) -> ControlResponse {
    state.apply(ControlCommand::decode(text.as_bytes()).expect(text))
}

fn text(state: &ControlState) -> String {
    String::from_utf8(state.encode()).expect("JSON is text")
}

/// An old block of four series with ten samples each, a new block, and the lease.
fn without_rules() -> ControlState {
    let mut state = bootstrapped();
    let (node, member_epoch) = join(&mut state, "a");
    state.apply(ControlCommand::AcquireLease { lease: "l".into(), node, member_epoch });
    for meta in [BlockMeta { series: 4, samples: 40, ..block(1, 1, 0..1, 0) }, block(2, 1, 3..4, 0)] {
        assert_eq!(state.apply(ControlCommand::PublishBlock { meta: Box::new(meta) }), ControlResponse::Done);
    }
    state
}

fn counted() -> ControlState {
    let mut state = without_rules();
    // Each may be repeated.
    for command in [SET, COUNT, START, SET, COUNT, START] {
        assert_eq!(apply(&mut state, command), ControlResponse::Done, "{command}");
    }
    state
}

fn rewritten() -> ControlState {
    let mut state = counted();
    let claimed = apply(&mut state, CLAIM);
    let ControlResponse::Claimed { job, epoch, outputs, .. } = claimed else { panic!("{claimed:?}") };
    let outputs = vec![BlockMeta { id: outputs[0], samples: 10, ..block(0, 1, 0..1, 0) }];
    let commit = ControlCommand::CommitJob { job, epoch, outputs, at_ms: TimestampMs(8) };
    assert_eq!(state.apply(commit), ControlResponse::Done);
    state
}

#[test]
fn the_commands_keep_their_bytes() {
    for text in [SET, COUNT, START, CLAIM] {
        let command = ControlCommand::decode(text.as_bytes()).expect(text);
        assert_eq!(String::from_utf8_lossy(&command.encode()), text);
    }
}

#[test]
fn the_state_keeps_its_bytes_and_has_none_without_rules() {
    let with = text(&rewritten());
    STORED.iter().for_each(|part| assert!(with.contains(part), "{part} in {with}"));
    let without = text(&without_rules());
    assert!(!without.contains("selector_retention") && !without.contains("series_by_rule"), "{without}");
}

#[test]
fn the_preview_has_what_each_rule_holds_will_remove_and_has_removed() {
    let check = |state: &ControlState, now_ms, expected: [(u64, u64, u64); 2], blocks: [usize; 3]| {
        let retention = state.catalogue.selector_retention().expect("they are set");
        let found = retention.progress(&state.catalogue, TimestampMs(now_ms));
        assert_eq!(
            found.rules,
            expected.map(|(stored, due, undoable)| RuleSamples { stored, due, undoable })
        );
        assert_eq!([found.blocks_uncounted, found.blocks_due, found.blocks_undoable], blocks);
    };
    check(&counted(), 3999, [(10, 0, 0), (30, 0, 0)], [1, 0, 0]);
    check(&counted(), 4000, [(10, 0, 0), (30, 30, 0)], [1, 1, 0]);
    check(&rewritten(), 4000, [(0, 0, 0), (0, 0, 30)], [2, 0, 1]);
}

#[test]
fn counts_and_starts_for_earlier_rules_have_no_effect() {
    let mut state = counted();
    assert_eq!(apply(&mut state, &SET.replace("3000", "2000")), ControlResponse::Done);
    let changed = state.catalogue.clone();
    assert!(changed.iter().all(|entry| entry.series_by_rule.is_none()));
    assert_eq!(apply(&mut state, COUNT), ControlResponse::Done);
    assert!(matches!(apply(&mut state, START), ControlResponse::Refused(StateError::Conflict(_))));
    assert_eq!(state.catalogue, changed);
}

#[test]
fn a_recovered_cluster_can_still_undo_the_rules() {
    let lost = ControlState::decode(&rewritten().encode()).expect("it was just encoded");
    assert!(lost.catalogue.get(BlockId(1)).is_some_and(|entry| entry.is_needed()), "backups copy it");
    let mut state = ControlState::default();
    let restore = ControlCommand::Restore { state: Box::new(lost), uuid: "01".into(), ingesters: Vec::new() };
    assert_eq!(state.apply(restore), ControlResponse::Done);
    let is_active = |state: &ControlState| state.catalogue.active().any(|meta| meta.id == BlockId(1));
    assert!(!is_active(&state));
    let (node, member_epoch) = join(&mut state, "a");
    let leased = state.apply(ControlCommand::AcquireLease { lease: "l".into(), node, member_epoch });
    let ControlResponse::Leased { epoch } = leased else { panic!("{leased:?}") };
    let corrected = SET.replace("3000", "9000").replace(r#""epoch":2"#, &format!(r#""epoch":{}"#, epoch.0));
    assert_eq!(apply(&mut state, &corrected), ControlResponse::Done);
    assert!(is_active(&state));
}
