//! Which caller a request has, by its credentials and headers.

use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode, get_current_timestamp};
use serde_json::{Value, json};

use super::*;

const FILE: &str = r#"
shared: [""]
tenants: {payments: {values: [pay, pay-dev]}}
issuers:
  sso: {url: "https://sso.invalid", audience: norn, jwks_file: keys.json}
  keycloak: {url: "https://keycloak.invalid", audience: grafana, audience_claim: azp, groups_claim: realm_access.roles, jwks_file: keys.json}
  cognito: {url: "https://cognito.invalid", audience: grafana, audience_claim: client_id, groups_claim: "cognito:groups", jwks_file: keys.json}
  entra: {url: "https://entra.invalid", audience: grafana, groups_claim: roles, jwks_file: keys.json}
grants:
  - {issuer: keycloak, group: shop, tenants: [shop], may: [read]}
  - {issuer: cognito, group: shop, tenants: [shop], may: [read]}
  - {issuer: entra, group: shop, tenants: [shop], may: [read]}
  - {user: ann, tenants: [payments], may: [read, write]}
  - {user: ann, tenants: [shop], may: [read]}
  - {user: grafana, tenants: by_header, may: [read]}
  - {user: root, tenants: all, may: [read, admin]}
  - {token_sha256: 9F86D081884C7D659A2FEAA0C55AD015A3BF4F1B2B0B822CD15D6C15B0F00A08, name: ci, tenants: [shop], may: [write]}
  - {certificate: hub.example, tenants: all, may: [read]}
  - {issuer: sso, group: payments, tenants: [payments], may: [read]}
  - {issuer: sso, service_accounts: "*:metrics", tenants: own, may: [read]}
"#;
const READ: Need = Need::Some(Right::Read);
const WRITE: Need = Need::Some(Right::Write);
const ADMIN: Need = Need::All(Right::Admin);

struct Bench {
    dir: tempfile::TempDir,
    control: AccessControl,
    key: EncodingKey,
}

fn new_key() -> EncodingKey {
    EncodingKey::from_ec_der(
        &rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key").serialize_der(),
    )
}

impl Bench {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let key = new_key();
        let public = Jwk::from_encoding_key(&key, Algorithm::ES256).expect("a public key");
        std::fs::write(dir.path().join("keys.json"), json!({"keys": [public]}).to_string()).expect("a file");
        std::fs::write(dir.path().join("access.yml"), FILE).expect("a file");
        let control =
            AccessControl::open(dir.path().join("access.yml"), BTreeMap::new(), &ServiceContext::new("test"));
        Self { dir, control: control.expect("a valid file"), key }
    }

    /// Returns the values that the caller may read, `all`, or the status of its refusal.
    async fn outcome(
        &self,
        credentials: Credentials<'_>,
        need: Need,
        headers: &[(&'static str, &str)],
    ) -> String {
        let headers = headers
            .iter()
            .map(|(name, value)| (name.parse().expect("a name"), value.parse().expect("a value")));
        match self.control.admit(credentials, need, &headers.collect()).await {
            Ok(caller) => {
                caller.readable().limited().map_or("all", |scope| &scope.matcher().value).replace('\\', "")
            }
            Err(refusal) => refusal.status().as_str().to_owned(),
        }
    }
}

#[tokio::test]
async fn grants_add_up_by_right_and_headers_only_narrow() {
    use Credentials::{Certificate, Process, Token, User, Wrong};
    let bench = Bench::new();
    let hub = ["other".to_owned(), "hub.example".to_owned()];
    let org = |tenants| [("x-scope-orgid", tenants)];
    for (credentials, need, headers, expected) in [
        (User("ann"), READ, &[][..], "|pay|pay-dev|shop"),
        (User("ann"), WRITE, &[], "|pay|pay-dev"),
        (User("ann"), READ, &org("shop"), "|shop"),
        (User("ann"), READ, &[("thanos-tenant", "shop | payments")], "|pay|pay-dev|shop"),
        (User("ann"), WRITE, &org("shop"), "403"),
        (User("ann"), READ, &org("shop|other"), "403"),
        (User("ann"), READ, &org(""), "400"),
        (User("ann"), READ, &org("shop|"), "400"),
        (User("ann"), READ, &[("x-scope-orgid", "shop"), ("thanos-tenant", "payments")], "400"),
        (User("ann"), Need::All(Right::Read), &[], "403"),
        (User("nobody"), READ, &[], "403"),
        (User("grafana"), READ, &[], "400"),
        (User("grafana"), READ, &org("any"), "|any"),
        (User("grafana"), READ, &org(".*"), "|.*"),
        (User("grafana"), READ, &org("pay"), "403"),
        (User("grafana"), Need::All(Right::Read), &[], "403"),
        (User("root"), ADMIN, &[], "all"),
        (User("root"), ADMIN, &org("shop"), "403"),
        (User("root"), READ, &org("shop"), "|shop"),
        (User("root"), WRITE, &[], "403"),
        (Token("test"), WRITE, &[], "|shop"),
        (Token("test"), READ, &[], "403"),
        (Token("other"), WRITE, &[], "401"),
        (Certificate(&hub), READ, &[], "all"),
        (Certificate(&hub[..1]), READ, &[], "403"),
        (Process, WRITE, &org("shop"), "|shop"),
        (Credentials::None, READ, &[], "401"),
        (Wrong, READ, &[], "401"),
    ] {
        assert_eq!(
            bench.outcome(credentials, need, headers).await,
            expected,
            "{credentials:?} {need:?} {headers:?}"
        );
    }
}

#[tokio::test]
async fn only_signed_current_tokens_for_norn_are_accepted() {
    let bench = Bench::new();
    let now = get_current_timestamp();
    let token = |key: &EncodingKey, algorithm, changes: Value| {
        let mut claims = json!({"iss": "https://sso.invalid", "aud": ["a", "norn"], "exp": now + 600, "groups": ["payments"]});
        let members = claims.as_object_mut().expect("an object");
        members.extend(changes.as_object().cloned().expect("an object"));
        members.retain(|_, value| !value.is_null());
        encode(&Header::new(algorithm), &claims, key).expect("a token")
    };
    let signed = |changes| token(&bench.key, Algorithm::ES256, changes);
    let account =
        |name: &str| signed(json!({"groups": null, "sub": format!("system:serviceaccount:{name}")}));
    let unsigned = format!("eyJhbGciOiJub25lIn0.{}.", signed(json!({})).split('.').nth(1).expect("claims"));
    for (what, token, expected) in [
        ("a group", signed(json!({})), "|pay|pay-dev"),
        ("one group as a text", signed(json!({"groups": "payments"})), "|pay|pay-dev"),
        ("just expired", signed(json!({"exp": now - 10})), "|pay|pay-dev"),
        ("an account", account("pay-dev:metrics"), "|pay|pay-dev"),
        ("an account of an unlisted tenant", account("shop:metrics"), "|shop"),
        ("an account in a namespace that nobody owns", account("payments:metrics"), "403"),
        ("another account", account("shop:default"), "403"),
        ("expired", signed(json!({"exp": now - 120})), "401"),
        ("without an end", signed(json!({"exp": null})), "401"),
        ("early", signed(json!({"nbf": now + 600})), "401"),
        ("for another", signed(json!({"aud": "grafana"})), "401"),
        ("for nobody", signed(json!({"aud": null})), "401"),
        ("another issuer", signed(json!({"iss": "https://other.invalid"})), "401"),
        ("another key", token(&new_key(), Algorithm::ES256, json!({})), "401"),
        (
            "HS256",
            token(&EncodingKey::from_secret(&[7; 32]).expect("a key"), Algorithm::HS256, json!({})),
            "401",
        ),
        ("unsigned", unsigned, "401"),
    ] {
        assert_eq!(bench.outcome(Credentials::Token(&token), READ, &[]).await, expected, "{what}");
    }
}

#[tokio::test]
async fn the_tokens_that_grafana_forwards_are_accepted() {
    let bench = Bench::new();
    let token = |key: &EncodingKey, issuer: &str, mut claims: Value| {
        claims["iss"] = json!(format!("https://{issuer}.invalid"));
        claims["exp"] = json!(get_current_timestamp() + 600);
        encode(&Header::new(Algorithm::ES256), &claims, key).expect("a token")
    };
    let signed = |issuer, claims| token(&bench.key, issuer, claims);
    let keycloak = |client: &str| {
        signed("keycloak", json!({"aud": "account", "azp": client, "realm_access": {"roles": ["shop"]}}))
    };
    let cognito = |client: &str| signed("cognito", json!({"client_id": client, "cognito:groups": ["shop"]}));
    let graph = signed("sts", json!({"aud": "00000003-0000-0000-c000-000000000000"}));
    let user = json!({"aud": "grafana", "roles": ["shop"]});
    let entra = signed("entra", user.clone());
    let of_other_client = signed("entra", json!({"aud": "other", "azp": "grafana", "roles": ["shop"]}));
    for (what, bearer, id_token, expected) in [
        ("Keycloak", &*keycloak("grafana"), "stale", "|shop"),
        ("another client of Keycloak", &keycloak("other"), "", "401"),
        ("Cognito", &cognito("grafana"), "stale", "|shop"),
        ("another client of Cognito", &cognito("other"), "", "401"),
        ("Entra", &graph, &entra, "|shop"),
        ("an opaque access token", "opaque", &entra, "|shop"),
        ("an ID token of another client", &graph, &of_other_client, "401"),
        ("an ID token of another key", &graph, &token(&new_key(), "entra", user), "401"),
        ("a token of the file decides alone", "test", &entra, "403"),
    ] {
        let outcome = bench.outcome(Credentials::Token(bearer), READ, &[("x-id-token", id_token)]).await;
        assert_eq!(outcome, expected, "{what}");
    }
    for credentials in [Credentials::None, Credentials::Wrong] {
        assert_eq!(bench.outcome(credentials, READ, &[("x-id-token", &entra)]).await, "401");
    }
}

#[tokio::test]
async fn an_invalid_file_changes_nothing_and_shows() {
    let bench = Bench::new();
    for (text, valid, expected) in
        [("", 0, "|pay|pay-dev|shop"), ("grants: [{user: ann, tenants: [new], may: [read]}]", 1, "new")]
    {
        std::fs::write(bench.dir.path().join("access.yml"), text).expect("a file");
        bench.control.in_force.look();
        let outcome = bench.outcome(Credentials::User("ann"), READ, &[]).await;
        assert_eq!((bench.control.metrics.valid.get(), outcome.as_str()), (valid, expected));
    }
}

#[tokio::test]
async fn a_written_value_is_own_filled_in_or_refused() {
    let bench = Bench::new();
    let ann = async |need| {
        bench.control.admit(Credentials::User("ann"), need, &HeaderMap::new()).await.expect("admitted")
    };
    let of_one = ann(WRITE).await;
    assert_eq!([of_one.value_to_add("pay-dev"), of_one.value_to_add("")], [Ok(None), Ok(Some("pay"))]);
    assert!(of_one.value_to_add("shop").is_err_and(|error| error.to_string().contains("tenant payments")));
    assert!(ann(READ).await.value_to_add("").is_err_and(|error| error.to_string().contains("payments|shop")));
    assert_eq!(Caller::UNRESTRICTED.value_to_add(""), Ok(None));
}
