//! Alerting rules against scripts: each character is an evaluation, a minute after the last.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{Epoch, LabelSet, TimeRange, TimestampMs};
use proptest::prelude::*;

use crate::{
    AlertAnnotations, AlertCommand, AlertNotice, AlertState, AlertTimes, AlertingState, FoundAlert,
    GroupRight, ReadClusters, RuleAlerts, RuleError, RuleId, RuleOptions,
};

const MINUTE: i64 = 60_000;
const TIMES: AlertTimes = AlertTimes {
    lookback_ms: 5 * MINUTE,
    outage_tolerance_ms: 60 * MINUTE,
    grace_ms: 10 * MINUTE,
    resend_delay_ms: MINUTE,
};

/// `for` and `keep_firing_for`, in minutes.
fn options(for_minutes: i64, keep_minutes: i64) -> RuleOptions {
    RuleOptions {
        for_ms: for_minutes * MINUTE,
        keep_firing_for_ms: keep_minutes * MINUTE,
        limit: 0,
        interval_ms: MINUTE,
        ..RuleOptions::default()
    }
}

fn found(name: &str, value: f64) -> FoundAlert {
    let text = BTreeMap::from([("value".to_owned(), value.to_string())]);
    FoundAlert { labels: labels(name), annotations: Arc::new(text), value }
}

fn labels(name: &str) -> LabelSet {
    LabelSet::from_pairs([("alertname", "A"), ("i", name)])
}

fn read_only(name: &str) -> ReadClusters {
    ReadClusters { label: "i".to_owned(), values: [name.to_owned()].into() }
}

/// Returns the notices of an evaluation that took no time.
fn take_notices(loaded: &mut RuleAlerts, at_ms: TimestampMs, options: &RuleOptions) -> Vec<AlertNotice> {
    loaded.notices(at_ms, at_ms + TIMES.validity_ms(options.interval_ms), &TIMES)
}

/// Evaluates at one time after another: `x` the series is there, `_` it is not, `?` no ruler evaluates, `e` the query is not answered,
/// `~` a slow group skips the time, `c` the alert's cluster is away, `r` the series is absent while a recording rule fails.
/// Returns the states: `p` pending, `f` firing, `r` resolved, `.` none; in upper case where a notice was sent.
fn states(script: &str, options: RuleOptions) -> String {
    let mut loaded = RuleAlerts::default();
    let mut failing_since_ms = None;
    let evaluation = |(minute, now): (i64, char)| {
        let at_ms = minute * MINUTE;
        failing_since_ms = (now == 'r').then(|| failing_since_ms.unwrap_or(at_ms - MINUTE));
        if let Some(since_ms) = failing_since_ms {
            loaded.note_failed_recording(TimeRange::from_ms(since_ms, at_ms));
        }
        loaded.note_read_clusters((now == 'c').then(|| read_only("b")));
        let notices = match now {
            '~' => return '~',
            '?' => {
                loaded.note_takeover();
                return '?';
            }
            'e' => {
                loaded.note_unavailable(TimestampMs(at_ms));
                take_notices(&mut loaded, TimestampMs(at_ms), &options)
            }
            _ => {
                let result = if now == 'x' { vec![found("a", minute as f64)] } else { Vec::new() };
                assert_eq!(loaded.evaluate(result, TimestampMs(at_ms), &options, &TIMES), Ok(()));
                take_notices(&mut loaded, TimestampMs(at_ms), &options)
            }
        };
        let active = loaded.active().next().map(|(_, alert)| alert.stage.state());
        let is_over = notices.first().is_some_and(|notice| notice.ends_at_ms <= TimestampMs(at_ms));
        match (active, notices.len()) {
            (Some(AlertState::Pending), 0) => 'p',
            (Some(AlertState::Firing), 0) => 'f',
            (Some(AlertState::Firing), 1) => 'F',
            (None, 0) => '.',
            (None, 1) if is_over => 'R',
            other => panic!("{other:?} at {minute} of {script}"),
        }
    };
    (0i64..).zip(script.chars()).map(evaluation).collect()
}

#[test]
fn alerts_come_and_go() {
    for (what, (for_minutes, keep_minutes), script, expected) in [
        ("without for it is never pending", (0, 0), "_x_", ".FR"),
        ("for is counted from the first evaluation", (2, 0), "xxxx", "ppFF"),
        ("who was pending is forgotten unheard", (2, 0), "xx_xxx", "pp.ppF"),
        ("it goes on for keep_firing_for from the first absence", (0, 2), "x____", "FFFRR"),
        ("a series that returns in time begins keep_firing_for anew", (0, 2), "x_x___", "FFFFFR"),
        ("a resolution is told for 15 minutes", (0, 0), "x__________________", "FRRRRRRRRRRRRRRR..."),
        ("it comes back as a new one", (2, 0), "xxx_xxx", "ppFRppF"),
        ("a query without an answer ends nothing", (0, 0), "xeeex", "FFFFF"),
        ("what a slow group skips counts towards for", (4, 0), "xx~~xx", "pp~~FF"),
        ("even beyond the lookback", (12, 0), "x~~~~~~x~~~~~~x", "p~~~~~~p~~~~~~F"),
        ("and it holds nothing", (0, 0), "x~~~~~~_", "F~~~~~~R"),
        ("one failure holds an alert that is absent right after it", (0, 0), "xe______", "FFFFFFFR"),
        ("but not one that was back", (0, 0), "xex_", "FFFR"),
        ("a longer gap holds that too", (0, 0), "xeex_____", "FFFFFFFFR"),
        ("no hold is renewed for an alert that was absent", (0, 0), "xee__ee___", "FFFFFFFFRR"),
        ("it is for one that was back", (0, 0), "xee_xee______", "FFFFFFFFFFFFR"),
        ("a failing recording rule holds, until a lookback later", (0, 0), "xrrrrrrr_____", "FFFFFFFFFFFFR"),
        ("also if its start was forgotten", (0, 0), "xrr_rrrrrr_____", "FFFFFFFFFFFFFFR"),
        ("brief failures keep no ended alert", (0, 0), "xr__r__r__", "FFFFFFRRRR"),
        ("it holds nothing that is pending", (2, 0), "xxrxxx", "pp.ppF"),
        ("an absent cluster is like a failed query", (0, 0), "xccccccc______", "FFFFFFFFFFFFFR"),
        ("also for what is pending", (4, 0), "xxccxxx", "ppppppF"),
        ("unavailable data does not", (4, 0), "xxeexxx", "ppppppF"),
        ("a long absence does not count towards for", (3, 0), "xx?????????xxx", "pp?????????pFF"),
        ("after it absence ends nothing until data are back", (0, 0), "x?????????______", "F?????????FFFFFR"),
        ("but an absent series is not pending", (3, 0), "x?????????__xxxx", "p?????????..pppF"),
        ("spikes after an outage do not add up", (2, 0), "xxx_eex_x_x", "ppFRRRp.p.p"),
        ("what began to fire after it is not held", (0, 0), "x_eex_", "FRRRFR"),
    ] {
        assert_eq!(states(script, options(for_minutes, keep_minutes)), expected, "{what}");
    }
}

#[test]
fn who_was_pending_waits_a_grace_after_an_outage() {
    let script = format!("{}{}{}", "x".repeat(10), "?".repeat(20), "x".repeat(12));
    let expected = format!("{}{}{}FF", "p".repeat(10), "?".repeat(20), "p".repeat(10));
    assert_eq!(states(&script, options(12, 0)), expected, "2 minutes were left, and it waits 10");
}

#[test]
fn after_too_long_an_outage_who_was_pending_is_new() {
    let script = format!("xxx{}xxxxx", "?".repeat(70));
    assert_eq!(states(&script, options(4, 0)), format!("ppp{}ppppF", "?".repeat(70)));
}

#[test]
fn no_alert_is_held_through_a_gap_beyond_the_tolerance() {
    for (minutes, result, expected) in [(60, '_', 'F'), (61, '_', 'R'), (61, 'x', 'F')] {
        let notified = states(&format!("x{}{result}", "?".repeat(minutes)), options(0, 0));
        assert_eq!(notified.chars().last(), Some(expected), "{result} after {minutes} minutes");
    }
}

#[test]
fn only_time_that_was_watched_counts_towards_for() {
    for (case, gap_seconds, is_taken_over, minute, postponed_seconds) in [
        ("a stop between two evaluations", Some((5, 50)), true, 1, 45),
        ("a stop that took an evaluation", Some((50, 70)), true, 2, 60),
        ("a dead ruler", None, true, 2, 60),
        ("a hand-over", None, true, 1, 0),
        ("a gap through which the rule is evaluated", Some((-30, 60)), false, 1, 0),
    ] {
        let mut loaded = RuleAlerts::default();
        loaded.evaluate(vec![found("a", 1.0)], TimestampMs(0), &options(15, 0), &TIMES).expect("one series");
        if let Some((start, end)) = gap_seconds {
            loaded.note_gap(TimeRange::from_ms(start * 1000, end * 1000));
        }
        if is_taken_over {
            loaded.note_takeover();
        }
        loaded
            .evaluate(vec![found("a", 1.0)], TimestampMs(minute * MINUTE), &options(15, 0), &TIMES)
            .expect("one series");
        let active_at_ms = loaded.active().next().map(|(_, alert)| alert.stage.active_at_ms.0);
        assert_eq!(active_at_ms, Some(postponed_seconds * 1000), "{case}");
    }
}

#[test]
fn unavailable_data_resolves_nothing_during_or_after_an_outage() {
    let notified = states(&format!("x{}", "e".repeat(70)), options(0, 0));
    assert_eq!(notified, "F".repeat(71));
    assert_eq!(states("xee______", options(0, 0)), "FFFFFFFFR", "the lookback refills");
    let hourly = RuleOptions { ranges_ms: vec![60 * MINUTE], ..options(0, 0) };
    let notified = states(&format!("x{}{}", "e".repeat(10), "_".repeat(62)), hourly);
    assert_eq!(
        notified,
        format!("{}RR", "F".repeat(71)),
        "a rate is too low until the gap has left its range, but the tolerance ends the hold"
    );
    let shorter = RuleOptions { ranges_ms: vec![10 * MINUTE], ..options(0, 0) };
    assert_eq!(states("xeexx_____ee___", shorter), "FFFFFFFFFFFFFFR", "the timeline in the module `gap`");
}

#[test]
fn the_tolerance_ends_a_hold_whose_cause_goes_on() {
    for (cause, minutes) in [("r", 61), ("c", 62)] {
        let notified = states(&format!("x{}", cause.repeat(70)), options(0, 0));
        assert_eq!(notified, "F".repeat(minutes) + &"R".repeat(71 - minutes), "{cause}");
    }
}

#[test]
fn a_failing_recording_rule_postpones_no_alert_of_a_slow_group() {
    let mut loaded = RuleAlerts::default();
    for minute in [0, 6, 12] {
        loaded.note_failed_recording(TimeRange::from_ms(0, minute * MINUTE));
        let result = vec![found("a", 1.0)];
        loaded.evaluate(result, TimestampMs(minute * MINUTE), &options(12, 0), &TIMES).expect("one series");
    }
    assert_eq!(loaded.active().next().map(|(_, alert)| alert.stage.state()), Some(AlertState::Firing));
}

#[test]
fn alerts_of_other_clusters_come_and_go_while_one_is_away() {
    let mut loaded = RuleAlerts::default();
    let mut evaluate = |minute: i64, read: Option<ReadClusters>, names: &[&str]| {
        loaded.note_read_clusters(read);
        let result = names.iter().map(|name| found(name, 1.0)).collect();
        loaded.evaluate(result, TimestampMs(minute * MINUTE), &options(0, 0), &TIMES).expect("they differ");
        loaded.active().map(|(labels, _)| labels.get("i")).collect::<String>()
    };
    assert_eq!(evaluate(0, None, &["a"]), "a");
    assert_eq!(evaluate(1, Some(read_only("b")), &["b"]), "ab");
    assert_eq!(evaluate(2, Some(read_only("b")), &[]), "a");
    assert_eq!(evaluate(3, None, &["b"]), "ab");
    assert_eq!(evaluate(4, None, &[]), "a", "only the cluster that was away has a gap");
}

#[test]
fn a_short_gap_between_two_evaluations_counts_once() {
    let settings = RuleOptions { ranges_ms: vec![MINUTE], ..options(0, 0) };
    let mut loaded = RuleAlerts::default();
    loaded.evaluate(vec![found("a", 1.0)], TimestampMs(0), &settings, &TIMES).expect("one series");
    let mut fires_at = |minute: i64| {
        loaded.note_gap(TimeRange::from_ms(20_000, 40_000));
        loaded.evaluate(Vec::new(), TimestampMs(minute * MINUTE), &settings, &TIMES).expect("no series");
        loaded.active().count() == 1
    };
    assert_eq!([fires_at(1), fires_at(2), fires_at(3)], [true, true, false]);
}

#[test]
fn a_successor_holds_alerts_through_a_gap_that_changed_none() {
    let mut state = AlertingState::default();
    let mut ruler = TestRuler::take(&mut state, 1);
    ruler.step(&mut state, vec![found("a", 1.0)], 0, &options(0, 0));
    ruler.loaded.note_unavailable(TimestampMs(MINUTE));
    ruler.step(&mut state, Vec::new(), 2 * MINUTE, &options(0, 0));
    let mut successor = TestRuler::take(&mut state, 2);
    let firing = [3, 4, 5, 6, 7]
        .map(|minute| successor.step(&mut state, Vec::new(), minute * MINUTE, &options(0, 0)).0.len());
    assert_eq!(firing, [1, 1, 1, 1, 0]);
}

#[test]
fn a_hold_outlasts_restarts_until_its_recording_rule_has_failed_again() {
    let settings = options(0, 0);
    let mut state = AlertingState::default();
    let mut ruler = TestRuler::take(&mut state, 1);
    ruler.step(&mut state, vec![found("a", 1.0)], 0, &settings);
    ruler.loaded.note_failed_recording(TimeRange::from_ms(0, MINUTE));
    ruler.step(&mut state, Vec::new(), MINUTE, &settings);
    // Each ruler runs for three minutes, and stops before the recording rule has timed out.
    for minute in 2..14 {
        let at_ms = minute * MINUTE;
        if minute % 3 == 2 {
            ruler = TestRuler::take(&mut state, minute as u64);
            ruler.loaded.note_takeover();
            ruler.loaded.note_gap(TimeRange::from_ms(at_ms - 2_000, at_ms - 1_000));
        }
        assert_eq!(ruler.step(&mut state, Vec::new(), at_ms, &settings).0.len(), 1, "minute {minute}");
    }
    let firing =
        [14, 15, 16].map(|minute| ruler.step(&mut state, Vec::new(), minute * MINUTE, &settings).0.len());
    assert_eq!(firing, [1, 1, 0], "a lookback after the last restart");
}

#[test]
fn a_successor_holds_only_the_alerts_that_fired_before_the_gap() {
    let settings = options(0, 0);
    let mut state = AlertingState::default();
    let mut ruler = TestRuler::take(&mut state, 1);
    ruler.step(&mut state, vec![found("before", 1.0)], 0, &settings);
    ruler.loaded.note_unavailable(TimestampMs(MINUTE));
    ruler.step(&mut state, vec![found("after", 1.0)], 2 * MINUTE, &settings);
    let mut in_other_group = RuleAlerts::default();
    let group = state.group("g").expect("it was taken");
    in_other_group.adopt(&group.rules()[&ruler.rule], TimestampMs(3 * MINUTE), |_| true);
    for mut successor in [TestRuler::take(&mut state, 2).loaded, in_other_group] {
        successor.evaluate(Vec::new(), TimestampMs(3 * MINUTE), &settings, &TIMES).expect("no series");
        assert_eq!(successor.active().map(|(alert, _)| alert).collect::<Vec<_>>(), [&labels("before")]);
    }
}

#[test]
fn a_successor_learns_of_a_second_gap_that_prolongs_no_hold() {
    let settings = RuleOptions { ranges_ms: vec![60 * MINUTE], ..options(0, 0) };
    let mut state = AlertingState::default();
    let mut ruler = TestRuler::take(&mut state, 1);
    ruler.step(&mut state, vec![found("first", 1.0)], 0, &settings);
    ruler.loaded.note_unavailable(TimestampMs(MINUTE));
    ruler.step(&mut state, vec![found("second", 1.0)], 11 * MINUTE, &settings);
    ruler.loaded.note_unavailable(TimestampMs(12 * MINUTE));
    ruler.step(&mut state, Vec::new(), 13 * MINUTE, &settings);
    let (active, ..) = TestRuler::take(&mut state, 2).step(&mut state, Vec::new(), 14 * MINUTE, &settings);
    assert_eq!(active.len(), 2);
}

#[test]
fn the_alerts_of_a_removed_rule_expire_unless_another_continues_them() {
    let mut state = AlertingState::default();
    let mut ruler = TestRuler::take(&mut state, 1);
    let both = || vec![found("a", 1.0), found("b", 1.0)];
    let settings = options(1, 0);
    ruler.step(&mut state, both(), 0, &settings);
    let before = ruler.step(&mut state, both(), MINUTE, &settings);
    ruler.loaded.expire_at(TimestampMs(5 * MINUTE));
    let rules = ruler.loaded.changes(ruler.rule).into_iter().collect();
    assert_eq!(state.apply(AlertCommand::Change { right: ruler.right.clone(), rules }), Ok(()));
    assert_eq!([4, 5].map(|minute| ruler.loaded.has_expired(TimestampMs(minute * MINUTE))), [false, true]);
    let group = state.group("g").expect("it was taken");
    let former = &group.rules()[&ruler.rule];
    let notice = former.notice(&labels("a"), &former.alerts[&labels("a")], TimestampMs::MAX);
    assert_eq!(notice.map(|notice| notice.ends_at_ms), Some(TimestampMs(5 * MINUTE)));
    let adopted = |minute: i64| {
        let mut loaded = RuleAlerts::default();
        loaded.adopt(former, TimestampMs(minute * MINUTE), |alert| *alert == labels("a"));
        loaded.evaluate(both(), TimestampMs(minute * MINUTE), &settings, &TIMES).expect("they differ");
        loaded.active().map(|(_, alert)| alert.stage).collect::<Vec<_>>()
    };
    let begun = |minute: i64| crate::AlertStage::begun(TimestampMs(minute * MINUTE));
    assert_eq!(adopted(2), [before.0[0].1, begun(2)]);
    assert_eq!(adopted(5), [begun(5), begun(5)], "it is too late");
}

#[test]
fn a_part_of_a_result_ends_no_alert_and_fills_the_rule_at_most() {
    let settings = options(0, 0);
    let mut loaded = RuleAlerts::default();
    loaded.evaluate(vec![found("old", 1.0)], TimestampMs(0), &settings, &TIMES).expect("one series");
    let storm = (0..settings.alerts_max()).map(|number| found(&number.to_string(), 1.0)).collect();
    loaded.evaluate_part(storm, TimestampMs(MINUTE), &settings, &TIMES).expect("they differ");
    assert_eq!(loaded.alert_count(), settings.alerts_max());
    assert!(loaded.active().any(|(alert, _)| *alert == labels("old")));
}

#[test]
fn the_lifetime_of_a_heartbeat_follows_the_times_in_its_stored_form() {
    let settings = RuleOptions { lifetime_ms: Some(60), ..options(0, 0) };
    let mut loaded = RuleAlerts::default();
    let alert = FoundAlert { annotations: Default::default(), ..found("a", 0.0) };
    loaded.evaluate(vec![alert], TimestampMs(1), &settings, &TIMES).expect("one series");
    let change = loaded.changes(RuleId::new("A", [], 0)).expect("it is new");
    assert_eq!(*change.put[0].1, [9, 2, 2, 120, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
}

#[test]
fn raising_for_makes_a_firing_alert_pending_again() {
    let mut loaded = RuleAlerts::default();
    let mut state = |minute: i64, for_minutes| {
        let result = loaded.evaluate(
            vec![found("a", 1.0)],
            TimestampMs(minute * MINUTE),
            &options(for_minutes, 0),
            &TIMES,
        );
        assert_eq!(result, Ok(()));
        loaded.active().next().map(|(_, alert)| alert.stage.state())
    };
    assert_eq!(state(0, 0), Some(AlertState::Firing));
    assert_eq!(state(1, 3), Some(AlertState::Pending));
    assert_eq!(state(3, 3), Some(AlertState::Firing));
    assert_eq!(state(2, 3), Some(AlertState::Firing), "a clock that was set back ends nothing");
}

#[test]
fn notices_have_prometheus_s_times() {
    let mut loaded = RuleAlerts::default();
    let settings = RuleOptions { interval_ms: 2 * MINUTE, ..options(0, 0) };
    loaded.evaluate(vec![found("a", 7.0)], TimestampMs(1000), &settings, &TIMES).expect("one series");
    let notice = |ends_at_ms| AlertNotice {
        labels: labels("a"),
        annotations: found("a", 7.0).annotations,
        starts_at_ms: TimestampMs(1000),
        ends_at_ms,
    };
    assert_eq!(
        take_notices(&mut loaded, TimestampMs(1000), &settings),
        [notice(TimestampMs(1000 + 8 * MINUTE))]
    );
    assert_eq!(take_notices(&mut loaded, TimestampMs(1000 + MINUTE - 1), &settings), []);
    assert_eq!(
        take_notices(&mut loaded, TimestampMs(1000 + MINUTE), &settings),
        [notice(TimestampMs(1000 + 9 * MINUTE))]
    );
    assert_eq!(loaded.prolong(None, TimestampMs(99)).collect::<Vec<_>>(), [notice(TimestampMs(99))]);
    loaded.evaluate(Vec::new(), TimestampMs(1001 + MINUTE), &settings, &TIMES).expect("nothing");
    assert_eq!(
        take_notices(&mut loaded, TimestampMs(1001 + MINUTE), &settings),
        [notice(TimestampMs(1001 + MINUTE))],
        "at once when it is over"
    );
    assert_eq!(loaded.prolong(None, TimestampMs(99)).collect::<Vec<_>>(), []);
}

/// The timelines of the compliance tests for alert generators (prometheus/compliance, `alert_generator/cases`): samples each 15
/// seconds, an evaluation each 30, in simulated time.
#[test]
fn the_timelines_of_the_compliance_tests() {
    type Notices = &'static [(char, i64, i64)];
    type Active = &'static [(i64, i64)];
    let cases: [(&str, i64, Active, Notices); 4] = [
        (
            "PendingAndFiringAndResolved_SimpleAlert",
            360,
            &[(120, 1035), (1335, 2010)],
            &[('F', 480, 1020), ('R', 1050, 1290), ('F', 1710, 1950), ('R', 2010, 2850)],
        ),
        ("PendingAndResolved_AlwaysInactive_PendingAlert", 180, &[(120, 285)], &[]),
        (
            "ZeroFor_SmallFor_ZeroFor",
            0,
            &[(120, 315), (1395, 1590)],
            &[('F', 120, 300), ('R', 330, 1170), ('F', 1410, 1530), ('R', 1590, 2430)],
        ),
        ("ZeroFor_SmallFor_SmallFor", 15, &[(120, 315)], &[('F', 150, 270), ('R', 330, 1170)]),
    ];
    for (name, for_s, active, expected) in cases {
        let settings = RuleOptions { for_ms: for_s * 1000, interval_ms: 30_000, ..options(0, 0) };
        let mut loaded = RuleAlerts::default();
        let mut notified = Vec::new();
        for at_s in (0..3600).step_by(30) {
            let is_active = active.iter().any(|(from, to)| (*from..*to).contains(&at_s));
            let result = if is_active { vec![found("a", 11.0)] } else { Vec::new() };
            loaded.evaluate(result, TimestampMs(at_s * 1000), &settings, &TIMES).expect("one series");
            let notices = take_notices(&mut loaded, TimestampMs(at_s * 1000), &settings);
            notified.extend(notices.iter().map(|notice| {
                let is_over = notice.ends_at_ms <= TimestampMs(at_s * 1000);
                assert!(is_over || notice.ends_at_ms == TimestampMs((at_s + 240) * 1000), "{name} at {at_s}");
                (if is_over { 'R' } else { 'F' }, at_s)
            }));
        }
        let expected = expected
            .iter()
            .flat_map(|(state, first, last)| (*first..=*last).step_by(60).map(|at_s| (*state, at_s)));
        assert_eq!(notified, expected.collect::<Vec<_>>(), "{name}");
    }
}

#[test]
fn the_state_gets_annotations_that_changed_when_somebody_notifies() {
    let mut loaded = RuleAlerts::default();
    let id = RuleId::new("A", [], 0);
    let mut evaluate = |minute: i64, found: Vec<FoundAlert>| {
        loaded.evaluate(found, TimestampMs(minute * MINUTE), &options(0, 0), &TIMES).expect("they differ");
        let put = |change: Option<crate::RuleChange>| change.map_or(0, |change| change.put.len());
        let counts = (put(loaded.changes(id)), put(loaded.changes_and_annotations(id)));
        if let Some(change) = loaded.changes_and_annotations(id) {
            loaded.note_committed(&change);
        }
        counts
    };
    assert_eq!(evaluate(0, vec![found("a", 1.0), found("b", 1.0)]), (2, 2));
    assert_eq!(evaluate(1, vec![found("a", 1.0), found("b", 2.0)]), (0, 1), "only one reads differently");
    assert_eq!(evaluate(2, vec![found("a", 1.0), found("b", 2.0)]), (0, 0));
}

#[test]
fn alerts_that_leave_the_state_have_an_end() {
    let mut loaded = RuleAlerts::default();
    let id = RuleId::new("A", [], 0);
    let commit = |loaded: &mut RuleAlerts| {
        let change = loaded.changes(id).expect("something changed");
        loaded.note_committed(&change);
    };
    loaded
        .evaluate(vec![found("a", 1.0), found("b", 1.0)], TimestampMs(0), &options(0, 0), &TIMES)
        .expect("they differ");
    assert_eq!(loaded.leaving(TimestampMs(7)), [], "the book never had them");
    commit(&mut loaded);
    loaded.evaluate(vec![found("a", 1.0)], TimestampMs(MINUTE), &options(0, 0), &TIMES).expect("one");
    assert_eq!(loaded.leaving(TimestampMs(2 * MINUTE)), [], "the book tells the end itself");
    commit(&mut loaded);
    loaded.clear();
    let left: Vec<_> =
        loaded.leaving(TimestampMs(2 * MINUTE)).into_iter().map(|end| (end.labels, end.ends_at_ms)).collect();
    assert_eq!(left, [(labels("a"), TimestampMs(2 * MINUTE)), (labels("b"), TimestampMs(MINUTE))]);
    commit(&mut loaded);
    assert_eq!(loaded.leaving(TimestampMs(3 * MINUTE)), []);
}

#[test]
fn what_may_not_be_committed_is_told_to_nobody() {
    let mut loaded = RuleAlerts::default();
    let id = RuleId::new("A", [], 0);
    let settings = options(0, 0);
    let starts =
        |notices: Vec<AlertNotice>| notices.into_iter().map(|notice| notice.labels).collect::<Vec<_>>();
    loaded.evaluate(vec![found("a", 1.0)], TimestampMs(0), &settings, &TIMES).expect("one series");
    loaded.note_committed(&loaded.changes(id).expect("it is new"));
    loaded
        .evaluate(vec![found("a", 1.0), found("b", 1.0)], TimestampMs(MINUTE), &settings, &TIMES)
        .expect("they differ");
    loaded.withhold_news();
    assert_eq!(starts(loaded.prolong(None, TimestampMs(2 * MINUTE)).collect::<Vec<_>>()), [labels("a")]);
    assert_eq!(starts(take_notices(&mut loaded, TimestampMs(2 * MINUTE), &settings)), [labels("a")]);
    loaded.note_committed(&loaded.changes(id).expect("one is new"));
    assert_eq!(
        starts(loaded.prolong(None, TimestampMs(2 * MINUTE)).collect::<Vec<_>>()),
        [labels("a"), labels("b")]
    );
    loaded
        .evaluate(vec![found("a", 1.0), found("c", 1.0)], TimestampMs(2 * MINUTE), &settings, &TIMES)
        .expect("they differ");
    loaded.release_news();
    assert_eq!(
        starts(loaded.prolong(None, TimestampMs(3 * MINUTE)).collect::<Vec<_>>()),
        [labels("a"), labels("c")],
        "a full book takes nothing"
    );
}

#[test]
fn the_time_of_an_evaluation_is_not_committed_before_its_changes() {
    let settings = options(5, 0);
    let mut state = AlertingState::default();
    let mut ruler = TestRuler::take(&mut state, 1);
    ruler.step(&mut state, vec![found("a", 1.0)], 0, &settings);
    ruler.loaded.note_takeover();
    ruler.step_unanswered(None, vec![found("a", 1.0)], 4 * MINUTE, &settings);
    ruler.loaded.withhold_news();
    let rules = ruler.loaded.last_evaluation(ruler.rule).into_iter().collect();
    assert_eq!(state.apply(AlertCommand::Change { right: ruler.right.clone(), rules }), Ok(()));
    let mut successor = TestRuler::take(&mut state, 2);
    successor.loaded.note_takeover();
    let (active, ..) = successor.step(&mut state, vec![found("a", 1.0)], 5 * MINUTE, &settings);
    assert_eq!(active[0].1.state(), AlertState::Pending, "the gap does not count towards for");
}

#[test]
fn an_alert_is_removed_from_the_state_unless_all_its_changes_were_refused() {
    let id = RuleId::new("A", [], 0);
    for (sent, refused) in [(1, 0), (1, 1), (2, 1), (2, 2)] {
        let mut loaded = RuleAlerts::default();
        loaded.evaluate(vec![found("a", 1.0)], TimestampMs(0), &options(2, 0), &TIMES).expect("one series");
        let change = loaded.changes(id).expect("it is new");
        (0..sent).for_each(|_| loaded.note_sent(&change));
        (0..refused).for_each(|_| loaded.note_refused(&change));
        loaded.evaluate(Vec::new(), TimestampMs(MINUTE), &options(2, 0), &TIMES).expect("no series");
        let removed = (sent > refused).then(|| vec![labels("a")]);
        assert_eq!(loaded.changes(id).map(|change| change.removed), removed, "{refused} of {sent} refused");
    }
}

#[test]
fn series_tell_of_the_state() {
    let mut loaded = RuleAlerts::default();
    loaded.evaluate(vec![found("a", 7.0)], TimestampMs(61_999), &options(1, 0), &TIMES).expect("one series");
    let series: Vec<_> =
        loaded.series().into_iter().map(|(labels, value)| (labels.to_string(), value)).collect();
    let expected = [
        (r#"ALERTS{alertname="A", alertstate="pending", i="a"}"#.to_owned(), 1.0),
        (r#"ALERTS_FOR_STATE{alertname="A", i="a"}"#.to_owned(), 61.0),
    ];
    assert_eq!(series, expected);
}

#[test]
fn a_bad_result_tells_nobody() {
    let mut loaded = RuleAlerts::default();
    let limited = RuleOptions { limit: 1, ..options(0, 0) };
    loaded.evaluate(vec![found("a", 1.0)], TimestampMs(0), &limited, &TIMES).expect("one series");
    let before = loaded.clone();
    let same = loaded.evaluate(vec![found("b", 1.0), found("b", 2.0)], TimestampMs(MINUTE), &limited, &TIMES);
    assert_eq!((same, &loaded), (Err(RuleError::SameLabelset), &before), "nothing changes");
    let many = loaded.evaluate(vec![found("a", 1.0), found("b", 2.0)], TimestampMs(MINUTE), &limited, &TIMES);
    assert_eq!(many, Err(RuleError::Limit { limit: 1, alerts: 2 }));
    assert_eq!(
        (loaded.active().count(), take_notices(&mut loaded, TimestampMs(MINUTE), &limited)),
        (0, Vec::new())
    );
}

/// A ruler's alerts of one rule with the cluster's state beside it.
struct TestRuler {
    loaded: RuleAlerts,
    right: GroupRight,
    rule: RuleId,
}

impl TestRuler {
    fn take(state: &mut AlertingState, epoch: u64) -> Self {
        let right = GroupRight { group: "g".to_owned(), epoch: Epoch(epoch) };
        let rule = RuleId::new("A", [], 0);
        assert_eq!(state.apply(AlertCommand::Take { right: right.clone(), at_ms: TimestampMs(0) }), Ok(()));
        let group = state.group("g").expect("it was taken");
        let loaded = group.rules().get(&rule).map(RuleAlerts::from_state).unwrap_or_default();
        Self { loaded, right, rule }
    }

    /// Evaluates, commits through the encoding, and returns what is stored and when each alert that is sent began.
    fn step(
        &mut self,
        state: &mut AlertingState,
        result: Vec<FoundAlert>,
        at_ms: i64,
        options: &RuleOptions,
    ) -> Seen {
        self.loaded.evaluate(result, TimestampMs(at_ms), options, &TIMES).expect("no alert twice, no limit");
        for part in self.loaded.changes(self.rule).into_iter().flat_map(|change| change.split("g")) {
            let command = AlertCommand::Change { right: self.right.clone(), rules: vec![part.clone()] };
            let command = AlertCommand::decode(&command.encode()).expect("what was encoded");
            self.loaded.note_sent(&part);
            assert_eq!(state.apply(command), Ok(()));
            self.loaded.note_committed(&part);
        }
        assert_eq!(self.loaded.changes(self.rule), None, "the book knows all");
        self.seen()
    }

    /// Evaluates and sends the change, which reaches the alert state if one is given. No result comes.
    fn step_unanswered(
        &mut self,
        state: Option<&mut AlertingState>,
        result: Vec<FoundAlert>,
        at_ms: i64,
        options: &RuleOptions,
    ) {
        self.loaded.evaluate(result, TimestampMs(at_ms), options, &TIMES).expect("no alert twice, no limit");
        let Some(change) = self.loaded.changes(self.rule) else { return };
        self.loaded.note_sent(&change);
        if let Some(state) = state {
            let command = AlertCommand::Change { right: self.right.clone(), rules: vec![change] };
            assert_eq!(state.apply(command), Ok(()));
        }
    }

    fn seen(&self) -> Seen {
        let alerts = self.loaded.active().map(|(labels, alert)| (labels.clone(), alert.stage));
        let notified =
            self.loaded.prolong(None, TimestampMs(0)).map(|notice| (notice.labels, notice.starts_at_ms.0));
        (alerts.collect(), notified.collect(), self.loaded.series())
    }
}

type Seen = (Vec<(LabelSet, crate::AlertStage)>, Vec<(LabelSet, i64)>, Vec<(LabelSet, f64)>);

proptest! {
    /// Whenever a ruler is replaced by another one, everything continues as if it had not been.
    #[test]
    fn a_hand_over_changes_nothing(
        evaluations in prop::collection::vec((prop::collection::btree_set(0u8..4, 0..4), any::<bool>()), 1..40),
        for_minutes in 0i64..4,
        keep_minutes in 0i64..4,
    ) {
        let settings = options(for_minutes, keep_minutes);
        let mut lasting_state = AlertingState::default();
        let mut state = AlertingState::default();
        let mut lasting = TestRuler::take(&mut lasting_state, 1);
        let mut ruler = TestRuler::take(&mut state, 1);
        for (minute, (series, is_replaced)) in evaluations.into_iter().enumerate() {
            if is_replaced {
                ruler = TestRuler::take(&mut state, minute as u64 + 2);
            }
            let at_ms = minute as i64 * MINUTE;
            let result: Vec<_> = series.iter().map(|i| found(&i.to_string(), f64::from(*i))).collect();
            let expected = lasting.step(&mut lasting_state, result.clone(), at_ms, &settings);
            prop_assert_eq!(ruler.step(&mut state, result, at_ms, &settings), expected);
        }
    }

    /// A change without a result may or may not be in the alert state. After the next result the alert state is right either way.
    #[test]
    fn the_state_catches_up_after_lost_answers(
        evaluations in prop::collection::vec((prop::collection::btree_set(0u8..3, 0..3), any::<Option<bool>>()), 1..20),
        for_minutes in 0i64..4,
        keep_minutes in 0i64..4,
    ) {
        let settings = options(for_minutes, keep_minutes);
        let mut state = AlertingState::default();
        let mut ruler = TestRuler::take(&mut state, 1);
        for (minute, (series, is_applied_unanswered)) in evaluations.into_iter().enumerate() {
            let at_ms = minute as i64 * MINUTE;
            let result: Vec<_> = series.iter().map(|i| found(&i.to_string(), f64::from(*i))).collect();
            if let Some(is_applied) = is_applied_unanswered {
                ruler.step_unanswered(is_applied.then_some(&mut state), result, at_ms, &settings);
            } else {
                let expected = ruler.step(&mut state, result, at_ms, &settings);
                prop_assert_eq!(TestRuler::take(&mut state.clone(), 2).seen(), expected);
            }
        }
    }

    /// Any bytes are refused as a command, or decoded to what encodes to the same command.
    #[test]
    fn any_bytes_are_a_command_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
        let bytes = [&[crate::VERSION][..], &bytes].concat();
        if let Ok(command) = AlertCommand::decode(&bytes) {
            prop_assert_eq!(AlertCommand::decode(&command.encode()), Ok(command));
        }
    }
}

#[test]
fn annotations_are_shared() {
    let annotations = AlertAnnotations::default();
    let alert = FoundAlert { labels: labels("a"), annotations: Arc::clone(&annotations), value: 1.0 };
    let mut loaded = RuleAlerts::default();
    loaded.evaluate(vec![alert], TimestampMs(0), &options(0, 0), &TIMES).expect("one series");
    let notified = take_notices(&mut loaded, TimestampMs(0), &options(0, 0));
    assert!(Arc::ptr_eq(&notified[0].annotations, &annotations), "a storm does not copy texts");
}
