//! A client without a queue, for receivers with `from_storage`: its caller has the samples on disk, and decides when to retry.

use std::borrow::Cow;
use std::time::Duration;

use config::{RemoteWrite, RemoteWriteMessage};
use http_client::StreamDialer;
use model::{LabelSet, MetricMetadata, SampleValue};
use parking_lot::Mutex;
use selection::ExternalLabels;
use tracing::warn;

use crate::send::{RemoteSender, SendResult};
use crate::{RemoteItem, RemoteValue, RemoteWriteError, encode, endpoint};

/// How Prometheus refuses native histograms. Its status is 500, but no repeat can succeed, and it stores none of the request.
const HISTOGRAMS_DISABLED: &str = "native histograms are disabled";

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
    pub async fn send(&self, items: &[RemoteItem]) -> DeliveryOutcome {
        match self.send_request(items).await {
            DeliveryOutcome::Failed { reason, .. }
                if reason.contains(HISTOGRAMS_DISABLED) && !items.iter().all(is_float) =>
            {
                self.send_floats(items, reason).await
            }
            outcome => outcome,
        }
    }

    /// Sends the rest of a request whose histograms were refused.
    async fn send_floats(&self, items: &[RemoteItem], reason: String) -> DeliveryOutcome {
        let floats: Vec<RemoteItem> = items.iter().filter(|item| is_float(item)).cloned().collect();
        let histograms = (items.len() - floats.len()) as u64;
        match self.send_request(&floats).await {
            DeliveryOutcome::Stored => DeliveryOutcome::Refused { samples: histograms, reason },
            DeliveryOutcome::Refused { samples, reason } => {
                DeliveryOutcome::Refused { samples: samples + histograms, reason }
            }
            failed @ DeliveryOutcome::Failed { .. } => failed,
        }
    }

    async fn send_request(&self, items: &[RemoteItem]) -> DeliveryOutcome {
        let message = *self.message.lock();
        let total = items.len() as u64;
        let mut items = Cow::Borrowed(items);
        if items.iter().any(|item| encode::has_custom_buckets(&item.what)) {
            encode::retain_sendable(message, items.to_mut());
        }
        let unsendable = total - items.len() as u64;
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

fn is_float(item: &RemoteItem) -> bool {
    matches!(item.what, RemoteValue::Sample { value: SampleValue::Float(_), .. })
}
