//! `docker_sd_configs`: containers of a Docker engine.

use std::collections::BTreeMap;
use std::path::PathBuf;

use config::http_url::escape_query;
use config::schema::{HttpKeys, Section, SpannedText, texts};
use config::{HttpClient, HttpUrl, section};

use super::{Filter, ProviderCheck};
use crate::group::{ADDRESS, LabelMap, TargetTotals, join_host_port, sanitized};
use crate::lenient::lenient;
use crate::list::{
    Groups, ListClient, ListDiscovery, ListProvider, ListedTarget, PORT, REFRESH_MS, one_group,
};

/// How many references `container:<id>` are followed: real chains have one or two, and containers may refer to one another.
const SHARING_DEPTH_MAX: usize = 16;

section! {
    /// One of `docker_sd_configs`.
    DockerKeys {
        read {
            host: String = "",
            port: u16 = PORT,
            filters: Vec<Option<Filter>>,
            host_networking_host: String = "localhost",
            match_first_network: bool = true,
            refresh_interval: SpannedText,
        }
        shared { http: HttpKeys, }
    }
}

/// The validated settings.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Docker {
    /// As a parameter of a request.
    filters: String,
    port: u16,
    /// The address of containers without a network of their own.
    host_networking_host: String,
    only_first_network: bool,
}

impl ListProvider for Docker {
    type Keys = DockerKeys;

    fn read(keys: DockerKeys, check: &mut ProviderCheck<'_>) -> Option<ListDiscovery<Self>> {
        let mut http = check.http(keys.http);
        Some(ListDiscovery {
            provider: Self {
                filters: filters(keys.filters, check),
                port: keys.port,
                host_networking_host: keys.host_networking_host,
                only_first_network: keys.match_first_network,
            },
            server: host(&keys.host, &mut http, check)?,
            refresh_interval_ms: check.refresh_interval_ms(keys.refresh_interval.as_ref(), REFRESH_MS),
            http,
        })
    }

    async fn list_targets(&mut self, client: &mut ListClient) -> anyhow::Result<Groups> {
        let containers: Vec<Container> = client.get(&format!("/containers/json?{}", self.filters)).await?;
        let networks = networks(client, "__meta_docker_").await?;
        let by_id = by_id(&containers);
        let mut totals = TargetTotals::default();
        let mut targets = Vec::new();
        for container in containers.iter().filter(|container| !container.names.is_empty()) {
            let own = endpoints(container, &by_id, self.only_first_network);
            targets.extend(container_targets(container, &own, &networks, self, &mut totals)?);
        }
        Ok(one_group(targets))
    }
}

lenient! {
    Container {
        #[serde(rename = "Id")]
        id: String,
        #[serde(rename = "Names")]
        names: Vec<String>,
        #[serde(rename = "Image")]
        image: String,
        #[serde(rename = "ImageID")]
        image_id: String,
        #[serde(rename = "Labels")]
        labels: BTreeMap<String, String>,
        #[serde(rename = "Ports")]
        ports: Vec<Port>,
        #[serde(rename = "HostConfig")]
        host: HostConfig,
        #[serde(rename = "NetworkSettings")]
        settings: NetworkSettings,
    }
    HostConfig {
        #[serde(rename = "NetworkMode")]
        network_mode: String,
    }
    NetworkSettings {
        #[serde(rename = "Networks")]
        networks: BTreeMap<String, Option<Endpoint>>,
    }
    /// A container's endpoint in a network.
    Endpoint {
        #[serde(rename = "NetworkID")]
        network_id: String,
        #[serde(rename = "IPAddress")]
        ipv4: String,
        #[serde(rename = "GlobalIPv6Address")]
        ipv6: String,
    }
    Port {
        #[serde(rename = "IP")]
        public_ip: String,
        #[serde(rename = "PrivatePort")]
        private: u16,
        #[serde(rename = "PublicPort")]
        public: u16,
        #[serde(rename = "Type")]
        protocol: String,
    }
    Network {
        #[serde(rename = "Id")]
        id: String,
        #[serde(rename = "Name")]
        name: String,
        #[serde(rename = "Scope")]
        scope: String,
        #[serde(rename = "Internal")]
        internal: bool,
        #[serde(rename = "Ingress")]
        ingress: bool,
        #[serde(rename = "Labels")]
        labels: BTreeMap<String, String>,
    }
}

/// Reads the address of a Docker engine: a URL, or a socket of this machine.
pub(super) fn host(host: &str, http: &mut HttpClient, check: &mut ProviderCheck<'_>) -> Option<HttpUrl> {
    if host.is_empty() {
        check.errors.add(
            &check.path.key("host"),
            "host missing: write unix:///var/run/docker.sock, or the URL of a Docker engine",
        );
        return None;
    }
    if let Some(socket) = host.strip_prefix("unix://") {
        // As in Prometheus, the HTTP settings apply only to servers on a network.
        *http = HttpClient { unix_socket: Some(PathBuf::from(socket)), ..HttpClient::default() };
        return check.server("host", "http://localhost");
    }
    let url = host.strip_prefix("tcp://").map(|address| format!("http://{address}"));
    check.server("host", url.as_deref().unwrap_or(host))
}

/// Writes Docker's filters as a parameter.
pub(super) fn filters(filters: Option<Vec<Option<Filter>>>, check: &mut ProviderCheck<'_>) -> String {
    let mut map = serde_json::Map::new();
    for (path, filter) in check.errors.items(&check.path.key("filters"), filters, "filter") {
        filter.report(&path, check.errors);
        let values = map.entry(&filter.name).or_insert_with(|| serde_json::json!({}));
        for value in texts(filter.values) {
            values[value] = true.into();
        }
    }
    if map.is_empty() {
        return String::new();
    }
    format!("filters={}", escape_query(&serde_json::Value::Object(map).to_string()))
}

/// Returns the labels of all networks, by their ids.
pub(super) async fn networks(
    client: &mut ListClient,
    prefix: &str,
) -> anyhow::Result<BTreeMap<String, LabelMap>> {
    let networks: Vec<Network> = client.get("/networks").await?;
    let labels = |network: Network| {
        let mut labels = LabelMap::default();
        for (name, value) in [
            ("id", network.id.as_str()),
            ("name", &network.name),
            ("scope", &network.scope),
            ("internal", if network.internal { "true" } else { "false" }),
            ("ingress", if network.ingress { "true" } else { "false" }),
        ] {
            labels.set(format!("{prefix}network_{name}"), value);
        }
        for (name, value) in &network.labels {
            labels.set(format!("{prefix}network_label_{}", sanitized(name)), value);
        }
        (network.id, labels)
    };
    Ok(networks.into_iter().map(labels).collect())
}

/// Of containers with the same id, the first one counts.
fn by_id(containers: &[Container]) -> BTreeMap<&str, &Container> {
    containers.iter().rev().map(|container| (container.id.as_str(), container)).collect()
}

/// Returns the network endpoints of a container: its own, or those of the container whose network it shares.
fn endpoints<'a>(
    container: &'a Container,
    by_id: &BTreeMap<&str, &'a Container>,
    only_first: bool,
) -> Vec<&'a Endpoint> {
    let mut owner = container;
    for _ in 0..SHARING_DEPTH_MAX {
        let shared = owner.host.network_mode.strip_prefix("container:");
        let Some(id) = shared.filter(|_| owner.settings.networks.is_empty()) else { break };
        let Some(next) = by_id.get(id).copied() else { break };
        owner = next;
    }
    let networks = owner.settings.networks.values().flatten();
    if only_first { networks.take(1).collect() } else { networks.collect() }
}

fn container_labels(container: &Container) -> LabelMap {
    let mut labels = LabelMap::from_iter([
        ("__meta_docker_container_id", container.id.as_str()),
        ("__meta_docker_container_name", &container.names[0]),
        ("__meta_docker_container_network_mode", &container.host.network_mode),
        ("__meta_docker_container_image", &container.image),
        ("__meta_docker_container_image_id", &container.image_id),
    ]);
    for (name, value) in &container.labels {
        labels.set(format!("__meta_docker_container_label_{}", sanitized(name)), value);
    }
    labels
}

/// Returns a target for each endpoint and TCP port, or for each endpoint if there is no such port.
fn container_targets(
    container: &Container,
    endpoints: &[&Endpoint],
    networks: &BTreeMap<String, LabelMap>,
    rules: &Docker,
    totals: &mut TargetTotals,
) -> anyhow::Result<Vec<ListedTarget>> {
    let common = container_labels(container);
    let ports: Vec<&Port> = container.ports.iter().filter(|port| port.protocol == "tcp").collect();
    let unknown = LabelMap::default();
    let mut targets = Vec::new();
    for endpoint in endpoints {
        let network = networks.get(&endpoint.network_id).unwrap_or(&unknown);
        let ip = if endpoint.ipv4.is_empty() { &endpoint.ipv6 } else { &endpoint.ipv4 };
        let at = |address: String| {
            LabelMap::from_iter([(ADDRESS, address), ("__meta_docker_network_ip", ip.clone())])
        };
        for port in &ports {
            let mut own = at(join_host_port(ip, port.private));
            own.set("__meta_docker_port_private", port.private.to_string());
            if port.public > 0 {
                own.set("__meta_docker_port_public", port.public.to_string());
                own.set("__meta_docker_port_public_ip", &port.public_ip);
            }
            targets.push(totals.build(&[&common, network, &own])?);
        }
        if ports.is_empty() {
            let is_host = container.host.network_mode == "host";
            let address =
                if is_host { rules.host_networking_host.clone() } else { join_host_port(ip, rules.port) };
            targets.push(totals.build(&[&common, network, &at(address)])?);
        }
    }
    Ok(targets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_that_share_networks_in_a_circle_have_none() {
        let container = |at: usize| Container {
            id: at.to_string(),
            host: HostConfig { network_mode: format!("container:{}", (at + 1) % 3000) },
            ..Container::default()
        };
        let containers: Vec<Container> = (0..3000).map(container).collect();
        let by_id = by_id(&containers);
        assert!(containers.iter().all(|container| endpoints(container, &by_id, true).is_empty()));
    }

    #[test]
    fn ports_times_networks_stop_at_the_limit() {
        let port = |private: u16| Port { private, protocol: "tcp".to_owned(), ..Port::default() };
        let ports = (0..10_000).map(port).collect();
        let container = Container { names: vec!["a".to_owned()], ports, ..Container::default() };
        let endpoint = Endpoint::default();
        let endpoints = vec![&endpoint; 10_000];
        let rules = Docker {
            filters: String::new(),
            port: 80,
            host_networking_host: String::new(),
            only_first_network: false,
        };
        let mut totals = TargetTotals::with_room_for(10);
        let found = container_targets(&container, &endpoints, &BTreeMap::new(), &rules, &mut totals);
        assert!(found.is_err_and(|error| error.to_string().contains("250001 targets")));
    }
}
