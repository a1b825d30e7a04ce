//! What Grafana's data sources and Mimir's tools send when only the host name has changed.

use reqwest::Method;

use super::ruler_api::grant_rules;
use super::{TenantClient, configure, start_standalone};
use crate::harness::until;

#[tokio::test]
async fn data_sources_are_answered_and_uploads_are_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    configure(dir.path(), "", "", &grant_rules());
    let norn = start_standalone(dir.path()).await;
    let [own, other, root] = TenantClient::all(&norn.address);
    for (client, text) in [(&own, "level 1\n"), (&other, "level 2\n")] {
        assert_eq!(client.push("job/batch", text).await, 200);
    }
    root.until_values("level", &[1.0, 2.0]).await;
    let namespaces = own.api.data("/prometheus/api/v1/label/namespace/values", &[]).await.expect("a list");
    assert_eq!(namespaces, serde_json::json!(["a"]));
    assert_eq!(norn.api().get("/prometheus/api/v1/query?query=1").await.expect("an answer").0, 401);

    let upload = "template_files: {}\nalertmanager_config: |\n  route: {receiver: a}\n";
    for (method, path, body, status, words) in [
        (Method::GET, "/prometheus/api/v1/query?query=sum(level)", "", 200, "\"3\""),
        (Method::POST, "/prometheus/api/v1/write", "", 404, "only the query API"),
        (Method::POST, "/api/v1/alerts", "", 200, "success"),
        (Method::POST, "/api/v1/alerts", upload, 400, "--alertmanager.config-file"),
        (Method::POST, "/api/v1/alerts", r#"[{"labels": {"alertname": "A"}}]"#, 400, "/api/v2/alerts"),
        (Method::GET, "/prometheus/config/v1/rules", "", 400, "--web.enable-ruler-api"),
        (Method::POST, "/prometheus/config/v1/rules/team", "name: group\n", 400, "--web.enable-ruler-api"),
        (Method::DELETE, "/api/v1/rules/team/group", "", 400, "--web.enable-ruler-api"),
    ] {
        let request = root.http.request(method, format!("{}{path}", root.api.url())).body(body);
        let response = request.send().await.expect("an answer");
        let found = (response.status().as_u16(), response.text().await.expect("a body"));
        assert!(found.0 == status && found.1.contains(words), "{path}: {found:?}");
    }

    // Grafana follows the route of this configuration without checking that there is one.
    let status = until("the Alertmanager", async || own.api.json("/api/v2/status").await).await;
    let displayed = status["config"]["original"].as_str().expect("a text");
    let receiver = displayed.lines().find_map(|line| line.strip_prefix("  receiver: ")).expect(displayed);
    assert!(
        displayed.contains(&format!("receivers:\n- name: {receiver}\n")) && receiver != "nobody",
        "{displayed}"
    );
}
