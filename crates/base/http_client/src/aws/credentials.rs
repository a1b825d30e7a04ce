//! Finds and renews AWS credentials.
//!
//! The first source that applies is used: the configuration's keys, its profile, the environment's keys, a web identity (IRSA),
//! the container's role (ECS, EKS Pod Identity), the default profile, the instance's role. With `role_arn` they are exchanged
//! for those of that role.

use std::sync::Arc;
use std::time::{Duration, Instant};

use aws_profile::AwsProfile;
use bytes::Bytes;
use config::HttpUrl;
use config::http_client::{AwsRole, Sigv4Config};
use config::http_url::escape_query;
use http::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use http::{Method, StatusCode};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, AwsCredentialProvider};
use object_store::{RetryConfig, StaticCredentialProvider};
use serde::Deserialize;
use tokio::sync::Mutex;

use super::{aws_endpoint, sign};
use crate::session::PendingRequest;
use crate::{HttpClientSettings, HttpRequestHead, HttpSession};

/// The longest answer of STS that is read.
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// How long a role is assumed: Amazon's default, which is short enough that the expiry in the answer need not be read.
const ROLE_SECONDS: u64 = 3600;
/// How long before their end the credentials of a role are renewed.
const SPARE: Duration = Duration::from_secs(300);
/// How often the default chain repeats a request. Callers retry too, and their time limit would hide the reason.
const RETRIES_MAX: usize = 1;

/// The credentials of one section of the configuration.
#[derive(Debug)]
pub(super) struct AwsCredentials {
    pub(super) region: String,
    own: AwsCredentialProvider,
    role: Option<AwsRole>,
    sts_url: HttpUrl,
    sts_client: Arc<HttpClientSettings>,
    /// The role's credentials, with their expiry. Locked while they are renewed, so that only one request is sent.
    assumed: Mutex<Option<(Arc<AwsCredential>, Instant)>>,
}

/// The answer to `AssumeRole`, or a refusal.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct StsAnswer {
    assume_role_result: Option<AssumedRole>,
    error: Option<StsError>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AssumedRole {
    credentials: RoleCredentials,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RoleCredentials {
    access_key_id: String,
    secret_access_key: String,
    session_token: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct StsError {
    code: String,
    message: String,
}

impl AwsCredentials {
    /// Chooses the source of credentials and the region. Reads files, and sends no request.
    pub(super) fn find(
        config: &Sigv4Config,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, String> {
        let region = config.region.clone().or_else(|| variable("AWS_REGION"));
        let region = region.or_else(|| variable("AWS_DEFAULT_REGION"));
        let profile = match &config.profile {
            Some(name) => AwsProfile::read(Some(name), variable)?,
            None if config.keys.is_some() && region.is_some() => None,
            None => AwsProfile::of_environment(variable)?,
        };
        let setting = |name: &str| profile.as_ref().and_then(|profile| profile.get(name)).map(str::to_owned);
        let region = region.or_else(|| setting("region"));
        let region =
            region.ok_or("the AWS region is unknown: set region in the configuration, or AWS_REGION")?;
        let sts_url = match variable("AWS_ENDPOINT_URL_STS") {
            Some(url) => HttpUrl::parse(&url).map_err(|error| format!("AWS_ENDPOINT_URL_STS: {error}"))?,
            // In GovCloud the usual endpoint is the FIPS one.
            None if config.uses_fips_sts && !region.starts_with("us-gov-") => {
                aws_endpoint("sts-fips", &region)
            }
            None => aws_endpoint("sts", &region),
        };
        let configured = config.keys.as_ref().map(|(key_id, secret)| AwsCredential {
            key_id: key_id.clone(),
            secret_key: secret.expose().to_owned(),
            token: None,
        });
        let of_profile = || {
            Some(AwsCredential {
                key_id: setting("aws_access_key_id")?,
                secret_key: setting("aws_secret_access_key")?,
                token: setting("aws_session_token"),
            })
        };
        let own: AwsCredentialProvider = match configured.or_else(of_profile) {
            Some(keys) => Arc::new(StaticCredentialProvider::new(keys)),
            None => default_chain(&region, &sts_url)?,
        };
        let sts_client = HttpClientSettings::new(&config.sts_http);
        Ok(Self { region, own, role: config.role.clone(), sts_url, sts_client, assumed: Mutex::default() })
    }

    /// Returns credentials that are valid now.
    pub(super) async fn current(&self) -> Result<Arc<AwsCredential>, String> {
        let Some(role) = &self.role else { return self.own().await };
        let mut assumed = self.assumed.lock().await;
        if let Some((known, end)) = &*assumed
            && Instant::now() + SPARE < *end
        {
            return Ok(Arc::clone(known));
        }
        let end = Instant::now() + Duration::from_secs(ROLE_SECONDS);
        let renewed = self.assume(role).await;
        let renewed =
            Arc::new(renewed.map_err(|error| format!("cannot assume the role {}: {error}", role.arn))?);
        *assumed = Some((Arc::clone(&renewed), end));
        Ok(renewed)
    }

    async fn own(&self) -> Result<Arc<AwsCredential>, String> {
        self.own.get_credential().await.map_err(|error| error.to_string())
    }

    async fn assume(&self, role: &AwsRole) -> Result<AwsCredential, String> {
        let external_id = match role.external_id.as_str() {
            "" => String::new(),
            id => format!("&ExternalId={}", escape_query(id)),
        };
        let arn = escape_query(&role.arn);
        let body = Bytes::from(format!(
            "Action=AssumeRole&Version=2011-06-15&RoleSessionName=norn&DurationSeconds={ROLE_SECONDS}&RoleArn={arn}{external_id}"
        ));
        let form = HeaderValue::from_static("application/x-www-form-urlencoded; charset=utf-8");
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, form)]);
        let own = self.own().await?;
        let request =
            PendingRequest { method: &Method::POST, url: &self.sts_url, headers: &headers, body: &body };
        let head = sign(request, &own, "sts", &self.region)?;
        let mut session = HttpSession::new(Arc::clone(&self.sts_client));
        let request = HttpRequestHead { method: Method::POST, url: &head.url, headers: &head.headers, body };
        let answer = session.send(request).await.map_err(|error| error.to_string())?;
        let status = answer.status();
        let text = session.read(answer, ANSWER_BYTES_MAX).await.map_err(|error| error.to_string())?;
        match quick_xml::de::from_str(&String::from_utf8_lossy(&text)).unwrap_or_default() {
            StsAnswer { assume_role_result: Some(AssumedRole { credentials }), .. }
                if status == StatusCode::OK =>
            {
                Ok(AwsCredential {
                    key_id: credentials.access_key_id,
                    secret_key: credentials.secret_access_key,
                    token: Some(credentials.session_token),
                })
            }
            StsAnswer { error: Some(error), .. } => Err(format!("{}: {}", error.code, error.message)),
            _ => Err(format!("STS answered {status} without credentials")),
        }
    }
}

/// Returns the credentials of the environment, the pod or the instance. The library offers them only as part of a store, which
/// is never asked for an object.
fn default_chain(region: &str, sts_url: &HttpUrl) -> Result<AwsCredentialProvider, String> {
    let store = AmazonS3Builder::from_env()
        .with_bucket_name("none")
        .with_region(region)
        .with_config(AmazonS3ConfigKey::StsEndpoint, sts_url.to_string())
        .with_retry(RetryConfig { max_retries: RETRIES_MAX, ..RetryConfig::default() })
        .build();
    Ok(Arc::clone(store.map_err(|error| error.to_string())?.credentials()))
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::routing::post;
    use config::{HttpClient, Secret};

    use super::*;

    fn config(region: Option<&str>) -> Sigv4Config {
        Sigv4Config {
            service: "aps".to_owned(),
            region: region.map(str::to_owned),
            keys: Some(("AK".to_owned(), Secret::new("SK"))),
            profile: None,
            role: None,
            uses_fips_sts: false,
            sts_http: HttpClient::default(),
        }
    }

    #[test]
    fn the_region_chooses_the_endpoint_of_sts() {
        let variable = |name: &str| (name == "AWS_REGION").then(|| "eu-west-1".to_owned());
        for (region, uses_fips_sts, expected) in [
            (None, false, "sts.eu-west-1.amazonaws.com"),
            (Some("us-east-1"), true, "sts-fips.us-east-1.amazonaws.com"),
            (Some("us-gov-west-1"), true, "sts.us-gov-west-1.amazonaws.com"),
            (Some("cn-north-1"), false, "sts.cn-north-1.amazonaws.com.cn"),
        ] {
            let found = AwsCredentials::find(&Sigv4Config { uses_fips_sts, ..config(region) }, &variable);
            assert_eq!(found.expect("a region").sts_url.address, expected);
        }
        assert!(
            AwsCredentials::find(&config(None), &|_| None).is_err_and(|error| error.contains("AWS_REGION"))
        );
    }

    #[tokio::test]
    async fn a_role_is_assumed_once_and_a_refusal_says_why() {
        let answer = async |headers: HeaderMap, form: String| {
            let signed = headers["authorization"].to_str().expect("text");
            assert!(signed.contains("Credential=AK/") && signed.contains("/eu-west-2/sts/"), "{signed}");
            if !form.ends_with("&RoleArn=arn%3Aaws%3Aiam%3A%3A7%3Arole%2Fm&ExternalId=e") {
                let refusal = "<ErrorResponse><Error><Code>AccessDenied</Code><Message>no</Message></Error></ErrorResponse>";
                return (StatusCode::FORBIDDEN, refusal);
            }
            let assumed = "<AssumeRoleResponse xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\"><AssumeRoleResult>\
                 <Credentials><AccessKeyId>RK</AccessKeyId><SecretAccessKey>RS</SecretAccessKey><SessionToken>T</SessionToken>\
                 <Expiration>2030-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>";
            (StatusCode::OK, assumed)
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}/", listener.local_addr().expect("bound"));
        let router = Router::new().route("/", post(answer));
        let server = tokio::spawn(async move { axum::serve(listener, router).await.expect("it serves") });
        let with_role = |external_id: &str| {
            let role =
                AwsRole { arn: "arn:aws:iam::7:role/m".to_owned(), external_id: external_id.to_owned() };
            let config = Sigv4Config { role: Some(role), ..config(Some("eu-west-2")) };
            AwsCredentials::find(&config, &|name| (name == "AWS_ENDPOINT_URL_STS").then(|| url.clone()))
        };
        let refused = with_role("other").expect("a region").current().await.expect_err("another id");
        assert_eq!(refused, "cannot assume the role arn:aws:iam::7:role/m: AccessDenied: no");
        let credentials = with_role("e").expect("a region");
        let first = credentials.current().await.expect("credentials");
        assert_eq!((first.key_id.as_str(), first.token.as_deref()), ("RK", Some("T")));
        let second = credentials.current().await.expect("they are still valid");
        assert!(Arc::ptr_eq(&first, &second));
        server.abort();
    }
}
