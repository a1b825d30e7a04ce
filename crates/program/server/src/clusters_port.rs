//! The port on which a querier answers other clusters and Thanos.
//!
//! Its callers have neither users nor the cluster key; only a client certificate can tell who they are.

use std::sync::Arc;

use proto::tls::Acceptor;
use service::ServiceContext;
use service::files::FollowedValue;
use tokio::net::TcpListener;
use tonic::service::Routes;

use crate::admission::Admission;
use crate::fatal::FatalError;
use crate::settings::ProcessSettings;
use crate::{access, listen};

/// The listener for the queriers of other clusters.
pub(crate) struct ClustersPort {
    socket: TcpListener,
    tls: Option<Arc<FollowedValue<Acceptor>>>,
    admission: Admission,
}

impl ClustersPort {
    /// Binds the port, if this process has one.
    ///
    /// # Errors
    /// One line: its address is taken, or its certificates cannot be read.
    pub(crate) async fn bind(
        settings: &ProcessSettings,
        admission: &Admission,
        context: &ServiceContext,
    ) -> Result<Option<Self>, FatalError> {
        let Some(address) = settings.cluster_listen_address() else { return Ok(None) };
        let norn = &settings.config.norn;
        let socket = listen::bind(address, "norn.global.listen_address").await?;
        let tls = access::for_other_clusters(norn, context)?;
        Ok(Some(Self { socket, tls, admission: admission.clone() }))
    }

    /// Serves the routes until shutdown.
    pub(crate) fn serve(self, routes: Routes, context: &ServiceContext) {
        let routes = self.admission.for_other_clusters(routes);
        let shutdown = context.shutdown().cancelled_owned();
        let serve = proto::connect::serve_public(self.socket, routes, self.tls, shutdown);
        context.spawn("server for other clusters", serve);
    }
}
