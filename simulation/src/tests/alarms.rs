//! When alerting itself fails, a person is told, Watchdog stops, and no alert resolves.

use cluster::MemberRole::{self, Alertmanager, Querier, Ruler, Scraper};
use model::TimestampMs;
use serde_json::Value;

use super::outside::time_ms;
use super::scripted_cluster::{QUERIER, ScriptedCluster};
use crate::environment::http_address_of;

/// Starts a cluster in which `Errors` and `Watchdog` fire.
fn start() -> ScriptedCluster {
    let mut cluster =
        ScriptedCluster::start("testdata/alerting-rules.yml", &[Scraper, Scraper, Ruler, Alertmanager]);
    until_received(&mut cluster, "Errors");
    until_received(&mut cluster, "Watchdog");
    cluster
}

fn start_and_lose(role: MemberRole) -> ScriptedCluster {
    let mut cluster = start();
    for machine in cluster.running(role) {
        cluster.kill(machine);
    }
    cluster
}

fn until_notified(cluster: &mut ScriptedCluster, name: &str, status: &str) -> Value {
    cluster.until(&format!("{name} to be {status}"), |cluster| {
        cluster.outside.notified(name, status).pop().ok_or("no message".to_owned())
    })
}

/// Waits until an alert has reached the webhook and the other Alertmanager, and returns it as each has it.
fn until_received(cluster: &mut ScriptedCluster, name: &str) -> [Value; 2] {
    let alerts = cluster.until(name, |cluster| {
        let (_, sent) = cluster.outside.sent(name).pop().ok_or("no ruler has sent it")?;
        let notified = cluster.outside.notified(name, "firing").pop().ok_or("the webhook lacks it")?;
        Ok([notified, sent])
    });
    for alert in &alerts {
        assert_eq!(alert["labels"]["cluster"], "eu", "{alert}");
    }
    alerts
}

/// Asserts that both receivers have had `Errors` as firing from its first arrival until now.
fn assert_errors_fire(cluster: &ScriptedCluster) {
    let sent = cluster.outside.sent("Errors");
    let (mut valid_until_ms, _) = sent[0];
    for (at_ms, alert) in &sent {
        let ends_ms = time_ms(&alert["endsAt"]);
        assert!(*at_ms <= valid_until_ms && *at_ms < ends_ms, "it had ended at {at_ms}: {sent:?}");
        valid_until_ms = valid_until_ms.max(ends_ms);
    }
    assert!(valid_until_ms > TimestampMs::now().0, "{sent:?}");
    assert_eq!(cluster.outside.notified("Errors", "resolved"), [Value::Null; 0]);
}

fn assert_watchdog_has_ended(cluster: &ScriptedCluster) {
    let sent = cluster.outside.sent("Watchdog");
    assert!(sent.iter().all(|(_, alert)| time_ms(&alert["endsAt"]) < TimestampMs::now().0), "{sent:?}");
}

#[test]
fn survivors_tell_of_a_lost_majority_and_resolve_nothing() {
    const ALARM: &str = "NornControlGroupUnavailable";
    let mut cluster = start();
    cluster.add(Ruler);
    cluster.add(Alertmanager);
    let sent_before = cluster.outside.sent("Errors").len();
    let (ruler, notifier) = cluster.until("the group to settle at one ruler", |cluster| {
        if cluster.outside.sent("Errors").len() < sent_before + 2 {
            return Err("it was not sent twice yet".to_owned());
        }
        let ruler = cluster.find_by_metric("norn_ruler_groups_held 1").ok_or("no ruler has it")?;
        let notifier = cluster.find_by_metric("norn_alertmanager_notifies 1").ok_or("nobody notifies")?;
        Ok((ruler, notifier))
    });
    for machine in [0, 1, ruler, notifier] {
        cluster.kill(machine);
    }

    let survivors = [cluster.running(Alertmanager)[0], QUERIER];
    for (alarm, survivor) in until_received(&mut cluster, ALARM).iter().zip(survivors) {
        let runbook = format!("http://{}/runbooks/{ALARM}.md", http_address_of(survivor));
        assert_eq!(alarm["annotations"]["runbook_url"], runbook);
    }
    cluster.until("the page Alerts to list the alarm", |cluster| {
        let data = cluster.get(&format!("/api/v1/rules?type=alert&rule_name%5B%5D={ALARM}"))?;
        assert_eq!(data["groups"], Value::Array(Vec::new()), "an alarm is not a rule");
        if data["alarms"][0].is_null() { Err(data.to_string()) } else { Ok(()) }
    });
    assert_errors_fire(&cluster);
    assert_watchdog_has_ended(&cluster);

    // The ruler takes its group back, and has not seen the outage.
    for machine in [ruler, 0, 1] {
        cluster.start_process(machine);
    }
    until_notified(&mut cluster, ALARM, "resolved");
    // Until then the rule has found nothing for many evaluations.
    cluster.until_found("rate(asked_total[30s]) > 0.5");
    assert_errors_fire(&cluster);
    let (at_ms, alarm) = cluster.outside.sent(ALARM).pop().expect("it was sent");
    assert!(time_ms(&alarm["endsAt"]) <= at_ms, "the ruler has sent the end: {alarm}");
}

#[test]
fn without_a_querier_watchdog_stops_and_other_alerts_stay() {
    let mut cluster = start_and_lose(Querier);
    for alarm in until_received(&mut cluster, "NornRulesNotEvaluated") {
        assert!(alarm["annotations"]["description"].to_string().contains("no querier is live"), "{alarm}");
    }
    until_notified(&mut cluster, "Watchdog", "resolved");
    assert_watchdog_has_ended(&cluster);
    assert_errors_fire(&cluster);
}

#[test]
fn without_a_ruler_the_notifier_says_so_and_watchdog_stops() {
    let mut cluster = start_and_lose(Ruler);
    let alarm = until_notified(&mut cluster, "NornRulesNotEvaluated", "firing");
    assert!(alarm["annotations"]["description"].to_string().contains("no ruler is running"), "{alarm}");
    until_notified(&mut cluster, "Watchdog", "resolved");
    assert_eq!(cluster.outside.notified("Errors", "resolved"), [Value::Null; 0]);
}

#[test]
fn without_scrapers_an_alarm_is_sent_and_an_empty_rate_resolves_nothing() {
    let mut cluster = start_and_lose(Scraper);
    until_received(&mut cluster, "NornTargetsNotScraped");
    assert_errors_fire(&cluster);
}
