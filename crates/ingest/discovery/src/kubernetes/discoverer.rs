//! Creates the targets of one configuration, and updates them when objects change.

use std::any::Any;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use config::discovery::KubernetesRole;
use futures::future::select_all;
use tokio::sync::watch;

use super::KubernetesDiscovery;
use super::cluster::{KubernetesCluster, KubernetesClusters};
use super::metadata::{LabelMetadata, OwnerMetadata, PodMetadata, ServiceEndpoints};
use super::objects::{
    EndpointSlice, Endpoints, Ingress, Job, Namespace, Node, ObjectKind, Pod, ReplicaSet, Service,
};
use super::related::RelatedObjects;
use super::targets;
use super::watch::{ObjectKey, ObjectWatch, WatchScope, WatchState, WatchedObjects, state_of};
use super::zones::ZonedNode;
use crate::group::TargetGroup;
use crate::sink::DiscovererOutput;

/// How long to wait before an API server is looked for again.
const CONNECT_PAUSE: Duration = Duration::from_secs(10);
/// How long changes are gathered.
const GATHER_PAUSE: Duration = Duration::from_secs(1);

/// Discovers the targets of one configuration.
pub(crate) struct KubernetesDiscoverer {
    discovery: KubernetesDiscovery,
    clusters: KubernetesClusters,
}

impl KubernetesDiscoverer {
    pub(crate) fn new(discovery: &KubernetesDiscovery, clusters: &KubernetesClusters) -> Self {
        Self { discovery: discovery.clone(), clusters: clusters.clone() }
    }

    /// Discovers targets until it is dropped.
    pub(crate) async fn run(self, sink: &mut DiscovererOutput) {
        let cluster = loop {
            match self.clusters.get(&self.discovery.server).await {
                Ok(cluster) => break cluster,
                Err(error) => sink.failed(&error.to_string()),
            }
            tokio::time::sleep(CONNECT_PAUSE).await;
        };
        let is_zoned = self.clusters.zoned_server.as_ref() == Some(&self.discovery.server);
        let mut view = DiscoveryView::new(self.discovery, &cluster);
        if is_zoned {
            view.watch_zones(&cluster);
        }
        loop {
            match view.state() {
                // Without nodes or namespaces, no target has all of its labels.
                WatchState { is_complete: false, error: Some(failure) } => sink.failed(&failure),
                WatchState { is_complete: false, error: None } => {}
                WatchState { is_complete: true, error: failure } => {
                    sink.publish(view.groups(), failure.as_deref())
                }
            }
            view.changed().await;
            tokio::time::sleep(GATHER_PAUSE).await;
        }
    }
}

/// Watch of the objects that become targets.
enum RoleWatch {
    Labelled(Arc<ObjectWatch<LabelMetadata>>),
    Pods(Arc<ObjectWatch<PodMetadata>>),
    Endpoints(Arc<ObjectWatch<ServiceEndpoints>>),
}

/// The watches in one namespace, or in all. If one namespace is inaccessible, the others still work.
struct NamespaceWatches {
    /// The state of each of its watches.
    changes: Vec<watch::Receiver<WatchState>>,
    main: RoleWatch,
    services: Option<Arc<ObjectWatch<LabelMetadata>>>,
    pods: Option<Arc<ObjectWatch<PodMetadata>>>,
    replica_sets: Option<Arc<ObjectWatch<OwnerMetadata>>>,
    jobs: Option<Arc<ObjectWatch<OwnerMetadata>>>,
}

/// A target group with the objects from which it was made.
struct MadeGroup {
    object: Arc<dyn Any + Send + Sync>,
    related: RelatedObjects,
    group: Arc<TargetGroup>,
}

/// All watches of one configuration.
struct DiscoveryView {
    discovery: KubernetesDiscovery,
    scopes: Vec<NamespaceWatches>,
    nodes: Option<Arc<ObjectWatch<LabelMetadata>>>,
    namespaces: Option<Arc<ObjectWatch<LabelMetadata>>>,
    /// The zones of all nodes, whatever the selectors say.
    zones: Option<Arc<ObjectWatch<String>>>,
    /// The state of the watches of nodes and namespaces.
    changes: Vec<watch::Receiver<WatchState>>,
    made: HashMap<ObjectKey, MadeGroup>,
}

impl DiscoveryView {
    fn new(discovery: KubernetesDiscovery, cluster: &KubernetesCluster) -> Self {
        let mut names: Vec<Option<String>> = discovery.namespaces.names.iter().cloned().map(Some).collect();
        if discovery.namespaces.own {
            names.push(Some(cluster.client.default_namespace().to_owned()));
        }
        if names.is_empty() || discovery.role == KubernetesRole::Node {
            names = vec![None];
        }
        names.sort();
        names.dedup();
        let scopes = names.into_iter().map(|name| NamespaceWatches::new(&discovery, cluster, name)).collect();
        let mut changes = Vec::new();
        let mut watch =
            WatchStarter { discovery: &discovery, cluster, namespace: None, changes: &mut changes };
        let attach = discovery.attach;
        let nodes = attach.node.then(|| watch.start::<Node>(Some(KubernetesRole::Node)));
        let namespaces = attach.namespace.then(|| watch.start::<Namespace>(None));
        Self { scopes, nodes, namespaces, zones: None, changes, made: HashMap::new(), discovery }
    }

    /// Adds the zones of nodes, if the targets are on nodes. Targets wait for them, so that all scrapers know the same.
    fn watch_zones(&mut self, cluster: &KubernetesCluster) {
        use KubernetesRole::{EndpointSlice, Endpoints, Pod};
        if matches!(self.discovery.role, Pod | Endpoints | EndpointSlice) {
            let watch = cluster.watch::<ZonedNode>(WatchScope::for_namespace(None));
            self.changes.push(watch.changes());
            self.zones = Some(watch);
        }
    }

    /// Returns whether targets can be made: everything was listed once, except for inaccessible namespaces. The error is why
    /// some of the objects cannot be followed now.
    fn state(&mut self) -> WatchState {
        let shared = state_of(&mut self.changes);
        let scopes = self.scopes.iter_mut().map(|scope| state_of(&mut scope.changes));
        let scopes: Vec<WatchState> = scopes.collect();
        let is_settled = |scope: &WatchState| scope.is_complete || scope.error.is_some();
        WatchState {
            is_complete: shared.is_complete && scopes.iter().all(is_settled),
            error: shared.error.or_else(|| scopes.into_iter().find_map(|scope| scope.error)),
        }
    }

    /// Waits until any object or state has changed since it was last read.
    async fn changed(&mut self) {
        let all = self.scopes.iter_mut().flat_map(|scope| &mut scope.changes).chain(&mut self.changes);
        let changes = all.map(|changes| Box::pin(changes.changed()));
        // The watches live as long as this view, so no sender is gone.
        let _ = select_all(changes).await;
    }

    fn groups(&mut self) -> Vec<Arc<TargetGroup>> {
        let mut before = std::mem::take(&mut self.made);
        let objects =
            |watch: &Option<Arc<ObjectWatch<LabelMetadata>>>| watch.as_ref().map(|watch| watch.objects());
        let nodes = objects(&self.nodes);
        let namespaces = objects(&self.namespaces);
        let attach = self.discovery.attach;
        let mut groups = Vec::new();
        let is_complete =
            |scope: &&NamespaceWatches| scope.changes.iter().all(|changes| changes.borrow().is_complete);
        for scope in self.scopes.iter().filter(is_complete) {
            let around = ReferencedObjects {
                services: objects(&scope.services),
                pods: scope.pods.as_ref().map(|pods| pods.objects()),
                replica_sets: scope.replica_sets.as_ref().map(|watch| watch.objects()),
                jobs: scope.jobs.as_ref().map(|watch| watch.objects()),
                nodes: nodes.clone(),
                zones: self.zones.as_ref().map(|watch| watch.objects()),
                namespaces: namespaces.clone(),
            };
            let mut remake = GroupRebuild { before: &mut before, made: &mut self.made, groups: &mut groups };
            match &scope.main {
                RoleWatch::Labelled(watch) => {
                    remake.all(&watch.objects(), |key, _| around.for_object(key), targets::for_labelled);
                }
                RoleWatch::Pods(watch) => {
                    let make =
                        |pod: &PodMetadata, related: &RelatedObjects| targets::for_pod(pod, related, attach);
                    remake.all(&watch.objects(), |key, pod| around.for_pod(key, pod), make);
                }
                RoleWatch::Endpoints(watch) => {
                    let related =
                        |key: &ObjectKey, object: &ServiceEndpoints| around.for_endpoints(key, object);
                    let make = |object: &ServiceEndpoints, related: &RelatedObjects| {
                        targets::for_endpoints(object, related, attach)
                    };
                    remake.all(&watch.objects(), related, make);
                }
            }
        }
        groups
    }
}

impl NamespaceWatches {
    fn new(discovery: &KubernetesDiscovery, cluster: &KubernetesCluster, namespace: Option<String>) -> Self {
        let role = discovery.role;
        let attach = discovery.attach;
        let mut changes = Vec::new();
        let mut watch = WatchStarter { discovery, cluster, namespace, changes: &mut changes };
        let main = match role {
            KubernetesRole::Node => RoleWatch::Labelled(watch.start::<Node>(Some(role))),
            KubernetesRole::Service => RoleWatch::Labelled(watch.start::<Service>(Some(role))),
            KubernetesRole::Ingress => RoleWatch::Labelled(watch.start::<Ingress>(Some(role))),
            KubernetesRole::Pod => RoleWatch::Pods(watch.start::<Pod>(Some(role))),
            KubernetesRole::Endpoints => RoleWatch::Endpoints(watch.start::<Endpoints>(Some(role))),
            KubernetesRole::EndpointSlice => RoleWatch::Endpoints(watch.start::<EndpointSlice>(Some(role))),
        };
        let has_services = matches!(main, RoleWatch::Endpoints(_));
        let has_pods = has_services || matches!(main, RoleWatch::Pods(_));
        Self {
            main,
            services: has_services.then(|| watch.start::<Service>(Some(KubernetesRole::Service))),
            pods: has_services.then(|| watch.start::<Pod>(Some(KubernetesRole::Pod))),
            replica_sets: (has_pods && attach.deployment).then(|| watch.start::<ReplicaSet>(None)),
            jobs: (has_pods && attach.cronjob).then(|| watch.start::<Job>(None)),
            changes,
        }
    }
}

/// Starts watches and subscribes to their changes.
struct WatchStarter<'a> {
    discovery: &'a KubernetesDiscovery,
    cluster: &'a KubernetesCluster,
    namespace: Option<String>,
    changes: &'a mut Vec<watch::Receiver<WatchState>>,
}

impl WatchStarter<'_> {
    fn start<K: ObjectKind>(&mut self, selected: Option<KubernetesRole>) -> Arc<ObjectWatch<K::Kept>> {
        let (label, field) = selected.map_or(("", ""), |role| self.discovery.selector(role));
        let scope = WatchScope {
            namespace: self.namespace.clone(),
            label: label.to_owned(),
            field: field.to_owned(),
        };
        let watch = self.cluster.watch::<K>(scope);
        self.changes.push(watch.changes());
        watch
    }
}

/// The objects to which others refer; `None` for kinds that are not needed.
struct ReferencedObjects {
    services: Option<WatchedObjects<LabelMetadata>>,
    pods: Option<WatchedObjects<PodMetadata>>,
    replica_sets: Option<WatchedObjects<OwnerMetadata>>,
    jobs: Option<WatchedObjects<OwnerMetadata>>,
    nodes: Option<WatchedObjects<LabelMetadata>>,
    zones: Option<WatchedObjects<String>>,
    namespaces: Option<WatchedObjects<LabelMetadata>>,
}

impl ReferencedObjects {
    fn for_object(&self, (namespace, _): &ObjectKey) -> RelatedObjects {
        RelatedObjects { namespace: find(&self.namespaces, "", namespace), ..RelatedObjects::default() }
    }

    fn for_pod(&self, key: &ObjectKey, pod: &PodMetadata) -> RelatedObjects {
        let makers = vec![self.maker(&key.0, pod)];
        let zones = vec![find(&self.zones, "", &pod.node)];
        RelatedObjects {
            nodes: vec![find(&self.nodes, "", &pod.node)],
            zones,
            makers,
            ..self.for_object(key)
        }
    }

    fn maker(&self, namespace: &str, pod: &PodMetadata) -> Option<Arc<OwnerMetadata>> {
        let (kind, name) = pod.controller.as_ref()?;
        match kind.as_str() {
            "ReplicaSet" => find(&self.replica_sets, namespace, name),
            "Job" => find(&self.jobs, namespace, name),
            _ => None,
        }
    }

    fn for_endpoints(&self, key: &ObjectKey, object: &ServiceEndpoints) -> RelatedObjects {
        let pod = |pod: &Option<(String, String)>| {
            let (namespace, name) = pod.as_ref()?;
            find(&self.pods, namespace, name)
        };
        let pods: Vec<_> = object.endpoints.iter().map(|endpoint| pod(&endpoint.pod)).collect();
        RelatedObjects {
            service: find(&self.services, &key.0, &object.service),
            nodes: object.endpoints.iter().map(|endpoint| find(&self.nodes, "", &endpoint.node)).collect(),
            zones: object.endpoints.iter().map(|endpoint| find(&self.zones, "", &endpoint.node)).collect(),
            makers: pods.iter().map(|pod| self.maker(&key.0, pod.as_ref()?)).collect(),
            pods,
            ..self.for_object(key)
        }
    }
}

fn find<F>(objects: &Option<WatchedObjects<F>>, namespace: &str, name: &str) -> Option<Arc<F>> {
    objects.as_ref()?.get(&(namespace.to_owned(), name.to_owned())).cloned()
}

/// Rebuilds groups whose objects changed, and reuses the others.
struct GroupRebuild<'a> {
    before: &'a mut HashMap<ObjectKey, MadeGroup>,
    made: &'a mut HashMap<ObjectKey, MadeGroup>,
    groups: &'a mut Vec<Arc<TargetGroup>>,
}

impl GroupRebuild<'_> {
    fn all<F: Send + Sync + 'static>(
        &mut self,
        objects: &WatchedObjects<F>,
        relate: impl Fn(&ObjectKey, &F) -> RelatedObjects,
        make: impl Fn(&F, &RelatedObjects) -> TargetGroup,
    ) {
        for (key, object) in objects.iter() {
            let related = relate(key, object);
            let is_same = |made: &MadeGroup| {
                std::ptr::addr_eq(Arc::as_ptr(&made.object), Arc::as_ptr(object))
                    && made.related.is_same(&related)
            };
            let made = self.before.remove(key).filter(is_same).unwrap_or_else(|| MadeGroup {
                group: Arc::new(make(object, &related)),
                object: object.clone(),
                related,
            });
            if !made.group.targets.is_empty() {
                self.groups.push(made.group.clone());
            }
            self.made.insert(key.clone(), made);
        }
    }
}
