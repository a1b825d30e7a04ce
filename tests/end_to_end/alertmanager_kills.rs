//! Three processes notify for one cluster, and whoever does it is killed again and again while its receiver fails, is late, or says
//! nothing: everything is told, and what is told twice has the same key. Run by hand.
//!
//! `NORN_TEST_KILLS` says how often, 200 times unless told: 12 seconds each.

use std::fs;
use std::time::Duration;

use serde_json::json;

use crate::harness::{
    ApiClient, BinaryRelease, InboxBehaviour, LocalCluster, RandomNumbers, ReceivedRequest, WebhookInbox,
    choose_seed, now_ms, until,
};

/// What the receiver does, one after another.
const BEHAVIOURS: [InboxBehaviour; 4] = [
    InboxBehaviour::Takes,
    InboxBehaviour::Fails,
    InboxBehaviour::Late(Duration::from_secs(1)),
    InboxBehaviour::Never,
];
/// How long a message may be on its way when its sender is killed: a response that came just before is lost as well.
const LOST_WITHIN_MS: i64 = 3_000;

/// Returns the name of the process that notifies.
pub(crate) async fn notifying(processes: &[(&str, String)]) -> String {
    until("somebody to notify", async || {
        for (name, address) in processes {
            let metrics =
                ApiClient::new(address).get("/metrics").await.map_or(String::new(), |(_, text)| text);
            if metrics.lines().any(|line| line == "norn_alertmanager_notifies 1") {
                return Ok((*name).to_owned());
            }
        }
        Err("nobody".to_owned())
    })
    .await
}

async fn post(api: &ApiClient, number: usize, ends_at: &str) {
    let alert = json!([{ "labels": { "alertname": format!("A{number}") }, "startsAt": "2026-01-01T00:00:00Z", "endsAt": ends_at }]);
    until("the alert to be taken", async || match api.post_json("/api/v2/alerts", &alert).await? {
        (200, _) => Ok(()),
        (status, text) => Err(format!("{status} {text}")),
    })
    .await;
}

/// Returns the messages that say one thing about one alert.
fn about(inbox: &WebhookInbox, number: usize, status: &str) -> Vec<ReceivedRequest> {
    let name = format!("A{number}");
    let is_meant =
        |got: &ReceivedRequest| got.body["commonLabels"]["alertname"] == name && got.body["status"] == status;
    inbox.got().into_iter().filter(is_meant).collect()
}

async fn taken(inbox: &WebhookInbox, number: usize, status: &str) {
    until("a message to be taken", async || {
        let messages = about(inbox, number, status);
        let is_taken = messages
            .iter()
            .any(|got| matches!(got.behaviour, InboxBehaviour::Takes | InboxBehaviour::Late(_)));
        if is_taken { Ok(()) } else { Err(format!("A{number} {status}: {messages:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes 40 minutes"]
async fn nothing_is_lost_when_those_who_notify_are_killed() {
    let kills = std::env::var("NORN_TEST_KILLS").map_or(200, |text| text.parse().expect("a number"));
    let dir = tempfile::tempdir().expect("a directory");
    let inbox = WebhookInbox::start().await;
    let config = format!(
        "route: {{receiver: hook, group_by: [alertname], group_wait: 100ms, group_interval: 1s}}\n\
         receivers: [{{name: hook, webhook_configs: [{{url: 'http://{}', timeout: 2s}}]}}]\n",
        inbox.address
    );
    fs::write(dir.path().join("alertmanager.yml"), config).expect("a file");
    fs::write(dir.path().join("prometheus.yml"), "").expect("a file");
    let flags = [format!("--alertmanager.config-file={}", dir.path().join("alertmanager.yml").display())];
    let mut cluster = LocalCluster::start(dir.path(), &flags).await;
    let mut processes = vec![("alertmanager", cluster.node("alertmanager").http.clone())];
    for name in ["second", "third"] {
        processes.push((name, cluster.add_with(name, "alertmanager", BinaryRelease::Today, &flags).await));
    }
    let api = cluster.api();
    let mut killed = Vec::new();
    let mut random = RandomNumbers::new(choose_seed(1));
    for number in 0..kills {
        let holder = notifying(&processes).await;
        inbox.set_behaviour(BEHAVIOURS[number % BEHAVIOURS.len()]);
        post(&api, number, "2100-01-01T00:00:00Z").await;
        if number > 0 {
            post(&api, number - 1, "2026-01-02T00:00:00Z").await;
        }
        // At any moment of what it does with them.
        tokio::time::sleep(Duration::from_millis(random.below(2500) as u64)).await;
        cluster.kill(&holder).await;
        killed.push(now_ms() + 1000);
        inbox.set_behaviour(InboxBehaviour::Takes);
        cluster.start_again(&holder).await;
        taken(&inbox, number, "firing").await;
    }
    post(&api, kills - 1, "2026-01-02T00:00:00Z").await;
    let mut twice = 0;
    for number in 0..kills {
        for status in ["firing", "resolved"] {
            taken(&inbox, number, status).await;
            let messages = about(&inbox, number, status);
            assert!(messages.iter().all(|got| got.key == messages[0].key), "other keys: {messages:?}");
            let heard: Vec<&ReceivedRequest> =
                messages.iter().filter(|got| got.behaviour != InboxBehaviour::Fails).collect();
            twice += usize::from(heard.len() > 1);
            for got in &heard[..heard.len() - 1] {
                let lost = |killed: &i64| (got.at_ms..=got.at_ms + 1000 + LOST_WITHIN_MS).contains(killed);
                assert!(
                    got.behaviour == InboxBehaviour::Never || killed.iter().any(lost),
                    "told twice: {messages:?}"
                );
            }
        }
    }
    eprintln!(
        "{kills} kills, {} messages, {twice} of {} told again after a lost answer",
        inbox.got().len(),
        2 * kills
    );
}
