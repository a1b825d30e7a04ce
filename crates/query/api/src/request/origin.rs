//! The origin of the current request, and of a query, for the lists of queries, the query log and usage.

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::extract::{ConnectInfo, Request};
use http::Method;
use serde::Serialize;

use crate::request::params::Params;
use crate::sources::Steps;

/// How much of each name in a [`QueryOrigin`] is kept.
const NAME_BYTES_MAX: usize = 256;

/// Who says that they sent a query. It is only a claim, and gives no right. Unknown names are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct QueryOrigin {
    /// The uid of a Grafana dashboard.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub dashboard: String,
    /// The id of one of its panels.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub panel: String,
    /// A user of Grafana.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// The file and the name of a rule group, with a semicolon between them.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rule_group: String,
    /// Whether the querier of another cluster has passed the query on.
    #[serde(rename = "throughHub", skip_serializing_if = "std::ops::Not::not")]
    pub is_through_hub: bool,
}

/// A query, as other clusters are told of it.
#[derive(Clone, Debug)]
pub struct AskedQuery {
    /// Cut when it is long.
    pub text: Arc<str>,
    /// The evaluation times.
    pub steps: Steps,
    /// Who sent it.
    pub origin: Arc<QueryOrigin>,
    /// Whether it moves to the lane of large queries if it is one. A query on which an alert may depend does not.
    pub may_queue: bool,
    /// The tenant in whose queue its parts wait in other clusters. It gives no right and takes none. `None` if the caller has all
    /// tenants, and for a query on which an alert may depend, which must not wait behind its tenant's dashboards.
    pub tenant: Option<Arc<str>>,
    /// That tenant's limit `running_queries`, if it has one.
    pub running_max: Option<usize>,
}

impl QueryOrigin {
    /// Returns as much of a name as an origin keeps.
    pub fn cut_name(name: &str) -> String {
        name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned()
    }

    /// Reads the headers of Grafana.
    pub(crate) fn from_headers(params: &Params) -> Self {
        let [dashboard, panel, user] = ["x-dashboard-uid", "x-panel-id", "x-grafana-user"]
            .map(|name| Self::cut_name(&String::from_utf8_lossy(params.header_bytes(name))));
        Self { dashboard, panel, user, ..Self::default() }
    }
}

/// An HTTP request, as the query log records it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestOrigin {
    /// The address at the other end of the connection, which may be a proxy's; `None` if unknown.
    pub client_ip: Option<IpAddr>,
    /// HTTP method, such as `POST`.
    pub method: Method,
    /// The path, without any route prefix.
    pub path: String,
    /// The id of the Grafana dashboard that asks.
    pub dashboard: Option<String>,
}

tokio::task_local! {
    static ORIGIN: Arc<RequestOrigin>;
}

impl RequestOrigin {
    pub(crate) fn from_request(request: &Request) -> Self {
        let peer = request.extensions().get::<ConnectInfo<SocketAddr>>();
        Self {
            client_ip: peer.map(|peer| peer.0.ip().to_canonical()),
            method: request.method().clone(),
            path: request.uri().path().to_owned(),
            dashboard: request
                .headers()
                .get("x-dashboard-uid")
                .and_then(|id| id.to_str().ok())
                .map(str::to_owned),
        }
    }

    /// Runs the handler's future; during it, [`RequestOrigin::current`] returns this origin.
    pub(crate) fn around<F: Future>(self, response: F) -> impl Future<Output = F::Output> {
        ORIGIN.scope(Arc::new(self), response)
    }

    /// Returns the request that the caller answers; `None` when it answers none.
    pub(crate) fn current() -> Option<Arc<Self>> {
        ORIGIN.try_with(Arc::clone).ok()
    }
}
