//! Instances of Google's compute engine.
//!
//! The token is that of the account in a file, as Google's own libraries find it, else that of the machine or pod this process
//! runs in, by the metadata server.

use bytes::Bytes;
use config::discovery::GoogleLogin;
use config::http_client::{OauthConfig, SignatureAlgorithm, SignedAssertion};
use config::http_url::escape_query;
use config::{HttpAuthentication, HttpClient, HttpUrl, Secret, SecretSource};
use http::Method;
use http::header::{AUTHORIZATION, HeaderName};
use http_client::read_source;
use serde_json::Value;

use super::{ListClient, ListedTarget, PAGES_MAX, add_map, enclosed, found, items, text};
use crate::group::{ADDRESS, LabelMap, join_host_port, sanitized};

/// The server that issues tokens to machines.
const MACHINE: &str =
    "http://metadata.google.internal/computeMetadata/v1/instance/service-accounts/default/token";

/// The server that issues tokens to accounts.
const GOOGLE_TOKENS: &str = "https://oauth2.googleapis.com/token";
/// The scope of a token.
const SCOPE: &str = "https://www.googleapis.com/auth/compute.readonly";

/// Which instances to list, and the credentials.
pub(super) struct GceQuery<'a> {
    pub(super) project: &'a str,
    pub(super) zone: &'a str,
    pub(super) filter: &'a str,
    pub(super) tag_separator: &'a str,
    pub(super) login: &'a GoogleLogin,
}

pub(super) async fn look(
    asker: &mut ListClient,
    place: &GceQuery<'_>,
    port: u16,
) -> Result<Vec<ListedTarget>, String> {
    // Never send a token over an unencrypted connection.
    if asker.server.scheme == config::UrlScheme::Https && !asker.has_own_login {
        let file = match place.login {
            GoogleLogin::File(file) => Some(file),
            GoogleLogin::Default(file) => file.as_ref().filter(|file| file.exists()),
        };
        match file {
            Some(file) => {
                let text = read_source(&SecretSource::File(file.clone()))
                    .await
                    .map_err(|error| error.to_string())?;
                let http = account(&text).map_err(|error| format!("{}: {error}", file.display()))?;
                asker.log_in(&http);
            }
            None => {
                let token = token(asker).await.map_err(|error| format!("cannot get a token: {error}"))?;
                asker.set_header(AUTHORIZATION, &format!("Bearer {token}"))?;
            }
        }
    }
    let path = format!("/projects/{}/zones/{}/instances", place.project, place.zone);
    let filter = format!("filter={}", escape_query(place.filter));
    let mut targets = Vec::new();
    let mut page = String::new();
    for _ in 0..PAGES_MAX {
        let answer: Value = asker.get(&format!("{path}?{filter}{page}")).await?;
        targets.extend(items(&answer["items"]).filter_map(|instance| target(instance, place, port)));
        match text(&answer["nextPageToken"]) {
            "" => break,
            next => page = format!("&pageToken={}", escape_query(next)),
        }
    }
    Ok(targets)
}

/// Reads a credentials file: of a service account, which signs, or of a user, as `gcloud auth application-default login` writes
/// it.
fn account(text: &str) -> Result<HttpClient, String> {
    let file: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let secret = |name: &str| SecretSource::Inline(Secret::new(self::text(&file[name])));
    let token_url = match self::text(&file["token_uri"]) {
        "" => GOOGLE_TOKENS,
        url => url,
    };
    let oauth2 = OauthConfig {
        client_id: self::text(&file["client_id"]).to_owned(),
        client_secret: secret("client_secret"),
        assertion: None,
        scopes: Vec::new(),
        token_url: HttpUrl::parse(token_url)?,
        endpoint_params: Vec::new(),
        http: HttpClient::default(),
    };
    let oauth2 = match self::text(&file["type"]) {
        "service_account" => OauthConfig {
            assertion: Some(SignedAssertion {
                signing_key: secret("private_key"),
                key_id: self::text(&file["private_key_id"]).to_owned(),
                algorithm: SignatureAlgorithm::Rs256,
                issuer: self::text(&file["client_email"]).to_owned(),
                subject: String::new(),
                audience: String::new(),
            }),
            scopes: vec![SCOPE.to_owned()],
            ..oauth2
        },
        "authorized_user" => OauthConfig {
            endpoint_params: vec![
                ("grant_type".to_owned(), "refresh_token".to_owned()),
                ("refresh_token".to_owned(), self::text(&file["refresh_token"]).to_owned()),
            ],
            ..oauth2
        },
        other => return Err(format!("accounts of type {other:?} are not supported yet")),
    };
    Ok(HttpClient {
        authentication: Some(HttpAuthentication::Oauth2(Box::new(oauth2))),
        ..HttpClient::default()
    })
}

async fn token(asker: &mut ListClient) -> Result<String, String> {
    asker.headers.remove(AUTHORIZATION);
    asker.set_header(HeaderName::from_static("metadata-flavor"), "Google")?;
    let answer = asker.send(Method::GET, &HttpUrl::parse(MACHINE)?, Bytes::new()).await?;
    let answer: Value = serde_json::from_slice(&answer).map_err(|error| error.to_string())?;
    Ok(text(&answer["access_token"]).to_owned())
}

/// Creates a target from an instance; `None` without a network.
fn target(instance: &Value, place: &GceQuery<'_>, port: u16) -> Option<ListedTarget> {
    let interface = items(&instance["networkInterfaces"]).next()?;
    let mut labels = found(
        "__meta_gce_",
        instance,
        &[
            ("zone", "/zone"),
            ("instance_id", "/id"),
            ("instance_name", "/name"),
            ("instance_status", "/status"),
            ("machine_type", "/machineType"),
            ("network", "/networkInterfaces/0/network"),
            ("subnetwork", "/networkInterfaces/0/subnetwork"),
            ("private_ip", "/networkInterfaces/0/networkIP"),
        ],
    );
    labels.set("__meta_gce_project", place.project);
    add_interfaces(&mut labels, instance);
    labels.set("__meta_gce_tags", enclosed(items(&instance["tags"]["items"]).map(text), place.tag_separator));
    for entry in items(&instance["metadata"]["items"]) {
        labels.set(format!("__meta_gce_metadata_{}", sanitized(text(&entry["key"]))), text(&entry["value"]));
    }
    add_map(&mut labels, "__meta_gce_label_", &instance["labels"]);
    let access = &interface["accessConfigs"][0];
    if access["type"] == "ONE_TO_ONE_NAT" {
        labels.set("__meta_gce_public_ip", text(&access["natIP"]));
    }
    labels.set(ADDRESS, join_host_port(text(&interface["networkIP"]), port));
    Some(labels.build())
}

fn add_interfaces(labels: &mut LabelMap, instance: &Value) {
    for interface in items(&instance["networkInterfaces"]) {
        let name = format!("__meta_gce_interface_ipv4_{}", sanitized(text(&interface["name"])));
        labels.set(name, text(&interface["networkIP"]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accounts_are_those_of_google_s_own_programs() {
        let login = |text: &str| match account(text).expect("an account").authentication {
            Some(HttpAuthentication::Oauth2(login)) => *login,
            other => panic!("{other:?}"),
        };
        let service = login(
            r#"{"type": "service_account", "client_email": "a@p", "private_key": "K", "private_key_id": "7", "token_uri": "https://t/x"}"#,
        );
        let assertion = service.assertion.expect("it signs");
        assert_eq!((assertion.issuer.as_str(), assertion.key_id.as_str()), ("a@p", "7"));
        assert_eq!(
            (service.token_url.to_string().as_str(), &service.scopes[..]),
            ("https://t/x", &[SCOPE.to_owned()][..])
        );
        let person = login(
            r#"{"type": "authorized_user", "client_id": "i", "client_secret": "s", "refresh_token": "r"}"#,
        );
        assert_eq!((person.client_id.as_str(), person.endpoint_params[1].1.as_str()), ("i", "r"));
        assert!(account(r#"{"type": "external_account"}"#).is_err());
    }
}
