//! The port on which a querier answers other clusters and Thanos.
//!
//! Its callers have neither users nor the cluster key; only a client certificate can tell who they are. So that it is no way
//! around `--web.config.file`, it does not answer unknown callers while HTTP refuses them, unless the configuration allows that.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{self, Next};
use axum::response::Response;
use config::NornConfig;
use proto::tls::Acceptor;
use service::ServiceContext;
use service::files::FollowedValue;
use service::http::HttpAccess;
use tokio::net::TcpListener;
use tonic::Status;
use tonic::service::Routes;

use crate::admission::Admission;
use crate::fatal::FatalError;
use crate::settings::ProcessSettings;
use crate::{access, listen};

/// Why the process does not start, or refuses a call.
const OPEN_TO_ALL: &str = "norn.global.listen_address would let anyone read what --web.config.file or norn.access_file protects: \
    set norn.global.tls.client_ca_file, or norn.global.allow_unauthenticated: true if a service mesh or a NetworkPolicy guards the port";

/// The listener for the queriers of other clusters.
pub(crate) struct ClustersPort {
    socket: TcpListener,
    tls: Option<Arc<FollowedValue<Acceptor>>>,
    /// The HTTP rules that close this port when they ask for credentials; `None` if it does not depend on them.
    closed_by: Option<HttpAccess>,
    admission: Admission,
}

impl ClustersPort {
    /// Binds the port, if this process has one.
    ///
    /// # Errors
    /// One line: the port would be a way around `admission`, its address is taken, or its certificates cannot be read.
    pub(crate) async fn bind(
        settings: &ProcessSettings,
        admission: &Admission,
        context: &ServiceContext,
    ) -> Result<Option<Self>, FatalError> {
        let Some(address) = settings.cluster_listen_address() else { return Ok(None) };
        let norn = &settings.config.norn;
        let closed_by = depends_on_http(norn).then(|| admission.http.clone());
        if closed_by.as_ref().is_some_and(HttpAccess::needs_credentials) {
            return Err(FatalError::usage(OPEN_TO_ALL));
        }
        let socket = listen::bind(address, "norn.global.listen_address").await?;
        let tls = access::for_other_clusters(norn, context)?;
        Ok(Some(Self { socket, tls, closed_by, admission: admission.clone() }))
    }

    /// Serves the routes until shutdown.
    pub(crate) fn serve(self, routes: Routes, context: &ServiceContext) {
        let routes = self.admission.for_other_clusters(routes);
        let routes = match self.closed_by {
            Some(http) => {
                let guard = middleware::from_fn_with_state(http, refuse_while_closed);
                Routes::from(routes.into_axum_router().layer(guard)).prepare()
            }
            None => routes,
        };
        let shutdown = context.shutdown().cancelled_owned();
        let serve = proto::connect::serve_public(self.socket, routes, self.tls, shutdown);
        context.spawn("server for other clusters", serve);
    }
}

/// Refuses a port that would be a way around the access file. `--web.config.file` is only known when the port is bound.
pub(crate) fn check_config(norn: &NornConfig) -> Result<(), FatalError> {
    if norn.global.listen_address.is_some() && norn.access_file.is_some() && depends_on_http(norn) {
        return Err(FatalError::usage(OPEN_TO_ALL));
    }
    Ok(())
}

/// Returns whether the port neither checks its callers nor is open on purpose.
fn depends_on_http(norn: &NornConfig) -> bool {
    let checks_callers = norn.global.tls.as_ref().is_some_and(|tls| tls.client_authorities_file.is_some());
    !checks_callers && !norn.global.allows_unauthenticated
}

/// Checks each call, since the web configuration may get its first user while the process runs.
async fn refuse_while_closed(State(http): State<HttpAccess>, request: Request, next: Next) -> Response {
    if http.needs_credentials() {
        return Status::unauthenticated(OPEN_TO_ALL).into_http::<Body>();
    }
    next.run(request).await
}
