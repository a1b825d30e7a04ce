//! The keys of `consul_sd_configs`, and their checks.

use std::collections::BTreeMap;

use config::schema::{ConfigErrors, HttpKeys, KeyPath, SecretText, SpannedText, given, texts};
use config::{HttpAuthentication, HttpClient, HttpUrl, Secret, SecretSource, UrlScheme, section};

use super::ConsulDiscoverer;
use crate::kubernetes::KubernetesClusters;
use crate::providers::{Provider, ProviderCheck};
use crate::refresh::refresh;
use crate::sink::DiscovererOutput;

/// The default time between two refreshes.
const REFRESH_MS: u64 = 30_000;
/// The agent of this machine.
const SERVER: &str = "localhost:8500";

section! {
    /// One of `consul_sd_configs`.
    ConsulKeys {
        read {
            server: SpannedText,
            path_prefix: SpannedText,
            token: SecretText,
            datacenter: SpannedText,
            namespace: SpannedText,
            partition: SpannedText,
            tag_separator: SpannedText,
            scheme: SpannedText,
            username: SpannedText,
            password: SecretText,
            allow_stale: bool,
            refresh_interval: SpannedText,
            services: Vec<SpannedText>,
            tags: Vec<SpannedText>,
            node_meta: BTreeMap<String, SpannedText>,
            filter: SpannedText,
            health_filter: SpannedText,
        }
        shared { http: HttpKeys, }
    }
}

/// Services of a Consul catalogue.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ConsulDiscovery {
    /// The agent; path prefix included, without a slash at the end.
    pub server: HttpUrl,
    /// The access token.
    pub token: Option<Secret>,
    /// The data centre; the agent's own when none is named.
    pub datacenter: Option<String>,
    /// The namespace, in Consul Enterprise.
    pub namespace: Option<String>,
    /// The admin partition, in Consul Enterprise.
    pub partition: Option<String>,
    /// The separator around each tag in the label of tags.
    pub tag_separator: String,
    /// Whether any server may answer.
    pub allow_stale: bool,
    /// Time between two refreshes, ms.
    pub refresh_interval_ms: u64,
    /// Which services; all when none is named.
    pub services: Vec<String>,
    /// Tags that a service must have, all of them.
    pub tags: Vec<String>,
    /// The metadata that a service's node must have.
    pub node_meta: Vec<(String, String)>,
    /// Consul's own expression over the catalogue of services.
    pub filter: Option<String>,
    /// Consul's own expression over the health of a service's instances.
    pub health_filter: Option<String>,
    /// Settings of the HTTP client.
    pub http: HttpClient,
}

impl Provider for ConsulDiscovery {
    type Keys = ConsulKeys;

    fn read(keys: ConsulKeys, check: &mut ProviderCheck<'_>) -> Option<Self> {
        let path = check.path;
        let mut http = check.http(keys.http);
        let username = given(keys.username);
        let password =
            keys.password.map(|text| text.value.expose().to_owned()).filter(|text| !text.is_empty());
        if username.is_some() || password.is_some() {
            if http.authentication.is_some() {
                check.errors.add(
                path,
                "at most one of consul SD configuration username and password and basic auth can be configured",
            );
            }
            let source = |text: Option<String>| SecretSource::Inline(Secret::new(text.unwrap_or_default()));
            http.authentication =
                Some(HttpAuthentication::Basic { username: source(username), password: source(password) });
        }
        let token = keys.token.map(|text| text.value).filter(|token| !token.expose().is_empty());
        let is_exclusive =
            http.authentication.as_ref().is_some_and(|one| !matches!(one, HttpAuthentication::Basic { .. }));
        if token.is_some() && is_exclusive {
            check
                .errors
                .add(path, "at most one of consul SD token, authorization, or oauth2 can be configured");
        }
        Some(Self {
            server: server(keys.server, keys.scheme, keys.path_prefix, path, check.errors)?,
            token,
            datacenter: given(keys.datacenter),
            namespace: given(keys.namespace),
            partition: given(keys.partition),
            tag_separator: keys.tag_separator.map_or_else(|| ",".to_owned(), |text| text.value),
            allow_stale: keys.allow_stale.unwrap_or(true),
            refresh_interval_ms: check.refresh_interval_ms(keys.refresh_interval.as_ref(), REFRESH_MS),
            services: texts(keys.services),
            tags: texts(keys.tags),
            node_meta: keys.node_meta.into_iter().flatten().map(|(name, text)| (name, text.value)).collect(),
            filter: given(keys.filter),
            health_filter: given(keys.health_filter),
            http,
        })
    }

    fn description(&self) -> String {
        self.server.address.clone()
    }

    async fn run(&self, _: &KubernetesClusters, sink: &mut DiscovererOutput) {
        refresh(ConsulDiscoverer::new(self), sink).await;
    }
}

fn server(
    server: Option<SpannedText>,
    scheme: Option<SpannedText>,
    prefix: Option<SpannedText>,
    path: &KeyPath,
    errors: &mut ConfigErrors,
) -> Option<HttpUrl> {
    let parse_scheme = |text: &str| {
        UrlScheme::parse(text).ok_or_else(|| format!("unknown scheme {text}, expected http or https"))
    };
    let scheme = errors.convert_given(&path.key("scheme"), scheme.as_ref(), parse_scheme).unwrap_or_default();
    let prefix = prefix.map(|text| text.value).unwrap_or_default();
    let prefix = prefix.trim_matches('/');
    let prefix = if prefix.is_empty() { String::new() } else { format!("/{prefix}") };
    let address = server.as_ref().map_or(SERVER, |text| text.value.trim());
    if address.is_empty() {
        errors.add(&path.key("server"), "consul SD configuration requires a server address");
        return None;
    }
    let url = HttpUrl::parse(&format!("{}://{address}", scheme.as_str()));
    let url = url.map_err(|error| errors.add(&path.key("server"), error.to_string())).ok()?;
    Some(HttpUrl { path_and_query: prefix, ..url })
}
