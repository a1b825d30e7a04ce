//! `nomad_sd_configs`: services that Nomad knows by itself.

use config::http_url::escape_query;
use config::schema::{HttpKeys, SpannedText};
use config::section;
use serde_json::Value;

use super::ProviderCheck;
use crate::group::{ADDRESS, join_host_port};
use crate::list::{
    Groups, ListClient, ListDiscovery, ListProvider, ListedTarget, REFRESH_MS, enclosed, found, items,
    one_group, text,
};

section! {
    /// One of `nomad_sd_configs`.
    NomadKeys {
        read {
            server: String = "http://localhost:4646",
            region: String = "global",
            namespace: String = "default",
            allow_stale: bool = true,
            tag_separator: String = ",",
            refresh_interval: SpannedText,
        }
        shared { http: HttpKeys, }
    }
}

/// The validated settings.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Nomad {
    /// The parameters of all requests.
    query: String,
    separator: String,
}

impl ListProvider for Nomad {
    type Keys = NomadKeys;

    fn read(keys: NomadKeys, check: &mut ProviderCheck<'_>) -> Option<ListDiscovery<Self>> {
        let http = check.http(keys.http);
        let query = query(&keys.namespace, &keys.region, keys.allow_stale);
        Some(ListDiscovery {
            provider: Self { query, separator: keys.tag_separator },
            server: check.server("server", &keys.server)?,
            refresh_interval_ms: check.refresh_interval_ms(keys.refresh_interval.as_ref(), REFRESH_MS),
            http,
        })
    }

    async fn list_targets(&mut self, client: &mut ListClient) -> anyhow::Result<Groups> {
        let Self { query, separator } = &*self;
        let namespaces: Vec<Value> = client.get(&format!("/v1/services?{query}")).await?;
        let mut targets = Vec::new();
        for service in namespaces.iter().flat_map(|namespace| items(&namespace["Services"])) {
            let name = escape_query(text(&service["ServiceName"])).replace('+', "%20");
            let instances: Vec<Value> = client.get(&format!("/v1/service/{name}?{query}")).await?;
            targets.extend(instances.iter().map(|instance| target(instance, separator)));
        }
        Ok(one_group(targets))
    }
}

/// Returns the parameters of all requests.
fn query(namespace: &str, region: &str, allow_stale: bool) -> String {
    let stale = if allow_stale { "&stale=" } else { "" };
    format!("namespace={}&region={}{stale}", escape_query(namespace), escape_query(region))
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
