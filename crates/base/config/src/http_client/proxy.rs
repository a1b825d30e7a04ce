//! Which proxy is used for which address.

use super::Secret;
use crate::ValueSources;
use crate::check::{ConfigErrors, KeyPath};
use crate::http_url::HttpUrl;
use crate::raw;

/// Proxies by scheme, and exceptions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ProxyConfig {
    /// Proxy for HTTPS.
    pub https: Option<HttpUrl>,
    /// Proxy for plain HTTP.
    pub http: Option<HttpUrl>,
    /// Hosts that bypass the proxy: `*`, addresses, networks as `10.0.0.0/8`, and domains, some with a port; and this machine.
    /// `None` when all hosts go through the proxy, this machine included.
    pub exempt: Option<Vec<String>>,
    /// Headers for the proxy when it is asked for a tunnel.
    pub connect_headers: Vec<(String, Vec<Secret>)>,
}

pub(super) fn build(
    raw: raw::RawProxy,
    path: &KeyPath,
    sources: ValueSources<'_>,
    errors: &mut ConfigErrors,
) -> ProxyConfig {
    let from_environment = raw.from_environment.unwrap_or(false);
    let url = raw.url.filter(|url| !url.value.is_empty());
    let no_proxy = raw.no_proxy.filter(|text| !text.value.is_empty());
    let connect_headers = raw.connect_header.unwrap_or_default();
    if from_environment && url.is_some() {
        errors.add(path, "if proxy_from_environment is configured, proxy_url must not be configured");
    }
    if from_environment && no_proxy.is_some() {
        errors.add(path, "if proxy_from_environment is configured, no_proxy must not be configured");
    }
    if !from_environment && url.is_none() && no_proxy.is_some() {
        errors.add(path, "if no_proxy is configured, proxy_url must also be configured");
    }
    if !from_environment && url.is_none() && !connect_headers.is_empty() {
        errors.add(
            path,
            "if proxy_connect_header is configured, proxy_url or proxy_from_environment must also be configured",
        );
    }
    let given = errors.convert(&path.key("proxy_url"), url.as_ref(), HttpUrl::parse);
    let variable = |name: &str| {
        let value = (sources.variable)(&name.to_ascii_uppercase()).or_else(|| (sources.variable)(name));
        value.filter(|_| from_environment).filter(|value| !value.is_empty())
    };
    let mut from_variable = |name: &str| {
        let text = variable(name)?;
        let url = HttpUrl::parse(&if text.contains("://") { text } else { format!("http://{text}") });
        url.map_err(|error| errors.add(&path.key("proxy_from_environment"), format!("{name}: {error}"))).ok()
    };
    let exempt = no_proxy.map(|text| text.value).or_else(|| variable("no_proxy"));
    let exempt = exempt.or_else(|| from_environment.then(String::new));
    let rules = |text: &str| {
        text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
    };
    ProxyConfig {
        https: given.clone().or_else(|| from_variable("https_proxy")),
        http: given.or_else(|| from_variable("http_proxy")),
        exempt: exempt.as_deref().map(rules),
        connect_headers: connect_headers
            .into_iter()
            .map(|(name, values)| (name, values.into_iter().map(|text| text.value).collect()))
            .collect(),
    }
}
