//! Keeps Norn's own metrics from the tenants: they name every tenant's jobs, rule groups, receivers and usage.
//!
//! Where all read the series without the tenants' label, `/metrics` gives its series a value that nobody owns. That holds whatever
//! scrapes it.

use ::access::{FollowedTenants, PLATFORM_VALUE};
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use model::labels::{is_legacy_label_name, quote};

/// The route whose responses are labeled.
pub(crate) const PATH: &str = "/metrics";

/// Labels the response of [`PATH`], if the tenants need that.
pub(crate) async fn label_response(
    State(tenants): State<FollowedTenants>,
    request: Request,
    next: Next,
) -> Response {
    let response = next.run(request).await;
    let tenants = tenants.map(|tenants| tenants.borrow().clone());
    let Some(tenants) =
        tenants.filter(|tenants| tenants.shares_unlabeled_series() && response.status().is_success())
    else {
        return response;
    };
    let (mut head, body) = response.into_parts();
    // The body is a text that this process has in memory.
    let Ok(bytes) = to_bytes(body, usize::MAX).await else {
        return (StatusCode::INTERNAL_SERVER_ERROR, "metrics cannot be read\n").into_response();
    };
    head.headers.remove(header::CONTENT_LENGTH);
    Response::from_parts(head, Body::from(with_label(&String::from_utf8_lossy(&bytes), tenants.label())))
}

fn with_label(text: &str, label: &str) -> String {
    let name = if is_legacy_label_name(label) { label.to_owned() } else { quote(label) };
    let pair = format!("{name}=\"{PLATFORM_VALUE}\"");
    // In a value, the quote would be escaped.
    let present = [format!("{{{name}=\""), format!(",{name}=\"")];
    let mut labeled = String::with_capacity(text.len() * 3 / 2);
    for line in text.split_inclusive('\n') {
        let is_kept = line.starts_with('#') || present.iter().any(|start| line.contains(start));
        let Some(name_end) = line.find(['{', ' ']).filter(|_| !is_kept) else {
            labeled.push_str(line);
            continue;
        };
        let (metric, rest) = line.split_at(name_end);
        let (separator, rest) = match rest.strip_prefix('{') {
            Some(rest) if rest.starts_with('}') => ("", rest),
            Some(rest) => (",", rest),
            None => ("}", rest),
        };
        labeled.extend([metric, "{", &pair, separator, rest]);
    }
    labeled
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_series_without_the_label_gets_it() {
        for (line, expected) in [
            ("# HELP a b\n", "# HELP a b\n"),
            ("a 1\n", "a{team=\"<platform>\"} 1\n"),
            ("a{} 1\n", "a{team=\"<platform>\"} 1\n"),
            ("a{my_team=\"b c\"} 1\n", "a{team=\"<platform>\",my_team=\"b c\"} 1\n"),
            ("a{b=\"c\",team=\"d\"} 1\n", "a{b=\"c\",team=\"d\"} 1\n"),
        ] {
            assert_eq!(with_label(line, "team"), expected);
        }
    }
}
