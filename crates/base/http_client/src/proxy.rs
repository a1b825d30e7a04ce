//! Decides whether a proxy is used (Go's `golang.org/x/net/http/httpproxy`), and opens tunnels through it.

use std::net::IpAddr;

use config::http_client::ProxyConfig;
use config::{HttpUrl, UrlScheme};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::error::ConnectError;

/// The longest response to a request for a tunnel.
const RESPONSE_BYTES_MAX: usize = 16 << 10;

/// Returns the proxy for a URL.
pub(crate) fn proxy_of<'a>(proxy: &'a ProxyConfig, url: &HttpUrl) -> Option<&'a HttpUrl> {
    let (host, port) = url.host_and_port().ok()?;
    let is_exempt = proxy.exempt.as_ref().is_some_and(|rules| is_exempt(rules, host, port));
    let requested = match url.scheme {
        UrlScheme::Http => &proxy.http,
        UrlScheme::Https => &proxy.https,
    };
    requested.as_ref().filter(|_| !is_exempt)
}

/// Returns whether rules exempt a host. This machine is always exempt.
fn is_exempt(exempt: &[String], host: &str, port: u16) -> bool {
    let address: Option<IpAddr> = host.parse().ok();
    if host == "localhost" || address.is_some_and(|address| address.is_loopback()) {
        return true;
    }
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    exempt.iter().any(|rule| {
        let rule = rule.to_ascii_lowercase();
        if rule == "*" {
            return true;
        }
        if let (Some((network, length)), Some(address)) = (rule.split_once('/'), address) {
            return is_in(address, network, length);
        }
        let (name, only_port) = match rule.rsplit_once(':') {
            Some((name, digits)) if !name.contains(':') => (name, digits.parse::<u16>().ok()),
            _ => (rule.as_str(), None),
        };
        if only_port.is_some_and(|only| only != port) {
            return false;
        }
        // `example.org` matches itself and its subdomains; `.example.org` and `*.example.org` match only subdomains.
        match name.strip_prefix("*.").or_else(|| name.strip_prefix('.')) {
            Some(domain) => host.ends_with(&format!(".{domain}")),
            None => host == name || host.ends_with(&format!(".{name}")),
        }
    })
}

fn is_in(address: IpAddr, network: &str, length: &str) -> bool {
    let Ok(network) = network.parse::<IpAddr>() else { return false };
    let Ok(length) = length.parse::<u32>() else { return false };
    let bits = |address: IpAddr| match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96, 32),
        IpAddr::V6(address) => (address.to_bits(), 128),
    };
    let (address, width) = bits(address);
    let (network, network_width) = bits(network);
    let mask = if length == 0 { 0 } else { u128::MAX << (128 - length.min(width)) };
    width == network_width && length <= width && address & mask == network & mask
}

/// Asks the proxy at the other end for a tunnel to `host:port`.
///
/// # Errors
/// The proxy's response, or why there was none.
pub(crate) async fn tunnel(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    target: &str,
    proxy: &HttpUrl,
    config: &ProxyConfig,
) -> Result<(), ConnectError> {
    let mut request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n");
    if let Some(user) = &proxy.user {
        request.push_str(&format!("Proxy-Authorization: {}\r\n", user.basic_authorization()));
    }
    for (name, values) in &config.connect_headers {
        for value in values {
            if value.expose().contains(['\r', '\n']) || name.contains(['\r', '\n', ':']) {
                return Err(ConnectError::ProxyHeader(name.clone()));
            }
            request.push_str(&format!("{name}: {}\r\n", value.expose()));
        }
    }
    request.push_str("\r\n");
    stream.write_all(request.as_bytes()).await.map_err(|error| ConnectError::Proxy(error.into()))?;
    let mut response = Vec::new();
    // Byte by byte: what comes after the empty line belongs to the tunnel.
    while !response.ends_with(b"\r\n\r\n") {
        if response.len() >= RESPONSE_BYTES_MAX {
            return Err(ConnectError::Proxy("the proxy's response headers are too long".into()));
        }
        response.push(stream.read_u8().await.map_err(|error| ConnectError::Proxy(error.into()))?);
    }
    let text = String::from_utf8_lossy(&response);
    let line = text.lines().next().unwrap_or_default();
    match line.split(' ').nth(1) {
        Some("200") => Ok(()),
        _ => Err(ConnectError::TunnelRefused(
            line.split_once(' ').map_or(line, |(_, status)| status).to_owned(),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_without_exemptions_is_asked_for_this_machine_too() {
        let url = |text: &str| HttpUrl::parse(text).expect("a URL");
        let own = url("http://127.0.0.1:9100/metrics");
        for (exempt, is_asked) in [(None, true), (Some(vec!["a.org".to_owned()]), false)] {
            let proxy =
                ProxyConfig { http: Some(url("http://proxy:3128")), exempt, ..ProxyConfig::default() };
            assert_eq!(proxy_of(&proxy, &own).is_some(), is_asked, "{proxy:?}");
        }
    }

    #[test]
    fn exemptions_are_go_s() {
        let exempt = |rules: &str, host: &str| {
            let rules: Vec<String> = rules.split(',').map(str::to_owned).collect();
            is_exempt(&rules, host, 80)
        };
        for (rules, host) in [
            ("x", "localhost"),
            ("x", "127.0.0.1"),
            ("*", "a.org"),
            ("a.org", "a.org"),
            ("a.org", "b.a.org"),
            (".a.org", "b.A.org"),
            ("*.a.org", "b.a.org"),
            ("a.org:80", "a.org"),
            ("10.0.0.0/8", "10.1.2.3"),
            ("fd00::/8", "fd12::1"),
            ("0.0.0.0/0", "8.8.8.8"),
            ("10.1.2.3", "10.1.2.3"),
        ] {
            assert!(exempt(rules, host), "{rules} {host}");
        }
        for (rules, host) in [
            ("", "a.org"),
            ("a.org", "ba.org"),
            (".a.org", "a.org"),
            ("a.org:81", "a.org"),
            ("10.0.0.0/8", "11.1.2.3"),
            ("10.0.0.0/8", "fd00::1"),
            ("10.0.0.0/99", "10.1.2.3"),
        ] {
            assert!(!exempt(rules, host), "{rules} {host}");
        }
    }
}
