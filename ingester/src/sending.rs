//! Remote write from storage: the leader of each shard sends what the shard has stored (`docs/design/ingestion.md#remote-write-from-storage`).
//!
//! The shard's log says what each receiver lacks ([`crate::shard::positions`]). [`supervisor`] runs one [`sender`] for each
//! receiver while this replica leads. A sender divides a round into slices of time, [`mod@slice`] reads one from each [`source`], and
//! [`requests`] delivers its samples. A second sender does the same for the resends that operators ask for through [`orders`].
//!
//! Nothing else waits for a sender: heads are dropped and blocks are deleted as usual, and a sender that loses its source reads the slice again.

mod metrics;
pub(crate) mod orders;
mod requests;
mod sender;
mod slice;
mod source;
pub(crate) mod supervisor;

use std::collections::BTreeMap;
use std::sync::Arc;

use consensus::ConsensusError;
use proto::control::{ReceiverProgress, SkippedTimes};
use remote_write_client::DirectClient;
use tokio::sync::watch;

pub(crate) use self::metrics::SendingMetrics;
use crate::shard::command::ShardCommand;
use crate::shard::positions::PositionChange;
use crate::shard::replica::ShardReplica;

type ClientsByName = BTreeMap<String, Arc<DirectClient>>;

/// The receivers in this ingester's configuration; `None` until it has read a valid one.
#[derive(Clone, Default)]
pub(crate) struct ConfiguredReceivers(watch::Sender<Option<ClientsByName>>);

impl ConfiguredReceivers {
    /// Replaces the receivers. Unchanged ones keep their clients, so that their senders go on.
    pub(crate) fn set(&self, clients: Vec<DirectClient>) {
        let mut before = self.clients();
        let mut after = ClientsByName::new();
        for client in clients {
            let name = client.config().name.clone();
            let kept = before.remove(&name).filter(|known| known.config() == client.config());
            after.insert(name, kept.unwrap_or_else(|| Arc::new(client)));
        }
        self.0.send_replace(Some(after));
    }

    fn clients(&self) -> ClientsByName {
        self.0.borrow().clone().unwrap_or_default()
    }

    /// Gives each receiver a position in a shard's log. Called before each append, so that a new shard misses no sample.
    pub(crate) async fn add_positions(&self, replica: &ShardReplica) -> Result<(), ConsensusError> {
        for name in self.clients().into_keys() {
            let is_known = replica.positions().borrow().0.contains_key(&name);
            if !is_known {
                propose_change(replica, &name, PositionChange::Add).await?;
            }
        }
        Ok(())
    }

    /// Returns how far a shard has sent to each receiver that has a position, or gets one before the next sample.
    pub(crate) fn progress(&self, replica: &ShardReplica) -> Vec<ReceiverProgress> {
        let configured = self.0.borrow().clone();
        let mut progress = Vec::new();
        for (name, position) in &replica.positions().borrow().0 {
            let spans = position.skipped.as_slice().iter();
            progress.push(ReceiverProgress {
                name: name.clone(),
                is_removed: configured.as_ref().is_some_and(|clients| !clients.contains_key(name)),
                waiting_since_ms: position.waiting_since_ms().map(|since_ms| since_ms.0),
                skipped_from_ms: position.skipped.extent().map(|span| span.start.0),
                skipped_until_ms: position.skipped.extent().map(|span| span.end.0),
                skipped: spans
                    .map(|span| SkippedTimes { from_ms: span.start.0, until_ms: span.end.0 })
                    .collect(),
                resend_from_ms: position.resend_rest().map(|span| span.start.0),
                resend_until_ms: position.resend_rest().map(|span| span.end.0),
            });
        }
        for name in configured.unwrap_or_default().into_keys() {
            if progress.iter().all(|known| known.name != name) {
                progress.push(ReceiverProgress { name, ..ReceiverProgress::default() });
            }
        }
        progress
    }
}

/// Lets a position keep its skipped spans apart. Call it before an entry that changes them.
async fn separate_skips(replica: &ShardReplica, receiver: &str) -> Result<(), ConsensusError> {
    let is_separate =
        replica.positions().borrow().0.get(receiver).is_some_and(|position| position.skipped.is_separate);
    if !is_separate {
        propose_change(replica, receiver, PositionChange::SeparateSkips).await?;
    }
    Ok(())
}

/// Commits a change, and returns its log index.
async fn propose_change(
    replica: &ShardReplica,
    receiver: &str,
    change: PositionChange,
) -> Result<u64, ConsensusError> {
    let command = ShardCommand::Position { receiver: receiver.to_owned(), change };
    replica.group.propose(command.encode()).await.map(|applied| applied.index)
}
