//! Access to HTTP servers: TLS, client certificates, users, and rate limits.
//!
//! Health probes need no credentials, since kubelets have none, but get only a short response then.
//!
//! Source: exporter-toolkit `web/handler.go`.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::http::header::{self, HeaderMap, HeaderValue};
use axum::http::{HeaderName, StatusCode};
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use rustls::ServerConfig;
use tokio::time::Instant;

use super::passwords::{self, PasswordChecker};
use crate::ServiceError;
use crate::files::FollowedValue;

/// Paths that need no credentials.
const PROBES: [&str; 2] = ["/-/healthy", "/-/ready"];

/// Requirements for clients.
#[derive(Default)]
pub struct AccessRules {
    /// TLS settings; `None` for plain HTTP.
    pub tls: Option<Arc<ServerConfig>>,
    /// Whether clients need a certificate; the TLS settings decide which are valid.
    pub needs_certificate: bool,
    /// Bcrypt hashes of passwords by user; empty if no user is needed.
    pub users: BTreeMap<String, String>,
    /// Default headers of responses.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// Rate limit for all clients together.
    pub limiter: Option<RateLimiter>,
}

impl AccessRules {
    /// Returns whether clients need a password or a certificate.
    pub fn needs_credentials(&self) -> bool {
        self.needs_certificate || !self.users.is_empty()
    }

    /// Checks whether a password hash is valid.
    ///
    /// # Errors
    /// If it is not a bcrypt hash.
    pub fn check_hash(hash: &str) -> Result<(), ServiceError> {
        passwords::check_hash(hash)
    }
}

/// Allows one request per interval, and a burst after a pause.
#[derive(Debug)]
pub struct RateLimiter {
    interval: Duration,
    burst: f64,
    /// Number of requests currently allowed, and when that was computed.
    left: Mutex<(f64, Instant)>,
}

impl RateLimiter {
    /// Starts with a full burst.
    pub fn new(interval: Duration, burst: u32) -> Self {
        let burst = f64::from(burst);
        Self { interval, burst, left: Mutex::new((burst, Instant::now())) }
    }

    fn allows_one(&self) -> bool {
        let mut left = self.left.lock();
        let now = Instant::now();
        let gained = (now - left.1).as_secs_f64() / self.interval.as_secs_f64();
        *left = ((left.0 + gained).min(self.burst), now);
        let is_allowed = left.0 >= 1.0;
        if is_allowed {
            left.0 -= 1.0;
        }
        is_allowed
    }
}

/// The current access rules. Clones share them.
#[derive(Clone, Default)]
pub struct HttpAccess {
    rules: Option<Arc<FollowedValue<AccessRules>>>,
    token: Option<Arc<str>>,
    passwords: Arc<PasswordChecker>,
    /// Whether each route asks for [`HttpAccess::credentials`] and decides, instead of the server.
    is_left_to_routes: bool,
}

/// What the header `Authorization` of a request proves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HttpCredentials<'a> {
    /// There is no such header.
    None,
    /// The token of Norn's own processes.
    Process,
    /// A user with the right password.
    User(String),
    /// Another bearer token, not checked.
    Token(&'a str),
    /// Anything else.
    Wrong,
}

impl fmt::Debug for HttpAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.rules.is_some() { "Access(<rules>)" } else { "Access(open)" })
    }
}

/// Result of authentication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HttpCaller {
    /// An authenticated client.
    Known,
    /// Anyone else, who may only use health probes.
    Stranger,
}

impl HttpAccess {
    /// Enforces the rules. Requests with the token as `Bearer` need nothing else: it is for the process itself and its
    /// child processes.
    pub fn new(rules: Arc<FollowedValue<AccessRules>>, token: Option<&str>) -> Self {
        Self { rules: Some(rules), token: token.map(Arc::from), ..Self::default() }
    }

    /// Leaves users and tokens to the routes, which must all check them. Certificates and the rate limit still apply.
    #[must_use]
    pub fn left_to_routes(self) -> Self {
        Self { is_left_to_routes: true, ..self }
    }

    /// Returns whether the server speaks TLS at this moment.
    pub fn has_tls(&self) -> bool {
        self.rules().is_some_and(|rules| rules.tls.is_some())
    }

    /// Checks the header `Authorization` of a request.
    pub async fn credentials<'a>(&self, headers: &'a HeaderMap) -> HttpCredentials<'a> {
        self.credentials_by(&self.rules().unwrap_or_default(), headers).await
    }

    async fn credentials_by<'a>(&self, rules: &AccessRules, headers: &'a HeaderMap) -> HttpCredentials<'a> {
        let Some((scheme, text)) = authorization(headers) else { return HttpCredentials::None };
        if self.has_own_token(headers) {
            HttpCredentials::Process
        } else if scheme.eq_ignore_ascii_case("bearer") {
            HttpCredentials::Token(text.trim())
        } else if scheme.eq_ignore_ascii_case("basic")
            && !rules.users.is_empty()
            && let Some((user, password)) = user_and_password(text)
            && self.passwords.is_right(&rules.users, &user, &password).await
        {
            HttpCredentials::User(user)
        } else {
            HttpCredentials::Wrong
        }
    }

    fn has_own_token(&self, headers: &HeaderMap) -> bool {
        self.token.as_ref().zip(authorization(headers)).is_some_and(|(token, (scheme, text))| {
            scheme.eq_ignore_ascii_case("bearer") && self.passwords.are_equal(text, token)
        })
    }

    /// Returns whether clients need a password or a certificate at this moment.
    pub fn needs_credentials(&self) -> bool {
        self.is_left_to_routes || self.rules().is_some_and(|rules| rules.needs_credentials())
    }

    /// Returns the rules; `None` if access is open.
    pub(super) fn rules(&self) -> Option<Arc<AccessRules>> {
        self.rules.as_ref().map(|rules| rules.get())
    }

    /// Authenticates a request for a route.
    ///
    /// # Errors
    /// The response for a client without access.
    pub(super) async fn admit(
        &self,
        rules: &AccessRules,
        headers: &HeaderMap,
        has_certificate: bool,
        route: Option<&str>,
    ) -> Result<HttpCaller, Response> {
        let is_probe = route.is_some_and(|route| PROBES.contains(&route));
        let needs_user = !rules.users.is_empty() && (is_probe || !self.is_left_to_routes);
        let result = self.identify(rules, headers, has_certificate, needs_user).await;
        if is_probe {
            return Ok(result.unwrap_or(HttpCaller::Stranger));
        }
        let caller = result?;
        if rules.limiter.as_ref().is_some_and(|limiter| !limiter.allows_one()) {
            return Err((StatusCode::TOO_MANY_REQUESTS, "Too Many Requests\n").into_response());
        }
        Ok(caller)
    }

    async fn identify(
        &self,
        rules: &AccessRules,
        headers: &HeaderMap,
        has_certificate: bool,
        needs_user: bool,
    ) -> Result<HttpCaller, Response> {
        if self.has_own_token(headers) {
            return Ok(HttpCaller::Known);
        }
        if rules.needs_certificate && !has_certificate {
            return Err((StatusCode::FORBIDDEN, "a client certificate is required\n").into_response());
        }
        if !needs_user || matches!(self.credentials_by(rules, headers).await, HttpCredentials::User(_)) {
            return Ok(HttpCaller::Known);
        }
        let challenge = [(header::WWW_AUTHENTICATE, "Basic")];
        Err((StatusCode::UNAUTHORIZED, challenge, "Unauthorized\n").into_response())
    }
}

/// Returns the scheme and the rest of the header; both empty if it has another form.
fn authorization(headers: &HeaderMap) -> Option<(&str, &str)> {
    let value = headers.get(header::AUTHORIZATION)?;
    Some(value.to_str().ok().and_then(|text| text.split_once(' ')).unwrap_or_default())
}

fn user_and_password(credentials: &str) -> Option<(String, String)> {
    let text = String::from_utf8(STANDARD.decode(credentials).ok()?).ok()?;
    let (user, password) = text.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(text: &str) -> AccessRules {
        let mut rules = AccessRules::default();
        for word in text.split(' ') {
            match word {
                "users" => {
                    rules.users.insert("me".to_owned(), bcrypt::hash("secret", 4).unwrap());
                }
                "certificate" => rules.needs_certificate = true,
                "limit" => rules.limiter = Some(RateLimiter::new(Duration::from_secs(1), 0)),
                _ => {}
            }
        }
        rules
    }

    #[tokio::test]
    async fn callers_are_known_by_what_the_rules_demand() {
        let dir = FollowedValue::new::<ServiceError>("test", |_| Ok(AccessRules::default())).unwrap();
        let access = HttpAccess::new(Arc::new(dir), Some("token"));
        let basic = |text: &str| format!("Basic {}", STANDARD.encode(text));
        for (demands, authorization, has_certificate, route, expected) in [
            ("", "", false, "/metrics", Ok(HttpCaller::Known)),
            ("users", "", false, "/metrics", Err(401)),
            ("users", &*basic("me:secret"), false, "/metrics", Ok(HttpCaller::Known)),
            ("users", &*basic("me:secret"), false, "/-/ready", Ok(HttpCaller::Known)),
            ("users", &*basic("me:wrong"), false, "/metrics", Err(401)),
            ("users", &*basic("you:secret"), false, "/metrics", Err(401)),
            ("users", "Basic ???", false, "/metrics", Err(401)),
            ("users", "Bearer token", false, "/metrics", Ok(HttpCaller::Known)),
            ("users", "Bearer other", false, "/metrics", Err(401)),
            ("users", "", false, "/-/ready", Ok(HttpCaller::Stranger)),
            ("users", "", false, "/-/healthy", Ok(HttpCaller::Stranger)),
            ("users", "", false, "/-/reload", Err(401)),
            ("certificate", "", false, "/metrics", Err(403)),
            ("certificate", "", false, "/-/ready", Ok(HttpCaller::Stranger)),
            ("certificate", "", true, "/metrics", Ok(HttpCaller::Known)),
            ("certificate users", "", true, "/metrics", Err(401)),
            ("certificate users", &*basic("me:secret"), false, "/metrics", Err(403)),
            ("certificate users", &*basic("me:secret"), true, "/metrics", Ok(HttpCaller::Known)),
            ("limit", "", false, "/metrics", Err(429)),
            ("limit", "", false, "/-/ready", Ok(HttpCaller::Known)),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::AUTHORIZATION, HeaderValue::from_str(authorization).unwrap());
            let found = access.admit(&rules(demands), &headers, has_certificate, Some(route)).await;
            let found = found.map_err(|response| response.status().as_u16());
            assert_eq!(found, expected, "{demands}: {authorization} {has_certificate} {route}");
        }
    }

    #[test]
    fn only_users_and_certificates_are_credentials() {
        assert!(!HttpAccess::default().needs_credentials());
        for (demands, expected) in [("", false), ("limit", false), ("users", true), ("certificate", true)] {
            let followed = FollowedValue::new::<ServiceError>("test", move |_| Ok(rules(demands))).unwrap();
            assert_eq!(HttpAccess::new(Arc::new(followed), None).needs_credentials(), expected, "{demands}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_limiter_lets_a_burst_through_and_then_one_each_interval() {
        let limiter = RateLimiter::new(Duration::from_secs(2), 2);
        let allowed = || (0..5).filter(|_| limiter.allows_one()).count();
        assert_eq!(allowed(), 2);
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!(allowed(), 1);
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(allowed(), 2);
    }
}
