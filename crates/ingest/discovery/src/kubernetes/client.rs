//! Clients of API servers.
//!
//! Servers that `http_config` describes are called through `http_client`, like all other servers, so certificates, proxies and
//! tokens mean the same everywhere. `kube` interprets `kubectl`'s files, including the programs that they name for credentials.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use config::HttpUrl;
use config::discovery::{KubernetesServer, SERVICE_ACCOUNT_DIR};
use futures::TryStreamExt as _;
use futures::stream::try_unfold;
use http::header::{CONNECTION, HeaderValue, USER_AGENT};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use http_client::{HttpClientError, HttpRequestHead, HttpSession};
use kube::client::Body;
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::{Client, Config, Error};
use service::files::{FollowedFiles, FollowedValue};
use service::{blocking, chain};
use tokio::sync::OnceCell;
use tower::BoxError;

use crate::providers::http::AGENT;

/// The largest page of a list, and the longest line of a watch.
const MESSAGE_BYTES_MAX: usize = 256 << 20;
/// How long a response may take; a page of a large list is a few megabytes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a client of an API server. Its namespace is the default for configurations that name none.
///
/// # Errors
/// When the server's address is unknown, or a file cannot be read.
pub(super) async fn connect(server: &KubernetesServer) -> anyhow::Result<Client> {
    match server {
        KubernetesServer::NotInCluster => Err(anyhow!(
            "KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT are not set: this process runs in no cluster, name an \
             api_server or a kubeconfig_file"
        )),
        KubernetesServer::Kubeconfig(file) => {
            from_kubeconfig(file).await.with_context(|| file.display().to_string())
        }
        KubernetesServer::Url { url, http } => {
            // Only pods have the file.
            let own = tokio::fs::read_to_string(Path::new(SERVICE_ACCOUNT_DIR).join("namespace")).await;
            let namespace = own.map_or_else(|_| "default".to_owned(), |text| text.trim().to_owned());
            let mut base = url.clone();
            base.path_and_query.truncate(base.path_and_query.trim_end_matches('/').len());
            let http = http_client::HttpClientSettings::new(http);
            let service = tower::service_fn(move |request| send(base.clone(), http.clone(), request));
            Ok(Client::new(service, namespace))
        }
    }
}

/// One version of a kubeconfig and of the files that it names.
struct LoadedKubeconfig {
    kubeconfig: Kubeconfig,
    client: OnceCell<Client>,
}

impl LoadedKubeconfig {
    fn read(file: &Path, files: &mut FollowedFiles) -> Result<Self, KubeconfigError> {
        files.watch(file);
        let kubeconfig = Kubeconfig::read_from(file)?;
        let clusters = kubeconfig.clusters.iter().flat_map(|named| &named.cluster);
        let users = kubeconfig.auth_infos.iter().flat_map(|named| &named.auth_info);
        let authorities = clusters.map(|cluster| &cluster.certificate_authority);
        let credentials =
            users.flat_map(|user| [&user.client_certificate, &user.client_key, &user.token_file]);
        for path in authorities.chain(credentials).flatten() {
            files.watch(Path::new(path));
        }
        Ok(Self { kubeconfig, client: OnceCell::new() })
    }

    async fn client(&self) -> anyhow::Result<&Client> {
        self.client.get_or_try_init(|| make_client(self.kubeconfig.clone())).await
    }
}

/// Returns a client that sends each request with the kubeconfig as it is then.
async fn from_kubeconfig(file: &Path) -> anyhow::Result<Client> {
    let path = file.to_owned();
    let read = move |files: &mut FollowedFiles| LoadedKubeconfig::read(&path, files);
    let followed = Arc::new(blocking(move || FollowedValue::new("kubeconfig", read)).await??);
    let namespace = followed.get().client().await?.default_namespace().to_owned();
    let service = tower::service_fn(move |request| send_by_kubeconfig(Arc::clone(&followed), request));
    Ok(Client::new(service, namespace))
}

async fn send_by_kubeconfig(
    kubeconfig: Arc<FollowedValue<LoadedKubeconfig>>,
    request: Request<Body>,
) -> Result<Response<Body>, BoxError> {
    let loaded = kubeconfig.refresh().await;
    Ok(loaded.client().await?.send(request).await?)
}

async fn make_client(kubeconfig: Kubeconfig) -> anyhow::Result<Client> {
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    // Each request gets a connection of its own, as in `send`. After a timeout, the library would try its idle ones in turn.
    config.headers.push((CONNECTION, HeaderValue::from_static("close")));
    Ok(Client::try_from(config)?)
}

/// Sends a request over a connection of its own: most are watches, which last for minutes.
async fn send(
    mut url: HttpUrl,
    client: Arc<http_client::HttpClientSettings>,
    request: Request<Body>,
) -> Result<Response<impl http_body::Body<Data = bytes::Bytes, Error = HttpClientError>>, BoxError> {
    let (mut parts, body) = request.into_parts();
    let body = body.collect_bytes().await?;
    url.path_and_query.push_str(parts.uri.path_and_query().map_or("/", |path| path.as_str()));
    parts.headers.insert(USER_AGENT, AGENT);
    parts.headers.insert(http::header::ACCEPT, HeaderValue::from_static("application/json"));
    let request = HttpRequestHead { method: parts.method, url: &url, headers: &parts.headers, body };
    let mut session = HttpSession::new(client);
    let reply = session.send(request).await?;
    let status = reply.status();
    let secrets = session.secrets();
    let url = url.to_string();
    let frames = try_unfold((reply, 0, url), async |(mut reply, mut read_bytes, url)| {
        let Some(data) = reply.chunk().await? else { return Ok(None) };
        // Lists are written in one line, and each event of a watch in one of its own.
        read_bytes = match memchr::memrchr(b'\n', &data) {
            Some(end) => data.len() - end,
            None => read_bytes + data.len(),
        };
        if read_bytes > MESSAGE_BYTES_MAX {
            return Err(HttpClientError::TooLong { url, limit: MESSAGE_BYTES_MAX });
        }
        Ok(Some((Frame::data(data), (reply, read_bytes, url))))
    });
    // The library logs a refusal, and any answer that is no object, such as the page of a proxy.
    let mut is_data = (!status.is_success()).then_some(false);
    let frames = frames.map_ok(move |frame| {
        frame.map_data(|data| {
            let is_data = *is_data
                .get_or_insert_with(|| data.trim_ascii_start().first().is_none_or(|first| *first == b'{'));
            if is_data { data } else { secrets.hide_in_bytes(&data).into() }
        })
    });
    let mut response = Response::new(StreamBody::new(frames));
    *response.status_mut() = status;
    Ok(response)
}

/// Waits for a response, but not for ever.
pub async fn in_time<T>(response: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, response).await;
    response.unwrap_or_else(|_| Err(Error::Service("no answer in time".into())))
}

/// Describes in one line why a request failed.
pub fn reason(error: &Error) -> String {
    match error {
        Error::Api(status) => format!("{} {}: {}", status.code, status.reason, status.message),
        Error::Service(error) => chain(error.as_ref()),
        error => chain(error),
    }
}
