//! Dials other clusters and Thanos stores as their entries in the configuration say: TLS, and the name that requests carry.

use std::sync::Arc;

use config::norn::{ClusterAddress, ServerTls};
use proto::foreign::{Pings, channel};
use proto::tls::{Dialer, ServerFiles};
use service::ServiceContext;
use tokio_util::sync::CancellationToken;

use super::connections::EntryConnections;
use crate::ClusterConfigError;
use crate::metrics::EntryCounters;

/// The settings needed to connect to an entry.
pub(crate) struct CalledEntry<'a> {
    /// The entry's location in the configuration, such as `norn.global.clusters: eu`.
    pub(crate) location: String,
    pub(crate) addresses: &'a [ClusterAddress],
    pub(crate) tls: Option<&'a ServerTls>,
    pub(crate) pings: Pings,
    pub(crate) counters: EntryCounters,
}

impl CalledEntry<'_> {
    /// Returns the connections to the entry's servers. Changed certificates are reloaded until `over` is cancelled.
    ///
    /// # Errors
    /// A message that names the configuration key and the invalid file.
    pub(crate) fn connections(
        self,
        context: &ServiceContext,
        over: CancellationToken,
    ) -> Result<EntryConnections, ClusterConfigError> {
        let name = self.tls.and_then(|tls| tls.server_name.clone()).or_else(|| self.looked_up_name());
        let mut dialer = None;
        if let Some(tls) = self.tls {
            let files = ServerFiles {
                authorities: tls.authorities_file.clone(),
                identity: tls.identity_files.clone(),
                name: name.clone(),
            };
            let opened =
                Dialer::open(files).map_err(|error| ClusterConfigError::Tls(self.location.clone(), error))?;
            let opened = Arc::new(opened);
            context.spawn(format!("certificates of {}", self.location), Arc::clone(&opened).follow(over));
            dialer = Some(opened);
        }
        let pings = self.pings;
        let configured = self.addresses.to_vec();
        Ok(EntryConnections::new(pings, self.counters, move |address| {
            // With TLS, requests name the host of the handshake. Without it, an address that was written out names itself.
            let names_itself =
                dialer.is_none() && configured.contains(&ClusterAddress::Fixed(address.to_owned()));
            channel(address, name.as_deref().filter(|_| !names_itself), dialer.clone(), pings)
        }))
    }

    /// Returns the DNS name that is resolved: certificates and proxies know that name, not the resolved addresses.
    fn looked_up_name(&self) -> Option<String> {
        self.addresses.iter().find_map(|address| match address {
            ClusterAddress::Hosts(address) => Some(address.rsplit_once(':')?.0.to_owned()),
            _ => None,
        })
    }
}
