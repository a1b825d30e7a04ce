//! Droplets of DigitalOcean, and its managed databases.

use serde_json::Value;

use super::{ListClient, ListedTarget, PAGES_MAX, enclosed, found, items, text};
use crate::group::{ADDRESS, join_host_port};

pub(super) async fn droplets(asker: &mut ListClient, port: u16) -> Result<Vec<ListedTarget>, String> {
    let droplets = all(asker, "droplets").await?;
    Ok(droplets.iter().filter_map(|droplet| droplet_target(droplet, port)).collect())
}

pub(super) async fn databases(asker: &mut ListClient, port: u16) -> Result<Vec<ListedTarget>, String> {
    let databases = all(asker, "databases").await?;
    Ok(databases.iter().map(|database| database_target(database, port)).collect())
}

/// Returns the items of all pages of a list.
async fn all(asker: &mut ListClient, list: &str) -> Result<Vec<Value>, String> {
    let mut found = Vec::new();
    for page in 1..=PAGES_MAX {
        let mut answer: Value = asker.get(&format!("/v2/{list}?page={page}&per_page=200")).await?;
        found.extend(answer[list].as_array_mut().map(std::mem::take).unwrap_or_default());
        if answer.pointer("/links/pages/next").is_none() {
            break;
        }
    }
    Ok(found)
}

/// Creates a target from a database cluster, by its address within the private network if it has one.
fn database_target(database: &Value, port: u16) -> ListedTarget {
    let mut labels = found(
        "__meta_digitalocean_db_",
        database,
        &[
            ("id", "/id"),
            ("name", "/name"),
            ("engine", "/engine"),
            ("version", "/version"),
            ("status", "/status"),
            ("region", "/region"),
            ("size", "/size"),
            ("num_nodes", "/num_nodes"),
            ("host", "/connection/host"),
            ("private_host", "/private_connection/host"),
        ],
    );
    for tag in items(&database["tags"]) {
        labels.set(format!("__meta_digitalocean_db_tag_{}", text(tag)), "true");
    }
    let hosts = [&database["private_connection"]["host"], &database["connection"]["host"]];
    if let Some(host) = hosts.into_iter().map(text).find(|host| !host.is_empty()) {
        labels.set(ADDRESS, join_host_port(host, port));
    }
    labels.build()
}

/// Creates a target from a droplet; `None` while it has no address.
fn droplet_target(droplet: &Value, port: u16) -> Option<ListedTarget> {
    let networks = &droplet["networks"];
    items(&networks["v4"]).next()?;
    let address = |family: &str, kind: &str| {
        let found = items(&networks[family]).find(|network| network["type"] == kind);
        found.map_or("", |network| text(&network["ip_address"]))
    };
    let mut labels = found(
        "__meta_digitalocean_",
        droplet,
        &[
            ("droplet_id", "/id"),
            ("droplet_name", "/name"),
            ("image", "/image/slug"),
            ("image_name", "/image/name"),
            ("region", "/region/slug"),
            ("size", "/size_slug"),
            ("status", "/status"),
            ("vpc", "/vpc_uuid"),
        ],
    );
    let public = address("v4", "public");
    for (name, value) in [
        ("private_ipv4", address("v4", "private")),
        ("public_ipv4", public),
        ("public_ipv6", address("v6", "public")),
    ] {
        labels.set(format!("__meta_digitalocean_{name}"), value);
    }
    for list in ["features", "tags"] {
        let joined = enclosed(items(&droplet[list]).map(text), ",");
        labels.set(format!("__meta_digitalocean_{list}"), joined);
    }
    labels.set(ADDRESS, join_host_port(public, port));
    Some(labels.build())
}
