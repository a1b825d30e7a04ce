//! Reports the changeable settings of this ingester's file to the control group, which changes them once the ingesters agree.

use std::sync::Arc;
use std::time::Duration;

use cluster::{ControlCommand, WantedSettings};
use session::ClusterSession;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::debug;

/// The pause after a report, so that its effect is seen before the next one, or before it is retried.
const REPORT_PAUSE: Duration = Duration::from_millis(200);

/// Reports until shutdown. `wanted` is `None` while this node has no file.
pub(crate) async fn report(
    session: Arc<ClusterSession>,
    mut wanted: watch::Receiver<Option<WantedSettings>>,
    shutdown: CancellationToken,
) -> Result<(), crate::IngesterError> {
    let mut states = session.watch();
    let mut joins = session.watch_joins();
    let follow = async {
        loop {
            let state = states.borrow_and_update().clone();
            let own = wanted.borrow_and_update().clone();
            let node = session.config().claimed;
            let due = own.filter(|own| node.is_some_and(|node| state.awaits_settings_of(node, own)));
            let Some(own) = due else {
                tokio::select! {
                    Ok(()) = states.changed() => continue,
                    Ok(()) = wanted.changed() => continue,
                    else => return,
                }
            };
            if let Some(member) = session.membership() {
                let command =
                    ControlCommand::WantSettings { node: member.node, epoch: member.epoch, wanted: own };
                if let Err(error) = session.propose(&command).await {
                    debug!(%error, "cannot report settings; retrying");
                }
            }
            tokio::select! {
                () = tokio::time::sleep(REPORT_PAUSE) => {}
                Ok(()) = joins.changed() => {}
            }
        }
    };
    shutdown.run_until_cancelled(follow).await;
    Ok(())
}
