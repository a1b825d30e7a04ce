//! Maintains a copy of the objects of one kind, namespace and selector on the API server.
//!
//! 1. List all, page by page; only what becomes labels is kept of a page.
//! 2. Watch from the version of the list on. Bookmarks carry the version forward while nothing happens.
//! 3. When the connection ends, watch again from the last version. When the server no longer knows that version (410), list
//!    again. Until then the objects stay as they were.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::TryStreamExt;
use kube::api::{ListParams, WatchEvent, WatchParams};
use kube::core::{ObjectList, Request};
use kube::{Client, Error};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::client::{in_time, reason};
use super::objects::{Metadata, ObjectKind};
use crate::metrics::{DiscoveryMetrics, KubernetesEvent};

/// How many objects one page of a list has.
const PAGE_OBJECTS: u32 = 500;
/// How many objects are kept: a server whose pages have no end must not fill the memory.
const OBJECTS_MAX: usize = 2_000_000;
/// The time after which the server ends a watch.
const WATCH_SECONDS: u32 = 290;
/// The extra time after which a silent connection counts as dead.
const SILENCE_SPARE: Duration = Duration::from_secs(10);
/// The pause after the first failure; it doubles with each further one.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A connection that lasted this long counts as healthy.
const GOOD_CONNECTION: Duration = Duration::from_secs(5);

/// Namespace (empty if there is none) and name.
pub(crate) type ObjectKey = (String, String);
/// The facts of all objects, by key.
pub(crate) type WatchedObjects<F> = Arc<BTreeMap<ObjectKey, Arc<F>>>;

/// Status of a watch.
#[derive(Clone, Debug, Default)]
pub(crate) struct WatchState {
    /// Whether all objects were listed once.
    pub(crate) is_complete: bool,
    /// Why the watch is currently failing.
    pub(crate) fault: Option<Arc<str>>,
}

/// Returns the state of several watches together: complete when all are, with the first fault.
pub(crate) fn state_of(changes: &mut [watch::Receiver<WatchState>]) -> WatchState {
    let states = changes.iter_mut().map(|changes| changes.borrow_and_update().clone());
    let none = WatchState { is_complete: true, fault: None };
    // Every state is read; otherwise those after the first would count as changed again.
    states.fold(none, |all, one| WatchState {
        is_complete: all.is_complete && one.is_complete,
        fault: all.fault.or(one.fault),
    })
}

/// The watched objects. Dropping the last handle ends the watch.
pub(crate) struct ObjectWatch<F> {
    shared: Arc<WatchShared<F>>,
    _task: AbortOnDropHandle<()>,
}

struct WatchShared<F> {
    objects: Mutex<WatchedObjects<F>>,
    /// Also marked as changed when objects changed.
    state: watch::Sender<WatchState>,
}

/// Which objects are watched.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct WatchScope {
    /// `None` for all.
    pub(crate) namespace: Option<String>,
    /// Selectors, empty for all.
    pub(crate) label: String,
    pub(crate) field: String,
}

impl WatchScope {
    /// Returns the scope of all objects of a namespace, or of all there are.
    pub(crate) fn of(namespace: Option<String>) -> Self {
        Self { namespace, label: String::new(), field: String::new() }
    }
}

impl<F: PartialEq + Send + Sync + 'static> ObjectWatch<F> {
    pub(crate) fn start<K: ObjectKind<Facts = F>>(
        client: Client,
        scope: &WatchScope,
        metrics: DiscoveryMetrics,
    ) -> Self {
        let shared = Arc::new(WatchShared { objects: Mutex::default(), state: watch::Sender::default() });
        let path = match &scope.namespace {
            Some(namespace) => format!("/{}/namespaces/{namespace}/{}", K::API, K::PLURAL),
            None => format!("/{}/{}", K::API, K::PLURAL),
        };
        let scope = scope.clone();
        let follower = WatchTask { client, path, scope, shared: shared.clone(), metrics, pause: PAUSE_MIN };
        let task = tokio::spawn(follower.run::<K>());
        Self { shared, _task: AbortOnDropHandle::new(task) }
    }

    /// Returns the objects as they are now.
    pub(crate) fn objects(&self) -> WatchedObjects<F> {
        self.shared.objects.lock().clone()
    }

    /// Returns a receiver that is marked whenever objects or state change.
    pub(crate) fn changes(&self) -> watch::Receiver<WatchState> {
        self.shared.state.subscribe()
    }
}

struct WatchTask<F> {
    client: Client,
    path: String,
    scope: WatchScope,
    shared: Arc<WatchShared<F>>,
    metrics: DiscoveryMetrics,
    pause: Duration,
}

/// The status that a server returns if it no longer knows the requested version.
const GONE: u16 = 410;

impl<F: PartialEq + Send + Sync + 'static> WatchTask<F> {
    async fn run<K: ObjectKind<Facts = F>>(mut self) {
        loop {
            let mut version = match self.list::<K>().await {
                Ok(version) => version,
                Err(error) => {
                    self.failed(&error).await;
                    continue;
                }
            };
            loop {
                let began = Instant::now();
                match self.watch::<K>(&version).await {
                    Ok(last) => {
                        version = last;
                        if began.elapsed() < GOOD_CONNECTION {
                            self.wait().await;
                        }
                    }
                    Err(Error::Api(status)) if status.code == GONE => {
                        // A server that keeps returning that status must not be asked for the full list without a pause.
                        self.wait().await;
                        break;
                    }
                    Err(error) => self.failed(&error).await,
                }
            }
        }
    }

    /// Replaces all objects, and returns the version of the list.
    async fn list<K: ObjectKind<Facts = F>>(&self) -> Result<String, Error> {
        let before = self.shared.objects.lock().clone();
        let mut objects = BTreeMap::new();
        let mut wanted = ListParams { limit: Some(PAGE_OBJECTS), ..ListParams::default() };
        (wanted.label_selector, wanted.field_selector) = (text(&self.scope.label), text(&self.scope.field));
        loop {
            let request = Request::new(&self.path).list(&wanted).map_err(Error::BuildRequest)?;
            let page: ObjectList<K> = in_time(self.client.request(request)).await?;
            for object in page.items {
                let key = key_of(object.metadata());
                let facts = object.into_facts();
                let known = before.get(&key).filter(|known| ***known == facts).cloned();
                objects.insert(key, known.unwrap_or_else(|| Arc::new(facts)));
            }
            if objects.len() > OBJECTS_MAX {
                return Err(Error::Service(format!("more than {OBJECTS_MAX} objects").into()));
            }
            wanted.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if wanted.continue_token.is_none() {
                *self.shared.objects.lock() = Arc::new(objects);
                self.shared.state.send_replace(WatchState { is_complete: true, fault: None });
                return Ok(page.metadata.resource_version.unwrap_or_default());
            }
        }
    }

    /// Applies the server's events, until the connection ends; returns the last version.
    async fn watch<K: ObjectKind<Facts = F>>(&mut self, version: &str) -> Result<String, Error> {
        let mut version = version.to_owned();
        let mut wanted = WatchParams::default().timeout(WATCH_SECONDS);
        (wanted.label_selector, wanted.field_selector) = (text(&self.scope.label), text(&self.scope.field));
        let request = Request::new(&self.path).watch(&wanted, &version).map_err(Error::BuildRequest)?;
        let events = in_time(self.client.request_events::<K>(request)).await?;
        let mut events = std::pin::pin!(events);
        if self.shared.state.borrow().fault.is_some() {
            self.shared.state.send_replace(WatchState { is_complete: true, fault: None });
        }
        let silence_max = Duration::from_secs(WATCH_SECONDS.into()) + SILENCE_SPARE;
        // A connection that is silent for too long ends like one that was closed.
        while let Ok(event) = tokio::time::timeout(silence_max, events.try_next()).await {
            let event = match event {
                Ok(Some(event)) => event,
                // So does one that breaks.
                Ok(None) | Err(Error::ReadEvents(_)) => break,
                Err(error) => return Err(error),
            };
            self.pause = PAUSE_MIN;
            match event {
                WatchEvent::Added(object) | WatchEvent::Modified(object) => version = self.apply(object),
                WatchEvent::Deleted(object) => {
                    self.count::<K>("delete");
                    version.clone_from(&object.metadata().resource_version);
                    Arc::make_mut(&mut self.shared.objects.lock()).remove(&key_of(object.metadata()));
                    self.shared.state.send_modify(|_| {});
                }
                WatchEvent::Bookmark(bookmark) => version = bookmark.metadata.resource_version,
                WatchEvent::Error(status) => return Err(Error::Api(status)),
            }
        }
        Ok(version)
    }

    /// Keeps an object, and returns its version.
    fn apply<K: ObjectKind<Facts = F>>(&self, object: K) -> String {
        let key = key_of(object.metadata());
        let version = object.metadata().resource_version.clone();
        let facts = object.into_facts();
        let mut objects = self.shared.objects.lock();
        self.count::<K>(if objects.contains_key(&key) { "update" } else { "add" });
        if objects.get(&key).is_none_or(|known| **known != facts) {
            Arc::make_mut(&mut objects).insert(key, Arc::new(facts));
            drop(objects);
            self.shared.state.send_modify(|_| {});
        }
        version
    }

    fn count<K: ObjectKind>(&self, event: &'static str) {
        self.metrics.kubernetes_events.get_or_create(&KubernetesEvent { role: K::NAME, event }).inc();
    }

    async fn failed(&mut self, error: &Error) {
        let fault = Some(Arc::from(format!("{}: {}", self.path, reason(error))));
        self.shared.state.send_modify(|state| state.fault = fault);
        self.wait().await;
    }

    async fn wait(&mut self) {
        tokio::time::sleep(self.pause).await;
        self.pause = (self.pause * 2).min(PAUSE_MAX);
    }
}

fn key_of(metadata: &Metadata) -> ObjectKey {
    (metadata.namespace.clone(), metadata.name.clone())
}

fn text(selector: &str) -> Option<String> {
    (!selector.is_empty()).then(|| selector.to_owned())
}
