//! `consul_sd_configs`: discovers targets in Consul's catalogue.

use crate::ValueSources;
use crate::check::{ConfigFaults, KeyPath, SpannedText};
use crate::http_client::{self, HttpAuthentication, HttpClient, Secret, SecretSource};
use crate::http_url::{HttpUrl, UrlScheme};
use crate::raw;

/// The default time between two refreshes.
const REFRESH_MS: u64 = 30_000;
/// The agent of this machine.
const SERVER: &str = "localhost:8500";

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

pub(super) fn build(
    mut raw: raw::ConsulSd,
    place: &KeyPath,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> Option<ConsulDiscovery> {
    let mut http = http_client::build(raw.take_http(), place, sources, faults);
    let username = given(raw.username);
    let password = given(raw.password);
    if username.is_some() || password.is_some() {
        if http.authentication.is_some() {
            faults.add(
                place,
                "at most one of consul SD configuration username and password and basic auth can be configured",
            );
        }
        let source = |text: Option<String>| SecretSource::Inline(Secret::new(text.unwrap_or_default()));
        http.authentication =
            Some(HttpAuthentication::Basic { username: source(username), password: source(password) });
    }
    let token = given(raw.token);
    let is_exclusive =
        http.authentication.as_ref().is_some_and(|one| !matches!(one, HttpAuthentication::Basic { .. }));
    if token.is_some() && is_exclusive {
        faults.add(place, "at most one of consul SD token, authorization, or oauth2 can be configured");
    }
    let texts = super::texts;
    Some(ConsulDiscovery {
        server: server(raw.server, raw.scheme, raw.path_prefix, place, faults)?,
        token: token.map(Secret::new),
        datacenter: given(raw.datacenter),
        namespace: given(raw.namespace),
        partition: given(raw.partition),
        tag_separator: raw.tag_separator.map_or_else(|| ",".to_owned(), |text| text.value),
        allow_stale: raw.allow_stale.unwrap_or(true),
        refresh_interval_ms: super::refresh_interval_ms(
            raw.refresh_interval.as_ref(),
            REFRESH_MS,
            place,
            faults,
        ),
        services: texts(raw.services),
        tags: texts(raw.tags),
        node_meta: raw.node_meta.into_iter().flatten().map(|(name, text)| (name, text.value)).collect(),
        filter: given(raw.filter),
        health_filter: given(raw.health_filter),
        http,
    })
}

fn server(
    server: Option<SpannedText>,
    scheme: Option<SpannedText>,
    prefix: Option<SpannedText>,
    place: &KeyPath,
    faults: &mut ConfigFaults,
) -> Option<HttpUrl> {
    let parse_scheme = |text: &str| {
        UrlScheme::parse(text).ok_or_else(|| format!("unknown scheme {text}, expected http or https"))
    };
    let scheme =
        faults.convert_given(&place.key("scheme"), scheme.as_ref(), parse_scheme).unwrap_or_default();
    let prefix = prefix.map(|text| text.value).unwrap_or_default();
    let prefix = prefix.trim_matches('/');
    let prefix = if prefix.is_empty() { String::new() } else { format!("/{prefix}") };
    let address = server.as_ref().map_or(SERVER, |text| text.value.trim());
    if address.is_empty() {
        faults.add(&place.key("server"), "consul SD configuration requires a server address");
        return None;
    }
    let url = HttpUrl::parse(&format!("{}://{address}", scheme.as_str()));
    let url = url.map_err(|error| faults.add(&place.key("server"), error)).ok()?;
    Some(HttpUrl { path_and_query: prefix, ..url })
}

fn given(text: Option<SpannedText>) -> Option<String> {
    text.map(|text| text.value).filter(|text| !text.is_empty())
}
