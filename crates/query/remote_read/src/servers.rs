//! The servers as one query reads them.

use std::sync::Arc;

use futures::future::join_all;
use model::{Matcher, TimeRange, TimestampMs};
use selection::ExternalLabels;
use storage::{QueryMemory, SelectRequest, SeriesSet, StorageError};

use crate::server::{ReadFailure, ReadServer, unique};

/// The servers that were configured when a query began.
pub struct ReadServers {
    pub(crate) servers: Arc<Vec<ReadServer>>,
    pub(crate) external: Arc<ExternalLabels>,
    pub(crate) own_start_ms: Option<TimestampMs>,
}

impl ReadServers {
    /// Returns the names of the servers to which a selector is sent.
    pub fn asked(&self, matchers: &[Matcher], range: TimeRange) -> impl Iterator<Item = &str> {
        self.servers
            .iter()
            .filter(move |server| {
                server.range(range, self.own_start_ms).is_some() && server.is_meant(matchers)
            })
            .map(|server| server.config.name.as_str())
    }

    /// Returns the series of all servers, and a warning for each that does not answer. On equal timestamps the first server wins.
    ///
    /// # Errors
    /// When the responses exceed the query's memory.
    pub async fn select(
        &self,
        request: &SelectRequest,
        memory: &QueryMemory,
    ) -> Result<SeriesSet, StorageError> {
        let ask = |server| ReadServer::select(server, request, &self.external, self.own_start_ms, memory);
        let responses = join_all(self.servers.iter().map(ask)).await;
        let mut series = Vec::new();
        let mut warnings = Vec::new();
        for (server, found) in self.servers.iter().zip(responses) {
            match found {
                Ok(found) => series.extend(found),
                Err(ReadFailure::Limit(error)) => return Err(error),
                Err(ReadFailure::Response(reason)) => {
                    warnings.push(format!("remote_read {}: {reason}", server.config.name));
                }
            }
        }
        series.sort_by(|a, b| a.labels.cmp(&b.labels));
        Ok(SeriesSet { series: unique(&series), warnings, ..SeriesSet::default() })
    }
}
