//! Keeps a process from being ready until its role is a member of a cluster in which it can work, and says why it is not.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use service::ReadyGate;
use session::ClusterSession;
use tokio_util::sync::CancellationToken;
use tracing::error;

use crate::settings::ProcessMode;

/// Opens the gate once the session has joined and knows the control state, unless `shutdown` comes first.
pub(super) async fn open_when_joined(
    gate: ReadyGate,
    session: Arc<ClusterSession>,
    mode: ProcessMode,
    shutdown: CancellationToken,
) -> Result<(), Infallible> {
    // A standalone raises the level of an old directory by itself, so there is no step to name.
    let has_other_members = matches!(mode, ProcessMode::Role(_));
    let mut refusals = session.watch_old_cluster();
    let mut joined = pin!(session.wait_joined());
    loop {
        tokio::select! {
            _ = &mut joined => break,
            () = shutdown.cancelled() => return Ok(()),
            Ok(()) = refusals.changed(), if has_other_members => {}
        }
        if let Some(refusal) = refusals.borrow_and_update().as_ref() {
            error!(error = %refusal, "this process does no work until the cluster is upgraded");
            gate.close(refusal.to_string());
        }
    }
    gate.open();
    Ok(())
}
