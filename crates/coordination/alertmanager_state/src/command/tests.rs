//! The bytes of commands and snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::MatchOp;
use proptest::prelude::*;

use super::*;
use crate::alert::AlertFingerprint;
use crate::silence::SilenceMatcher;
use crate::state::AlertmanagerState;

fn time() -> impl Strategy<Value = TimestampMs> {
    any::<i64>().prop_map(TimestampMs)
}

fn texts() -> impl Strategy<Value = BTreeMap<String, String>> {
    proptest::collection::btree_map(".{0,3}", ".{0,3}", 0..3)
}

fn alert() -> impl Strategy<Value = PostedAlert> {
    let times = (time(), time(), time(), time(), proptest::option::of(time()));
    ("[ab]{1,2}", texts(), ".{0,5}", times, any::<bool>()).prop_map(
        |(name, annotations, url, times, flag)| PostedAlert {
            labels: LabelSet::from_pairs([("a", name)]),
            annotations: Arc::new(annotations),
            generator_url: url.into(),
            starts_at: times.0,
            ends_at: times.1,
            received_at: times.2,
            updated_at: times.3,
            end_known_at: times.4,
            has_default_end: flag,
        },
    )
}

fn id() -> impl Strategy<Value = SilenceId> {
    (0u8..4).prop_map(|byte| SilenceId([byte; 16]))
}

fn draft() -> impl Strategy<Value = SilenceDraft> {
    let op = prop::sample::select(vec![MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex]);
    let matcher = ("[ab]", op, ".{0,3}").prop_map(|(name, op, value)| SilenceMatcher { name, op, value });
    let sets = proptest::collection::vec(proptest::collection::vec(matcher, 0..3), 0..3);
    (sets, time(), time(), ".{0,3}", ".{0,3}", texts()).prop_map(
        |(matcher_sets, starts_at, ends_at, created_by, comment, annotations)| SilenceDraft {
            matcher_sets,
            starts_at,
            ends_at,
            created_by,
            comment,
            annotations,
        },
    )
}

fn entry() -> impl Strategy<Value = (LogKey, LogEntry)> {
    let alerts = || {
        proptest::collection::btree_set(any::<u64>(), 0..4)
            .prop_map(|set| set.into_iter().map(AlertFingerprint).collect::<Vec<_>>())
    };
    ("[ab]", 0u32..3, alerts(), alerts(), time(), time()).prop_map(
        |(group, index, firing, resolved, flushed_at, expires_at)| {
            let key = LogKey { group, receiver: "r".to_owned(), integration: "webhook".to_owned(), index };
            (key, LogEntry { firing, resolved, flushed_at, expires_at })
        },
    )
}

fn command() -> impl Strategy<Value = AlertmanagerCommand> {
    prop_oneof![
        proptest::collection::vec(alert(), 0..4).prop_map(AlertmanagerCommand::PutAlerts),
        (proptest::collection::vec("[ab]{1,2}", 0..3), time()).prop_map(|(names, at)| {
            let labels = names.into_iter().map(|name| LabelSet::from_pairs([("a", name)]));
            AlertmanagerCommand::ForgetAlerts { labels: labels.collect(), at }
        }),
        (proptest::option::of(id()), id(), draft(), time()).prop_map(|(edited, new_id, draft, at)| {
            AlertmanagerCommand::PutSilence { edited, new_id, draft, at }
        }),
        (proptest::option::of(id()), id(), draft(), time()).prop_map(|(edited, new_id, draft, at)| {
            AlertmanagerCommand::PutSilenceEvicting { edited, new_id, draft, at }
        }),
        (id(), time()).prop_map(|(id, at)| AlertmanagerCommand::ExpireSilence { id, at }),
        proptest::collection::vec(entry(), 0..4).prop_map(AlertmanagerCommand::Log),
        (entry(), entry()).prop_map(|((key, entry), (_, other))| AlertmanagerCommand::LogMore {
            key,
            firing: entry.firing,
            resolved: other.resolved,
        }),
        time().prop_map(|at| AlertmanagerCommand::Prune { at }),
    ]
}

proptest! {
    #[test]
    fn commands_read_as_they_were_written(command in command(), garbage in proptest::collection::vec(any::<u8>(), 0..40)) {
        let bytes = command.encode();
        prop_assert_eq!(AlertmanagerCommand::decode(&bytes), Ok(command));
        for end in 0..bytes.len() {
            prop_assert!(AlertmanagerCommand::decode(&bytes[..end]).is_err());
        }
        let _ = AlertmanagerCommand::decode(&garbage);
    }

    #[test]
    fn a_snapshot_makes_an_equal_state(commands in proptest::collection::vec(command(), 0..12)) {
        let mut state = AlertmanagerState::default();
        for command in commands {
            let _ = state.apply(command);
        }
        let mut again = AlertmanagerState::default();
        for bytes in Arc::new(state.clone()).snapshot() {
            prop_assert!(bytes.len() <= COMMAND_BYTES_MAX);
            again.apply(AlertmanagerCommand::decode(&bytes).expect("a command")).expect("it fitted before");
        }
        prop_assert_eq!(again, state);
    }
}

#[test]
fn bytes_never_change() {
    let alert = PostedAlert {
        labels: LabelSet::from_pairs([("a", "b")]),
        annotations: Arc::new(BTreeMap::from([("c".to_owned(), String::new())])),
        starts_at: TimestampMs(1),
        ends_at: TimestampMs(2),
        has_default_end: true,
        generator_url: "u".into(),
        received_at: TimestampMs(3),
        updated_at: TimestampMs(4),
        end_known_at: None,
    };
    let draft = SilenceDraft {
        matcher_sets: vec![vec![SilenceMatcher {
            name: "a".to_owned(),
            op: MatchOp::Regex,
            value: "b".to_owned(),
        }]],
        starts_at: TimestampMs(1),
        ends_at: TimestampMs(2),
        created_by: "x".to_owned(),
        comment: "y".to_owned(),
        annotations: BTreeMap::new(),
    };
    let key =
        LogKey { group: "g".to_owned(), receiver: "r".to_owned(), integration: "i".to_owned(), index: 1 };
    let entry = LogEntry {
        firing: vec![AlertFingerprint(7)],
        resolved: Vec::new(),
        flushed_at: TimestampMs(1),
        expires_at: TimestampMs(2),
    };
    let id = SilenceId(*b"0123456789abcdef");
    let at = TimestampMs(1);
    for (command, expected) in [
        (
            AlertmanagerCommand::PutAlerts(vec![alert]),
            &b"\x81\x01\x01\x01\x04\x01a\x01b\x01\x01c\0\x01u\x02\x04\x06\x08"[..],
        ),
        (
            AlertmanagerCommand::ForgetAlerts { labels: vec![LabelSet::from_pairs([("a", "b")])], at },
            b"\x81\x02\x02\x01\x04\x01a\x01b",
        ),
        (
            AlertmanagerCommand::PutSilenceEvicting { edited: None, new_id: id, draft: draft.clone(), at },
            b"\x81\x09\x02\x000123456789abcdef\x01\x01\x02\x01a\x01b\x02\x04\x01x\x01y\0",
        ),
        (
            AlertmanagerCommand::PutSilence { edited: None, new_id: id, draft, at },
            b"\x81\x03\x02\x000123456789abcdef\x01\x01\x02\x01a\x01b\x02\x04\x01x\x01y\0",
        ),
        (AlertmanagerCommand::ExpireSilence { id, at }, b"\x81\x04\x020123456789abcdef"),
        (
            AlertmanagerCommand::Log(vec![(key, entry)]),
            b"\x81\x05\x01\x01g\x01r\x01i\x01\x01\x07\0\0\0\0\0\0\0\0\x02\x04",
        ),
        (AlertmanagerCommand::Prune { at }, b"\x81\x07\x02"),
    ] {
        assert_eq!(command.encode(), expected, "{command:?}");
    }
    assert_eq!(AlertmanagerCommand::decode(b"\x02"), Err(StateError::Version(2)));
}

#[test]
fn a_long_entry_is_split() {
    let key =
        LogKey { group: "g".to_owned(), receiver: "r".to_owned(), integration: "i".to_owned(), index: 0 };
    let alerts = |from: u64| (from..from + 50_000).map(AlertFingerprint).collect::<Vec<_>>();
    let entry = LogEntry {
        firing: alerts(0),
        resolved: alerts(70_000),
        flushed_at: TimestampMs(1),
        expires_at: TimestampMs(2),
    };
    let mut state = AlertmanagerState::default();
    for command in AlertmanagerCommand::log(vec![(key.clone(), entry.clone())]) {
        assert!(command.encode().len() <= COMMAND_BYTES_MAX);
        state.apply(command).expect("there is room");
    }
    assert_eq!(state.logged(&key).map(|logged| &**logged), Some(&entry));
}

#[test]
fn many_alerts_are_forgotten_in_parts() {
    let all: Vec<LabelSet> =
        (0..5000).map(|number| LabelSet::from_pairs([("instance", format!("{number:0100}"))])).collect();
    let mut forgotten = Vec::new();
    for command in AlertmanagerCommand::forget_alerts(all.clone(), TimestampMs(1)) {
        assert!(command.encode().len() <= COMMAND_BYTES_MAX);
        let AlertmanagerCommand::ForgetAlerts { labels, .. } = command else { panic!("another command") };
        forgotten.extend(labels);
    }
    assert_eq!(forgotten, all);
}

#[test]
fn the_shortest_alert_is_read_back() {
    // One of its times is written with a byte more than it needs.
    let longer = [0x81, 1, 1, 1, 0, 0, 0, 0x0e, 0x81, 0, 1, 0x61];
    let command = AlertmanagerCommand::decode(&longer).expect("one alert");
    assert_eq!(AlertmanagerCommand::decode(&command.encode()), Ok(command));
}
