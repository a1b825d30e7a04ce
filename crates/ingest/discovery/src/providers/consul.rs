//! `consul_sd_configs`: instances of the services in a Consul catalogue, with their health.
//!
//! Once per interval the agent is asked for the names of the services, unless they are configured, and then for each
//! service. Several requests run concurrently, so that a slow service does not delay the others.

mod keys;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use config::http_url::escape_query;
use config::secrets::SecretTexts;
use futures::future::join_all;
use http::StatusCode;
use http::header::{HeaderMap, HeaderValue, USER_AGENT};
use http_client::{HttpClientSettings, HttpSession};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

pub(crate) use self::keys::{ConsulDiscovery, ConsulKeys};
use crate::group::{ADDRESS, LabelMap, TargetGroup, join_host_port, sanitized};
use crate::lenient::lenient;
use crate::providers::http::{AGENT, get};
use crate::refresh::{FoundParts, PeriodicDiscoverer, in_time};

/// How many services are asked for at a time.
const SESSIONS: usize = 8;

/// Discovers the targets of one agent.
pub(crate) struct ConsulDiscoverer {
    sessions: Vec<HttpSession>,
    agent: ConsulAgent,
    /// The agent's own data centre, once it has reported it.
    datacenter: Option<String>,
}

/// Parameters of the requests to the agent.
struct ConsulAgent {
    catalogue: ConsulDiscovery,
    headers: HeaderMap,
}

lenient! {
    /// One instance of a service.
    Instance {
        #[serde(rename = "Node")]
        node: Node,
        #[serde(rename = "Service")]
        service: Service,
        #[serde(rename = "Checks")]
        checks: Vec<Check>,
    }
    Node {
        #[serde(rename = "Node")]
        name: String,
        #[serde(rename = "Address")]
        address: String,
        #[serde(rename = "TaggedAddresses")]
        tagged_addresses: BTreeMap<String, String>,
        #[serde(rename = "Meta")]
        meta: BTreeMap<String, String>,
    }
    Service {
        #[serde(rename = "ID")]
        id: String,
        #[serde(rename = "Tags")]
        tags: Vec<String>,
        #[serde(rename = "Address")]
        address: String,
        #[serde(rename = "Port")]
        port: u16,
        #[serde(rename = "Meta")]
        meta: BTreeMap<String, String>,
        #[serde(rename = "Namespace")]
        namespace: String,
        #[serde(rename = "Partition")]
        partition: String,
    }
    Check {
        #[serde(rename = "CheckID")]
        id: String,
        #[serde(rename = "Status")]
        status: String,
    }
    /// The agent's description of itself.
    AgentMetadata {
        #[serde(rename = "Config")]
        config: AgentConfig,
    }
    AgentConfig {
        #[serde(rename = "Datacenter")]
        datacenter: String,
    }
}

impl ConsulDiscoverer {
    pub(crate) fn new(catalogue: &ConsulDiscovery) -> Self {
        let mut headers = HeaderMap::from_iter([(USER_AGENT, AGENT)]);
        let token = catalogue
            .token
            .as_ref()
            .and_then(|token| HeaderValue::from_bytes(token.expose().as_bytes()).ok());
        if let Some(mut token) = token {
            token.set_sensitive(true);
            headers.insert("x-consul-token", token);
        }
        let client = HttpClientSettings::new(&catalogue.http);
        Self {
            sessions: (0..SESSIONS).map(|_| HttpSession::new(client.clone())).collect(),
            datacenter: catalogue.datacenter.clone(),
            agent: ConsulAgent { catalogue: catalogue.clone(), headers },
        }
    }
}

impl ConsulAgent {
    async fn ask<T: DeserializeOwned>(
        &self,
        session: &mut HttpSession,
        path: &str,
        more: &[(&str, &str)],
    ) -> anyhow::Result<T> {
        let mut url = self.catalogue.server.clone();
        url.path_and_query.push_str(path);
        let own = [
            ("dc", self.catalogue.datacenter.as_deref()),
            ("ns", self.catalogue.namespace.as_deref()),
            ("partition", self.catalogue.partition.as_deref()),
            ("stale", self.catalogue.allow_stale.then_some("")),
        ];
        let own = own.into_iter().filter_map(|(name, value)| Some((name, value?)));
        for (position, (name, value)) in own.chain(more.iter().copied()).enumerate() {
            url.path_and_query.push(if position == 0 { '?' } else { '&' });
            url.path_and_query.push_str(&format!("{name}={}", escape_query(value)));
        }
        let (status, text) = get(session, &url, &self.headers).await?;
        if status != StatusCode::OK {
            bail!("{path}: {status}: {}", String::from_utf8_lossy(&text).trim());
        }
        serde_json::from_slice(&text).with_context(|| path.to_owned())
    }

    /// Returns the names of the services to discover. The catalogue is asked unless the configuration names them and sets no
    /// condition on them.
    async fn services(&self, session: &mut HttpSession) -> anyhow::Result<Vec<String>> {
        let catalogue = &self.catalogue;
        if !catalogue.services.is_empty() && catalogue.tags.is_empty() && catalogue.filter.is_none() {
            return Ok(catalogue.services.clone());
        }
        let metadata = node_metadata(catalogue);
        let mut more: Vec<(&str, &str)> = metadata.iter().map(|text| ("node-meta", text.as_str())).collect();
        more.extend(catalogue.filter.as_deref().map(|filter| ("filter", filter)));
        let known: BTreeMap<String, Option<Vec<String>>> =
            self.ask(session, "/v1/catalog/services", &more).await?;
        let is_meant = |name: &String, tags: &Option<Vec<String>>| {
            let tags = tags.as_deref().unwrap_or_default();
            (catalogue.services.is_empty() || catalogue.services.contains(name))
                && catalogue.tags.iter().all(|tag| tags.contains(tag))
        };
        Ok(known.into_iter().filter(|(name, tags)| is_meant(name, tags)).map(|(name, _)| name).collect())
    }

    /// Returns the instances of a service.
    async fn instances(
        &self,
        session: &mut HttpSession,
        name: &str,
        datacenter: &str,
    ) -> anyhow::Result<TargetGroup> {
        let catalogue = &self.catalogue;
        let metadata = node_metadata(catalogue);
        let mut more: Vec<(&str, &str)> = metadata.iter().map(|text| ("node-meta", text.as_str())).collect();
        more.extend(catalogue.tags.iter().map(|tag| ("tag", tag.as_str())));
        more.extend(catalogue.health_filter.as_deref().map(|filter| ("filter", filter)));
        let path = format!("/v1/health/service/{}", escape_query(name).replace('+', "%20"));
        let instances: Vec<Instance> = self.ask(session, &path, &more).await?;
        let targets = instances.iter().map(|instance| target(instance, &catalogue.tag_separator));
        let labels = LabelMap::from_iter([("__meta_consul_service", name), ("__meta_consul_dc", datacenter)]);
        Ok(TargetGroup { targets: targets.collect(), labels: labels.build() })
    }
}

impl PeriodicDiscoverer for ConsulDiscoverer {
    fn secrets(&self) -> SecretTexts {
        self.sessions[0].secrets()
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(self.agent.catalogue.refresh_interval_ms)
    }

    async fn discover(&mut self) -> anyhow::Result<FoundParts> {
        let began = Instant::now();
        let interval = self.interval();
        let agent = &self.agent;
        let first = &mut self.sessions[0];
        if self.datacenter.is_none() {
            let metadata: AgentMetadata = agent.ask(first, "/v1/agent/self", &[]).await?;
            self.datacenter = Some(metadata.config.datacenter);
        }
        let datacenter = self.datacenter.as_deref().unwrap_or_default();
        let names = Mutex::new(agent.services(first).await?.into_iter());
        let parts = Mutex::new(FoundParts::new());
        join_all(self.sessions.iter_mut().map(async |session| {
            loop {
                let Some(name) = names.lock().next() else { return };
                let left = interval.saturating_sub(began.elapsed());
                let found = in_time(left, agent.instances(session, &name, datacenter)).await;
                let found = found.map(|group| vec![Arc::new(group)]);
                parts.lock().insert(name, found);
            }
        }))
        .await;
        Ok(parts.into_inner())
    }
}

fn node_metadata(catalogue: &ConsulDiscovery) -> Vec<String> {
    catalogue.node_meta.iter().map(|(name, value)| format!("{name}:{value}")).collect()
}

fn target(instance: &Instance, separator: &str) -> model::LabelSet {
    let node = &instance.node;
    let service = &instance.service;
    // The separator also encloses the whole list, so that a pattern need not know where its tag is.
    let tags = format!("{separator}{}{separator}", service.tags.join(separator));
    let host = if service.address.is_empty() { &node.address } else { &service.address };
    let port = service.port.to_string();
    let mut labels = LabelMap::from_iter([
        (ADDRESS, join_host_port(host, &port).as_str()),
        ("__meta_consul_address", &node.address),
        ("__meta_consul_node", &node.name),
        ("__meta_consul_tags", &tags),
        ("__meta_consul_service_address", &service.address),
        ("__meta_consul_service_port", &port),
        ("__meta_consul_service_id", &service.id),
        ("__meta_consul_namespace", &service.namespace),
        ("__meta_consul_partition", &service.partition),
        ("__meta_consul_health", health(&instance.checks)),
    ]);
    for (prefix, map) in [
        ("metadata", &node.meta),
        ("service_metadata", &service.meta),
        ("tagged_address", &node.tagged_addresses),
    ] {
        for (name, value) in map {
            labels.set(format!("__meta_consul_{prefix}_{}", sanitized(name)), value);
        }
    }
    labels.build()
}

/// Returns the worst of all checks (Consul's `AggregatedStatus`).
fn health(checks: &[Check]) -> &'static str {
    let in_maintenance =
        |check: &Check| check.id == "_node_maintenance" || check.id.starts_with("_service_maintenance:");
    if checks.iter().any(in_maintenance) {
        return "maintenance";
    }
    let worst =
        ["critical", "warning"].into_iter().find(|bad| checks.iter().any(|check| check.status == *bad));
    worst.unwrap_or("passing")
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::extract::{Path, RawQuery};
    use axum::routing::get;
    use config::{HttpClient, HttpUrl, Secret};

    use super::*;

    const INSTANCE: &str = r#"[{"Node": {"Node": "n1", "Address": "10.0.0.1", "Datacenter": "dc1",
        "TaggedAddresses": {"lan": "10.0.0.1"}, "Meta": {"rack-id": "7"}},
        "Service": {"ID": "web-1", "Service": "web", "Tags": ["a", "b"], "Address": "", "Port": 80, "Meta": null},
        "Checks": [{"CheckID": "x", "Status": "passing"}, {"CheckID": "y", "Status": "warning"}]}]"#;

    fn catalogue(server: &str) -> ConsulDiscovery {
        let server = HttpUrl::parse(server).expect("a URL");
        let path_and_query = server.path_and_query.trim_end_matches('/').to_owned();
        ConsulDiscovery {
            server: HttpUrl { path_and_query, ..server },
            token: Some(Secret::new("t")),
            datacenter: None,
            namespace: None,
            partition: None,
            tag_separator: ",".to_owned(),
            allow_stale: true,
            refresh_interval_ms: 1000,
            services: Vec::new(),
            tags: vec!["a".to_owned()],
            node_meta: vec![("rack-id".to_owned(), "7".to_owned())],
            filter: None,
            health_filter: None,
            http: HttpClient::default(),
        }
    }

    #[tokio::test]
    async fn instances_of_services_with_all_tags() {
        let health = async |Path(name): Path<String>, headers: HeaderMap, RawQuery(query): RawQuery| {
            assert_eq!((name.as_str(), &headers["x-consul-token"]), ("web", &HeaderValue::from_static("t")));
            assert_eq!(query.as_deref(), Some("stale=&node-meta=rack-id%3A7&tag=a"));
            INSTANCE
        };
        let router = Router::new()
            .route("/x/v1/agent/self", get(async || r#"{"Config": {"Datacenter": "dc1"}}"#))
            .route(
                "/x/v1/catalog/services",
                get(async || r#"{"web": ["a", "b"], "db": ["b"], "consul": []}"#),
            )
            .route("/x/v1/health/service/{name}", get(health));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let server = format!("http://{}/x", listener.local_addr().expect("bound"));
        let serving = tokio::spawn(async move { axum::serve(listener, router).await.expect("it serves") });
        let mut discoverer = ConsulDiscoverer::new(&catalogue(&server));
        let found = discoverer.discover().await.expect("it answers");
        assert_eq!(found.keys().collect::<Vec<_>>(), ["web"]);
        let found = found["web"].as_ref().expect("its instances");
        assert_eq!(found[0].labels.to_string(), r#"{__meta_consul_dc="dc1", __meta_consul_service="web"}"#);
        let expected = r#"{__address__="10.0.0.1:80", __meta_consul_address="10.0.0.1", __meta_consul_health="warning", __meta_consul_metadata_rack_id="7", __meta_consul_node="n1", __meta_consul_service_id="web-1", __meta_consul_service_port="80", __meta_consul_tagged_address_lan="10.0.0.1", __meta_consul_tags=",a,b,"}"#;
        assert_eq!(found[0].targets[0].to_string(), expected);
        serving.abort();
    }

    #[tokio::test]
    async fn a_slow_or_broken_service_stops_only_itself_and_a_filter_holds_for_named_ones() {
        let health = async |Path(name): Path<String>| match name.as_str() {
            "slow" => std::future::pending().await,
            "broken" => Err(StatusCode::INTERNAL_SERVER_ERROR),
            _ => Ok(INSTANCE),
        };
        let services = async |RawQuery(query): RawQuery| {
            assert_eq!(query.as_deref(), Some("dc=dc1&filter=a"));
            r#"{"web": [], "slow": [], "broken": [], "other": []}"#
        };
        let router = Router::new()
            .route("/v1/catalog/services", get(services))
            .route("/v1/health/service/{name}", get(health));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let server = format!("http://{}", listener.local_addr().expect("bound"));
        let serving = tokio::spawn(async move { axum::serve(listener, router).await.expect("it serves") });
        let mut discoverer = ConsulDiscoverer::new(&ConsulDiscovery {
            datacenter: Some("dc1".to_owned()),
            services: ["web", "slow", "broken", "gone"].map(str::to_owned).to_vec(),
            tags: Vec::new(),
            node_meta: Vec::new(),
            allow_stale: false,
            filter: Some("a".to_owned()),
            ..catalogue(&server)
        });
        let found = discoverer.discover().await.expect("it answers");
        let reported: Vec<_> = found.iter().map(|(name, found)| (name.as_str(), found.is_ok())).collect();
        assert_eq!(reported, [("broken", false), ("slow", false), ("web", true)]);
        serving.abort();
    }
}
