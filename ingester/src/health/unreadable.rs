//! Replicas that stopped at data that a newer release wrote, at a panic in apply, or because some disk of their group went back in time.
//!
//! The process is not ready while it has one, which halts a rolling update and shows the operator why. It stays healthy: a
//! restart would stop its other replicas and fix nothing.

use consensus::{ApplyError, RaftGroup};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use service::ServiceContext;
use tokio_util::sync::CancellationToken;
use tracing::error;

use crate::IngesterError;

/// How much of a reason a metric shows.
const REASON_CHARS_MAX: usize = 200;

/// The labels of a stopped replica's metric.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct StoppedReplica {
    replica: String,
    reason: String,
}

/// Reports unreadable replicas in the log, the readiness status and a metric.
#[derive(Clone)]
pub(crate) struct UnreadableReplicas {
    pub(crate) context: ServiceContext,
    pub(crate) count: Gauge,
    pub(crate) reasons: Family<StoppedReplica, Gauge>,
}

impl UnreadableReplicas {
    /// Reports a group if it stops at unreadable data, until the replica is `over`.
    pub(crate) fn watch(&self, replica: String, group: RaftGroup, over: CancellationToken) {
        let itself = self.clone();
        self.context.spawn(format!("readability of {replica}"), async move {
            tokio::select! {
                () = over.cancelled() => {}
                unreadable = group.unreadable() => itself.report(replica, &unreadable, &over).await,
            }
            Ok::<(), IngesterError>(())
        });
    }

    /// Reports a group that did not start for this reason, until the replica is `over`.
    pub(crate) fn note(&self, replica: String, unreadable: ApplyError, over: CancellationToken) {
        let itself = self.clone();
        self.context.spawn(format!("readability of {replica}"), async move {
            itself.report(replica, &unreadable, &over).await;
            Ok::<(), IngesterError>(())
        });
    }

    async fn report(&self, replica: String, unreadable: &ApplyError, over: &CancellationToken) {
        error!(replica, error = %unreadable, "replica stopped; other replicas continue");
        let labels = StoppedReplica {
            replica: replica.clone(),
            reason: unreadable.0.chars().take(REASON_CHARS_MAX).collect(),
        };
        self.reasons.get_or_create(&labels).set(1);
        let gate = self.context.gate(replica);
        gate.close(unreadable.to_string());
        self.count.inc();
        over.cancelled().await;
        self.count.dec();
        self.reasons.remove(&labels);
        gate.open();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_process_is_not_ready_and_lives_on() {
        let unreadable = UnreadableReplicas {
            context: ServiceContext::new("test"),
            count: Gauge::default(),
            reasons: Family::default(),
        };
        let over = CancellationToken::new();
        let reason = ApplyError("start norn 9.0.0 or newer".to_owned());
        unreadable.note("shard 3".to_owned(), reason, over.clone());
        while unreadable.count.get() == 0 {
            tokio::task::yield_now().await;
        }
        let expected = "shard 3: start norn 9.0.0 or newer".to_owned();
        assert_eq!(unreadable.context.ready(), Err(vec![expected]));
        assert_eq!(unreadable.context.healthy(), Ok(()));
        let labels =
            StoppedReplica { replica: "shard 3".to_owned(), reason: "start norn 9.0.0 or newer".to_owned() };
        assert_eq!(unreadable.reasons.get_or_create(&labels).get(), 1);
        over.cancel();
        while !unreadable.context.running().is_empty() {
            tokio::task::yield_now().await;
        }
        assert_eq!((unreadable.context.ready(), unreadable.count.get()), (Ok(()), 0));
    }
}
