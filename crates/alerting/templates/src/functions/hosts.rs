//! Host names with ports, as in the label `instance`, and URLs.

use std::net::{IpAddr, Ipv6Addr};

/// Splits `host:port` and `[host]:port`.
fn split(text: &str) -> Option<(&str, &str)> {
    let (before, port) = text.rsplit_once(':')?;
    let host = match before.strip_prefix('[') {
        Some(inside) => inside.strip_suffix(']')?,
        None if before.contains(':') => return None,
        None => before,
    };
    let has_bracket = [host, port].iter().any(|part| part.contains(['[', ']']));
    (!has_bracket).then_some((host, port))
}

/// Returns the host alone, or the text when it has no port.
pub(super) fn without_port(text: &str) -> &str {
    split(text).map_or(text, |(host, _)| host)
}

/// Returns the first part of a host name, with its port; an address stays as it is.
pub(super) fn without_domain(text: &str) -> String {
    let (host, port) = split(text).unwrap_or((text, ""));
    if is_address(host) {
        return text.to_owned();
    }
    let name = host.split('.').next().unwrap_or_default();
    match (port, name.contains([':', '%'])) {
        ("", _) => name.to_owned(),
        (_, true) => format!("[{name}]:{port}"),
        (_, false) => format!("{name}:{port}"),
    }
}

fn is_address(host: &str) -> bool {
    let zoned = host.split_once('%').filter(|(_, zone)| !zone.is_empty());
    host.parse::<IpAddr>().is_ok() || zoned.is_some_and(|(host, _)| host.parse::<Ipv6Addr>().is_ok())
}

/// Returns the path of a URL.
pub(super) fn path(url: &str) -> &str {
    let url = &url[..url.find(['?', '#']).unwrap_or(url.len())];
    let after_scheme = match url.split_once("://") {
        Some((_, rest)) => rest,
        None => return url,
    };
    after_scheme.find('/').map_or("", |slash| &after_scheme[slash..])
}
