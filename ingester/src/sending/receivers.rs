//! The receivers in this ingester's configuration, and how each gets its position in a shard's log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster::ControlState;
use config::RemoteWrite;
use consensus::ConsensusError;
use model::TimestampMs;
use proto::control::{ReceiverProgress, SkippedTimes};
use remote_write_client::ReceiverClient;
use session::ClusterSession;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{admits_last_release, propose_change, upgrade};
use crate::shard::positions::{PositionChange, SendPosition};
use crate::shard::replica::ShardReplica;

/// How long a stop waits for the receivers.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

type ClientsByName = BTreeMap<String, Arc<ReceiverClient>>;

/// The receivers of one ingester. Clones share them.
#[derive(Clone)]
pub(crate) struct ConfiguredReceivers {
    /// `None` until the ingester has read a valid configuration.
    pub(super) clients: watch::Sender<Option<ClientsByName>>,
    /// The receivers with which this process started. Only those can be from before an upgrade.
    first_names: Arc<OnceLock<BTreeSet<String>>>,
    session: Arc<ClusterSession>,
    /// Cancelled when the process is about to stop. Samples then wait for no further ones.
    pub(super) flushing: CancellationToken,
}

impl ConfiguredReceivers {
    pub(crate) fn new(session: Arc<ClusterSession>) -> Self {
        Self {
            clients: watch::Sender::default(),
            first_names: Arc::default(),
            session,
            flushing: CancellationToken::new(),
        }
    }

    /// Replaces the receivers. Unchanged ones keep their clients, so that their senders go on.
    pub(crate) fn set(&self, clients: Vec<ReceiverClient>) {
        let mut before = self.list_clients();
        let mut after = ClientsByName::new();
        for client in clients {
            let name = client.config().name.clone();
            let kept = before.remove(&name).filter(|known| known.config() == client.config());
            after.insert(name, kept.unwrap_or_else(|| Arc::new(client)));
        }
        self.first_names.get_or_init(|| after.keys().cloned().collect());
        self.clients.send_replace(Some(after));
    }

    pub(super) fn list_clients(&self) -> ClientsByName {
        self.clients.borrow().clone().unwrap_or_default()
    }

    /// Sends what some led shards have stored so far, as far as the receivers take it at once.
    pub(crate) async fn flush(&self, shards: &[Arc<ShardReplica>]) {
        self.flushing.cancel();
        let began_ms = TimestampMs::now();
        let deadline = tokio::time::Instant::now() + FLUSH_TIMEOUT;
        let is_behind = |position: &SendPosition| {
            position.waiting_since_ms().is_some_and(|since_ms| since_ms <= began_ms)
        };
        for replica in shards {
            for name in self.list_clients().keys() {
                let mut positions = replica.positions().subscribe();
                let sent = positions.wait_for(|positions| !positions.0.get(name).is_some_and(is_behind));
                if tokio::time::timeout_at(deadline, sent).await.is_err() {
                    warn!(shard = %replica.shard, remote = name, "stopping with unsent samples; they are sent after a restart with this disk");
                }
            }
        }
    }

    /// Gives each receiver a position in a shard's log. Called before each append, so that a new shard misses no sample.
    pub(crate) async fn add_positions(
        &self,
        replica: &ShardReplica,
        state: &ControlState,
    ) -> Result<(), ConsensusError> {
        if self.list_without_position(replica).is_empty() {
            return Ok(());
        }
        // A new leader may not have applied the entries that gave them one.
        replica.group.read_barrier().await?;
        self.pass_positions_on(replica, state).await?;
        for name in self.list_without_position(replica) {
            let mut unsent_since_ms = None;
            if admits_last_release(state.level)
                && self.first_names.get().is_some_and(|names| names.contains(&name))
            {
                unsent_since_ms = upgrade::find_unsent_since(&self.session, state).await;
            }
            propose_change(replica, &name, PositionChange::Add).await?;
            if let Some(since_ms) = unsent_since_ms {
                propose_change(replica, &name, PositionChange::Resend(since_ms, TimestampMs::now())).await?;
            }
        }
        Ok(())
    }

    /// Moves the positions of receivers whose names have changed with their URLs, so that they keep their backlogs.
    pub(super) async fn pass_positions_on(
        &self,
        replica: &ShardReplica,
        state: &ControlState,
    ) -> Result<(), ConsensusError> {
        if admits_last_release(state.level) {
            return Ok(());
        }
        let clients = self.list_clients();
        let mut removed: Vec<String> = replica.positions().borrow().0.keys().cloned().collect();
        removed.retain(|name| !clients.contains_key(name));
        let added = self.list_without_position(replica);
        let mut predecessors = BTreeSet::new();
        for name in &added {
            let Some(predecessor) = find_predecessor(name, added.len(), &removed) else { continue };
            propose_change(replica, name, PositionChange::Inherit(predecessor.clone())).await?;
            info!(shard = %replica.shard, remote = name, predecessor, "a receiver continues where its predecessor has stopped");
            predecessors.insert(predecessor);
        }
        for predecessor in predecessors {
            propose_change(replica, predecessor, PositionChange::Remove).await?;
        }
        Ok(())
    }

    fn list_without_position(&self, replica: &ShardReplica) -> Vec<String> {
        let clients = self.clients.borrow();
        let positions = replica.positions().borrow();
        let names = clients.iter().flat_map(BTreeMap::keys);
        names.filter(|name| !positions.0.contains_key(*name)).cloned().collect()
    }

    /// Returns how far a shard has sent to each receiver that has a position, or gets one before the next sample.
    pub(crate) fn progress(&self, replica: &ShardReplica) -> Vec<ReceiverProgress> {
        let configured = self.clients.borrow().clone();
        let mut progress = Vec::new();
        for (name, position) in &replica.positions().borrow().0 {
            let is_removed = configured.as_ref().is_some_and(|clients| !clients.contains_key(name));
            progress.push(ReceiverProgress { name: name.clone(), is_removed, ..describe_position(position) });
        }
        for name in configured.unwrap_or_default().into_keys() {
            if progress.iter().all(|known| known.name != name) {
                progress.push(ReceiverProgress { name, ..ReceiverProgress::default() });
            }
        }
        progress
    }
}

fn describe_position(position: &SendPosition) -> ReceiverProgress {
    let spans = position.skipped.as_slice().iter();
    ReceiverProgress {
        waiting_since_ms: position.waiting_since_ms().map(|since_ms| since_ms.0),
        skipped_from_ms: position.skipped.extent().map(|span| span.start.0),
        skipped_until_ms: position.skipped.extent().map(|span| span.end.0),
        skipped: spans.map(|span| SkippedTimes { from_ms: span.start.0, until_ms: span.end.0 }).collect(),
        resend_from_ms: position.resend_rest().map(|span| span.start.0),
        resend_until_ms: position.resend_rest().map(|span| span.end.0),
        next_ms: Some(position.next_in_order_ms().0),
        next_series: position.round.as_ref().and_then(|round| round.mark).map_or(0, |mark| mark.first),
        ..ReceiverProgress::default()
    }
}

/// Returns the removed receiver without a name that an added one replaces: the only one with its URL, or else the only one at all,
/// if nothing else was added.
fn find_predecessor<'a>(added: &str, added_count: usize, removed: &'a [String]) -> Option<&'a String> {
    let mut unnamed: Vec<&String> =
        removed.iter().filter(|name| RemoteWrite::find_url_in_name(name).is_some()).collect();
    if added_count > 1 || unnamed.len() > 1 {
        unnamed.retain(|name| RemoteWrite::find_url_in_name(name) == RemoteWrite::find_url_in_name(added));
    }
    unnamed.first().copied().filter(|_| unnamed.len() == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_follows_its_receiver_only_where_that_is_certain() {
        for (removed, added, added_count, expected) in [
            (&["http://typo/"][..], "http://a/", 1, Some("http://typo/")),
            (&["http://a/"], "hub", 1, Some("http://a/")),
            (&["http://a/"], "http://a/#1", 2, Some("http://a/")),
            (&["http://a/#1", "http://b/"], "http://a/#2", 1, Some("http://a/#1")),
            (&["http://a/"], "http://b/", 2, None),
            (&["http://a/", "http://b/"], "http://c/", 1, None),
            (&["http://a/#1", "http://a/#2"], "http://a/", 1, None),
            (&["hub"], "http://a/", 1, None),
        ] {
            let removed: Vec<String> = removed.iter().map(|name| (*name).to_owned()).collect();
            let found = find_predecessor(added, added_count, &removed);
            assert_eq!(found.map(String::as_str), expected, "{removed:?} to {added}");
        }
    }
}
