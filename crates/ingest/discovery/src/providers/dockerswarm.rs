//! `dockerswarm_sd_configs`: services, tasks and nodes of a Docker Swarm.

use std::collections::BTreeMap;

use config::schema::{HttpKeys, SpannedText};
use config::section;
use serde_json::Value;

use super::{Filter, ProviderCheck, docker};
use crate::group::{ADDRESS, LabelMap, TargetTotals, join_host_port};
use crate::list::{
    Groups, ListClient, ListDiscovery, ListProvider, ListedTarget, PORT, REFRESH_MS, add_map, found, items,
    one_group, text,
};

section! {
    /// One of `dockerswarm_sd_configs`.
    DockerSwarmKeys {
        read {
            host: String = "",
            role: SpannedText,
            port: u16 = PORT,
            filters: Vec<Option<Filter>>,
            refresh_interval: SpannedText,
        }
        shared { http: HttpKeys, }
    }
}

/// The validated settings.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DockerSwarm {
    role: SwarmRole,
    /// As a parameter of a request.
    filters: String,
    port: u16,
}

/// Kind of Swarm objects that become targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum SwarmRole {
    /// Services: their virtual addresses.
    Services,
    /// Tasks: the containers of services.
    Tasks,
    /// Nodes of the swarm.
    Nodes,
}

impl ListProvider for DockerSwarm {
    type Keys = DockerSwarmKeys;

    fn read(keys: DockerSwarmKeys, check: &mut ProviderCheck<'_>) -> Option<ListDiscovery<Self>> {
        let mut http = check.http(keys.http);
        let roles =
            [("tasks", SwarmRole::Tasks), ("services", SwarmRole::Services), ("nodes", SwarmRole::Nodes)];
        let role = check.role(keys.role, &roles);
        let filters = docker::filters(keys.filters, check);
        let server = docker::host(&keys.host, &mut http, check);
        Some(ListDiscovery {
            provider: Self { role: role?, filters, port: keys.port },
            server: server?,
            refresh_interval_ms: check.refresh_interval_ms(keys.refresh_interval.as_ref(), REFRESH_MS),
            http,
        })
    }

    async fn list_targets(&mut self, client: &mut ListClient) -> anyhow::Result<Groups> {
        let Self { role, ref filters, port } = *self;
        let mut totals = TargetTotals::default();
        let mut targets = Vec::new();
        match role {
            SwarmRole::Nodes => {
                let nodes: Vec<Value> = client.get(&format!("/nodes?{filters}")).await?;
                targets.extend(nodes.iter().map(|node| node_target(node, port)));
            }
            SwarmRole::Services => {
                let services: Vec<Value> = client.get(&format!("/services?{filters}")).await?;
                let networks = docker::networks(client, "__meta_dockerswarm_").await?;
                for service in &services {
                    targets.extend(service_targets(service, &networks, port, &mut totals)?);
                }
            }
            SwarmRole::Tasks => {
                let tasks: Vec<Value> = client.get(&format!("/tasks?{filters}")).await?;
                let services: Vec<Value> = client.get("/services").await?;
                let nodes: Vec<Value> = client.get("/nodes").await?;
                let networks = docker::networks(client, "__meta_dockerswarm_").await?;
                let around = SwarmObjects::new(&services, &nodes, networks);
                for task in &tasks {
                    targets.extend(task_targets(task, &around, port, &mut totals)?);
                }
            }
        }
        Ok(one_group(targets))
    }
}

/// Objects to which tasks refer, by their ids. Each is read once, however many tasks it has.
struct SwarmObjects<'a> {
    /// Labels and TCP ports.
    services: BTreeMap<&'a str, (LabelMap, Vec<&'a Value>)>,
    /// Labels and address.
    nodes: BTreeMap<&'a str, (LabelMap, &'a str)>,
    networks: BTreeMap<String, LabelMap>,
}

impl<'a> SwarmObjects<'a> {
    fn new(services: &'a [Value], nodes: &'a [Value], networks: BTreeMap<String, LabelMap>) -> Self {
        let mut objects = Self { services: BTreeMap::new(), nodes: BTreeMap::new(), networks };
        for service in services {
            let ports = tcp_ports(&service["Endpoint"]["Ports"]).collect();
            objects.services.insert(text(&service["ID"]), (service_labels(service), ports));
        }
        for node in nodes {
            objects.nodes.insert(text(&node["ID"]), (node_labels(node), text(&node["Status"]["Addr"])));
        }
        objects
    }
}

/// Returns an address without its prefix length.
fn ip(address: &Value) -> &str {
    text(address).split('/').next().unwrap_or_default()
}

fn node_labels(node: &Value) -> LabelMap {
    let mut labels = found(
        "__meta_dockerswarm_node_",
        node,
        &[
            ("id", "/ID"),
            ("role", "/Spec/Role"),
            ("availability", "/Spec/Availability"),
            ("hostname", "/Description/Hostname"),
            ("platform_architecture", "/Description/Platform/Architecture"),
            ("platform_os", "/Description/Platform/OS"),
            ("status", "/Status/State"),
            ("address", "/Status/Addr"),
        ],
    );
    add_map(&mut labels, "__meta_dockerswarm_node_label_", &node["Spec"]["Labels"]);
    labels
}

fn node_target(node: &Value, port: u16) -> ListedTarget {
    let mut labels = node_labels(node);
    labels.merge(&found(
        "__meta_dockerswarm_node_",
        node,
        &[
            ("engine_version", "/Description/Engine/EngineVersion"),
            ("manager_reachability", "/ManagerStatus/Reachability"),
            ("manager_address", "/ManagerStatus/Addr"),
        ],
    ));
    let manager = &node["ManagerStatus"];
    if manager.is_object() {
        // The server omits fields that are false.
        let is_leader = manager["Leader"].as_bool().unwrap_or(false);
        labels.set("__meta_dockerswarm_node_manager_leader", is_leader.to_string());
    }
    labels.set(ADDRESS, join_host_port(text(&node["Status"]["Addr"]), port));
    labels.build()
}

fn service_labels(service: &Value) -> LabelMap {
    let mut labels = found("__meta_dockerswarm_service_", service, &[("id", "/ID"), ("name", "/Spec/Name")]);
    let mode = ["Global", "Replicated"].into_iter().find(|mode| service["Spec"]["Mode"][*mode].is_object());
    labels.set("__meta_dockerswarm_service_mode", mode.unwrap_or_default().to_lowercase());
    add_map(&mut labels, "__meta_dockerswarm_service_label_", &service["Spec"]["Labels"]);
    labels
}

fn tcp_ports(ports: &Value) -> impl Iterator<Item = &Value> {
    items(ports).filter(|port| port["Protocol"] == "tcp")
}

fn published(port: &Value) -> u64 {
    port["PublishedPort"].as_u64().unwrap_or(0)
}

fn service_targets(
    service: &Value,
    networks: &BTreeMap<String, LabelMap>,
    port: u16,
    totals: &mut TargetTotals,
) -> anyhow::Result<Vec<ListedTarget>> {
    let mut common = service_labels(service);
    common.merge(&found(
        "__meta_dockerswarm_service_",
        service,
        &[
            ("task_container_hostname", "/Spec/TaskTemplate/ContainerSpec/Hostname"),
            ("task_container_image", "/Spec/TaskTemplate/ContainerSpec/Image"),
            ("updating_status", "/UpdateStatus/State"),
        ],
    ));
    let ports: Vec<&Value> = tcp_ports(&service["Endpoint"]["Ports"]).collect();
    let unknown = LabelMap::default();
    let mut targets = Vec::new();
    for address in items(&service["Endpoint"]["VirtualIPs"]) {
        let network = networks.get(text(&address["NetworkID"])).unwrap_or(&unknown);
        let ip = ip(&address["Addr"]);
        for port in &ports {
            let mut own = found(
                "__meta_dockerswarm_service_endpoint_port_",
                port,
                &[("name", "/Name"), ("publish_mode", "/PublishMode")],
            );
            own.set(ADDRESS, join_host_port(ip, published(port)));
            targets.push(totals.build(&[&common, network, &own])?);
        }
        if ports.is_empty() {
            let own = LabelMap::from_iter([(ADDRESS, join_host_port(ip, port))]);
            targets.push(totals.build(&[&common, network, &own])?);
        }
    }
    Ok(targets)
}

fn task_port_labels(ip: &str, port: &Value) -> LabelMap {
    let mut labels = LabelMap::from_iter([(ADDRESS, join_host_port(ip, published(port)))]);
    labels.set("__meta_dockerswarm_task_port_publish_mode", text(&port["PublishMode"]));
    labels
}

fn task_targets(
    task: &Value,
    around: &SwarmObjects<'_>,
    port: u16,
    totals: &mut TargetTotals,
) -> anyhow::Result<Vec<ListedTarget>> {
    let mut common = found(
        "__meta_dockerswarm_task_",
        task,
        &[
            ("id", "/ID"),
            ("desired_state", "/DesiredState"),
            ("state", "/Status/State"),
            ("container_id", "/Status/ContainerStatus/ContainerID"),
        ],
    );
    common.set("__meta_dockerswarm_task_slot", task["Slot"].as_u64().unwrap_or(0).to_string());
    let container_labels = &task["Spec"]["ContainerSpec"]["Labels"];
    add_map(&mut common, "__meta_dockerswarm_container_label_", container_labels);
    let unknown = LabelMap::default();
    let (service, ports): (&LabelMap, &[&Value]) = match around.services.get(text(&task["ServiceID"])) {
        Some((labels, ports)) => (labels, ports.as_slice()),
        None => (&unknown, &[][..]),
    };
    let (node, node_address) = match around.nodes.get(text(&task["NodeID"])) {
        Some((labels, address)) => (labels, *address),
        None => (&unknown, ""),
    };
    let mut targets = Vec::new();
    for port in tcp_ports(&task["Status"]["PortStatus"]["Ports"]) {
        targets.push(totals.build(&[&common, service, node, &task_port_labels(node_address, port)])?);
    }
    for attachment in items(&task["NetworksAttachments"]) {
        let network = around.networks.get(text(&attachment["Network"]["ID"])).unwrap_or(&unknown);
        for address in items(&attachment["Addresses"]) {
            for port in ports {
                let own = task_port_labels(ip(address), port);
                targets.push(totals.build(&[&common, service, node, network, &own])?);
            }
            if ports.is_empty() {
                let own = LabelMap::from_iter([(ADDRESS, join_host_port(ip(address), port))]);
                targets.push(totals.build(&[&common, service, node, network, &own])?);
            }
        }
    }
    Ok(targets)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ports_times_addresses_stop_at_the_limit() {
        let ports = vec![json!({"Protocol": "tcp"}); 3000];
        let virtual_ips = vec![json!({}); 3000];
        let addresses = vec!["10.0.0.1/8"; 3000];
        let services = [json!({"ID": "s", "Endpoint": {"Ports": ports, "VirtualIPs": virtual_ips}})];
        let task = json!({"ServiceID": "s", "NetworksAttachments": [{"Addresses": addresses}]});
        let around = SwarmObjects::new(&services, &[], BTreeMap::new());
        for found in [
            service_targets(&services[0], &around.networks, 80, &mut TargetTotals::with_room_for(10)),
            task_targets(&task, &around, 80, &mut TargetTotals::with_room_for(10)),
        ] {
            assert!(found.is_err_and(|error| error.to_string().contains("250001 targets")));
        }
    }
}
