//! Resolves the configured addresses of an entry. A name that fails to resolve, or resolves to nothing, keeps its last addresses.

use std::time::Duration;

use config::norn::ClusterAddress;
use parking_lot::Mutex;

/// The timeout for resolving a name.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a configured name has no addresses.
#[derive(Debug, thiserror::Error)]
pub(super) enum LookupError {
    #[error("could not resolve {0:?}: {1}")]
    Hosts(String, std::io::Error),
    #[error(transparent)]
    Services(discovery::DiscoveryError),
    #[error("could not resolve {0:?}: it has no records")]
    Empty(String),
    #[error("DNS lookup timed out")]
    Timeout,
}

/// The configured addresses of an entry, each with the last `host:port`s that it stood for.
pub(super) struct EntryNames(Vec<(ClusterAddress, Mutex<Vec<String>>)>);

impl EntryNames {
    pub(super) fn new(addresses: &[ClusterAddress]) -> Self {
        Self(addresses.iter().map(|address| (address.clone(), Mutex::default())).collect())
    }

    /// Returns every `host:port`, and an error for each name that failed.
    pub(super) async fn look_up(&self) -> (Vec<String>, Vec<LookupError>) {
        let mut addresses = Vec::new();
        let mut errors = Vec::new();
        for (name, last) in &self.0 {
            match tokio::time::timeout(LOOK_UP_TIMEOUT, resolve(name)).await {
                Ok(Ok(resolved)) => *last.lock() = resolved,
                Ok(Err(error)) => errors.push(error),
                Err(_) => errors.push(LookupError::Timeout),
            }
            addresses.extend_from_slice(&last.lock());
        }
        addresses.dedup();
        (addresses, errors)
    }
}

async fn resolve(address: &ClusterAddress) -> Result<Vec<String>, LookupError> {
    let (name, resolved) = match address {
        ClusterAddress::Fixed(address) => (address, vec![address.clone()]),
        ClusterAddress::Hosts(name) => {
            let hosts = tokio::net::lookup_host(name).await;
            let hosts = hosts.map_err(|error| LookupError::Hosts(name.clone(), error))?;
            (name, hosts.map(|host| host.to_string()).collect())
        }
        ClusterAddress::Services(name) => {
            (name, discovery::services(name).await.map_err(LookupError::Services)?)
        }
    };
    if resolved.is_empty() { Err(LookupError::Empty(name.clone())) } else { Ok(resolved) }
}
