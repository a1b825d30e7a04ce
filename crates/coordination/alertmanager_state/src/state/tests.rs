//! What commands do to the state.

use std::collections::BTreeMap;

use model::MatchOp;

use super::*;
use crate::alert::AlertAnnotations;
use crate::silence::SilenceMatcher;

fn alert(name: &str, ends_at: i64, now: i64) -> PostedAlert {
    PostedAlert {
        labels: LabelSet::from_pairs([("alertname", name)]),
        annotations: AlertAnnotations::default(),
        starts_at: TimestampMs(0),
        ends_at: TimestampMs(ends_at),
        has_default_end: false,
        generator_url: "".into(),
        received_at: TimestampMs(now),
        updated_at: TimestampMs(now),
        end_known_at: (ends_at <= now).then_some(TimestampMs(now)),
    }
}

fn draft(value: &str, starts_at: i64, ends_at: i64) -> SilenceDraft {
    SilenceDraft {
        matcher_sets: vec![vec![SilenceMatcher {
            name: "a".to_owned(),
            op: MatchOp::Equal,
            value: value.to_owned(),
        }]],
        starts_at: TimestampMs(starts_at),
        ends_at: TimestampMs(ends_at),
        created_by: "me".to_owned(),
        comment: String::new(),
        annotations: BTreeMap::new(),
    }
}

fn put(edited: Option<u8>, new_id: u8, draft: SilenceDraft, at: i64) -> AlertmanagerCommand {
    let id = |byte| SilenceId([byte; 16]);
    AlertmanagerCommand::PutSilence { edited: edited.map(id), new_id: id(new_id), draft, at: TimestampMs(at) }
}

#[test]
fn an_edited_silence_keeps_its_id_while_its_past_stays() {
    let mut state = AlertmanagerState::default();
    let id = |byte| SilenceId([byte; 16]);
    assert_eq!(state.apply(put(None, 1, draft("x", 0, 90_000), 10_000)), Ok(CommandResult::Silence(id(1))));
    // A new one does not begin in the past.
    assert_eq!(state.silence(id(1)).map(|silence| silence.draft.starts_at.0), Some(10_000));
    assert_eq!(
        state.apply(put(Some(1), 2, draft("x", 10_000, 50_000), 20_000)),
        Ok(CommandResult::Silence(id(1)))
    );
    assert_eq!(
        state.apply(put(Some(1), 3, draft("y", 10_000, 50_000), 30_000)),
        Ok(CommandResult::Silence(id(3)))
    );
    assert_eq!(state.silence(id(1)).map(|silence| silence.draft.ends_at.0), Some(30_000));
    // The same command again finds its work done.
    let before = state.clone();
    assert_eq!(
        state.apply(put(Some(1), 3, draft("y", 10_000, 50_000), 30_000)),
        Ok(CommandResult::Silence(id(3)))
    );
    assert_eq!(state, before);
    assert_eq!(state.apply(put(Some(9), 4, draft("y", 0, 1), 0)), Err(StateError::UnknownSilence(id(9))));
}

#[test]
fn silences_end_and_are_forgotten_later() {
    let mut state = AlertmanagerState::default();
    let id = SilenceId([1; 16]);
    state.apply(put(None, 1, draft("x", 50_000, 90_000), 10_000)).expect("there is room");
    let end = |at| AlertmanagerCommand::ExpireSilence { id, at: TimestampMs(at) };
    assert_eq!(state.apply(end(20_000)), Ok(CommandResult::Silence(id)));
    let silence = state.silence(id).expect("it is shown").clone();
    assert_eq!((silence.draft.starts_at.0, silence.draft.ends_at.0), (20_000, 20_000));
    state.apply(end(30_000)).expect("ending it again is no fault");
    assert_eq!(state.silence(id), Some(&silence));
    for (at, is_there) in [(20_000 + SILENCE_KEPT_MS - 1, true), (20_000 + SILENCE_KEPT_MS, false)] {
        assert_eq!(state.has_expired(TimestampMs(at)), !is_there);
        state.apply(AlertmanagerCommand::Prune { at: TimestampMs(at) }).expect("pruning is never refused");
        assert_eq!(state.silence(id).is_some(), is_there);
    }
}

#[test]
fn ended_silences_make_room_for_new_ones() {
    let id = |number: usize| SilenceId((number as u128).to_be_bytes());
    let mut state = AlertmanagerState::default();
    for number in 0..SILENCES_MAX {
        let ends_at = [30, 10, 20].get(number).copied().unwrap_or(1000);
        let silence =
            StoredSilence { id: id(number), draft: draft("x", 0, ends_at), updated_at: TimestampMs(0) };
        state.apply(AlertmanagerCommand::Restore(silence)).expect("there is room");
    }
    let full = Err(StateError::Full { what: "the number of silences".into(), limit: SILENCES_MAX });
    assert_eq!(
        state.apply(put(None, 1, draft("y", 0, 1000), 100)),
        full,
        "the older command keeps its effect"
    );
    let evicting = |edited: Option<usize>, number: usize| AlertmanagerCommand::PutSilenceEvicting {
        edited: edited.map(id),
        new_id: id(SILENCES_MAX + number),
        draft: draft("y", 0, 1000),
        at: TimestampMs(100),
    };
    // The second command repeats the first.
    for (edited, number, kept) in
        [(None, 0, &[0, 2][..]), (None, 0, &[0, 2]), (Some(2), 1, &[2]), (Some(2), 2, &[])]
    {
        let created = CommandResult::Silence(id(SILENCES_MAX + number));
        assert_eq!(state.apply(evicting(edited, number)), Ok(created));
        let ended: Vec<usize> = (0..3).filter(|number| state.silence(id(*number)).is_some()).collect();
        assert_eq!(ended, kept);
    }
    let before = state.clone();
    assert_eq!(state.apply(evicting(None, 3)), full, "active silences stay");
    assert!(state == before);
}

#[test]
fn alerts_are_forgotten_unless_they_fire_again() {
    let mut state = AlertmanagerState::default();
    state
        .apply(AlertmanagerCommand::PutAlerts(vec![alert("a", 10, 20), alert("b", 10, 20)]))
        .expect("there is room");
    state.apply(AlertmanagerCommand::PutAlerts(vec![alert("b", 100, 30)])).expect("there is room");
    let labels = state.alerts().map(|alert| alert.labels.clone()).collect();
    state
        .apply(AlertmanagerCommand::ForgetAlerts { labels, at: TimestampMs(40) })
        .expect("forgetting is never refused");
    assert_eq!(state.alerts().map(|alert| alert.labels.get("alertname")).collect::<Vec<_>>(), ["b"]);
    assert_eq!(state.alert_bytes, alert("b", 0, 0).labels.as_bytes().len());
}

#[test]
fn only_news_is_committed() {
    let mut state = AlertmanagerState::default();
    assert_eq!(state.news(vec![alert("gone", 10, 20)]), []);
    let firing = alert("a", 240_000, 0);
    assert_eq!(state.news(vec![firing.clone()]), std::slice::from_ref(&firing));
    state.apply(AlertmanagerCommand::PutAlerts(vec![firing])).expect("there is room");
    assert_eq!(state.news(vec![alert("a", 300_000, 60_000)]), []);
    assert_eq!(state.news(vec![alert("a", 360_000, 120_000)]).len(), 1);
    assert_eq!(state.news(vec![alert("a", 60_000, 61_000)]).len(), 1);
}

#[test]
fn limits_are_refused_by_name() {
    let mut state = AlertmanagerState::default();
    let many = (0..ALERTS_MAX).map(|index| alert(&index.to_string(), 10, 0)).collect();
    state.apply(AlertmanagerCommand::PutAlerts(many)).expect("as many as there may be");
    let before = state.clone();
    let error =
        state.apply(AlertmanagerCommand::PutAlerts(vec![alert("more", 10, 0)])).expect_err("one more");
    assert_eq!(error.to_string(), "the number of posted alerts would exceed the limit of 100000");
    assert!(state == before);
    state.apply(AlertmanagerCommand::PutAlerts(vec![alert("7", 20, 5)])).expect("a known one has its place");
}
