//! `norn check route`, with a running Norn and a receiver.

use std::fs;

use serde_json::json;

use crate::acknowledgements::{make_acknowledgement, post_silence};
use crate::harness::{InboxBehaviour, NornProcess, WebhookInbox, free_ports, norn_command, run_command};

#[tokio::test]
async fn it_names_what_mutes_an_alert_and_sends_only_on_request() {
    let dir = tempfile::tempdir().expect("a directory");
    let inbox = WebhookInbox::start().await;
    let routes = format!(
        "route: {{receiver: nobody, routes: [{{matchers: [team=db], receiver: hook}}]}}\n\
         receivers: [{{name: nobody}}, {{name: hook, webhook_configs: [{{url: 'http://{}/MARKER'}}]}}]\n\
         inhibit_rules: [{{source_matchers: [alertname=Outage], target_matchers: [team=db]}}]\n",
        inbox.address
    );
    fs::write(dir.path().join("alertmanager.yml"), routes).expect("a file");
    let norn =
        NornProcess::standalone(dir.path(), free_ports(1), &["--alertmanager.config-file=alertmanager.yml"])
            .await;
    let mut silence = make_acknowledgement("DiskFull");
    silence["annotations"] = json!({});
    let id = post_silence(&norn.api(), &silence).await;
    let posted =
        norn.api().post_json("/api/v2/alerts", &json!([{ "labels": { "alertname": "Outage" } }])).await;
    assert_eq!(posted.expect("an answer").0, 200);
    let check = async |flag: &str| {
        let mut command = norn_command();
        command.current_dir(dir.path()).args([
            "check",
            "route",
            "alertmanager.yml",
            "alertname=DiskFull",
            "team=db",
            flag,
        ]);
        run_command(command).await
    };

    let shown = check(&format!("--url=http://{}", norn.address)).await.expect("no error");
    for part in [
        "Receiver hook",
        r#"INHIBITED by {alertname="Outage"}"#,
        "SILENCED until 9999",
        &id,
        r#""status": "firing""#,
    ] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    assert!(!shown.contains("MARKER") && inbox.got().is_empty(), "{shown}");

    assert!(check("--send").await.expect("no error").contains("SENT: the service accepted it"));
    assert_eq!(inbox.nth(1).await.body["commonLabels"]["norn_test"], "true");
    inbox.set_behaviour(InboxBehaviour::Fails);
    assert_eq!(check("--send").await, Err("norn: 1 of 1 messages had an error\n".to_owned()));
}
