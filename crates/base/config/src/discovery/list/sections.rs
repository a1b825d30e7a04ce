//! The sections of container engines, schedulers and simple clouds.

use std::path::PathBuf;

use super::{ListDiscovery, ListFilter, ListKind, SwarmRole};
use crate::ValueSources;
use crate::check::{ConfigFaults, KeyPath, SpannedText};
use crate::discovery::{refresh_interval_ms, texts};
use crate::http_client::{self, HttpAuthentication, HttpClient, Secret, SecretSource};
use crate::http_url::HttpUrl;
use crate::raw;

/// The default time between two refreshes; Eureka and Marathon have 30 seconds, Kuma 15.
const REFRESH_MS: u64 = 60_000;
/// The default port of targets.
const PORT: u16 = 80;
/// How long Kuma may wait for changes by default.
const KUMA_FETCH_TIMEOUT_MS: u64 = 120_000;

/// Returns a text, or a default where the key is not given; a blank one is empty.
fn or(text: Option<SpannedText>, default: &str) -> String {
    text.map_or_else(|| default.to_owned(), |text| text.value)
}

/// Reads the server's URL; a missing one is a fault.
pub(super) fn server(text: &str, place: &KeyPath, faults: &mut ConfigFaults) -> Option<HttpUrl> {
    let url = HttpUrl::parse(text.trim()).map_err(|error| faults.add(place, error)).ok()?;
    let path_and_query = url.path_and_query.trim_end_matches('/').to_owned();
    Some(HttpUrl { path_and_query, ..url })
}

/// Reads one of the words that a key may have.
pub(super) fn role<T: Clone>(
    text: Option<SpannedText>,
    known: &[(&str, T)],
    place: &KeyPath,
    faults: &mut ConfigFaults,
) -> Option<T> {
    let names = || known.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
    let Some(text) = text.filter(|text| !text.value.is_empty()) else {
        faults.add(place, format!("role missing (one of: {})", names()));
        return None;
    };
    let found = known.iter().find(|(name, _)| *name == text.value).map(|(_, role)| role.clone());
    if found.is_none() {
        faults.at(place, &text, format!("unknown role {:?}, expected one of {}", text.value, names()));
    }
    found
}

/// Reads the address of a Docker engine: a URL, or a socket of this machine.
fn docker_host(
    host: Option<SpannedText>,
    http: &mut HttpClient,
    place: &KeyPath,
    faults: &mut ConfigFaults,
) -> Option<HttpUrl> {
    let Some(host) = host.map(|host| host.value).filter(|host| !host.is_empty()) else {
        faults.add(place, "host missing: write unix:///var/run/docker.sock, or the URL of a Docker engine");
        return None;
    };
    if let Some(socket) = host.strip_prefix("unix://") {
        // As in Prometheus, the HTTP settings apply only to servers on a network.
        *http = HttpClient { unix_socket: Some(PathBuf::from(socket)), ..HttpClient::default() };
        return server("http://localhost", place, faults);
    }
    let url = host.strip_prefix("tcp://").map(|address| format!("http://{address}"));
    server(url.as_deref().unwrap_or(&host), place, faults)
}

fn filters(
    raw: Option<Vec<Option<raw::Filter>>>,
    place: &KeyPath,
    faults: &mut ConfigFaults,
) -> Vec<ListFilter> {
    let mut filters = Vec::new();
    for (place, filter) in faults.items(&place.key("filters"), raw, "filter") {
        filter.report(&place, faults);
        filters.push(ListFilter { name: or(filter.name, ""), values: texts(filter.values) });
    }
    filters
}

pub(crate) fn docker(
    mut raw: raw::DockerSd,
    place: &KeyPath,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> Option<ListDiscovery> {
    let mut http = http_client::build(raw.take_http(), place, sources, faults);
    let kind = ListKind::Docker {
        filters: filters(raw.filters, place, faults),
        host_networking_host: or(raw.host_networking_host, "localhost"),
        only_first_network: raw.match_first_network.unwrap_or(true),
    };
    Some(ListDiscovery {
        kind,
        server: docker_host(raw.host, &mut http, &place.key("host"), faults)?,
        port: raw.port.unwrap_or(PORT),
        refresh_interval_ms: refresh_interval_ms(raw.refresh_interval.as_ref(), REFRESH_MS, place, faults),
        http,
    })
}

pub(crate) fn dockerswarm(
    mut raw: raw::DockerSwarmSd,
    place: &KeyPath,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> Option<ListDiscovery> {
    let mut http = http_client::build(raw.take_http(), place, sources, faults);
    let roles = [("tasks", SwarmRole::Tasks), ("services", SwarmRole::Services), ("nodes", SwarmRole::Nodes)];
    let role = role(raw.role, &roles, &place.key("role"), faults);
    let filters = filters(raw.filters, place, faults);
    let server = docker_host(raw.host, &mut http, &place.key("host"), faults);
    Some(ListDiscovery {
        kind: ListKind::DockerSwarm { role: role?, filters },
        server: server?,
        port: raw.port.unwrap_or(PORT),
        refresh_interval_ms: refresh_interval_ms(raw.refresh_interval.as_ref(), REFRESH_MS, place, faults),
        http,
    })
}

pub(crate) fn nomad(
    mut raw: raw::NomadSd,
    place: &KeyPath,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> Option<ListDiscovery> {
    let http = http_client::build(raw.take_http(), place, sources, faults);
    Some(ListDiscovery {
        server: server(&or(raw.server, "http://localhost:4646"), &place.key("server"), faults)?,
        kind: ListKind::Nomad {
            namespace: or(raw.namespace, "default"),
            region: or(raw.region, "global"),
            allow_stale: raw.allow_stale.unwrap_or(true),
            tag_separator: or(raw.tag_separator, ","),
        },
        port: PORT,
        refresh_interval_ms: refresh_interval_ms(raw.refresh_interval.as_ref(), REFRESH_MS, place, faults),
        http,
    })
}

pub(crate) fn eureka(
    mut raw: raw::EurekaSd,
    place: &KeyPath,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> Option<ListDiscovery> {
    let http = http_client::build(raw.take_http(), place, sources, faults);
    Some(ListDiscovery {
        server: server(&or(raw.server, ""), &place.key("server"), faults)?,
        kind: ListKind::Eureka,
        port: PORT,
        refresh_interval_ms: refresh_interval_ms(
            raw.refresh_interval.as_ref(),
            REFRESH_MS / 2,
            place,
            faults,
        ),
        http,
    })
}

pub(crate) fn linode(
    mut raw: raw::LinodeSd,
    place: &KeyPath,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> Option<ListDiscovery> {
    let http = http_client::build(raw.take_http(), place, sources, faults);
    Some(ListDiscovery {
        server: server("https://api.linode.com/v4", place, faults)?,
        kind: ListKind::Linode { region: or(raw.region, ""), tag_separator: or(raw.tag_separator, ",") },
        port: raw.port.unwrap_or(PORT),
        refresh_interval_ms: refresh_interval_ms(raw.refresh_interval.as_ref(), REFRESH_MS, place, faults),
        http,
    })
}

pub(crate) fn digitalocean(
    mut raw: raw::DigitalOceanSd,
    place: &KeyPath,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> Option<ListDiscovery> {
    let http = http_client::build(raw.take_http(), place, sources, faults);
    let kind = match raw.role {
        None => ListKind::DigitalOceanDroplets,
        given => {
            let roles = [
                ("droplets", ListKind::DigitalOceanDroplets),
                ("databases", ListKind::DigitalOceanDatabases),
            ];
            role(given, &roles, &place.key("role"), faults)?
        }
    };
    Some(ListDiscovery {
        server: server("https://api.digitalocean.com", place, faults)?,
        kind,
        port: raw.port.unwrap_or(PORT),
        refresh_interval_ms: refresh_interval_ms(raw.refresh_interval.as_ref(), REFRESH_MS, place, faults),
        http,
    })
}

pub(crate) fn hetzner(
    mut raw: raw::HetznerSd,
    place: &KeyPath,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> Option<ListDiscovery> {
    let http = http_client::build(raw.take_http(), place, sources, faults);
    let is_cloud = role(raw.role, &[("robot", false), ("hcloud", true)], &place.key("role"), faults)?;
    let (url, kind) = if is_cloud {
        (
            "https://api.hetzner.cloud/v1",
            ListKind::HetznerCloud { label_selector: or(raw.label_selector, "") },
        )
    } else {
        ("https://robot-ws.your-server.de", ListKind::HetznerRobot)
    };
    Some(ListDiscovery {
        server: server(url, place, faults)?,
        kind,
        port: raw.port.unwrap_or(PORT),
        refresh_interval_ms: refresh_interval_ms(raw.refresh_interval.as_ref(), REFRESH_MS, place, faults),
        http,
    })
}

pub(crate) fn marathon(
    mut raw: raw::MarathonSd,
    place: &KeyPath,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> Option<ListDiscovery> {
    let mut http = http_client::build(raw.take_http(), place, sources, faults);
    let keys = ["auth_token", "auth_token_file"];
    let token = http_client::pair(raw.auth_token, raw.auth_token_file, keys, place, sources.base_dir, faults);
    if token.is_some() && http.authentication.is_some() {
        faults.add(
            place,
            "at most one of auth_token, auth_token_file, basic_auth & authorization must be configured",
        );
    }
    if let Some(token) = token {
        http.authentication = Some(HttpAuthentication::Token(token));
    }
    let mut servers = Vec::new();
    for text in texts(raw.servers) {
        servers.extend(server(&text, &place.key("servers"), faults));
    }
    if servers.is_empty() {
        faults.add(&place.key("servers"), "must contain at least one Marathon server");
        return None;
    }
    Some(ListDiscovery {
        server: servers.remove(0),
        kind: ListKind::Marathon { others: servers },
        port: PORT,
        refresh_interval_ms: refresh_interval_ms(
            raw.refresh_interval.as_ref(),
            REFRESH_MS / 2,
            place,
            faults,
        ),
        http,
    })
}

pub(crate) fn kuma(
    mut raw: raw::KumaSd,
    place: &KeyPath,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> Option<ListDiscovery> {
    let http = http_client::build(raw.take_http(), place, sources, faults);
    let fetch = faults.duration(&place.key("fetch_timeout"), raw.fetch_timeout.as_ref());
    Some(ListDiscovery {
        server: server(&or(raw.server, ""), &place.key("server"), faults)?,
        kind: ListKind::Kuma {
            client_id: raw.client_id.map(|id| id.value).filter(|id| !id.is_empty()),
            fetch_timeout_ms: fetch.unwrap_or(KUMA_FETCH_TIMEOUT_MS),
        },
        port: PORT,
        refresh_interval_ms: refresh_interval_ms(
            raw.refresh_interval.as_ref(),
            REFRESH_MS / 4,
            place,
            faults,
        ),
        http,
    })
}

/// Returns a secret that is given in the configuration itself.
pub(super) fn secret(text: Option<SpannedText>) -> SecretSource {
    SecretSource::Inline(Secret::new(or(text, "")))
}
