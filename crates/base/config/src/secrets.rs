//! Keeps secrets out of what Norn shows: logs, errors, metrics, the API and the page.
//!
//! Two rules cover all of them.
//!
//! 1. Norn hides a value by its place: the password of a URL, the value of a header, and the value of a parameter, unless its name
//!    is known to be harmless. [`HttpUrl`](crate::HttpUrl) prints itself that way, and so does the shown configuration.
//! 2. What a peer answers may quote the request anywhere, so [`SecretTexts`] hides those values by their text.

mod texts;

use std::borrow::Cow;

pub use self::texts::SecretTexts;
use crate::http_url::{escape_query, unescape_pair};

/// The text shown in place of a secret, as in Prometheus.
pub const HIDDEN: &str = "<secret>";
/// The parameters that tell a server what to report. People recognise a target or a request by them.
const PUBLIC_PARAMETERS: [&str; 19] = [
    "cluster",
    "collect[]",
    "db",
    "exclude[]",
    "format",
    "host",
    "hostname",
    "instance",
    "job",
    "match[]",
    "module",
    "name",
    "name[]",
    "namespace",
    "node",
    "page",
    "port",
    "service",
    "target",
];

/// Returns whether the value of a parameter is hidden. No list could have every name that a credential is given.
pub(crate) fn is_secret_parameter(name: &str, value: &str) -> bool {
    !PUBLIC_PARAMETERS.contains(&name) && !matches!(value, "" | "true" | "false") && !is_placeholder(value)
}

/// Returns whether a value only says where a template or a relabeling rule gets the real one.
fn is_placeholder(value: &str) -> bool {
    let is_group = |name: &str| matches!(name.as_bytes(), [b'0'..=b'9'] | [b'{', .., b'}']);
    value.starts_with("{{") || value.strip_prefix('$').is_some_and(is_group)
}

/// Returns the value of a target's label as it is shown. Both `__param_NAME` and the annotation that sets it hold a parameter.
pub fn hide_in_label<'a>(name: &str, value: &'a str) -> Cow<'a, str> {
    // Every label of every target comes here, and `split_once` prepares its search anew for each.
    let is_parameter = name.starts_with("__") && name.contains("_param_");
    match is_parameter.then(|| name.split_once("_param_")).flatten() {
        Some((_, parameter)) if is_secret_parameter(parameter, value) => HIDDEN.into(),
        _ if name.starts_with("__") && name.trim_end_matches('_').ends_with("_path") => hide_in_query(value),
        _ => hide_in_url(value),
    }
}

/// Returns a message without the secrets of the URLs that it quotes.
pub(crate) fn hide_in_message(message: &str) -> String {
    let is_border = |character: char| character.is_whitespace() || character == '"';
    let mut shown = String::new();
    for piece in message.split_inclusive(is_border) {
        let word = piece.trim_end_matches(is_border);
        shown.extend([&*hide_in_url(word), &piece[word.len()..]]);
    }
    shown
}

/// Returns a text without the credentials and the secret parameters of the URL that it is. Other texts stay as they are.
pub fn hide_in_url(text: &str) -> Cow<'_, str> {
    hide_parts(text, hide_in_pair)
}

/// Returns a path without the secret values in its query.
pub(crate) fn hide_in_query(path_and_query: &str) -> Cow<'_, str> {
    hide_pairs(path_and_query, hide_in_pair)
}

/// Returns `name=value` of a query as it is shown.
type PairRule = fn(&str) -> Cow<'_, str>;

fn hide_parts(text: &str, rule: PairRule) -> Cow<'_, str> {
    let Some(UrlParts { scheme, user, rest }) = UrlParts::split(text) else { return text.into() };
    let user = match user.map(|user| user.split_once(':')) {
        None => String::new(),
        Some(Some((name, password))) if !password.is_empty() => format!("{name}:{HIDDEN}@"),
        // A user without a password is usually a token.
        Some(_) => format!("{HIDDEN}@"),
    };
    format!("{scheme}://{user}{}", hide_pairs(rest, rule)).into()
}

fn hide_pairs(path_and_query: &str, rule: PairRule) -> Cow<'_, str> {
    let Some((path, query)) = path_and_query.split_once('?') else { return path_and_query.into() };
    let pairs: Vec<Cow<'_, str>> = query.split('&').map(rule).collect();
    format!("{path}?{}", pairs.join("&")).into()
}

fn hide_in_pair(pair: &str) -> Cow<'_, str> {
    let (name, value) = unescape_pair(pair);
    if !pair.contains('=') || is_secret_parameter(&name, &value) {
        return hide_value(pair);
    }
    // A prober's target is a URL itself, of whose parameters nothing is known.
    match hide_parts(&value, hide_value) {
        shown if shown == value => pair.into(),
        shown => format!("{}={}", escape_query(&name), escape_query(&shown)).into(),
    }
}

fn hide_value(pair: &str) -> Cow<'_, str> {
    match pair.split_once('=') {
        Some((name, _)) => format!("{name}={HIDDEN}").into(),
        None if pair.is_empty() => pair.into(),
        None => HIDDEN.into(),
    }
}

/// A URL of any scheme, valid or not.
struct UrlParts<'a> {
    scheme: &'a str,
    /// What stands before the `@`.
    user: Option<&'a str>,
    /// The host, the path and the query.
    rest: &'a str,
}

impl<'a> UrlParts<'a> {
    fn split(text: &'a str) -> Option<Self> {
        let (scheme, rest) = text.split_once("://")?;
        if scheme.trim_start().contains(char::is_whitespace) {
            return None;
        }
        let authority = &rest[..rest.find(['/', '?', '#']).unwrap_or(rest.len())];
        Some(match authority.rfind('@') {
            Some(at) => Self { scheme, user: Some(&rest[..at]), rest: &rest[at + 1..] },
            None => Self { scheme, user: None, rest },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_keep_what_people_recognise_them_by() {
        for (url, expected) in [
            ("http://a:1/metrics", "http://a:1/metrics"),
            ("http://me:word@a/b@c", "http://me:<secret>@a/b@c"),
            ("https://token@a", "https://<secret>@a"),
            ("https://token:@a", "https://<secret>@a"),
            (
                "http://a/m?accessToken=x&k=y&empty=&on=true",
                "http://a/m?accessToken=<secret>&k=<secret>&empty=&on=true",
            ),
            ("http://a/m?token", "http://a/m?<secret>"),
            ("http://a/probe?module=http_2xx&target=b%3A1", "http://a/probe?module=http_2xx&target=b%3A1"),
            ("http://a/federate?match%5B%5D=up", "http://a/federate?match%5B%5D=up"),
            ("http://a/?target=pg://u:word@db", "http://a/?target=pg%3A%2F%2Fu%3A%3Csecret%3E%40db"),
            ("http://a/?target=http://b/?k=x", "http://a/?target=http%3A%2F%2Fb%2F%3Fk%3D%3Csecret%3E"),
            ("http://$1/?a=$2&b=${name}&c=$word", "http://$1/?a=$2&b=${name}&c=<secret>"),
            ("http://a/d?var={{ .Status }}", "http://a/d?var={{ .Status }}"),
            ("what is a=b?c=d", "what is a=b?c=d"),
        ] {
            assert_eq!(hide_in_url(url), expected);
        }
    }

    #[test]
    fn labels_that_become_parameters_are_hidden_like_them() {
        for (name, value, expected) in [
            ("__param_token", "x", HIDDEN),
            ("__meta_kubernetes_pod_annotation_prometheus_io_param_token", "x", HIDDEN),
            ("__param_module", "x", "x"),
            ("__meta_url", "http://a/?k=x", "http://a/?k=<secret>"),
            ("__metrics_path__", "/m?k=x", "/m?k=<secret>"),
            ("query_param_name", "x", "x"),
        ] {
            assert_eq!(hide_in_label(name, value), expected, "{name}");
        }
    }
}
