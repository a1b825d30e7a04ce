//! Which replica of an HA pair is accepted. The control state records it, and is consulted only when that may change.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::{ControlCommand, ControlResponse, ElectedReplica};
use consensus::RaftGroup;
use model::{ErrorKind, TimestampMs};
use parking_lot::Mutex;
use session::{ClusterSession, SessionError};
use storage::StorageError;

use super::now_ms;

/// Implements the interface by which the push intake elects replicas.
pub(super) struct HaPairsPort {
    control: RaftGroup,
    session: Arc<ClusterSession>,
    /// Held during an election request, since a sender has many requests in flight.
    asking: tokio::sync::Mutex<()>,
    /// The latest election results, which the local control state may not have yet. Bounded by the number of pairs.
    answers: Mutex<BTreeMap<String, ElectedReplica>>,
}

impl HaPairsPort {
    pub(super) fn new(control: RaftGroup, session: Arc<ClusterSession>) -> Self {
        Self { control, session, asking: tokio::sync::Mutex::default(), answers: Mutex::default() }
    }

    /// Returns the elected replica of a pair, if known.
    fn known(&self, pair: &str) -> Option<ElectedReplica> {
        let agreed = self.session.state().ha_pairs.get(pair).cloned();
        let answered = self.answers.lock().get(pair).cloned();
        [agreed, answered].into_iter().flatten().max_by_key(|elected| elected.heard_ms)
    }

    /// Returns the elected replica, if samples from `replica` would change nothing now.
    fn standing(&self, pair: &str, replica: &str, now_ms: TimestampMs) -> Option<String> {
        self.known(pair).filter(|elected| elected.stands(replica, now_ms)).map(|elected| elected.replica)
    }
}

#[async_trait::async_trait]
impl api::HaPairs for HaPairsPort {
    async fn hear(&self, pair: &str, replica: &str) -> Result<String, StorageError> {
        let at_ms = now_ms(&self.control).await?;
        if let Some(elected) = self.standing(pair, replica, at_ms) {
            return Ok(elected);
        }
        let _turn = self.asking.lock().await;
        if let Some(elected) = self.standing(pair, replica, at_ms) {
            return Ok(elected);
        }
        let command =
            ControlCommand::HearReplica { pair: pair.to_owned(), replica: replica.to_owned(), at_ms };
        match self.session.propose(&command).await {
            Ok(ControlResponse::Elected { replica: elected }) => {
                if elected == replica {
                    let heard = ElectedReplica { replica: elected.clone(), heard_ms: at_ms };
                    self.answers.lock().insert(pair.to_owned(), heard);
                }
                Ok(elected)
            }
            Ok(other) => {
                let message = format!("a replica of an HA pair was answered with {other:?}");
                Err(StorageError::new(ErrorKind::Internal, message))
            }
            // Sending again would not help.
            Err(SessionError::Refused(fault)) => {
                Err(StorageError::new(ErrorKind::Invalid, fault.to_string()))
            }
            // While no election is possible, the elected replica is still accepted.
            Err(error) => match self.known(pair).filter(|elected| elected.replica == replica) {
                Some(elected) => Ok(elected.replica),
                None => Err(error.into()),
            },
        }
    }
}
