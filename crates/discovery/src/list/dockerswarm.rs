//! Services, tasks and nodes of a Docker Swarm.

use std::collections::BTreeMap;

use config::discovery::{ListFilter, SwarmRole};
use serde_json::Value;

use super::{ListClient, ListedTarget, add_map, docker, docker_filters, found, items, text};
use crate::group::{ADDRESS, LabelMap, join_host_port};

pub(super) async fn look(
    asker: &mut ListClient,
    role: SwarmRole,
    filters: &[ListFilter],
    port: u16,
) -> Result<Vec<ListedTarget>, String> {
    let filters = docker_filters(filters);
    match role {
        SwarmRole::Nodes => {
            let nodes: Vec<Value> = asker.get(&format!("/nodes?{filters}")).await?;
            Ok(nodes.iter().map(|node| node_target(node, port)).collect())
        }
        SwarmRole::Services => {
            let services: Vec<Value> = asker.get(&format!("/services?{filters}")).await?;
            let networks = docker::networks(asker, "__meta_dockerswarm_").await?;
            Ok(services.iter().flat_map(|service| service_targets(service, &networks, port)).collect())
        }
        SwarmRole::Tasks => {
            let tasks: Vec<Value> = asker.get(&format!("/tasks?{filters}")).await?;
            let services: Vec<Value> = asker.get("/services").await?;
            let nodes: Vec<Value> = asker.get("/nodes").await?;
            let around = SwarmObjects {
                services: by_id(&services),
                nodes: by_id(&nodes),
                networks: docker::networks(asker, "__meta_dockerswarm_").await?,
            };
            Ok(tasks.iter().flat_map(|task| task_targets(task, &around, port)).collect())
        }
    }
}

/// Objects to which tasks refer.
struct SwarmObjects<'a> {
    services: BTreeMap<&'a str, &'a Value>,
    nodes: BTreeMap<&'a str, &'a Value>,
    networks: BTreeMap<String, LabelMap>,
}

fn by_id(objects: &[Value]) -> BTreeMap<&str, &Value> {
    objects.iter().map(|object| (text(&object["ID"]), object)).collect()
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

fn service_targets(service: &Value, networks: &BTreeMap<String, LabelMap>, port: u16) -> Vec<ListedTarget> {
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
    let mut targets = Vec::new();
    for address in items(&service["Endpoint"]["VirtualIPs"]) {
        let mut common = common.clone();
        if let Some(network) = networks.get(text(&address["NetworkID"])) {
            common.merge(network);
        }
        let ip = ip(&address["Addr"]);
        let before = targets.len();
        for port in tcp_ports(&service["Endpoint"]["Ports"]) {
            let mut labels = common.clone();
            labels.merge(&found(
                "__meta_dockerswarm_service_endpoint_port_",
                port,
                &[("name", "/Name"), ("publish_mode", "/PublishMode")],
            ));
            labels.set(ADDRESS, join_host_port(ip, published(port)));
            targets.push(labels.build());
        }
        if targets.len() == before {
            common.set(ADDRESS, join_host_port(ip, port));
            targets.push(common.build());
        }
    }
    targets
}

fn task_targets(task: &Value, around: &SwarmObjects<'_>, port: u16) -> Vec<ListedTarget> {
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
    let service = around.services.get(text(&task["ServiceID"]));
    let node = around.nodes.get(text(&task["NodeID"]));
    service.into_iter().for_each(|service| common.merge(&service_labels(service)));
    node.into_iter().for_each(|node| common.merge(&node_labels(node)));
    let mut targets = Vec::new();
    let mut add = |mut labels: LabelMap, ip: &str, port: &Value| {
        labels.set("__meta_dockerswarm_task_port_publish_mode", text(&port["PublishMode"]));
        labels.set(ADDRESS, join_host_port(ip, published(port)));
        targets.push(labels.build());
    };
    let node_address = node.map_or("", |node| text(&node["Status"]["Addr"]));
    for port in tcp_ports(&task["Status"]["PortStatus"]["Ports"]) {
        add(common.clone(), node_address, port);
    }
    let mut without_port = Vec::new();
    for attachment in items(&task["NetworksAttachments"]) {
        let mut common = common.clone();
        if let Some(network) = around.networks.get(text(&attachment["Network"]["ID"])) {
            common.merge(network);
        }
        for address in items(&attachment["Addresses"]) {
            let mut ports = service.into_iter().flat_map(|service| tcp_ports(&service["Endpoint"]["Ports"]));
            let first = ports.next();
            for port in first.into_iter().chain(ports) {
                add(common.clone(), ip(address), port);
            }
            if first.is_none() {
                let mut labels = common.clone();
                labels.set(ADDRESS, join_host_port(ip(address), port));
                without_port.push(labels.build());
            }
        }
    }
    targets.extend(without_port);
    targets
}
