//! The compliance tests for alert generators in real time, which takes 38 minutes: alerts are told when they shall be, and at no other
//! time.
//!
//! `NORN_TEST_ALERT_RULES` names the file `alert_generator/rules.yaml` of the repository prometheus/compliance. What is written, and
//! what must follow, is here.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use serde_json::Value;

use crate::harness::{
    ApiClient, NornProcess, RemoteWriter, WebhookInbox, WrittenSeries, free_ports, now_ms, series, time_ms,
};

/// Time between two samples.
const STEP_S: i64 = 15;
/// Time between two evaluations.
const INTERVAL_S: i64 = 30;
/// How often an alert is told again.
const RESEND_S: i64 = 60;
/// For how long it is told that an alert is over.
const RESOLVED_S: i64 = 900;
/// How late anything may be on a busy machine.
const SLACK_S: i64 = 12;
const STEPS: i64 = 150;

/// Values with how many samples of each there are.
type Values = &'static [(f64, i64)];

/// One alert: its rule, the label `variant`, and when it is there, with when it fires: since then, from then, until then.
struct AlertTimeline {
    rule: &'static str,
    variant: &'static str,
    values: Values,
    /// Seconds after the first sample.
    times: &'static [(i64, i64, i64)],
    /// What annotations say from a time on.
    texts: &'static [(i64, &'static str)],
}

const TIMELINES: [AlertTimeline; 7] = [
    AlertTimeline {
        rule: "PendingAndFiringAndResolved_SimpleAlert",
        variant: "",
        values: &[
            (3.0, 1),
            (5.0, 3),
            (9.0, 4),
            (11.0, 13),
            (15.0, 32),
            (19.0, 16),
            (9.0, 20),
            (15.0, 45),
            (8.0, 16),
        ],
        times: &[(120, 480, 1035), (1335, 1695, 2010)],
        texts: &[(0, "15 15"), (795, "19 19"), (1335, "15 15")],
    },
    AlertTimeline {
        rule: "NewAlerts_OrderCheck_Rule1",
        variant: "one",
        values: &[(1.0, 8), (11.0, 65), (9.0, 21)],
        times: &[(120, 300, 1095)],
        texts: &[],
    },
    AlertTimeline {
        rule: "NewAlerts_OrderCheck_Rule1",
        variant: "two",
        values: &[(1.0, 32), (11.0, 33), (9.0, 21)],
        times: &[(480, 660, 975)],
        texts: &[],
    },
    AlertTimeline {
        rule: "NewAlerts_OrderCheck_Rule2",
        variant: "",
        values: &[],
        times: &[(660, 660, 975)],
        texts: &[(0, "alertname was NewAlerts_OrderCheck_Rule1. foo was bar.")],
    },
    AlertTimeline {
        rule: "PendingAndResolved_AlwaysInactive_PendingAlert",
        variant: "",
        values: &[(3.0, 1), (5.0, 3), (9.0, 4), (11.0, 11), (9.0, 1)],
        times: &[(120, i64::MAX, 285)],
        texts: &[],
    },
    AlertTimeline {
        rule: "ZeroFor_SmallFor_ZeroFor",
        variant: "",
        values: &[(3.0, 1), (5.0, 3), (9.0, 4), (15.0, 13), (9.0, 72), (11.0, 13), (9.0, 1)],
        times: &[(120, 120, 315), (1395, 1395, 1590)],
        texts: &[(0, "first_id:101,101:1,102:2,103:3,"), (420, "first_id:101,101:2,102:4,103:6,")],
    },
    AlertTimeline {
        rule: "ZeroFor_SmallFor_SmallFor",
        variant: "",
        values: &[(3.0, 1), (5.0, 3), (9.0, 4), (15.0, 13), (9.0, 72), (11.0, 13), (9.0, 1)],
        times: &[(120, 150, 315)],
        texts: &[(0, "This Part IS TESTING the strings. ::1 127.0.0.1. 7815. replaced text. .")],
    },
];

impl AlertTimeline {
    fn group(&self) -> &'static str {
        self.rule.rsplit_once('_').expect("the group's name comes first").0
    }

    /// Returns how the alert stands at a time.
    fn state(&self, at_s: i64) -> &'static str {
        let now = self.times.iter().find(|(active, _, ends)| (*active..*ends).contains(&at_s));
        match now {
            None => "inactive",
            Some((_, fires, _)) if at_s < *fires => "pending",
            Some(_) => "firing",
        }
    }

    /// Returns how the alert may be shown at a time: it may be an evaluation behind, and another one until it fires.
    fn displayed(&self, at_s: i64) -> Vec<&'static str> {
        (0..=2 * INTERVAL_S + SLACK_S).step_by(3).map(|behind| self.state(at_s - behind)).collect()
    }

    fn text(&self, at_s: i64) -> &'static str {
        self.texts.iter().rfind(|(from, _)| *from <= at_s).map_or("", |(_, text)| text)
    }
}

fn value(values: Values, step: i64) -> Option<f64> {
    let mut end = 0;
    values.iter().find_map(|(value, count)| {
        end += count;
        (step < end).then_some(*value)
    })
}

/// Returns the samples of one step.
fn samples(step: i64, at_ms: i64) -> Vec<WrittenSeries> {
    const NAME: &str = "alert_generator_test_suite";
    let mut all = Vec::new();
    for line in &TIMELINES {
        let Some(value) = value(line.values, step) else { continue };
        let labels = [("alertname", line.rule), ("rulegroup", line.group()), ("variant", line.variant)];
        let labels: Vec<_> = labels.into_iter().filter(|(_, value)| !value.is_empty()).collect();
        all.push(series(NAME, &labels, vec![(at_ms, value)]));
    }
    for index in 1..=3i64 {
        let value = if step < 28 { index } else { 2 * index } as f64;
        let id = (100 + index).to_string();
        let labels = [("for", "template"), ("id", &id), ("rulegroup", "ZeroFor_SmallFor")];
        all.push(series(NAME, &labels, vec![(at_ms, value)]));
    }
    all
}

/// Holds what the API and the series `ALERTS` say now against the timelines.
async fn look(api: &ApiClient, zero_ms: i64) -> Vec<String> {
    let mut displayed: [BTreeMap<(String, String), String>; 2] = Default::default();
    let text = |labels: &Value, name: &str| labels[name].as_str().unwrap_or_default().to_owned();
    match api.data("/api/v1/alerts", &[]).await {
        Ok(data) => {
            for alert in data["alerts"].as_array().expect("a list") {
                let labels = &alert["labels"];
                displayed[0]
                    .insert((text(labels, "alertname"), text(labels, "variant")), text(alert, "state"));
            }
        }
        Err(error) => return vec![error],
    }
    match api.instant("ALERTS", None).await {
        Ok(found) => {
            for (labels, _) in found {
                let label = |name| labels.get(name).cloned().unwrap_or_default();
                displayed[1].insert((label("alertname"), label("variant")), label("alertstate"));
            }
        }
        Err(error) => return vec![error],
    }
    let at_s = (now_ms() - zero_ms) / 1000;
    let mut errors = Vec::new();
    for (displayed, whose) in displayed.iter().zip(["the API", "ALERTS"]) {
        for line in &TIMELINES {
            let state = displayed.get(&(line.rule.to_owned(), line.variant.to_owned()));
            let state = state.map_or("inactive", String::as_str);
            if !line.displayed(at_s).contains(&state) {
                errors.push(format!("{whose} at {at_s}: {} {} is {state}", line.rule, line.variant));
            }
        }
    }
    errors
}

/// Holds what was told of one alert against its timeline.
fn judge(line: &AlertTimeline, notified: &[(i64, &Value)], zero_ms: i64) -> Vec<String> {
    let mut errors = Vec::new();
    let mut rest = notified.iter().copied().peekable();
    let s = |value: &Value| (time_ms(value) - zero_ms) / 1000;
    let mut expected = Vec::new();
    for (index, (_, fires, ends)) in
        line.times.iter().enumerate().filter(|(_, (_, fires, _))| *fires < i64::MAX)
    {
        let again = line.times.get(index + 1).map_or(STEPS * STEP_S, |(active, _, _)| *active);
        expected.push((false, *fires, *fires, *ends));
        expected.push((true, *fires, *ends, again.min(ends + RESOLVED_S)));
    }
    for (is_over, fires, from, until) in expected {
        let mut last = None;
        while let Some((at, alert)) = rest.next_if(|(at, alert)| (s(&alert["endsAt"]) <= *at) == is_over) {
            let late = last.map_or(at - from, |last: i64| at - last - RESEND_S);
            let most = if last.is_none() { INTERVAL_S + SLACK_S } else { SLACK_S };
            if late > most || late < if last.is_none() { 0 } else { -SLACK_S } {
                errors.push(format!("at {at}: {late} s late"));
            }
            let starts = s(&alert["startsAt"]);
            let ends = s(&alert["endsAt"]);
            if !(fires..=fires + 2 * INTERVAL_S).contains(&starts) {
                errors.push(format!("at {at}: began at {starts}"));
            }
            let ends_in_time = match is_over {
                true => (from..=from + INTERVAL_S + 1).contains(&ends),
                false => (at + 4 * RESEND_S - SLACK_S..=at + 4 * RESEND_S).contains(&ends),
            };
            if !ends_in_time {
                errors.push(format!("at {at}: ends at {ends}"));
            }
            let text = alert["annotations"].to_string();
            let said = at.min(if is_over { from } else { at });
            if !text.contains(line.text(said)) && !text.contains(line.text(said - INTERVAL_S - SLACK_S)) {
                errors.push(format!("at {at}: {text}"));
            }
            last = Some(at);
        }
        let last = last.unwrap_or(i64::MIN / 2);
        if !(until - RESEND_S - SLACK_S..=until + INTERVAL_S + SLACK_S).contains(&last) {
            errors.push(format!(
                "from {from} to {until}, is over: {is_over}: told for the last time at {last}"
            ));
        }
    }
    errors.extend(rest.map(|(at, alert)| format!("at {at}: {alert}")));
    errors.into_iter().map(|error| format!("{} {}: {error}", line.rule, line.variant)).collect()
}

#[tokio::test]
#[ignore = "takes 38 minutes"]
async fn alerts_are_told_when_the_compliance_tests_want_them() {
    let rules = std::env::var("NORN_TEST_ALERT_RULES").expect("NORN_TEST_ALERT_RULES names rules.yaml");
    let dir = tempfile::tempdir().expect("a directory");
    let inbox = WebhookInbox::start().await;
    fs::copy(&rules, dir.path().join("rules.yml")).expect("the rules can be read");
    let config = format!(
        "rule_files: [rules.yml]\nalerting: {{alertmanagers: [{{static_configs: [{{targets: ['{}']}}]}}]}}\n",
        inbox.address
    );
    fs::write(dir.path().join("prometheus.yml"), config).expect("a file");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &["--config.file=prometheus.yml"]).await;
    let api = norn.api();
    let remote = RemoteWriter::new(&norn.address);
    let zero_ms = now_ms();
    let mut errors = Vec::new();
    let mut ticks = tokio::time::interval(Duration::from_millis(STEP_S as u64 * 500));
    for step in 0..STEPS {
        ticks.tick().await;
        remote.write(&samples(step, zero_ms + step * STEP_S * 1000)).await.expect("samples are taken");
        ticks.tick().await;
        let found = look(&api, zero_ms).await;
        found.iter().for_each(|error| eprintln!("{error}"));
        errors.extend(found);
    }
    let notified = inbox.alerts();
    for line in &TIMELINES {
        let is_meant = |alert: &Value| {
            let labels = &alert["labels"];
            labels["alertname"] == line.rule && labels["variant"].as_str().unwrap_or_default() == line.variant
        };
        let notified = notified.iter().filter(|(_, alert)| is_meant(alert));
        let notified: Vec<_> = notified.map(|(at_ms, alert)| ((at_ms - zero_ms) / 1000, alert)).collect();
        eprintln!("{} {}: told {} times", line.rule, line.variant, notified.len());
        errors.extend(judge(line, &notified, zero_ms));
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}
