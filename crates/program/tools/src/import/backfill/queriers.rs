//! Calls the cluster's queriers in turn, and waits out their outages.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster::{ControlState, MemberRole};
use model::ErrorKind;
use parking_lot::Mutex;
use proto::backfill::backfill_client::BackfillClient;
use proto::backfill::{EvaluateRequest, EvaluateResponse, ReplaceRequest, ReplaceResponse};
use proto::error::{kind_of_status, row_of};
use tonic::{Response, Status};

use crate::contact::ClusterContact;

/// How long a call may take. A querier ends a query by its own timeout, so this is only for one that hangs.
const CALL_TIMEOUT: Duration = Duration::from_secs(600);
/// How often a query is sent while the cluster is unavailable, and the pause in between: together they outlast a restart.
const ATTEMPTS_MAX: u32 = 60;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(1);

/// Why a call has no result.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct CallError {
    pub(super) kind: ErrorKind,
    pub(super) message: String,
}

impl CallError {
    pub(super) fn new(kind: ErrorKind, message: impl ToString) -> Self {
        Self { kind, message: message.to_string() }
    }
}

/// The queriers of the cluster.
pub(super) struct BackfillQueriers {
    contact: ClusterContact,
    addresses: Mutex<Vec<String>>,
    calls: AtomicUsize,
}

impl BackfillQueriers {
    /// `state` must have come through `contact`, which so has learnt the way to a standalone's querier.
    pub(super) fn new(contact: ClusterContact, state: &ControlState) -> Self {
        Self { contact, addresses: Mutex::new(list_addresses(state)), calls: AtomicUsize::new(0) }
    }

    /// Evaluates a query. One that ran out of time is not sent again, since the caller can ask for less.
    pub(super) async fn evaluate(&self, request: &EvaluateRequest) -> Result<EvaluateResponse, CallError> {
        for attempt in 1..ATTEMPTS_MAX {
            match self.evaluate_once(request).await {
                Err(error) if row_of(error.kind).retry && error.kind != ErrorKind::Timeout => {
                    if attempt == 1 {
                        eprintln!("warning: a query failed: {error}; retrying");
                    }
                }
                response => return response,
            }
            tokio::time::sleep(ATTEMPT_PAUSE).await;
            if let Some(state) = self.contact.state_if_running().await {
                *self.addresses.lock() = list_addresses(&state);
            }
        }
        self.evaluate_once(request).await
    }

    /// Deletes samples. It is never sent again, since that would be a second delete.
    pub(super) async fn replace(&self, request: ReplaceRequest) -> Result<ReplaceResponse, CallError> {
        await_response(self.next_client()?.replace(request)).await
    }

    async fn evaluate_once(&self, request: &EvaluateRequest) -> Result<EvaluateResponse, CallError> {
        await_response(self.next_client()?.evaluate(request.clone())).await
    }

    fn next_client(&self) -> Result<BackfillClient<proto::connect::Channel>, CallError> {
        let addresses = self.addresses.lock();
        let turn = self.calls.fetch_add(1, Ordering::Relaxed).checked_rem(addresses.len());
        let turn = turn.ok_or_else(|| CallError::new(ErrorKind::Unavailable, "no querier is live"))?;
        let channel = self.contact.connector.channel(&addresses[turn]);
        let channel = channel.map_err(|error| CallError::new(ErrorKind::Unavailable, error))?;
        // The querier limits a response: one of a single step by its memory, and others by their size.
        Ok(BackfillClient::new(channel).max_decoding_message_size(usize::MAX))
    }
}

fn list_addresses(state: &ControlState) -> Vec<String> {
    state.live(MemberRole::Querier).map(|member| member.grpc_address.clone()).collect()
}

async fn await_response<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, CallError> {
    match tokio::time::timeout(CALL_TIMEOUT, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(CallError::new(kind_of_status(&status), status.message())),
        Err(_) => Err(CallError::new(ErrorKind::Timeout, "the querier did not answer in time")),
    }
}
