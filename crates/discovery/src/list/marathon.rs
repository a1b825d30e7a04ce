//! Tasks of Marathon's applications.

use std::sync::Arc;

use config::HttpUrl;
use serde_json::Value;

use super::{ListClient, add_map, items, text};
use crate::group::{ADDRESS, LabelMap, TargetGroup, join_host_port};

pub(super) async fn look(
    asker: &mut ListClient,
    others: &[HttpUrl],
) -> Result<Vec<Arc<TargetGroup>>, String> {
    const PATH: &str = "/v2/apps/?embed=apps.tasks";
    let mut answer = asker.get::<Value>(PATH).await;
    for other in others {
        if answer.is_ok() {
            break;
        }
        let path_and_query = format!("{}{PATH}", other.path_and_query);
        answer = asker.get_url(&HttpUrl { path_and_query, ..other.clone() }).await;
    }
    Ok(items(&answer?["apps"]).map(|app| Arc::new(group(app))).collect())
}

fn group(app: &Value) -> TargetGroup {
    let image = text(&app["container"]["docker"]["image"]);
    let mut labels =
        LabelMap::from_iter([("__meta_marathon_app", text(&app["id"])), ("__meta_marathon_image", image)]);
    add_map(&mut labels, "__meta_marathon_app_label_", &app["labels"]);
    TargetGroup { targets: targets(app), labels: labels.build() }
}

/// The ports of an application: number, 0 where each task has its own, and labels.
fn ports(app: &Value, is_container_net: bool) -> (Vec<(u64, &Value)>, &'static str) {
    let number = |port: &Value, key: &str| port[key].as_u64().unwrap_or(0);
    let containers = [&app["container"]["portMappings"], &app["container"]["docker"]["portMappings"]];
    if let Some(mappings) = containers.into_iter().find(|mappings| items(mappings).next().is_some()) {
        let key = if is_container_net { "containerPort" } else { "hostPort" };
        let ports = items(mappings).map(|port| (number(port, key), &port["labels"])).collect();
        return (ports, "__meta_marathon_port_mapping_label_");
    }
    // Otherwise the definition is that of the service in front of the tasks.
    let is_own = app["requirePorts"] == true;
    let port = |port| (if is_own { number(port, "port") } else { 0 }, &port["labels"]);
    (items(&app["portDefinitions"]).map(port).collect(), "__meta_marathon_port_definition_label_")
}

fn targets(app: &Value) -> Vec<model::LabelSet> {
    let is_container_net = app["networks"][0]["mode"] == "container";
    let (ports, prefix) = ports(app, is_container_net);
    let mut targets = Vec::new();
    for task in items(&app["tasks"]) {
        let own: Vec<u64> = items(&task["ports"]).filter_map(Value::as_u64).collect();
        let used: Vec<(u64, &Value)> = if ports.is_empty() {
            own.iter().map(|port| (*port, &Value::Null)).collect()
        } else {
            ports.clone()
        };
        let in_container = task["ipAddresses"][0]["ipAddress"].as_str().filter(|_| is_container_net);
        let host = in_container.unwrap_or_else(|| text(&task["host"]));
        for (index, (port, port_labels)) in used.iter().enumerate() {
            let port = if *port == 0 && own.len() == used.len() { own[index] } else { *port };
            let mut labels = LabelMap::from_iter([
                (ADDRESS, join_host_port(host, port)),
                ("__meta_marathon_task", text(&task["id"]).to_owned()),
                ("__meta_marathon_port_index", index.to_string()),
            ]);
            add_map(&mut labels, prefix, port_labels);
            targets.push(labels.build());
        }
    }
    targets
}
