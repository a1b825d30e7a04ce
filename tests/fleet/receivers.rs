//! The webhooks of one cluster: a pager that always works and records what it gets, and a chat that can fail or hang.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::watch;

use crate::fault::Action;
use crate::harness::{ResultLabels, now_ms, serve};

/// One alert of a notification to the pager.
#[derive(Clone, Debug)]
pub(crate) struct Page {
    pub(crate) at_ms: i64,
    pub(crate) is_firing: bool,
    pub(crate) labels: ResultLabels,
    pub(crate) has_runbook: bool,
}

pub(crate) struct Receivers {
    pub(crate) address: String,
    shared: Arc<Webhooks>,
}

#[derive(Default)]
struct Webhooks {
    /// In the order of arrival.
    pages: Mutex<Vec<Page>>,
    chat_fault: watch::Sender<Option<Action>>,
    is_chat_called: AtomicBool,
}

impl Page {
    /// Returns the value of a label, empty if it is absent.
    pub(crate) fn label(&self, name: &str) -> &str {
        self.labels.get(name).map_or("", String::as_str)
    }

    pub(crate) fn name(&self) -> &str {
        self.label("alertname")
    }
}

impl Receivers {
    pub(crate) async fn start() -> Self {
        let shared = Arc::<Webhooks>::default();
        let router = Router::new().route("/pager", post(pager)).route("/chat", post(chat));
        Self { address: serve(router.with_state(Arc::clone(&shared))).await, shared }
    }

    pub(crate) fn with_pages<T>(&self, read: impl FnOnce(&[Page]) -> T) -> T {
        read(&self.shared.pages.lock())
    }

    pub(crate) fn set_chat_fault(&self, fault: Option<Action>) {
        self.shared.chat_fault.send_replace(fault);
        self.shared.is_chat_called.store(false, Ordering::Relaxed);
    }

    /// Returns whether the chat got a request since its fault was set.
    pub(crate) fn is_chat_called(&self) -> bool {
        self.shared.is_chat_called.load(Ordering::Relaxed)
    }
}

async fn pager(State(shared): State<Arc<Webhooks>>, Json(body): Json<Value>) {
    let page = |alert: &Value| Page {
        at_ms: now_ms(),
        is_firing: alert["status"] == "firing",
        labels: serde_json::from_value(alert["labels"].clone()).expect("labels are texts"),
        has_runbook: alert["annotations"]["runbook_url"].as_str().is_some_and(|url| !url.is_empty()),
    };
    shared
        .pages
        .lock()
        .extend(body["alerts"].as_array().expect("a notification has alerts").iter().map(page));
}

async fn chat(State(shared): State<Arc<Webhooks>>, _body: Json<Value>) -> StatusCode {
    shared.is_chat_called.store(true, Ordering::Relaxed);
    let mut faults = shared.chat_fault.subscribe();
    let fault = *faults.wait_for(|fault| *fault != Some(Action::Freeze)).await.expect("the sender is shared");
    if fault.is_some() { StatusCode::INTERNAL_SERVER_ERROR } else { StatusCode::OK }
}
