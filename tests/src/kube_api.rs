//! A Kubernetes API server in memory: lists in pages, watches with bookmarks, and the faults that real ones have.
//!
//! It knows no schemas: an object is what the test puts into a collection. Versions are counted through all collections, and
//! kept as events, so that a watch goes on where it ended; until the test makes the server forget them.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::task::AbortOnDropHandle;

/// How many objects one page of a list has, whatever the client asks for: small, so that lists have several.
const PAGE_OBJECTS: usize = 3;

type Body = BoxBody<Bytes, io::Error>;
type Line = Result<Frame<Bytes>, io::Error>;

/// A running server; gone with all its connections when dropped.
pub struct KubeApi {
    state: Arc<Mutex<ApiState>>,
    address: String,
    _server: AbortOnDropHandle<()>,
}

#[derive(Default)]
struct ApiState {
    version: u64,
    /// By collection, namespace and name.
    objects: BTreeMap<(String, String, String), Value>,
    /// By version: collection, namespace, type and object.
    events: BTreeMap<u64, (String, String, &'static str, Value)>,
    watches: Vec<WatchedResource>,
    requests: Vec<String>,
    credentials: Vec<String>,
    created: Vec<Value>,
    is_failing: bool,
    /// Parts of paths that are answered 403.
    forbidden: Vec<String>,
}

struct WatchedResource {
    collection: String,
    /// Empty for all.
    namespace: String,
    lines: mpsc::UnboundedSender<Line>,
}

impl WatchedResource {
    fn covers(&self, collection: &str, namespace: &str) -> bool {
        self.collection == collection && (self.namespace.is_empty() || self.namespace == namespace)
    }
}

impl KubeApi {
    /// Starts an empty server on a free port of 127.0.0.1, on the runtime of the caller.
    ///
    /// # Errors
    /// When no port can be bound.
    pub async fn start() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let state = Arc::new(Mutex::new(ApiState::default()));
        let server = tokio::spawn(serve(listener, state.clone()));
        Ok(Self { state, address, _server: AbortOnDropHandle::new(server) })
    }

    /// Returns its URL.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Creates or replaces an object, which needs a `metadata.name`, in a collection like `pods`.
    pub fn put(&self, collection: &str, mut object: Value) {
        let state = &mut *self.state.lock();
        state.version += 1;
        object["metadata"]["resourceVersion"] = json!(state.version.to_string());
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let namespace = text(&object["metadata"]["namespace"]);
        let name = text(&object["metadata"]["name"]);
        let key = (collection.to_owned(), namespace.clone(), name);
        let known = state.objects.insert(key, object.clone());
        let event = if known.is_some() { "MODIFIED" } else { "ADDED" };
        state.tell(collection, &namespace, event, object);
    }

    /// Deletes an object that is there.
    pub fn delete(&self, collection: &str, namespace: &str, name: &str) {
        self.state.lock().remove(&(collection.to_owned(), namespace.to_owned(), name.to_owned()));
    }

    /// Tells all watches the present version.
    pub fn bookmark(&self) {
        let state = self.state.lock();
        let version = state.version.to_string();
        let object = json!({"kind": "Any", "apiVersion": "v1", "metadata": {"resourceVersion": version}});
        state.watches.iter().for_each(|watch| send(watch, "BOOKMARK", &object));
    }

    /// Breaks all watches in the middle of a response.
    pub fn break_watches(&self) {
        for watch in self.state.lock().watches.drain(..) {
            // A watch that ended by itself is broken already.
            let _ = watch.lines.send(Err(io::Error::other("broken by the test")));
        }
    }

    /// Forgets all versions but the present one: whoever asks for an older one is answered 410.
    pub fn forget_versions(&self) {
        self.state.lock().events.clear();
    }

    /// Answers every request with 500 from now on, or no longer.
    pub fn set_failing(&self, is_failing: bool) {
        self.state.lock().is_failing = is_failing;
    }

    /// Answers every request whose path holds `part` with 403 from now on.
    pub fn forbid(&self, part: &str) {
        self.state.lock().forbidden.push(part.to_owned());
    }

    /// Returns path and query of all requests.
    pub fn requests(&self) -> Vec<String> {
        self.state.lock().requests.clone()
    }

    /// Returns the `Authorization` of all requests, empty for none.
    pub fn credentials(&self) -> Vec<String> {
        self.state.lock().credentials.clone()
    }

    /// Returns an object as it is now.
    pub fn object(&self, collection: &str, namespace: &str, name: &str) -> Option<Value> {
        let key = (collection.to_owned(), namespace.to_owned(), name.to_owned());
        self.state.lock().objects.get(&key).cloned()
    }

    /// Returns the objects that clients created.
    pub fn created(&self) -> Vec<Value> {
        self.state.lock().created.clone()
    }
}

impl ApiState {
    fn remove(&mut self, key: &(String, String, String)) -> Option<Value> {
        self.version += 1;
        let mut object = self.objects.remove(key)?;
        object["metadata"]["resourceVersion"] = json!(self.version.to_string());
        self.tell(&key.0, &key.1, "DELETED", object.clone());
        Some(object)
    }

    fn tell(&mut self, collection: &str, namespace: &str, event: &'static str, object: Value) {
        self.watches.retain(|watch| !watch.lines.is_closed());
        let meant = self.watches.iter().filter(|watch| watch.covers(collection, namespace));
        meant.for_each(|watch| send(watch, event, &object));
        self.events.insert(self.version, (collection.to_owned(), namespace.to_owned(), event, object));
    }

    fn list(&self, collection: &str, namespace: &str, from: usize) -> Value {
        let meant = |key: &&(String, String, String)| {
            key.0 == collection && (namespace.is_empty() || key.1 == namespace)
        };
        let keys: Vec<_> = self.objects.keys().filter(meant).collect();
        let end = (from + PAGE_OBJECTS).min(keys.len());
        let items: Vec<&Value> = keys[from.min(end)..end].iter().map(|key| &self.objects[*key]).collect();
        let next = if end < keys.len() { end.to_string() } else { String::new() };
        json!({"metadata": {"resourceVersion": self.version.to_string(), "continue": next}, "items": items})
    }

    /// Starts a watch after a version; `None` when that is forgotten.
    fn watch(&mut self, collection: &str, namespace: &str, after: u64) -> Option<Body> {
        if after < self.version && !self.events.contains_key(&(after + 1)) {
            return None;
        }
        let (lines, receiver) = mpsc::unbounded_channel();
        let watch =
            WatchedResource { collection: collection.to_owned(), namespace: namespace.to_owned(), lines };
        for (of, within, event, object) in self.events.range(after + 1..).map(|(_, event)| event) {
            if watch.covers(of, within) {
                send(&watch, event, object);
            }
        }
        self.watches.push(watch);
        Some(StreamBody::new(UnboundedReceiverStream::new(receiver)).boxed())
    }
}

fn send(watch: &WatchedResource, event: &str, object: &Value) {
    let line = format!("{}\n", json!({"type": event, "object": object}));
    // Two parts, so that no client relies on a line coming at once; who left needs none.
    let (first, second) = line.split_at(line.len() / 2);
    for part in [first, second] {
        let _ = watch.lines.send(Ok(Frame::data(Bytes::from(part.to_owned()))));
    }
}

async fn serve(listener: TcpListener, state: Arc<Mutex<ApiState>>) {
    let mut connections = tokio::task::JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let state = state.clone();
        let service = service_fn(move |request| respond(request, state.clone()));
        connections.spawn(async move {
            // A broken connection is what some tests are about.
            let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

fn text(status: StatusCode, body: &Value) -> Response<Body> {
    let body = Full::new(Bytes::from(body.to_string())).map_err(|never| match never {}).boxed();
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response
}

fn refusal(code: StatusCode, message: &str) -> Response<Body> {
    text(code, &json!({"kind": "Status", "code": code.as_u16(), "reason": "Test", "message": message}))
}

async fn respond(
    request: Request<Incoming>,
    state: Arc<Mutex<ApiState>>,
) -> Result<Response<Body>, io::Error> {
    let (parts, body) = request.into_parts();
    let sent = body.collect().await.map_err(io::Error::other)?.to_bytes();
    let state = &mut *state.lock();
    state.requests.push(parts.uri.to_string());
    let credentials = parts.headers.get(http::header::AUTHORIZATION).and_then(|text| text.to_str().ok());
    state.credentials.push(credentials.unwrap_or_default().to_owned());
    if state.is_failing {
        return Ok(refusal(StatusCode::INTERNAL_SERVER_ERROR, "the test says so"));
    }
    if state.forbidden.iter().any(|part| parts.uri.path().contains(part)) {
        return Ok(refusal(StatusCode::FORBIDDEN, "the test says so"));
    }
    let path: Vec<&str> = parts.uri.path().split('/').skip(1).collect();
    // The group and version are `api/v1` or `apis/<group>/<version>`.
    let rest = &path[if path[0] == "api" { 2 } else { 3 }.min(path.len())..];
    let (namespace, rest) = match rest {
        ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (*namespace, rest),
        rest => ("", rest),
    };
    let query = parts.uri.query().unwrap_or_default();
    let parameter = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    let number = |name: &str| parameter(name).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
    Ok(match rest {
        [_] if parts.method == Method::POST => {
            let object: Value = serde_json::from_slice(&sent).map_err(io::Error::other)?;
            state.created.push(object.clone());
            text(StatusCode::CREATED, &object)
        }
        [collection] if parameter("watch").is_some() => {
            match state.watch(collection, namespace, number("resourceVersion")) {
                Some(body) => Response::new(body),
                None => refusal(StatusCode::GONE, "too old resource version"),
            }
        }
        [collection] => text(StatusCode::OK, &state.list(collection, namespace, number("continue") as usize)),
        [collection, name] if parts.method == Method::DELETE => {
            let key = ((*collection).to_owned(), namespace.to_owned(), (*name).to_owned());
            match state.remove(&key) {
                Some(object) => text(StatusCode::OK, &object),
                None => refusal(StatusCode::NOT_FOUND, &format!("{collection} {name:?} not found")),
            }
        }
        [collection, name] => {
            let key = ((*collection).to_owned(), namespace.to_owned(), (*name).to_owned());
            match state.objects.get(&key) {
                Some(object) => text(StatusCode::OK, object),
                None => refusal(StatusCode::NOT_FOUND, &format!("{collection} {name:?} not found")),
            }
        }
        [collection, name, "status"] if parts.method == Method::PATCH => {
            let key = ((*collection).to_owned(), namespace.to_owned(), (*name).to_owned());
            let patch: Value = serde_json::from_slice(&sent).map_err(io::Error::other)?;
            match state.objects.get_mut(&key) {
                Some(object) => {
                    patch_status(object, &patch);
                    text(StatusCode::OK, object)
                }
                None => refusal(StatusCode::NOT_FOUND, &format!("{collection} {name:?} not found")),
            }
        }
        _ => refusal(StatusCode::NOT_FOUND, "no such path"),
    })
}

/// Merges conditions by their type, as the API server does with a strategic patch.
fn patch_status(object: &mut Value, patch: &Value) {
    let Some(conditions) = object["status"]["conditions"].as_array_mut() else { return };
    for condition in patch["status"]["conditions"].as_array().into_iter().flatten() {
        conditions.retain(|known| known["type"] != condition["type"]);
        conditions.push(condition.clone());
    }
}
