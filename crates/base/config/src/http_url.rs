//! URLs of HTTP servers, split into the parts that a client needs.
//!
//! Escaping is Go's, whose results show as labels and in messages.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use model::encoding::URL_ESCAPED;
pub use model::encoding::escape_query;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

use crate::UrlError;
use crate::http_client::Secret;
use crate::secrets::hide_in_query;

const PATH_ESCAPED: &AsciiSet = &URL_ESCAPED
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b',')
    .remove(b'/')
    .remove(b':')
    .remove(b';')
    .remove(b'=')
    .remove(b'@');

/// Protocol of a URL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum UrlScheme {
    /// HTTP without TLS.
    #[default]
    Http,
    /// HTTP over TLS.
    Https,
}

impl UrlScheme {
    /// Returns the name before the colon.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
        }
    }

    /// Returns the port of an address without one.
    pub fn default_port(self) -> u16 {
        match self {
            Self::Http => 80,
            Self::Https => 443,
        }
    }

    /// Reads the name before the colon.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Http, Self::Https].into_iter().find(|scheme| text.eq_ignore_ascii_case(scheme.as_str()))
    }
}

/// Validated URL of an HTTP resource. It is printed without its [secrets](crate::secrets).
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct HttpUrl {
    /// Protocol of the URL.
    pub scheme: UrlScheme,
    /// `host` or `host:port`.
    pub address: String,
    /// Escaped path and query, beginning with a slash.
    pub path_and_query: String,
    /// User and password, if the URL has them. Never shown.
    pub user: Option<Box<UrlUser>>,
}

/// User and password from a URL: sent as basic authentication when the configuration has no other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct UrlUser {
    /// Name of the user.
    pub name: String,
    /// The password, which may be empty.
    pub password: Secret,
}

impl UrlUser {
    fn parse(text: &str) -> Self {
        let (name, password) = text.split_once(':').unwrap_or((text, ""));
        Self { name: unescape(name), password: Secret::new(unescape(password)) }
    }

    /// Returns the value of the header that carries the user and the password.
    pub fn basic_authorization(&self) -> String {
        format!("Basic {}", STANDARD.encode(format!("{}:{}", self.name, self.password.expose())))
    }
}

impl fmt::Display for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}{}", self.scheme.as_str(), self.address, hide_in_query(&self.path_and_query))
    }
}

impl fmt::Debug for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl HttpUrl {
    /// Returns the URL with its whole query and without its user, to be sent or hashed and never logged.
    pub fn expose(&self) -> String {
        format!("{}://{}{}", self.scheme.as_str(), self.address, self.path_and_query)
    }

    /// Reads an absolute URL. A fragment is left out, and characters are escaped that a URL may not hold.
    ///
    /// # Errors
    /// When the scheme is another one, or there is no host.
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
        let scheme = UrlScheme::parse(scheme).ok_or(UrlError::Scheme)?;
        let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
        let (authority, target) = rest.split_at(end);
        let (user, address) = match authority.rsplit_once('@') {
            Some((user, address)) => (Some(Box::new(UrlUser::parse(user))), address),
            None => (None, authority),
        };
        if address.is_empty() {
            return Err(UrlError::NoHost);
        }
        // Such a character in a password ends the address early, and the errors below would quote the password.
        if target.contains('@') && split_address(address).is_err() {
            return Err(UrlError::UnescapedPassword);
        }
        if !address.bytes().all(|b| b.is_ascii_graphic()) {
            return Err(UrlError::Address(address.to_owned()));
        }
        split_address(address)?;
        let path_and_query = with_slash(&escape_invalid(target));
        Ok(Self { scheme, address: address.to_owned(), path_and_query, user })
    }

    /// Resolves a reference, as the `Location` of a redirect holds it, against this URL (RFC 3986, section 5.2). Characters
    /// that a URL may not hold are escaped.
    ///
    /// # Errors
    /// As for [`HttpUrl::parse`].
    pub fn join(&self, reference: &str) -> Result<Self, UrlError> {
        let reference = escape_invalid(reference.trim());
        let reference = reference.split('#').next().unwrap_or_default();
        if has_scheme(reference) {
            return Self::parse(reference);
        }
        if let Some(rest) = reference.strip_prefix("//") {
            return Self::parse(&format!("{}://{rest}", self.scheme.as_str()));
        }
        let (path, query) = split_query(reference);
        let (own_path, own_query) = split_query(&self.path_and_query);
        let (path, query) = match path {
            "" => (own_path.to_owned(), if query.is_empty() { own_query } else { query }),
            path if path.starts_with('/') => (without_dots(path), query),
            path => {
                let end = own_path.rfind('/').map_or(0, |slash| slash + 1);
                (without_dots(&format!("{}{path}", &own_path[..end])), query)
            }
        };
        Ok(Self { path_and_query: with_slash(&format!("{path}{query}")), ..self.clone() })
    }

    /// Returns the host and port to connect to.
    ///
    /// # Errors
    /// When the address is neither `host` nor `host:port`.
    pub fn host_and_port(&self) -> Result<(&str, u16), UrlError> {
        let (host, port) = split_address(&self.address)?;
        Ok((host, port.unwrap_or_else(|| self.scheme.default_port())))
    }
}

fn with_slash(target: &str) -> String {
    let target = target.split('#').next().unwrap_or_default();
    if target.starts_with('/') { target.to_owned() } else { format!("/{target}") }
}

/// Returns whether a reference is an absolute URL, which begins with a scheme.
fn has_scheme(reference: &str) -> bool {
    let Some((scheme, _)) = reference.split_once(':') else { return false };
    scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme.bytes().all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b))
}

/// Splits before the question mark.
fn split_query(target: &str) -> (&str, &str) {
    target.split_at(target.find('?').unwrap_or(target.len()))
}

/// Removes the segments `.` and `..` from a path (RFC 3986, section 5.2.4).
fn without_dots(path: &str) -> String {
    let mut segments: Vec<&str> = Vec::new();
    let mut is_directory = false;
    for segment in path.split('/').skip(1) {
        is_directory = matches!(segment, "." | "..");
        match segment {
            "." => {}
            ".." => drop(segments.pop()),
            segment => segments.push(segment),
        }
    }
    if is_directory {
        segments.push("");
    }
    format!("/{}", segments.join("/"))
}

/// Escapes what no URL may hold: white space, control characters and everything beyond ASCII.
fn escape_invalid(text: &str) -> String {
    const INVALID: &AsciiSet = &CONTROLS.add(b' ');
    utf8_percent_encode(text, INVALID).collect()
}

/// Splits `host`, `host:port`, `[v6]` or `[v6]:port`.
fn split_address(address: &str) -> Result<(&str, Option<u16>), UrlError> {
    let error = || UrlError::Address(address.to_owned());
    let (host, port) = match address.strip_prefix('[') {
        Some(rest) => {
            let (host, rest) = rest.split_once(']').ok_or_else(error)?;
            (host, rest.strip_prefix(':').or_else(|| rest.is_empty().then_some("")).ok_or_else(error)?)
        }
        None => address.rsplit_once(':').unwrap_or((address, "")),
    };
    if host.is_empty() || (host.contains(':') && !address.starts_with('[')) {
        return Err(error());
    }
    let port = if port.is_empty() { None } else { Some(port.parse().map_err(|_| error())?) };
    Ok((host, port))
}

/// Returns the escaped path with the escaped parameters, in the order given.
pub fn path_and_query(path: &str, params: &[(String, String)]) -> String {
    let mut text = if path.starts_with('/') { String::new() } else { "/".to_owned() };
    text.extend(utf8_percent_encode(path, PATH_ESCAPED));
    for (position, (name, value)) in params.iter().enumerate() {
        text.push(if position == 0 { '?' } else { '&' });
        text.push_str(&escape_query(name));
        text.push('=');
        text.push_str(&escape_query(value));
    }
    text
}

/// Reads `name=value` of a query.
pub(crate) fn unescape_pair(pair: &str) -> (String, String) {
    let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
    (unescape(&name.replace('+', " ")), unescape(&value.replace('+', " ")))
}

/// Undoes escaping; malformed escapes stay as they are.
pub(crate) fn unescape(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses() {
        let cases = [
            ("http://a", Ok(("a", 80))),
            ("https://a/x", Ok(("a", 443))),
            ("http://a:1", Ok(("a", 1))),
            ("http://[::1]", Ok(("::1", 80))),
            ("HTTPS://[::1]:9?x", Ok(("::1", 9))),
        ];
        for (url, expected) in cases {
            assert_eq!(HttpUrl::parse(url).expect(url).host_and_port(), expected, "{url}");
        }
        for url in ["", "a", "ftp://a", "http://", "http://:1", "http://a:x", "http://a:99999", "http://::1"]
        {
            assert!(HttpUrl::parse(url).is_err(), "{url}");
        }
        assert_eq!(HttpUrl::parse("http://a/ b").expect("a URL").path_and_query, "/%20b");
        for url in ["http://[::1", "http://[::1]x", "http://u:p@", "http://a b/"] {
            assert!(HttpUrl::parse(url).is_err(), "{url}");
        }
    }

    #[test]
    fn users() {
        for (url, user, password) in [
            ("http://norn@a/x", "norn", ""),
            ("http://norn:hidden@a:1", "norn", "hidden"),
            ("http://n%40rn:p%3Aq+r%2F@a", "n@rn", "p:q+r/"),
            ("http://norn:at@noon@a", "norn", "at@noon"),
        ] {
            let parsed = HttpUrl::parse(url).expect(url);
            let found = parsed.user.as_ref().map(|user| (user.name.as_str(), user.password.expose()));
            assert_eq!(found, Some((user, password)), "{url}");
            assert!(!format!("{parsed} {parsed:?}").contains("hidden"), "{parsed:?}");
        }
        assert_eq!(HttpUrl::parse("http://a/b@c").expect("a URL").user, None);
    }

    /// The HTTP examples of RFC 3986, section 5.4; Go resolves them alike.
    #[test]
    fn references() {
        let base = HttpUrl::parse("http://a:1/b/c/d;p?q").expect("a URL");
        for (reference, expected) in [
            ("g", "http://a:1/b/c/g"),
            ("./g", "http://a:1/b/c/g"),
            ("g/", "http://a:1/b/c/g/"),
            ("/g", "http://a:1/g"),
            ("//g", "http://g/"),
            ("//b:2/x", "http://b:2/x"),
            ("?y", "http://a:1/b/c/d;p?y"),
            ("g?y", "http://a:1/b/c/g?y"),
            ("#s", "http://a:1/b/c/d;p?q"),
            ("g#s", "http://a:1/b/c/g"),
            ("g;x=1/../y", "http://a:1/b/c/y"),
            ("", "http://a:1/b/c/d;p?q"),
            (".", "http://a:1/b/c/"),
            ("..", "http://a:1/b/"),
            ("../g", "http://a:1/b/g"),
            ("../../../g", "http://a:1/g"),
            ("/./g", "http://a:1/g"),
            ("/../g", "http://a:1/g"),
            ("g..", "http://a:1/b/c/g.."),
            ("g?y/../x", "http://a:1/b/c/g?y/../x"),
            ("/m?from=http://b/c", "http://a:1/m?from=http://b/c"),
            ("https://b/c", "https://b/c"),
            ("HTTP://b?c", "http://b/?c"),
            ("/m?a b", "http://a:1/m?a%20b"),
            ("/m?\u{fc}", "http://a:1/m?%C3%BC"),
        ] {
            let joined = base.join(reference).map(|url| url.expose());
            assert_eq!(joined.as_deref(), Ok(expected), "{reference}");
        }
        for reference in ["ftp://a/b", "mailto:a", "http://"] {
            assert!(base.join(reference).is_err(), "{reference}");
        }
    }

    #[test]
    fn pairs_of_a_query() {
        for (pair, name, value) in
            [("a=b", "a", "b"), ("a", "a", ""), ("a%5B%5D=b+c%3d", "a[]", "b c="), ("a=%zz%", "a", "%zz%")]
        {
            assert_eq!(unescape_pair(pair), (name.to_owned(), value.to_owned()));
        }
    }
}
