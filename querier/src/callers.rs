//! How the servers of other clusters and of Thanos are called, as their entries in the configuration say.

use std::sync::Arc;

use config::norn::{ClusterAddress, ServerTls};
use proto::connect::Connector;
use proto::foreign::{Pings, channel};
use proto::tls::{Dialer, ServerFiles};
use service::ServiceContext;
use tokio_util::sync::CancellationToken;

/// What there is to know of an entry before it is called.
pub(crate) struct CalledEntry<'a> {
    /// Where it stands in the configuration, such as `norn.global.clusters: eu`.
    pub(crate) place: String,
    pub(crate) addresses: &'a [ClusterAddress],
    pub(crate) tls: Option<&'a ServerTls>,
    pub(crate) pings: Pings,
}

impl CalledEntry<'_> {
    /// Returns what calls the entry's servers. Changed certificates are taken up until `over` is cancelled.
    ///
    /// # Errors
    /// A sentence with the place and the file that is invalid.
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
            let opened = Dialer::open(files).map_err(|reason| format!("{}: tls: {reason}", self.place))?;
            let opened = Arc::new(opened);
            context.spawn(format!("certificates of {}", self.place), Arc::clone(&opened).follow(over));
            dialer = Some(opened);
        }
        let pings = self.pings;
        Ok(Connector::dialing(move |address| channel(address, dialer.clone(), pings)))
    }

    /// Returns the name of which the addresses are looked up: certificates have that, not what was found.
    fn looked_up_name(&self) -> Option<String> {
        self.addresses.iter().find_map(|address| match address {
            ClusterAddress::Hosts(address) => Some(address.rsplit_once(':')?.0.to_owned()),
            _ => None,
        })
    }
}
