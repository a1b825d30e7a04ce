//! `remote_read`: queries also read the samples of other servers.
//!
//! 1. [`RemoteReads`] knows the servers of the configuration, and gives each query those in force ([`ReadServers`]).
//! 2. For each selector every server that may have data is queried (`server`): matchers and times follow from its
//!    section.
//! 3. Its response comes as samples or in chunks (`response`), and stays encoded until the engine reads it (`samples`).
//!
//! A server that does not answer is a warning, never an error, as in Prometheus. Lists of names, values and
//! series come from the local data only. Received data counts against the memory of the query.
//!
//! Source: Prometheus `storage/remote/read.go` and `client.go`.

mod response;
mod samples;
mod server;
mod servers;

use std::sync::Arc;

use config::RemoteRead;
use model::TimestampMs;
use parking_lot::RwLock;
use selection::ExternalLabels;

pub use crate::response::{MalformedResponse, decode_samples};
use crate::server::ReadServer;
pub use crate::server::samples_request;
pub use crate::servers::ReadServers;

/// The servers that are asked.
#[derive(Debug, Default)]
pub struct RemoteReads {
    servers: RwLock<Arc<Vec<ReadServer>>>,
}

impl RemoteReads {
    /// Asks these servers from the next query on.
    pub fn set(&self, configs: &[RemoteRead]) {
        let mut servers = self.servers.write();
        if !servers.iter().map(|server| &server.config).eq(configs) {
            *servers = Arc::new(configs.iter().cloned().map(ReadServer::new).collect());
        }
    }

    /// Returns whether there are none.
    pub fn is_empty(&self) -> bool {
        self.servers.read().is_empty()
    }

    /// Returns the servers for one query. `own_start_ms` is the time of the oldest local samples, `None` if unknown.
    pub fn servers(&self, external: Arc<ExternalLabels>, own_start_ms: Option<TimestampMs>) -> ReadServers {
        ReadServers { servers: Arc::clone(&self.servers.read()), external, own_start_ms }
    }
}

#[cfg(test)]
mod tests;
