//! Flags of the HTTP server, as Prometheus has them.
//!
//! Source: Prometheus `cmd/prometheus/main.go` (`computeExternalURL`).

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{anyhow, bail};
use clap::Args;
use config::HttpUrl;
use model::{MatchOp, Matcher};
use service::http::{CONNECTIONS_MAX, WebPaths};

use super::flags::size_bytes;
use crate::memory;
use crate::settings::QUERIER_CONNECTIONS_MAX;

/// Where clients find the HTTP server, and what they may send.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct WebFlags {
    /// External URL of this process, such as behind a reverse proxy; its path prefixes all routes
    #[arg(long = "web.external-url", value_name = "URL", value_parser = ExternalUrl::parse)]
    pub(crate) external_url: Option<ExternalUrl>,
    /// Prefix of all routes [default: the path of --web.external-url]
    #[arg(long = "web.route-prefix", value_name = "PATH", value_parser = route_prefix)]
    pub(crate) route_prefix: Option<String>,
    /// Fully anchored regular expression for the origins whose web pages may query and push [default: none]
    #[arg(long = "web.cors.origin", value_name = "REGEX", value_parser = origins)]
    pub(crate) cors_origin: Option<Arc<Matcher>>,
    #[arg(
        long = "web.max-request-memory-bytes",
        value_name = "SIZE",
        value_parser = size_bytes,
        help = format!(
            "Memory for incoming requests, as 500MB or in bytes; one at a time may exceed it [default: {} % of the memory this process may use]",
            memory::REQUESTS_PERCENT
        )
    )]
    request_memory_bytes_max: Option<u64>,
    #[arg(
        long = "web.max-connections",
        value_name = "COUNT",
        value_parser = clap::value_parser!(u32).range(1..),
        help = format!(
            "Maximum number of open HTTP connections; beyond it, the longest idle one is closed [default: {QUERIER_CONNECTIONS_MAX} with a querier, otherwise {CONNECTIONS_MAX}]"
        )
    )]
    pub(crate) connections_max: Option<u32>,
    #[command(flatten)]
    pub(crate) access: AccessFlags,
}

/// Who may ask over HTTP.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct AccessFlags {
    /// Web configuration (TLS, basic auth, headers) in Prometheus's format; reloaded when it changes
    #[arg(long = "web.config.file", value_name = "FILE", value_parser = file_or_none)]
    web_config: Option<OptionalFile>,
    /// Set by `norn cluster`: file with a token by which its processes know one another
    #[arg(long = "web.token-file", hide = true)]
    pub(crate) token_file: Option<PathBuf>,
}

/// A file name; an empty one means no file, as in Prometheus.
#[derive(Clone, Debug, Default)]
struct OptionalFile(Option<PathBuf>);

fn file_or_none(text: &str) -> Result<OptionalFile, Infallible> {
    Ok(OptionalFile((!text.is_empty()).then(|| PathBuf::from(text))))
}

impl AccessFlags {
    /// Returns the file with TLS and users, if there is one.
    pub(crate) fn web_config_file(&self) -> Option<&Path> {
        self.web_config.as_ref()?.0.as_deref()
    }
}

/// How a command asks an HTTP server.
#[derive(Args, Clone, Debug, Default)]
pub struct HttpFlags {
    /// HTTP client configuration (basic_auth, authorization, tls_config) in promtool's format
    #[arg(long = "http.config.file", value_name = "FILE")]
    pub http_config_file: Option<PathBuf>,
}

impl WebFlags {
    /// Returns the path prefixes of the server.
    pub(crate) fn paths(&self) -> WebPaths {
        let external = self.external_url.as_ref().filter(|url| !url.0.is_empty()).map(ExternalUrl::path);
        WebPaths::new(self.route_prefix.as_deref().or(external).unwrap_or_default(), external)
    }

    /// Returns the URL under which clients reach the process, without a slash at the end; empty if not configured.
    pub(crate) fn external_url(&self) -> String {
        self.external_url.as_ref().map(|url| url.0.clone()).unwrap_or_default()
    }

    pub(crate) fn request_memory_bytes_max(&self) -> u64 {
        self.request_memory_bytes_max.unwrap_or_else(memory::for_requests_bytes)
    }
}

/// A URL, or only its path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ExternalUrl(String);

impl ExternalUrl {
    fn parse(text: &str) -> anyhow::Result<Self> {
        if text.starts_with(['"', '\'']) || text.ends_with(['"', '\'']) {
            bail!("URL must not begin or end with quotes");
        }
        if text.contains("://") {
            HttpUrl::parse(text)?;
        } else if !text.starts_with('/') && text.contains(['.', ':']) {
            bail!("a URL has a scheme: write http://{text}");
        }
        if text.contains(['?', '#']) {
            bail!("the URL has a query: give only scheme, host and path");
        }
        let is_relative = !text.is_empty() && !text.contains("://") && !text.starts_with('/');
        let slash = if is_relative { "/" } else { "" };
        Ok(Self(format!("{slash}{}", text.trim_end_matches('/'))))
    }

    fn path(&self) -> &str {
        let Some((_, address)) = self.0.split_once("://") else { return &self.0 };
        address.find('/').map_or("", |start| &address[start..])
    }
}

fn origins(pattern: &str) -> anyhow::Result<Arc<Matcher>> {
    Ok(Arc::new(Matcher::new(MatchOp::Regex, "origin", pattern)?))
}

fn route_prefix(text: &str) -> anyhow::Result<String> {
    let is_path = text.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#\"<>\\^`{|}".contains(&byte));
    if is_path && !text.contains("://") {
        Ok(text.to_owned())
    } else {
        Err(anyhow!("expected a path such as /prometheus"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_lie_below_the_path_of_the_external_url() {
        for (url, prefix, expected) in [
            ("", None, ""),
            ("http://host:9090", None, ""),
            ("http://host/", None, ""),
            ("https://host/tools/prometheus/", None, "/tools/prometheus"),
            ("/prometheus/", None, "/prometheus"),
            ("prometheus", None, "/prometheus"),
            // A proxy that removes the path.
            ("https://host/prometheus", Some("/"), ""),
            ("https://host/prometheus", Some("metrics/"), "/metrics"),
            ("", Some("/prometheus"), "/prometheus"),
        ] {
            let flags = WebFlags {
                external_url: Some(ExternalUrl::parse(url).expect(url)),
                route_prefix: prefix.map(|prefix| route_prefix(prefix).expect(prefix)),
                ..WebFlags::default()
            };
            assert_eq!(flags.paths().route_prefix(), expected, "{url} and {prefix:?}");
        }
    }

    #[test]
    fn errors_say_what_to_write() {
        for (url, expected) in [
            ("\"http://host\"", "URL must not begin or end with quotes"),
            ("host.example.com/a", "a URL has a scheme: write http://host.example.com/a"),
            ("host:9090", "a URL has a scheme: write http://host:9090"),
            ("ftp://host", "URL scheme must be 'http' or 'https'"),
            ("http://host/a?b", "the URL has a query: give only scheme, host and path"),
        ] {
            assert_eq!(ExternalUrl::parse(url).expect_err(url).to_string(), expected);
        }
        for prefix in ["/a b", "http://host/a", "/a?b"] {
            assert_eq!(
                route_prefix(prefix).expect_err(prefix).to_string(),
                "expected a path such as /prometheus"
            );
        }
    }
}
