//! Maintains a copy of the objects of one kind, namespace and selector on the API server.

mod task;

use std::collections::BTreeMap;
use std::sync::Arc;

use kube::Client;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use self::task::{ObjectCopy, PutObject, WatchTask};
use super::objects::ObjectKind;
use crate::metrics::DiscoveryMetrics;

/// Namespace (empty if there is none) and name.
pub(crate) type ObjectKey = (String, String);
/// The metadata of all objects, by key.
pub(crate) type WatchedObjects<F> = Arc<BTreeMap<ObjectKey, Arc<F>>>;

/// Status of a watch.
#[derive(Clone, Debug, Default)]
pub struct WatchState {
    /// Whether all objects were listed once.
    pub is_complete: bool,
    /// Why the watch is currently failing.
    pub error: Option<Arc<str>>,
}

/// Returns the state of several watches together: complete when all are, with the first error.
pub fn state_of(changes: &mut [watch::Receiver<WatchState>]) -> WatchState {
    let states = changes.iter_mut().map(|changes| changes.borrow_and_update().clone());
    let none = WatchState { is_complete: true, error: None };
    // Every state is read; otherwise those after the first would count as changed again.
    states.fold(none, |all, one| WatchState {
        is_complete: all.is_complete && one.is_complete,
        error: all.error.or(one.error),
    })
}

/// The watched objects. Dropping the last handle ends the watch.
pub struct ObjectWatch<F> {
    objects: Arc<Mutex<WatchedObjects<F>>>,
    /// Also marked as changed when objects changed.
    state: watch::Sender<WatchState>,
    _task: AbortOnDropHandle<()>,
}

/// Which objects are watched.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct WatchScope {
    /// `None` for all.
    pub(crate) namespace: Option<String>,
    /// Selectors, empty for all.
    pub(crate) label: String,
    pub(crate) field: String,
}

impl WatchScope {
    /// Returns the scope of all objects of a namespace, or of all there are.
    pub fn for_namespace(namespace: Option<String>) -> Self {
        Self { namespace, label: String::new(), field: String::new() }
    }
}

impl<F: PartialEq + Send + Sync + 'static> ObjectWatch<F> {
    pub(crate) fn start<K: ObjectKind<Kept = F>>(
        client: Client,
        scope: &WatchScope,
        metrics: DiscoveryMetrics,
    ) -> Self {
        let (objects, state) = (Arc::default(), watch::Sender::default());
        let path = match &scope.namespace {
            Some(namespace) => format!("/{}/namespaces/{namespace}/{}", K::API, K::PLURAL),
            None => format!("/{}/{}", K::API, K::PLURAL),
        };
        let copy = Box::new(MetadataCopy {
            objects: Arc::clone(&objects),
            listed: BTreeMap::new(),
            read: read::<K>,
        });
        let task = WatchTask {
            client,
            path,
            kind: K::NAME,
            scope: scope.clone(),
            copy,
            state: state.clone(),
            metrics,
        };
        Self { objects, state, _task: AbortOnDropHandle::new(task.spawn()) }
    }

    /// Returns the objects as they are now.
    pub fn objects(&self) -> WatchedObjects<F> {
        self.objects.lock().clone()
    }

    /// Returns a receiver that is marked whenever objects or state change.
    pub fn changes(&self) -> watch::Receiver<WatchState> {
        self.state.subscribe()
    }
}

/// What is kept of an object.
struct ReadObject<F> {
    key: ObjectKey,
    version: String,
    metadata: F,
}

fn read<K: ObjectKind>(object: &str) -> serde_json::Result<ReadObject<K::Kept>> {
    let object: K = serde_json::from_str(object)?;
    let metadata = object.metadata();
    let key = (metadata.namespace.clone(), metadata.name.clone());
    Ok(ReadObject { key, version: metadata.resource_version.clone(), metadata: object.into_metadata() })
}

/// Keeps the metadata of objects. Those that stay equal keep their address, by which readers know them.
struct MetadataCopy<F> {
    objects: Arc<Mutex<WatchedObjects<F>>>,
    listed: BTreeMap<ObjectKey, Arc<F>>,
    read: fn(&str) -> serde_json::Result<ReadObject<F>>,
}

impl<F: PartialEq + Send + Sync> ObjectCopy for MetadataCopy<F> {
    fn add_listed(&mut self, object: &str) -> serde_json::Result<usize> {
        let ReadObject { key, metadata, .. } = (self.read)(object)?;
        let known = self.objects.lock().get(&key).filter(|known| ***known == metadata).cloned();
        self.listed.insert(key, known.unwrap_or_else(|| Arc::new(metadata)));
        Ok(self.listed.len())
    }

    fn keep_listed(&mut self) {
        *self.objects.lock() = Arc::new(std::mem::take(&mut self.listed));
    }

    fn drop_listed(&mut self) {
        self.listed.clear();
    }

    fn put(&self, object: &str) -> serde_json::Result<PutObject> {
        let ReadObject { key, version, metadata } = (self.read)(object)?;
        let mut objects = self.objects.lock();
        let known = objects.get(&key);
        let (was_known, has_changed) = (known.is_some(), known.is_none_or(|known| **known != metadata));
        if has_changed {
            Arc::make_mut(&mut objects).insert(key, Arc::new(metadata));
        }
        Ok(PutObject { version, was_known, has_changed })
    }

    fn remove(&self, object: &str) -> serde_json::Result<String> {
        let ReadObject { key, version, .. } = (self.read)(object)?;
        Arc::make_mut(&mut self.objects.lock()).remove(&key);
        Ok(version)
    }
}
