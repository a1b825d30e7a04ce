//! Follows the stream of control commands and maintains a copy of the control state.
//!
//! Each member has its own order of the ingesters, so that members spread over them. It leaves its source when the stream breaks,
//! when the source says that it is stale, and when it withholds a version that the control leader has named in a heartbeat.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::{ControlCommand, ControlState, MemberRole};
use proto::timers::{CONTROL_KEEPALIVE, CONTROL_SILENCE_MAX};
use tonic::Status;
use tracing::{debug, error, info, warn};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{ClusterSession, SessionError, StateStream, StateStreamError, StateUpdate};

/// Pause before the next ingester is asked for the stream.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How long an ingester may take to accept the stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a source may lag behind the leader. A member that leaves one that was only slow loses nothing.
const LAG_MAX: Duration = Duration::from_secs(2);
/// How long a new source has to catch up. While it prepares a snapshot, its first event is a keepalive.
const NEW_SOURCE_GRACE: Duration = CONTROL_KEEPALIVE.saturating_add(Duration::from_secs(1));

/// Follows one ingester after the other, until an event needs a higher level than this binary reads; the copy then keeps its last
/// state. Cancel-safe: events are applied completely or not at all.
pub(crate) async fn follow(session: &ClusterSession) -> SessionError {
    let mut source: Option<String> = None;
    let mut needs_snapshot = false;
    loop {
        let candidates = session.client.candidates(&session.copy());
        source = next_source(&session.config().name, candidates, source.as_deref());
        if let Some(address) = &source {
            let Err(end) = follow_one(session, address, &mut needs_snapshot).await;
            let reason = end.to_string();
            match end {
                StateStreamError::Unreadable(_) => return SessionError::Unreadable(reason),
                StateStreamError::Incomplete(_) => {
                    error!(address, error = reason, "cannot get the control state; trying the next ingester")
                }
                StateStreamError::Broken(_) => debug!(address, error = reason, "control stream failed"),
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Returns the candidate that follows `last` in a member's order; after the last one comes the first.
fn next_source(member: &str, candidates: Vec<String>, last: Option<&str>) -> Option<String> {
    let seed = xxh3_64(member.as_bytes());
    let position = |address: &str| xxh3_64_with_seed(address.as_bytes(), seed);
    let start = last.map_or(0, |last| position(last).wrapping_add(1));
    candidates.into_iter().min_by_key(|address| position(address).wrapping_sub(start))
}

async fn follow_one(
    session: &ClusterSession,
    address: &str,
    needs_snapshot: &mut bool,
) -> Result<Infallible, StateStreamError> {
    let after_version = if *needs_snapshot { 0 } else { session.copy().version };
    let opened = tokio::time::timeout(OPEN_TIMEOUT, open(session, address, after_version)).await;
    let mut stream = opened.map_err(|_| broken("no answer in time"))??;
    let grace_end = Instant::now() + NEW_SOURCE_GRACE;
    loop {
        // A snapshot that has begun is waited for, however long it takes.
        tokio::select! {
            biased;
            () = stream.wait_begun() => {}
            () = session.freshness.behind_until(|since| grace_end.max(since + LAG_MAX)) => {
                return Err(leave_stale(session, address));
            }
        }
        let update = stream.receive().await?;
        if matches!(update, StateUpdate::Stale) {
            if session.copy().version == 0 {
                return Err(broken("the ingester has no control state"));
            }
            // Without the control group's majority, all ingesters are stale.
            if session.reaches_leader() {
                return Err(leave_stale(session, address));
            }
        }
        let outcome = absorb(update, session);
        *needs_snapshot = outcome.is_err();
        outcome?;
        session.freshness.note_copy(session.copy().version);
        if session.source.borrow().as_deref() != Some(address) {
            info!(address, role = %session.config().role, "following the control state");
            session.source.send_replace(Some(address.to_owned()));
        }
    }
}

async fn open(
    session: &ClusterSession,
    address: &str,
    after_version: u64,
) -> Result<StateStream, StateStreamError> {
    let channel = session.connector().channel(address).map_err(broken)?;
    // Scrapers are many, and read no blocks.
    match session.config().role {
        MemberRole::Scraper => StateStream::from_summaries(channel, CONTROL_SILENCE_MAX).await,
        _ => StateStream::open(channel, after_version, CONTROL_SILENCE_MAX).await,
    }
}

fn leave_stale(session: &ClusterSession, address: &str) -> StateStreamError {
    warn!(address, "this ingester's control state is behind; following another one");
    session.metrics().stale_sources.inc();
    broken("the ingester is behind")
}

fn broken(reason: impl ToString) -> StateStreamError {
    StateStreamError::Broken(Status::unavailable(reason.to_string()))
}

fn absorb(update: StateUpdate, session: &ClusterSession) -> Result<(), StateStreamError> {
    let level = session.config().software.level;
    let version = session.copy().version;
    let next = match update {
        StateUpdate::Keepalive | StateUpdate::Stale => return Ok(()),
        StateUpdate::Snapshot(snapshot) => {
            level.check_reads(snapshot.level, "", "the cluster")?;
            if snapshot.version < version {
                let reason = format!("the ingester is behind: version {} after {version}", snapshot.version);
                return Err(broken(reason));
            }
            // A known state stays known. No command takes the settings away, so only a snapshot could.
            if snapshot.settings.is_none() && session.copy().settings.is_some() {
                return Err(broken("the ingester has no control state"));
            }
            *snapshot
        }
        StateUpdate::Version(after) => {
            let mut next = ControlState::clone(&session.copy());
            next.version = after;
            next
        }
        StateUpdate::Command(after, _) if after <= version => return Ok(()),
        StateUpdate::Command(after, bytes) => {
            let command = ControlCommand::decode_at(&bytes, level)?;
            if after == version + 1 {
                // In place unless somebody holds the state: with thousands of leases, a copy costs far more than a command.
                session.change_state(|state| drop(Arc::make_mut(state).apply(command)));
                return Ok(());
            }
            // Only a recovery skips versions. After a gap the last state stays, since an old one is true and an empty one is not.
            let mut next = ControlState::clone(&session.copy());
            next.apply(command);
            if next.version != after {
                warn!(
                    expected = next.version,
                    got = after,
                    "control stream has a gap; starting from a snapshot"
                );
                return Err(broken("gap in the stream"));
            }
            next
        }
    };
    session.change_state(|state| *state = Arc::new(next));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use cluster::ClusterSettings;

    use super::*;
    use crate::membership::tests::create_session;

    #[test]
    fn a_known_state_outlasts_a_gap_in_its_stream() {
        let session = create_session();
        session.change_state(|state| *state = Arc::new(ControlState::newest()));
        let command =
            ControlCommand::Establish { settings: ClusterSettings::default(), ingesters: Vec::new() };
        for (version, is_applied, known) in
            [(2, false, None), (1, true, Some(1)), (3, false, Some(1)), (2, true, Some(2))]
        {
            let outcome = absorb(StateUpdate::Command(version, command.encode().into()), &session);
            assert_eq!(outcome.is_ok(), is_applied, "{version}");
            assert_eq!(session.known_state().ok().map(|state| state.version), known, "{version}");
        }
    }

    #[test]
    fn a_known_state_is_not_replaced_by_one_without_a_cluster() {
        let session = create_session();
        for (version, has_settings, is_applied) in [(1, false, true), (2, true, true), (3, false, false)] {
            let mut snapshot = ControlState::newest();
            snapshot.version = version;
            snapshot.settings = has_settings.then(Arc::default);
            let outcome = absorb(StateUpdate::Snapshot(Box::new(snapshot)), &session);
            assert_eq!(outcome.is_ok(), is_applied, "{version}");
        }
        assert_eq!(session.known_state().ok().map(|state| state.version), Some(2));
    }

    #[test]
    fn members_spread_over_the_ingesters_and_each_tries_all_in_turn() {
        let candidates = || ["a:1", "b:1", "c:1"].map(str::to_owned).to_vec();
        let mut followers: BTreeMap<String, usize> = BTreeMap::new();
        for number in 0..300 {
            let member = format!("scraper-{number}");
            let first = next_source(&member, candidates(), None).unwrap();
            let second = next_source(&member, candidates(), Some(&first)).unwrap();
            let third = next_source(&member, candidates(), Some(&second)).unwrap();
            assert!(first != second && second != third && third != first);
            assert_eq!(next_source(&member, candidates(), Some(&third)).unwrap(), first);
            *followers.entry(first).or_default() += 1;
        }
        assert!(followers.values().all(|count| (70..130).contains(count)), "{followers:?}");
    }
}
