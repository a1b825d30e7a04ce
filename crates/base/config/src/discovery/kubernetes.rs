//! `kubernetes_sd_configs`: discovers targets through the Kubernetes API.

use std::path::PathBuf;

use model::labels::quote;

use crate::ValueSources;
use crate::check::{ConfigFaults, KeyPath, SpannedText};
use crate::http_client::{self, HttpAuthentication, HttpClient, SecretSource, TlsClient};
use crate::http_url::HttpUrl;
use crate::raw;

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

    fn parse(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|role| role.as_str() == text);
        found.ok_or_else(|| format!("unknown Kubernetes SD role {}", quote(text)))
    }

    /// Reads the role that finds the endpoints of services, as prometheus-operator names it.
    ///
    /// # Errors
    /// For any other role.
    pub fn of_endpoints(text: &str) -> Result<Self, String> {
        match Self::parse(&text.to_ascii_lowercase()) {
            Ok(role @ (Self::Endpoints | Self::EndpointSlice)) => Ok(role),
            _ => Err(format!(
                "{} is not a role that finds endpoints, expected Endpoints or EndpointSlice",
                quote(text)
            )),
        }
    }

    /// Returns the kinds of objects for which this role accepts selectors.
    fn selectable(self) -> &'static [Self] {
        match self {
            Self::Node => &[Self::Node],
            Self::Service => &[Self::Service],
            Self::Pod => &[Self::Pod, Self::Node],
            Self::Endpoints => &[Self::Pod, Self::Service, Self::Endpoints],
            Self::EndpointSlice => &[Self::Pod, Self::Service, Self::EndpointSlice],
            Self::Ingress => &[Self::Ingress],
        }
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

/// Namespaces to search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct NamespaceSelection {
    /// Whether to search the namespace of this process.
    pub own: bool,
    /// Further namespaces to search. If neither field is set, all are searched.
    pub names: Vec<String>,
}

/// Restricts the objects of a kind; the API server applies it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ResourceSelector {
    /// Kind of the objects.
    pub role: KubernetesRole,
    /// Label selector; empty for all.
    pub label: String,
    /// Field selector; empty for all.
    pub field: String,
}

/// Additional objects whose labels are added to targets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct AttachMetadata {
    /// The node on which a target runs.
    pub node: bool,
    /// Labels of the object's namespace.
    pub namespace: bool,
    /// The deployment that made its pod.
    pub deployment: bool,
    /// Name of the pod's Job.
    pub job: bool,
    /// The cron job that made the job.
    pub cronjob: bool,
}

/// Objects of a Kubernetes cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct KubernetesDiscovery {
    /// The API server to query.
    pub server: KubernetesServer,
    /// Kind of objects that become targets.
    pub role: KubernetesRole,
    /// Namespaces to search.
    pub namespaces: NamespaceSelection,
    /// Selectors that restrict the objects; at most one per kind.
    pub selectors: Vec<ResourceSelector>,
    /// Additional metadata to attach to targets.
    pub attach: AttachMetadata,
}

impl KubernetesDiscovery {
    /// Returns the selectors by label and field for a kind of objects; empty when all are meant.
    pub fn selector(&self, role: KubernetesRole) -> (&str, &str) {
        let given = self.selectors.iter().find(|selector| selector.role == role);
        given.map_or(("", ""), |selector| (&selector.label, &selector.field))
    }
}

pub(super) fn build(
    mut raw: raw::KubernetesSd,
    place: &KeyPath,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> Option<KubernetesDiscovery> {
    let http = http_client::build(raw.take_http(), place, sources, faults);
    let namespaces = raw.namespaces.unwrap_or_default();
    namespaces.report(&place.key("namespaces"), faults);
    let namespaces = NamespaceSelection {
        own: namespaces.own_namespace.unwrap_or(false),
        names: super::texts(namespaces.names),
    };
    if namespaces.own {
        for (key, given) in [("api_server", &raw.api_server), ("kubeconfig_file", &raw.kubeconfig_file)] {
            if given.as_ref().is_some_and(|text| !text.value.is_empty()) {
                faults
                    .add(place, format!("cannot use '{key}' and 'namespaces.own_namespace' simultaneously"));
            }
        }
    }
    let role = raw.role.filter(|role| !role.value.is_empty());
    if role.is_none() {
        faults.add(
            &place.key("role"),
            "role missing (one of: pod, service, endpoints, endpointslice, node, ingress)",
        );
    }
    let role = faults.convert(&place.key("role"), role.as_ref(), KubernetesRole::parse);
    let attach = raw.attach_metadata.unwrap_or_default();
    attach.report(&place.key("attach_metadata"), faults);
    let server = server(raw.api_server, raw.kubeconfig_file, http, place, sources, faults);
    let role = role?;
    let selects_nodes = raw
        .selectors
        .iter()
        .flatten()
        .flatten()
        .any(|one| one.role.as_ref().is_some_and(|role| role.value == KubernetesRole::Node.as_str()));
    if selects_nodes && role == KubernetesRole::Pod && !attach.node.unwrap_or(false) {
        faults.warn(format!(
            "{}: selecting nodes has no effect without attach_metadata.node; to select pods by their node, select them by the field spec.nodeName",
            place.key("selectors")
        ));
    }
    Some(KubernetesDiscovery {
        server,
        selectors: selectors(raw.selectors, role, &place.key("selectors"), faults),
        role,
        namespaces,
        attach: AttachMetadata {
            node: attach.node.unwrap_or(false),
            namespace: attach.namespace.unwrap_or(false),
            deployment: attach.deployment.unwrap_or(false),
            job: attach.job.unwrap_or(false),
            cronjob: attach.cronjob.unwrap_or(false),
        },
    })
}

/// Checks which API server is meant; the keys exclude one another.
pub(crate) fn server(
    api_server: Option<SpannedText>,
    kubeconfig: Option<SpannedText>,
    http: HttpClient,
    place: &KeyPath,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> KubernetesServer {
    let api_server = api_server.filter(|text| !text.value.is_empty());
    let kubeconfig = kubeconfig.filter(|text| !text.value.is_empty());
    let custom = http != HttpClient::default();
    if api_server.is_some() && kubeconfig.is_some() {
        faults.add(place, "cannot use 'kubeconfig_file' and 'api_server' simultaneously");
    } else if kubeconfig.is_some() && custom {
        faults.add(place, "cannot use a custom HTTP client configuration together with 'kubeconfig_file'");
    } else if api_server.is_none() && custom {
        faults.add(
            place,
            "to use custom HTTP client configuration please provide the 'api_server' URL explicitly",
        );
    }
    if let Some(file) = kubeconfig {
        return KubernetesServer::Kubeconfig(sources.base_dir.join(file.value));
    }
    match faults.convert(&place.key("api_server"), api_server.as_ref(), HttpUrl::parse) {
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

fn selectors(
    raw: Option<Vec<Option<raw::Selector>>>,
    role: KubernetesRole,
    place: &KeyPath,
    faults: &mut ConfigFaults,
) -> Vec<ResourceSelector> {
    let mut selectors: Vec<ResourceSelector> = Vec::new();
    for (place, selector) in faults.items(place, raw, "selector") {
        selector.report(&place, faults);
        let of = faults.convert(&place.key("role"), selector.role.as_ref(), KubernetesRole::parse);
        let Some(of) = of else { continue };
        if !role.selectable().contains(&of) {
            let allowed: Vec<&str> = role.selectable().iter().map(|role| role.as_str()).collect();
            faults.add(
                &place,
                format!("{} role supports only {} selectors", role.as_str(), allowed.join(", ")),
            );
        }
        if selectors.iter().any(|known| known.role == of) {
            faults.add(&place, format!("duplicated selector role: {}", of.as_str()));
        }
        let text = |text: Option<SpannedText>| text.map(|text| text.value).unwrap_or_default();
        selectors.push(ResourceSelector {
            role: of,
            label: text(selector.label),
            field: text(selector.field),
        });
    }
    selectors
}
