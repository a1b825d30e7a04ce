//! The keys of `kubernetes_sd_configs`, and their checks.

use anyhow::Context as _;
use config::discovery::{KubernetesRole, KubernetesServer, kubernetes_server};
use config::schema::{ConfigErrors, HttpKeys, KeyPath, Section, SpannedText, texts};
use config::section;
use model::labels::quote;

use super::{KubernetesClusters, KubernetesDiscoverer};
use crate::providers::{Provider, ProviderCheck};
use crate::sink::DiscovererOutput;

section! {
    /// One of `kubernetes_sd_configs`.
    KubernetesKeys {
        read {
            api_server: SpannedText,
            role: SpannedText,
            kubeconfig_file: SpannedText,
            namespaces: NamespacesKeys,
            selectors: Vec<Option<SelectorKeys>>,
            attach_metadata: AttachMetadataKeys,
        }
        shared { http: HttpKeys, }
    }
}

section! {
    /// Keys of `namespaces`.
    NamespacesKeys {
        own_namespace: bool,
        names: Vec<SpannedText>,
    }
}

section! {
    /// One of `selectors`.
    SelectorKeys {
        role: SpannedText,
        label: SpannedText,
        field: SpannedText,
    }
}

section! {
    /// Keys of `attach_metadata`.
    AttachMetadataKeys {
        node: bool,
        namespace: bool,
        deployment: bool,
        job: bool,
        cronjob: bool,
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

impl Provider for KubernetesDiscovery {
    type Keys = KubernetesKeys;

    fn read(keys: KubernetesKeys, check: &mut ProviderCheck<'_>) -> Option<Self> {
        let path = check.path;
        let http = check.http(keys.http);
        let namespaces = keys.namespaces.unwrap_or_default();
        namespaces.report(&path.key("namespaces"), check.errors);
        let namespaces = NamespaceSelection {
            own: namespaces.own_namespace.unwrap_or(false),
            names: texts(namespaces.names),
        };
        if namespaces.own {
            for (key, given) in [("api_server", &keys.api_server), ("kubeconfig_file", &keys.kubeconfig_file)]
            {
                if given.as_ref().is_some_and(|text| !text.value.is_empty()) {
                    check.errors.add(
                        path,
                        format!("cannot use '{key}' and 'namespaces.own_namespace' simultaneously"),
                    );
                }
            }
        }
        let role = keys.role.filter(|role| !role.value.is_empty());
        if role.is_none() {
            check.errors.add(
                &path.key("role"),
                "role missing (one of: pod, service, endpoints, endpointslice, node, ingress)",
            );
        }
        let role = check.errors.convert(&path.key("role"), role.as_ref(), parse_role);
        let attach = keys.attach_metadata.unwrap_or_default();
        attach.report(&path.key("attach_metadata"), check.errors);
        let server =
            kubernetes_server(keys.api_server, keys.kubeconfig_file, http, path, check.sources, check.errors);
        let role = role?;
        let selects_nodes = keys
            .selectors
            .iter()
            .flatten()
            .flatten()
            .any(|one| one.role.as_ref().is_some_and(|role| role.value == KubernetesRole::Node.as_str()));
        if selects_nodes && role == KubernetesRole::Pod && !attach.node.unwrap_or(false) {
            check.errors.warn(format!(
            "{}: selecting nodes has no effect without attach_metadata.node; to select pods by their node, select them by the field spec.nodeName",
            path.key("selectors")
        ));
        }
        Some(Self {
            server,
            selectors: selectors(keys.selectors, role, &path.key("selectors"), check.errors),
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

    fn description(&self) -> String {
        match self.namespaces.names.as_slice() {
            [] => self.role.as_str().to_owned(),
            names => format!("{} in {}", self.role.as_str(), names.join(", ")),
        }
    }

    async fn run(&self, clusters: &KubernetesClusters, sink: &mut DiscovererOutput) {
        KubernetesDiscoverer::new(self, clusters).run(sink).await;
    }
}

fn selectors(
    raw: Option<Vec<Option<SelectorKeys>>>,
    role: KubernetesRole,
    path: &KeyPath,
    errors: &mut ConfigErrors,
) -> Vec<ResourceSelector> {
    let mut selectors: Vec<ResourceSelector> = Vec::new();
    for (path, selector) in errors.items(path, raw, "selector") {
        selector.report(&path, errors);
        let of = errors.convert(&path.key("role"), selector.role.as_ref(), parse_role);
        let Some(of) = of else { continue };
        if !selectable(role).contains(&of) {
            let allowed: Vec<&str> = selectable(role).iter().map(|role| role.as_str()).collect();
            errors
                .add(&path, format!("{} role supports only {} selectors", role.as_str(), allowed.join(", ")));
        }
        if selectors.iter().any(|known| known.role == of) {
            errors.add(&path, format!("duplicated selector role: {}", of.as_str()));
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

fn parse_role(text: &str) -> anyhow::Result<KubernetesRole> {
    KubernetesRole::from_name(text).with_context(|| format!("unknown Kubernetes SD role {}", quote(text)))
}

/// Returns the kinds of objects for which a role accepts selectors.
fn selectable(role: KubernetesRole) -> &'static [KubernetesRole] {
    use KubernetesRole::{EndpointSlice, Endpoints, Ingress, Node, Pod, Service};
    match role {
        Node => &[Node],
        Service => &[Service],
        Pod => &[Pod, Node],
        Endpoints => &[Pod, Service, Endpoints],
        EndpointSlice => &[Pod, Service, EndpointSlice],
        Ingress => &[Ingress],
    }
}
