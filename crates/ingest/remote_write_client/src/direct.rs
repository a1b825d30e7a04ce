//! A client without a queue, for receivers with `from_storage`: its caller has the samples on disk, and decides when to retry.

use std::time::Duration;

use config::{RemoteWrite, RemoteWriteMessage};
use http_client::StreamDialer;
use model::{LabelSet, MetricMetadata};
use parking_lot::Mutex;
use selection::ExternalLabels;
use tracing::warn;

use crate::send::{RemoteSender, SendResult};
use crate::{RemoteItem, RemoteWriteError, encode, endpoint};

/// Sends requests to one receiver.
pub struct DirectClient {
    config: RemoteWrite,
    sender: RemoteSender,
    /// The configured protocol version, until the receiver turns out not to support it.
    message: Mutex<RemoteWriteMessage>,
}

/// What became of a request.
#[derive(Debug, PartialEq, Eq)]
pub enum DeliveryOutcome {
    /// The receiver has all samples.
    Stored,
    /// The receiver will never take some of them.
    Refused {
        /// At most this many; not all receivers say which part they stored.
        samples: u64,
        /// Why the samples were refused, in words for an operator.
        reason: String,
    },
    /// The request must be repeated.
    Failed {
        /// Why the request failed, in words for an operator.
        reason: String,
        /// The pause that the receiver asked for.
        retry_after: Option<Duration>,
    },
}

impl DirectClient {
    /// Creates the clients of the receivers that have `from_storage`.
    ///
    /// # Errors
    /// When the configuration of one is invalid.
    pub fn for_storage(
        configs: &[RemoteWrite],
        dialer: &StreamDialer,
    ) -> Result<Vec<Self>, RemoteWriteError> {
        let mut clients = Vec::new();
        for config in configs.iter().filter(|config| config.is_from_storage) {
            let sender = RemoteSender::dialing(config.clone(), dialer.clone())?;
            clients.push(Self { config: config.clone(), sender, message: Mutex::new(config.message) });
        }
        Ok(clients)
    }

    /// Returns the receiver's configuration.
    pub fn config(&self) -> &RemoteWrite {
        &self.config
    }

    /// Returns the labels that a stored series is sent with; `None` when relabeling drops it.
    pub fn relabel(&self, labels: &LabelSet, external: &ExternalLabels) -> Option<LabelSet> {
        endpoint::relabel_series(&self.config, labels, external)
    }

    /// Sends samples once. Those of a series must be adjacent, and in order of time. Cancel-safe.
    pub async fn send(&self, mut items: Vec<RemoteItem>) -> DeliveryOutcome {
        let message = *self.message.lock();
        let total = items.len() as u64;
        let unsendable = encode::retain_sendable(message, &mut items) as u64;
        let (reason, written) =
            match self.sender.send(message, &encode::series_request(message, &items)).await {
                SendResult::Stored(Some(written)) if written < total => {
                    ("the receiver reported success but did not store all samples".to_owned(), written)
                }
                SendResult::Stored(_) if unsendable > 0 => {
                    ("remote write 1.0 has no histograms with custom buckets".to_owned(), total - unsendable)
                }
                SendResult::Stored(_) => return DeliveryOutcome::Stored,
                SendResult::Refused(reason, written) => (reason, written),
                SendResult::Later(reason, retry_after) => {
                    return DeliveryOutcome::Failed { reason, retry_after };
                }
                SendResult::UnknownMessage(reason) => {
                    let remote = &self.config.name;
                    warn!(remote, error = reason, "receiver does not support remote write 2.0; using 1.0");
                    *self.message.lock() = RemoteWriteMessage::V1;
                    return DeliveryOutcome::Failed { reason, retry_after: None };
                }
            };
        DeliveryOutcome::Refused { samples: total.saturating_sub(written), reason }
    }

    /// Sends metadata once, as remote write 1.0: version 2.0 attaches it to series, which other shards may hold.
    pub async fn send_metadata(&self, metadata: &[MetricMetadata]) {
        self.sender.send_metadata(metadata).await;
    }
}
