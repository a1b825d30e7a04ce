//! A server that accepts only requests with a valid AWS Signature Version 4, and remembers them.
//!
//! `s3s` verifies signature and body; it shares no code with the signer. It knows the services `s3` and `sts` only, so clients
//! sign for [`SERVICE`]. The server also plays STS, single sign-on and the agent of EKS Pod Identity, which issue a second key.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use http::{Extensions, HeaderMap, Method, Request, Uri};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use s3s::auth::SimpleAuth;
use s3s::route::S3Route;
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{Body, S3Request, S3Response, S3Result, s3_error};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

/// The service to sign for.
pub const SERVICE: &str = "sts";
/// The access key of a user.
pub const ACCESS_KEY: &str = "USERKEY";
/// The secret of [`ACCESS_KEY`].
pub const SECRET_KEY: &str = "user-secret";
/// The access key that `AssumeRole` and [`POD_IDENTITY_PATH`] issue; valid only with its session token.
pub const ROLE_KEY: &str = "ROLEKEY";
/// Where pods get credentials, without a signature.
pub const POD_IDENTITY_PATH: &str = "/pod/credentials";
const SSO_PATH: &str = "/federation/credentials";
const ROLE_SECRET: &str = "role-secret";
const ROLE_TOKEN: &str = "role-token";

/// A request whose signature was valid.
#[derive(Clone, Debug)]
pub struct VerifiedRequest {
    /// The path, without the query.
    pub path: String,
    /// The key that signed it.
    pub access_key: String,
    /// The body, whose hash was verified.
    pub body: Bytes,
}

/// A running server; gone with all its connections when dropped.
pub struct SignedServer {
    address: String,
    route: VerifiedRoute,
    _server: AbortOnDropHandle<()>,
}

#[derive(Clone, Default)]
struct VerifiedRoute(Arc<Mutex<Vec<VerifiedRequest>>>);

/// Has no operation of S3: the route takes all requests.
struct NoBuckets;

impl s3s::S3 for NoBuckets {}

impl SignedServer {
    /// Starts a server on a free port of 127.0.0.1, on the runtime of the caller.
    ///
    /// # Errors
    /// When no port can be bound.
    pub async fn start() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let mut keys = SimpleAuth::from_single(ACCESS_KEY, SECRET_KEY);
        keys.register(ROLE_KEY.to_owned(), ROLE_SECRET.into());
        let route = VerifiedRoute::default();
        let mut builder = S3ServiceBuilder::new(NoBuckets);
        builder.set_auth(keys);
        builder.set_route(route.clone());
        let server = tokio::spawn(serve(listener, builder.build()));
        Ok(Self { address, route, _server: AbortOnDropHandle::new(server) })
    }

    /// Returns its `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the accepted requests for a path.
    pub fn verified(&self, path: &str) -> Vec<VerifiedRequest> {
        self.route.0.lock().iter().filter(|request| request.path == path).cloned().collect()
    }
}

async fn serve(listener: TcpListener, service: S3Service) {
    let mut connections = tokio::task::JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let service = service.clone();
        let response = service_fn(move |mut request: Request<Incoming>| {
            // A pod sends its token there, which `s3s` would take for a broken signature.
            if request.uri().path() == POD_IDENTITY_PATH {
                request.headers_mut().remove(http::header::AUTHORIZATION);
            }
            let service = service.clone();
            async move { service.call(request.map(Body::from)).await }
        });
        connections.spawn(async move {
            // Clients are killed at the end of a test.
            let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), response).await;
        });
    }
}

#[async_trait::async_trait]
impl S3Route for VerifiedRoute {
    fn is_match(&self, _: &Method, _: &Uri, _: &HeaderMap, _: &mut Extensions) -> bool {
        true
    }

    async fn check_access(&self, request: &mut S3Request<Body>) -> S3Result<()> {
        let has_token = request.headers.get("x-amz-security-token").is_some_and(|token| token == ROLE_TOKEN);
        match &request.credentials {
            Some(credentials) if (credentials.access_key == ROLE_KEY) == has_token => Ok(()),
            None if [POD_IDENTITY_PATH, SSO_PATH, "/"].contains(&request.uri.path()) => Ok(()),
            _ => Err(s3_error!(AccessDenied, "no signature, or the wrong session token")),
        }
    }

    async fn call(&self, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        let body = request.input.collect().await.map_err(|error| s3_error!(BadDigest, "{error}"))?.to_bytes();
        let path = request.uri.path().to_owned();
        let Some(credentials) = request.credentials else {
            return Ok(S3Response::new(Body::from(unsigned_response(&path, &body)?)));
        };
        let response = if body.starts_with(b"Action=AssumeRole&") {
            sts_response("AssumeRole")
        } else if request.uri.query().is_some_and(|query| query.contains("list-type=")) {
            "<ListBucketResult/>".to_owned()
        } else {
            String::new()
        };
        self.0.lock().push(VerifiedRequest { path, access_key: credentials.access_key, body });
        Ok(S3Response::new(Body::from(response)))
    }
}

/// Issues the role's key to a client that has only a token.
fn unsigned_response(path: &str, body: &[u8]) -> S3Result<String> {
    let issued = match path {
        POD_IDENTITY_PATH => serde_json::json!({
            "AccessKeyId": ROLE_KEY,
            "SecretAccessKey": ROLE_SECRET,
            "Token": ROLE_TOKEN,
            "Expiration": "2100-01-01T00:00:00Z",
        }),
        SSO_PATH => serde_json::json!({"roleCredentials": {
            "accessKeyId": ROLE_KEY,
            "secretAccessKey": ROLE_SECRET,
            "sessionToken": ROLE_TOKEN,
            "expiration": 4_102_444_800_000_u64,
        }}),
        _ if body.starts_with(b"Action=AssumeRoleWithWebIdentity&") => {
            return Ok(sts_response("AssumeRoleWithWebIdentity"));
        }
        _ => return Err(s3_error!(AccessDenied, "no signature")),
    };
    Ok(issued.to_string())
}

fn sts_response(action: &str) -> String {
    format!(
        "<{action}Response><{action}Result><Credentials><AccessKeyId>{ROLE_KEY}</AccessKeyId>\
         <SecretAccessKey>{ROLE_SECRET}</SecretAccessKey><SessionToken>{ROLE_TOKEN}</SessionToken>\
         <Expiration>2100-01-01T00:00:00Z</Expiration></Credentials></{action}Result></{action}Response>"
    )
}
