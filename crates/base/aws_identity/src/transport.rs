//! Lets the SDK fetch credentials through the caller's HTTP client, which knows the configured proxy and certificates.

use std::fmt::Debug;
use std::sync::Arc;

use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpClient, SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_runtime_api::client::result::ConnectorError;
use http::{Request, StatusCode};

/// Why a request got no response.
pub type TransportError = Box<dyn std::error::Error + Send + Sync>;

/// An HTTP client for requests to STS.
#[async_trait::async_trait]
pub trait StsTransport: Debug + Send + Sync {
    /// Sends a signed request, and returns status and body of the response.
    async fn send(&self, request: Request<Vec<u8>>) -> Result<(StatusCode, Vec<u8>), TransportError>;
}

#[async_trait::async_trait]
impl StsTransport for object_store::client::HttpClient {
    async fn send(&self, request: Request<Vec<u8>>) -> Result<(StatusCode, Vec<u8>), TransportError> {
        let (head, body) = self.execute(request.map(Into::into)).await?.into_parts();
        Ok((head.status, body.bytes().await?.into()))
    }
}

pub(crate) fn sdk_client(transport: Arc<dyn StsTransport>) -> SharedHttpClient {
    http_client_fn(move |_, _| SharedHttpConnector::new(SdkConnector(Arc::clone(&transport))))
}

#[derive(Debug)]
struct SdkConnector(Arc<dyn StsTransport>);

impl HttpConnector for SdkConnector {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let transport = Arc::clone(&self.0);
        HttpConnectorFuture::new(async move {
            let request = request.try_into_http1x().map_err(|error| ConnectorError::user(error.into()))?;
            let request = request.map(|body| body.bytes().expect("a form is not streamed").to_vec());
            let (status, body) = transport.send(request).await.map_err(ConnectorError::io)?;
            Ok(HttpResponse::new(status.into(), body.into()))
        })
    }
}
