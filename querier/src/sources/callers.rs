//! Connectors for other clusters and for Thanos stores, built from their entries in the configuration.

use std::sync::Arc;

use config::norn::{ClusterAddress, ServerTls};
use proto::connect::Connector;
use proto::foreign::{Pings, channel};
use proto::tls::{Dialer, ServerFiles};
use service::ServiceContext;
use tokio_util::sync::CancellationToken;

/// The settings needed to connect to an entry.
pub(crate) struct CalledEntry<'a> {
    /// The entry's location in the configuration, such as `norn.global.clusters: eu`.
    pub(crate) location: String,
    pub(crate) addresses: &'a [ClusterAddress],
    pub(crate) tls: Option<&'a ServerTls>,
    pub(crate) pings: Pings,
}

impl CalledEntry<'_> {
    /// Returns a connector for the entry's servers. It reloads changed certificates until `over` is cancelled.
    ///
    /// # Errors
    /// A message that names the configuration key and the invalid file.
    pub(crate) fn connector(
        self,
        context: &ServiceContext,
        over: CancellationToken,
    ) -> Result<Connector, String> {
        let mut dialer = None;
        if let Some(tls) = self.tls {
            let name = tls.server_name.clone().or_else(|| self.looked_up_name());
            let files = ServerFiles {
                authorities: tls.authorities_file.clone(),
                identity: tls.identity_files.clone(),
                name,
            };
            let opened = Dialer::open(files).map_err(|reason| format!("{}: tls: {reason}", self.location))?;
            let opened = Arc::new(opened);
            context.spawn(format!("certificates of {}", self.location), Arc::clone(&opened).follow(over));
            dialer = Some(opened);
        }
        let pings = self.pings;
        Ok(Connector::dialing(move |address| channel(address, dialer.clone(), pings)))
    }

    /// Returns the DNS name that is resolved: certificates carry that name, not the resolved addresses.
    fn looked_up_name(&self) -> Option<String> {
        self.addresses.iter().find_map(|address| match address {
            ClusterAddress::Hosts(address) => Some(address.rsplit_once(':')?.0.to_owned()),
            _ => None,
        })
    }
}
