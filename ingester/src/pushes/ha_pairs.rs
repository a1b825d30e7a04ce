//! Which replica of an HA pair is accepted. The control state records it, and is consulted only when that may change.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::HaPair;
use cluster::{ClusterLevel, ControlCommand, ControlResponse, ElectedReplica};
use consensus::RaftGroup;
use model::{ErrorKind, TimestampMs};
use parking_lot::Mutex;
use session::{ClusterSession, SessionError};
use storage::StorageError;
use tracing::warn;

use super::now_ms;
use super::standbys::Standbys;

/// Implements the interface by which the push intake elects replicas.
pub(super) struct HaPairsPort {
    control: RaftGroup,
    session: Arc<ClusterSession>,
    /// Held during an election request, since a sender has many requests in flight.
    asking: tokio::sync::Mutex<()>,
    /// The latest election results, which the local control state may not have yet. Those of silent pairs are dropped.
    answers: Mutex<BTreeMap<String, ElectedReplica>>,
    standbys: Mutex<Standbys>,
}

impl HaPairsPort {
    pub(super) fn new(control: RaftGroup, session: Arc<ClusterSession>) -> Self {
        Self {
            control,
            session,
            asking: tokio::sync::Mutex::default(),
            answers: Mutex::default(),
            standbys: Mutex::default(),
        }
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

    /// Returns the elected replica, after an election if one is due.
    async fn elect(&self, pair: &str, replica: &str, at_ms: TimestampMs) -> Result<String, StorageError> {
        if let Some(elected) = self.standing(pair, replica, at_ms) {
            return Ok(elected);
        }
        // A refused command would still be an entry in the log, for each request of each surplus pair.
        let room = self.session.state().check_room_for_pair(pair, at_ms);
        room.map_err(|fault| StorageError::new(ErrorKind::Invalid, fault.to_string()))?;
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
                    let mut answers = self.answers.lock();
                    answers.retain(|_, answer| !answer.is_silent(at_ms));
                    answers.insert(pair.to_owned(), heard);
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

#[async_trait::async_trait]
impl api::HaPairs for HaPairsPort {
    async fn hear(&self, pair: HaPair<'_>, replica: &str) -> Result<String, StorageError> {
        // Ingesters that named a pair differently could elect different replicas, and each drop what the other expects.
        let has_full_names = self.session.state().level >= ClusterLevel::HA_PAIR_NAMES;
        let pair = if has_full_names { pair.to_string() } else { pair.cluster.to_owned() };
        let at_ms = now_ms(&self.control).await?;
        let elected = self.elect(&pair, replica, at_ms).await?;
        if elected != replica
            && let Some(other) = self.standbys.lock().note(&pair, replica, &elected, at_ms)
        {
            warn!(
                pair,
                elected,
                standbys = ?[other.as_str(), replica],
                "HA pair has more than two replicas; if their targets differ, samples are lost: \
                 give each pair its own external label `prometheus`"
            );
        }
        Ok(elected)
    }
}
