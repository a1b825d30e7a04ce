//! The resources as the API server stores them. Their specification stays JSON: it is translated key by key.

use std::collections::BTreeMap;

use discovery::kubernetes::{KubernetesCluster, Metadata, ObjectKind, in_time, reason};
use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::PostParams;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use tracing::debug;

/// The metadata kept of a resource.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ResourceMetadata {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) uid: String,
    /// RFC 3339 in UTC, so that texts sort by time.
    pub(super) created: String,
    pub(super) labels: BTreeMap<String, String>,
    /// The value of [`RULE_SCOPE_ANNOTATION`].
    pub(super) rule_scope: Option<String>,
    pub(super) spec: Value,
}

/// Sets `scope` for all groups of a `PrometheusRule`: the API server removes keys of a group that the operator does not know.
pub(super) const RULE_SCOPE_ANNOTATION: &str = "norn/rule-scope";

/// A kind of resources, by its user-facing name.
pub(super) trait OperatorResource: ObjectKind<Kept = ResourceMetadata> {
    const KIND: &'static str;
}

macro_rules! resource {
    ($name:ident, $kind:literal, $version:literal, $plural:literal) => {
        /// A resource of this kind.
        #[derive(Clone, Debug, Deserialize)]
        pub(super) struct $name {
            metadata: Metadata,
            spec: Option<Box<RawValue>>,
        }

        impl OperatorResource for $name {
            const KIND: &'static str = $kind;
        }

        impl ObjectKind for $name {
            type Kept = ResourceMetadata;
            const NAME: &'static str = $plural;
            const API: &'static str = concat!("apis/monitoring.coreos.com/", $version);
            const PLURAL: &'static str = $plural;

            fn metadata(&self) -> &Metadata {
                &self.metadata
            }

            fn into_metadata(self) -> ResourceMetadata {
                let Metadata {
                    namespace,
                    name,
                    uid,
                    creation_timestamp: created,
                    labels,
                    mut annotations,
                    ..
                } = self.metadata;
                let rule_scope = annotations.remove(RULE_SCOPE_ANNOTATION);
                // One that is nested too deeply to be read must not fail the whole list.
                let spec = self.spec.and_then(|spec| serde_json::from_str(spec.get()).ok());
                let spec = spec.unwrap_or_default();
                ResourceMetadata { namespace, name, uid, created, labels, rule_scope, spec }
            }
        }
    };
}
resource!(ServiceMonitor, "ServiceMonitor", "v1", "servicemonitors");
resource!(PodMonitor, "PodMonitor", "v1", "podmonitors");
resource!(Probe, "Probe", "v1", "probes");
resource!(PrometheusRule, "PrometheusRule", "v1", "prometheusrules");
resource!(ScrapeConfigResource, "ScrapeConfig", "v1alpha1", "scrapeconfigs");
// Every cluster serves this version, and converts resources of `v1beta1` to it.
resource!(AlertmanagerConfigResource, "AlertmanagerConfig", "v1alpha1", "alertmanagerconfigs");

/// A namespace, of which only the labels matter here.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct NamespaceLabels {
    metadata: Metadata,
}

impl ObjectKind for NamespaceLabels {
    type Kept = BTreeMap<String, String>;
    const NAME: &'static str = "namespace";
    const API: &'static str = "api/v1";
    const PLURAL: &'static str = "namespaces";

    fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    fn into_metadata(self) -> BTreeMap<String, String> {
        self.metadata.labels
    }
}

/// Writes an event on a resource that is left out or limited. Without permission to write events, the log and the metric still report it.
pub(super) async fn tell(
    cluster: &KubernetesCluster,
    api_version: &str,
    kind: &str,
    resource: &ResourceMetadata,
    reason_code: &str,
    message: String,
) {
    let now = Timestamp::from_millisecond(model::TimestampMs::now().0).ok().map(Time);
    let event = Event {
        metadata: ObjectMeta {
            generate_name: Some(format!("{}.", resource.name)),
            namespace: Some(resource.namespace.clone()),
            ..ObjectMeta::default()
        },
        involved_object: ObjectReference {
            api_version: Some(api_version.to_owned()),
            kind: Some(kind.to_owned()),
            namespace: Some(resource.namespace.clone()),
            name: Some(resource.name.clone()),
            uid: Some(resource.uid.clone()),
            ..ObjectReference::default()
        },
        type_: Some("Warning".to_owned()),
        reason: Some(reason_code.to_owned()),
        message: Some(message),
        source: Some(EventSource { component: Some("norn".to_owned()), host: None }),
        first_timestamp: now.clone(),
        last_timestamp: now,
        count: Some(1),
        ..Event::default()
    };
    let events = Api::<Event>::namespaced(cluster.client.clone(), &resource.namespace);
    if let Err(error) = in_time(events.create(&PostParams::default(), &event)).await {
        debug!(error = reason(&error), "cannot write an event");
    }
}
