//! Signs requests to Amazon and manages the credentials for that.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use config::discovery::Ec2Role;
use config::http_url::escape_query;
use config::{HttpUrl, UrlScheme};
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Method, StatusCode};
use http_client::{HttpRequestHead, HttpSession};
use object_store::aws::{AmazonS3, AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequest;
use parking_lot::Mutex;

use super::api::{self, AssumedRole};

/// The longest answer that is read.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// How long a role is assumed: Amazon's default, which is short enough that the expiry in the answer need not be read.
const ROLE_SECONDS: u64 = 3600;
/// How long before their end the credentials of a role are renewed.
const SPARE: Duration = Duration::from_secs(300);

/// Destination of a signed request.
pub(super) struct SignedCall<'a> {
    /// As signatures name it.
    pub(super) service: &'a str,
    pub(super) region: &'a str,
    pub(super) endpoint: &'a HttpUrl,
}

impl SignedCall<'_> {
    /// Sends a signed form and returns the XML of the answer.
    pub(super) async fn send(
        &self,
        session: &mut HttpSession,
        credential: &AwsCredential,
        form: String,
    ) -> Result<String, String> {
        let kind = HeaderValue::from_static("application/x-www-form-urlencoded; charset=utf-8");
        let body = Bytes::from(form);
        let request = http::Request::post(self.endpoint.to_string()).header(CONTENT_TYPE, kind);
        let mut request: HttpRequest =
            request.body(body.clone().into()).map_err(|error| error.to_string())?;
        let signed =
            AwsAuthorizer::new(credential, self.service, self.region).try_authorize(&mut request, None);
        signed.map_err(|error| error.to_string())?;
        let (head, _) = request.into_parts();
        let outgoing =
            HttpRequestHead { method: Method::POST, url: self.endpoint, headers: &head.headers, body };
        let answer = session.send(outgoing).await.map_err(|error| error.to_string())?;
        let status = answer.status();
        let text = session.read(answer, ANSWER_BYTES_MAX).await.map_err(|error| error.to_string())?;
        let text = String::from_utf8(text).map_err(|error| error.to_string())?;
        if status == StatusCode::OK {
            Ok(text)
        } else {
            Err(api::fault(&text).unwrap_or_else(|| status.to_string()))
        }
    }
}

/// The process's own credentials, or those of a role assumed with them.
pub(super) struct AwsCredentials {
    /// Obtains and renews the process's own credentials; it never requests an object.
    own: AmazonS3,
    region: String,
    role: Option<Ec2Role>,
    /// The service that issues the credentials of roles.
    pub(super) token_service: HttpUrl,
    /// The role's credentials, with their expiry.
    assumed: Mutex<Option<(Arc<AwsCredential>, Instant)>>,
}

impl AwsCredentials {
    pub(super) fn new(own: AmazonS3, region: &str, role: Option<Ec2Role>) -> Result<Self, String> {
        let token_service = match std::env::var("AWS_ENDPOINT_URL_STS").ok().filter(|url| !url.is_empty()) {
            Some(url) => HttpUrl::parse(&url).map_err(|error| format!("AWS_ENDPOINT_URL_STS: {error}"))?,
            None => HttpUrl {
                scheme: UrlScheme::Https,
                address: format!("sts.{region}.amazonaws.com"),
                path_and_query: "/".to_owned(),
                user: None,
            },
        };
        Ok(Self { own, region: region.to_owned(), role, token_service, assumed: Mutex::default() })
    }

    /// Returns credentials that are valid now.
    pub(super) async fn current(&self, session: &mut HttpSession) -> Result<Arc<AwsCredential>, String> {
        if let Some((known, end)) = &*self.assumed.lock()
            && Instant::now() + SPARE < *end
        {
            return Ok(Arc::clone(known));
        }
        let own = self.own.credentials().get_credential().await;
        let own = own.map_err(|error| service::chain(&error))?;
        let Some(role) = &self.role else { return Ok(own) };
        let assumed = Arc::new(self.assume(session, &own, role).await?);
        let end = Instant::now() + Duration::from_secs(ROLE_SECONDS);
        *self.assumed.lock() = Some((Arc::clone(&assumed), end));
        Ok(assumed)
    }

    async fn assume(
        &self,
        session: &mut HttpSession,
        own: &AwsCredential,
        role: &Ec2Role,
    ) -> Result<AwsCredential, String> {
        let external_id = match role.external_id.as_str() {
            "" => String::new(),
            id => format!("&ExternalId={}", escape_query(id)),
        };
        let arn = escape_query(&role.arn);
        let form = format!(
            "Action=AssumeRole&Version=2011-06-15&RoleSessionName=norn&DurationSeconds={ROLE_SECONDS}&RoleArn={arn}{external_id}"
        );
        let call = SignedCall { service: "sts", region: &self.region, endpoint: &self.token_service };
        let text = call.send(session, own, form).await;
        let text = text.map_err(|error| format!("cannot take on the role {}: {error}", role.arn))?;
        let credentials = api::read::<AssumedRole>(&text)?.result.credentials;
        Ok(AwsCredential {
            key_id: credentials.access_key_id,
            secret_key: credentials.secret_access_key,
            token: Some(credentials.session_token),
        })
    }
}
