//! Retires the groups in the alert state that no ruler has any more, as after a restart with other rule files.
//!
//! A built-in Alertmanager resolves their alerts after an hour, but prolongs all stored alerts at each outage, so they would page again.
//! A group is *abandoned* if this ruler does not know it, nobody has its lease, and it has had no command for [`ABANDONED_AFTER_MS`].

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use alerts::{AlertCommand, GroupAlertState, GroupRight};
use model::TimestampMs;
use service::chain;
use session::{KnownSession, SessionError};
use tracing::{info, warn};

use super::GroupWorkers;
use crate::alerting::drop_group;
use crate::assignment::live_rulers;

/// As long as possible, since rules may only be slow to load. Two checks fit in before the built-in Alertmanager resolves the alerts.
const ABANDONED_AFTER_MS: i64 = proto::timers::UNRENEWED_ALERT_MS - 2 * CHECK_INTERVAL.as_millis() as i64;
const CHECK_INTERVAL: Duration = Duration::from_secs(300);

/// Runs until it is dropped.
pub(crate) async fn retire_abandoned_groups(groups: &GroupWorkers) -> Infallible {
    let session = &groups.ports.session.known().await;
    // The rules and rulers at the last check that found no unknown group. The alert state may be large, so it is read
    // again only after they have changed.
    let mut checked = None;
    loop {
        let membership = session.membership();
        tokio::time::sleep(CHECK_INTERVAL).await;
        // After an outage, other rulers need time to take their groups.
        if membership.is_none() || session.membership() != membership {
            continue;
        }
        let configured = groups.ports.configured.get();
        let rulers = live_rulers(&session.state());
        if checked.as_ref().is_some_and(|(known, live)| Arc::ptr_eq(known, &configured) && *live == rulers) {
            continue;
        }
        checked = Box::pin(check_groups(groups, session)).await.then_some((configured, rulers));
    }
}

/// Retires what is abandoned. Returns whether this ruler knew all groups of the alert state.
async fn check_groups(groups: &GroupWorkers, session: &KnownSession) -> bool {
    let former = &groups.ports.former_rules;
    let Some(state) = groups.ports.alert_state.read(session).await else { return false };
    let unknown: Vec<_> = state.groups().filter(|(lease, _)| !former.is_configured(lease)).collect();
    for (lease, _) in unknown.iter().filter(|(_, group)| is_untouched(group)) {
        if let Err(error) =
            former.change_if_free(lease, session, |right| Box::pin(retire(groups, session, right))).await
        {
            warn!(lease, error = chain(&error), "cannot retire an abandoned rule group; retrying later");
        }
    }
    unknown.is_empty()
}

async fn retire(
    groups: &GroupWorkers,
    session: &KnownSession,
    right: GroupRight,
) -> Result<(), SessionError> {
    // The present time would prolong its alerts.
    session.change_alerts(&AlertCommand::Take { right: right.clone(), at_ms: TimestampMs::ZERO }).await?;
    let state = session.read_alerts(&right.group, &groups.ports.alert_state.latest()).await?;
    if !is_untouched(&state) {
        return Ok(());
    }
    info!(lease = right.group, "retiring a rule group that no ruler has any more");
    drop_group(session, &groups.alert_settings(), right, &state).await
}

fn is_untouched(group: &GroupAlertState) -> bool {
    TimestampMs::now().ms_since(group.touched_ms()) >= ABANDONED_AFTER_MS
}
