//! Where service discovery plugs into `prometheus.yml`, and what it shares with `norn.operator`.
//!
//! The providers, with their keys, are in the crate `discovery`.

use std::path::PathBuf;

use crate::check::{ConfigErrors, KeyPath, SpannedText};
use crate::http_client::{HttpAuthentication, HttpClient, SecretSource, TlsClient};
use crate::schema::Section;
use crate::{HttpUrl, UnknownName, ValueSources, section};

/// A validated entry of any `*_sd_configs`.
pub trait Discovery: Sized {
    /// The keys that scrape jobs and Alertmanagers have for it.
    type Keys: Section;

    /// Checks these keys of the section at `path`.
    fn build_all(
        keys: Self::Keys,
        path: &KeyPath,
        sources: ValueSources<'_>,
        errors: &mut ConfigErrors,
    ) -> Vec<Self>;
}

/// The discovery of a file that has only static targets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoDiscovery {}

section! {
    /// The keys of [`NoDiscovery`].
    NoKeys {}
}

impl Discovery for NoDiscovery {
    type Keys = NoKeys;

    fn build_all(_: NoKeys, _: &KeyPath, _: ValueSources<'_>, _: &mut ConfigErrors) -> Vec<Self> {
        Vec::new()
    }
}

/// Kind of objects that become targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum KubernetesRole {
    /// Nodes: their kubelets.
    Node,
    /// Services: their ports.
    Service,
    /// Pods: the ports of their containers.
    Pod,
    /// The endpoints of services, by the API that is deprecated.
    Endpoints,
    /// The endpoints of services.
    EndpointSlice,
    /// Ingresses: their hosts and paths.
    Ingress,
}

impl KubernetesRole {
    const ALL: [Self; 6] =
        [Self::Node, Self::Service, Self::Pod, Self::Endpoints, Self::EndpointSlice, Self::Ingress];

    /// Returns the name, which is also part of the names of its labels.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Service => "service",
            Self::Pod => "pod",
            Self::Endpoints => "endpoints",
            Self::EndpointSlice => "endpointslice",
            Self::Ingress => "ingress",
        }
    }

    /// Returns the role with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.as_str() == name)
    }

    /// Reads the role that finds the endpoints of services, as prometheus-operator names it.
    ///
    /// # Errors
    /// For any other role.
    pub fn from_endpoints_name(text: &str) -> Result<Self, UnknownName> {
        let role = Self::from_name(&text.to_ascii_lowercase());
        role.filter(|role| matches!(role, Self::Endpoints | Self::EndpointSlice))
            .ok_or_else(|| UnknownName::EndpointsRole(text.to_owned()))
    }
}

/// Where a pod finds the token, the authority and the namespace of its account.
pub const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Address and credentials of the API server.
#[allow(clippy::large_enum_variant, reason = "there is one for each job at most")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum KubernetesServer {
    /// The server of the cluster that this process runs in, but it runs in none.
    NotInCluster,
    /// The one that a file of `kubectl` names.
    Kubeconfig(PathBuf),
    /// An API server with this URL.
    Url {
        /// URL of the API server.
        url: HttpUrl,
        /// Settings of the HTTP client.
        http: HttpClient,
    },
}

impl KubernetesServer {
    /// Returns the API server of the cluster that this process runs in, with the service account of its pod.
    pub fn own(sources: ValueSources<'_>) -> Self {
        in_cluster(sources).unwrap_or(Self::NotInCluster)
    }
}

/// Checks which API server is meant; the keys exclude one another.
pub fn kubernetes_server(
    api_server: Option<SpannedText>,
    kubeconfig: Option<SpannedText>,
    http: HttpClient,
    path: &KeyPath,
    sources: ValueSources<'_>,
    errors: &mut ConfigErrors,
) -> KubernetesServer {
    let api_server = api_server.filter(|text| !text.value.is_empty());
    let kubeconfig = kubeconfig.filter(|text| !text.value.is_empty());
    let custom = http != HttpClient::default();
    if api_server.is_some() && kubeconfig.is_some() {
        errors.add(path, "cannot use 'kubeconfig_file' and 'api_server' simultaneously");
    } else if kubeconfig.is_some() && custom {
        errors.add(path, "cannot use a custom HTTP client configuration together with 'kubeconfig_file'");
    } else if api_server.is_none() && custom {
        errors.add(
            path,
            "to use custom HTTP client configuration please provide the 'api_server' URL explicitly",
        );
    }
    if let Some(file) = kubeconfig {
        return KubernetesServer::Kubeconfig(sources.base_dir.join(file.value));
    }
    match errors.convert(&path.key("api_server"), api_server.as_ref(), HttpUrl::parse) {
        Some(url) => KubernetesServer::Url { url, http },
        None => KubernetesServer::own(sources),
    }
}

/// Returns the API server that Kubernetes announces to its pods, with this pod's service account.
fn in_cluster(sources: ValueSources<'_>) -> Option<KubernetesServer> {
    let host = (sources.variable)("KUBERNETES_SERVICE_HOST")?;
    let port = (sources.variable)("KUBERNETES_SERVICE_PORT")?;
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    let file = |name: &str| SecretSource::File(PathBuf::from(SERVICE_ACCOUNT_DIR).join(name));
    let http = HttpClient {
        authentication: Some(HttpAuthentication::Credentials {
            scheme: "Bearer".to_owned(),
            credentials: file("token"),
        }),
        tls: TlsClient { authorities: Some(file("ca.crt")), ..TlsClient::default() },
        ..HttpClient::default()
    };
    let url = HttpUrl::parse(&format!("https://{host}:{port}")).ok()?;
    Some(KubernetesServer::Url { url, http })
}
