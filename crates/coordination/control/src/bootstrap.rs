//! Proposals of the leader itself, above all those that restore a lost cluster. Each may be repeated, also by the next leader.

use cluster::command::FirstIngester;
use cluster::{ClusterLevel, ControlCommand, ControlResponse, ControlState, FormatError, StateError};
use consensus::ConsensusError;
use session::AlertStates;
use tracing::{error, info};

use crate::ControlPlane;
use crate::entry::{ControlEntry, PART_BYTES, RestorePart};

/// Why a proposal of this replica failed.
#[derive(Debug, thiserror::Error)]
pub enum ProposalError {
    /// It was not committed, or its outcome is unknown.
    #[error(transparent)]
    Log(#[from] ConsensusError),
    /// It was committed and changed nothing.
    #[error(transparent)]
    Refused(StateError),
    /// The response cannot be read.
    #[error(transparent)]
    Response(#[from] FormatError),
    /// The state has this many bytes, which no member would accept.
    #[error("the control state has {0} bytes, more than {max}", max = ControlState::BYTES_MAX)]
    TooLarge(usize),
}

impl ControlPlane {
    /// Commits a command, without the checks of rights and level that apply to members.
    ///
    /// # Errors
    /// If this replica does not lead, or the state refuses the command.
    pub async fn propose(&self, command: &ControlCommand) -> Result<ControlResponse, ProposalError> {
        self.commit(command.encode()).await
    }

    /// Restores the alert states of a lost cluster, before [`ControlPlane::restore`].
    ///
    /// # Errors
    /// If an entry is not committed.
    pub async fn restore_alerts(&self, states: AlertStates) -> Result<(), ProposalError> {
        // The empty command clears what an interrupted attempt left.
        for command in std::iter::once(Vec::new()).chain(states.commands()) {
            match self.commit(ControlEntry::RestoredAlerts(&command).encode()).await {
                Err(ProposalError::Refused(error)) => {
                    error!(%error, "alert state only partly restored")
                }
                committed => drop(committed?),
            }
        }
        Ok(())
    }

    /// Bootstraps the cluster on the last state of a lost one. A level below [`ClusterLevel::MINIMUM`] becomes
    /// [`ClusterLevel::LAST_RELEASE`].
    ///
    /// # Errors
    /// If an entry is not committed, or the cluster is bootstrapped already.
    pub async fn restore(
        &self,
        mut state: Box<ControlState>,
        uuid: &str,
        ingesters: &[FirstIngester],
    ) -> Result<(), ProposalError> {
        if state.check_level().is_err() {
            info!(from = %state.level, to = %ClusterLevel::LAST_RELEASE, "raising the level of the restored cluster");
            state.level = ClusterLevel::LAST_RELEASE;
        }
        let command = ControlCommand::Restore { state, uuid: uuid.to_owned(), ingesters: ingesters.to_vec() };
        let command = service::blocking(move || command.encode()).await.expect("encoding does not panic");
        if command.len() as u64 > ControlState::BYTES_MAX {
            return Err(ProposalError::TooLarge(command.len()));
        }
        for part in RestorePart::split(&command, PART_BYTES) {
            self.commit(ControlEntry::RestorePart(part).encode()).await?;
        }
        Ok(())
    }

    async fn commit(&self, entry: Vec<u8>) -> Result<ControlResponse, ProposalError> {
        match ControlResponse::decode(&self.group.propose(entry.into()).await?.response)? {
            ControlResponse::Refused(error) => Err(ProposalError::Refused(error)),
            response => Ok(response),
        }
    }
}
