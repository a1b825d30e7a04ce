//! Hides the secrets of a request in a text that may quote it.
//!
//! Servers cut and escape what they quote. So any eight bytes in a row that a secret has are hidden, in each usual encoding.

use std::collections::HashSet;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};

use super::{HIDDEN, UrlParts, is_secret_parameter};
use crate::HttpUrl;
use crate::http_url::{escape_query, unescape, unescape_pair};

/// So many bytes of a secret in a row are hidden wherever they stand. A shorter secret is hidden where it is a word of its own.
const RUN_BYTES: usize = 8;
/// A shorter text protects nothing, and hiding it would garble numbers such as a status.
const SECRET_BYTES_MIN: usize = 4;
/// How the names of the headers begin that protocols set, or that name a tenant. Answers quote them for good reasons.
const PUBLIC_HEADERS: [&str; 10] = [
    "accept",
    "content-",
    "idempotency-key",
    "thanos-tenant",
    "user-agent",
    "x-amz-content-sha256",
    "x-amz-date",
    "x-amz-target",
    "x-prometheus-",
    "x-scope-orgid",
];
/// How an `Authorization` begins that signs one request. It holds no key, and errors name its parts, such as the region.
const SIGNATURES: [&str; 2] = ["AWS4-", "SharedKey "];

/// The secrets that a request carried.
#[derive(Clone, Default)]
pub struct SecretTexts(Vec<String>);

impl fmt::Debug for SecretTexts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

impl SecretTexts {
    /// Adds a password, a key or a token.
    pub fn add(&mut self, secret: &str) {
        // Quotes that a file has by mistake are sent too, and an answer may leave them out.
        let secret = secret.trim().trim_matches(['"', '\'']);
        if secret.len() >= SECRET_BYTES_MIN {
            self.0.push(secret.to_owned());
        }
    }

    /// Adds all secrets of another request.
    pub fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Adds the value of a header, unless it is known to be harmless.
    pub fn add_header(&mut self, name: &str, value: &[u8]) {
        let name = name.to_ascii_lowercase();
        if PUBLIC_HEADERS.iter().any(|public| name.starts_with(public)) {
            return;
        }
        let value = String::from_utf8_lossy(value);
        if !name.ends_with("authorization") {
            return self.add(&value);
        }
        if SIGNATURES.iter().any(|signature| value.starts_with(signature)) {
            return;
        }
        let (scheme, credentials) = value.split_once(' ').unwrap_or(("", &value));
        self.add(credentials);
        if scheme.eq_ignore_ascii_case("basic")
            && let Ok(user) = STANDARD.decode(credentials)
        {
            self.add_user(&String::from_utf8_lossy(&user));
        }
    }

    /// Adds the credentials and the secret parameters of a URL.
    pub fn add_url(&mut self, url: &HttpUrl) {
        if let Some(user) = &url.user {
            self.add_header("authorization", user.basic_authorization().as_bytes());
        }
        self.add_query(&url.path_and_query);
    }

    /// Adds the secret parameters after a path.
    pub fn add_query(&mut self, path_and_query: &str) {
        for (name, value) in list_parameters(path_and_query) {
            if is_secret_parameter(&name, &value) {
                self.add(&value);
            } else if let Some(url) = UrlParts::split(&value) {
                url.user.iter().for_each(|user| self.add_user(&unescape(user)));
                list_parameters(url.rest).for_each(|(_, value)| self.add(&value));
            }
        }
    }

    /// Adds the path of a URL, for services that have their secret there.
    pub fn add_path(&mut self, url: &HttpUrl) {
        self.add(&unescape(url.path_and_query.split('?').next().unwrap_or_default()));
    }

    /// Adds the password of `name:password`, or a name that stands alone.
    fn add_user(&mut self, user: &str) {
        let user = user.trim_end_matches(':');
        self.add(user.split_once(':').map_or(user, |(_, password)| password));
    }

    /// Returns a text without these secrets.
    pub fn hide(&self, text: &str) -> String {
        String::from_utf8_lossy(&self.hide_in_bytes(text.as_bytes())).into_owned()
    }

    /// Returns a body without these secrets. It takes time in proportion to the body and the secrets.
    pub fn hide_in_bytes(&self, body: &[u8]) -> Vec<u8> {
        let forms: Vec<String> = self.0.iter().flat_map(|secret| list_forms(secret)).collect();
        let runs: HashSet<&[u8]> = forms.iter().flat_map(|form| form.as_bytes().windows(RUN_BYTES)).collect();
        let words: Vec<&[u8]> =
            forms.iter().map(String::as_bytes).filter(|form| form.len() < RUN_BYTES).collect();
        let mut shown = Vec::with_capacity(body.len());
        let mut hidden_until = 0;
        let mut was_hidden = false;
        for (at, &byte) in body.iter().enumerate() {
            if body.get(at..at + RUN_BYTES).is_some_and(|run| runs.contains(run)) {
                hidden_until = at + RUN_BYTES;
            }
            for word in words.iter().filter(|word| is_word_at(body, at, word)) {
                hidden_until = hidden_until.max(at + word.len());
            }
            let is_hidden = at < hidden_until;
            if !is_hidden {
                shown.push(byte);
            } else if !was_hidden {
                shown.extend_from_slice(HIDDEN.as_bytes());
            }
            was_hidden = is_hidden;
        }
        shown
    }
}

/// Returns the names and values of a query, unescaped. A value that stands alone has an empty name.
fn list_parameters(path_and_query: &str) -> impl Iterator<Item = (String, String)> {
    let pairs = path_and_query.split_once('?').into_iter().flat_map(|(_, query)| query.split('&'));
    pairs.map(|pair| if pair.contains('=') { unescape_pair(pair) } else { (String::new(), unescape(pair)) })
}

/// Returns a secret as it stands in plain text, a URL, JSON, HTML and base 64.
fn list_forms(secret: &str) -> Vec<String> {
    let in_url = escape_query(secret);
    let in_json = secret.escape_debug().to_string();
    let mut forms = vec![
        secret.to_owned(),
        secret.replace(' ', "+"),
        in_url.replace('+', "%20"),
        in_url.replace("%2F", "/"),
        in_url,
        in_json.replace('/', "\\/"),
        in_json,
        secret.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;"),
    ];
    // In base 64 it depends on how many bytes precede the secret, as the user does in a login.
    for (before, skipped) in [("", 0), (".", 2), ("..", 3)] {
        forms.push(STANDARD_NO_PAD.encode(format!("{before}{secret}")).split_off(skipped));
    }
    forms.sort_unstable();
    forms.dedup();
    forms
}

fn is_word_at(body: &[u8], at: usize, word: &[u8]) -> bool {
    body[at..].starts_with(word)
        && !body[..at].last().is_some_and(u8::is_ascii_alphanumeric)
        && !body.get(at + word.len()).is_some_and(u8::is_ascii_alphanumeric)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_secret_is_hidden_however_it_is_cut_or_escaped() {
        let mut secrets = SecretTexts::default();
        let url =
            HttpUrl::parse("http://me:pa%22ss%2Fword@a/hooks/T0123456?module=http_2xx&k=a+b%26c&pin=4711");
        let url = url.expect("a URL");
        secrets.add_url(&url);
        secrets.add_path(&url);
        secrets.add_header("Authorization", b"Bearer 0123456789abcdef");
        secrets.add_header("Content-Type", b"application/json");
        for (answer, expected) in [
            ("bad token Bearer 0123456789abcdef.", "bad token Bearer <secret>."),
            ("bad token 0123456789…", "bad token <secret>…"),
            (r#"{"password": "pa\"ss\/word"}"#, r#"{"password": "<secret>"}"#),
            ("Basic bWU6cGEic3Mvd29yZA==", "Basic <secret>"),
            ("no /hooks/T0123456?module=http_2xx&k=a+b%26c", "no <secret>?module=http_2xx&k=<secret>"),
            ("k is a b&amp;c, pin 4711, line 47110", "k is <secret>, pin <secret>, line 47110"),
            ("expected application/json", "expected application/json"),
        ] {
            assert_eq!(secrets.hide(answer), expected);
        }
    }

    #[test]
    fn a_signature_leaves_the_errors_of_its_service_readable() {
        let mut secrets = SecretTexts::default();
        secrets.add_header(
            "authorization",
            b"AWS4-HMAC-SHA256 Credential=A/1/eu-west-1/s3/aws4_request, Signature=0a",
        );
        let answer = "SignatureDoesNotMatch: the region eu-west-1 is wrong";
        assert_eq!(secrets.hide(answer), answer);
    }
}
