//! How results become alerts, notices and series.

use std::sync::Arc;

use model::TimestampMs;

use super::support::{MINUTE, TIMES, found, labels, options, states, take_notices};
use crate::{AlertAnnotations, AlertNotice, AlertState, FoundAlert, RuleAlerts, RuleError, RuleOptions};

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
        ("a later failure does not prolong that", (0, 0), "xrr_rrrrrr", "FFFFFFFRRR"),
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

#[test]
fn annotations_are_shared() {
    let annotations = AlertAnnotations::default();
    let alert = FoundAlert { labels: labels("a"), annotations: Arc::clone(&annotations), value: 1.0 };
    let mut loaded = RuleAlerts::default();
    loaded.evaluate(vec![alert], TimestampMs(0), &options(0, 0), &TIMES).expect("one series");
    let notified = take_notices(&mut loaded, TimestampMs(0), &options(0, 0));
    assert!(Arc::ptr_eq(&notified[0].annotations, &annotations), "a storm does not copy texts");
}
