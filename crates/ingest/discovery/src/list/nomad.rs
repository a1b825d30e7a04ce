//! Services that Nomad knows by itself.

use config::http_url::escape_query;
use serde_json::Value;

use super::{ListClient, ListedTarget, enclosed, found, items, text};
use crate::group::{ADDRESS, join_host_port};

/// Returns the parameters of all requests.
pub(super) fn query(namespace: &str, region: &str, allow_stale: bool) -> String {
    let stale = if allow_stale { "&stale=" } else { "" };
    format!("namespace={}&region={}{stale}", escape_query(namespace), escape_query(region))
}

pub(super) async fn look(
    asker: &mut ListClient,
    query: &str,
    separator: &str,
) -> Result<Vec<ListedTarget>, String> {
    let namespaces: Vec<Value> = asker.get(&format!("/v1/services?{query}")).await?;
    let mut targets = Vec::new();
    for service in namespaces.iter().flat_map(|namespace| items(&namespace["Services"])) {
        let name = escape_query(text(&service["ServiceName"])).replace('+', "%20");
        let instances: Vec<Value> = asker.get(&format!("/v1/service/{name}?{query}")).await?;
        targets.extend(instances.iter().map(|instance| target(instance, separator)));
    }
    Ok(targets)
}

fn target(instance: &Value, separator: &str) -> ListedTarget {
    let mut labels = found(
        "__meta_nomad_",
        instance,
        &[
            ("address", "/Address"),
            ("dc", "/Datacenter"),
            ("node_id", "/NodeID"),
            ("namespace", "/Namespace"),
            ("service_address", "/Address"),
            ("service_id", "/ID"),
            ("service_port", "/Port"),
            ("service", "/ServiceName"),
        ],
    );
    labels.set("__meta_nomad_tags", enclosed(items(&instance["Tags"]).map(text), separator));
    let port = instance["Port"].as_u64().unwrap_or(0);
    labels.set(ADDRESS, join_host_port(text(&instance["Address"]), port));
    labels.build()
}
