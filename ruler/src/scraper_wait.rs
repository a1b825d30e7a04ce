//! Delays rules after a stop or a lost majority, until the scrapers have stored the last scrape of each target.
//!
//! Scrapers hold their samples through an outage, and after a stop each target needs a new scrape. A rule that ran before those are stored would
//! record wrong values, page falsely, and drop its pending alerts.
//!
//! 1. When this ruler starts, and whenever its membership has lapsed, it polls all scrapers until none is behind, for
//!    at most [`SCRAPER_WAIT_MAX`].
//! 2. A group that the ruler takes meanwhile waits, unless the group is new or was handed over without a break. The
//!    group's alerts are resent as in any gap.
//! 3. If a target was behind, the group continues with its first scheduled evaluation after the wait. The earlier
//!    evaluations count as missed.
//!
//! Nothing waits for senders of pushes, since nobody knows whether they will send. `backlog` covers a shard that alone has lost its majority.

mod backlog;

use std::convert::Infallible;
use std::time::Duration;

use alerts::{ProgressKind, RecordingProgress};
use cluster::{ClusterMember, ControlState, MemberRole};
use futures::future::join_all;
use model::{Epoch, NodeId, TimestampMs};
use proto::scrape::scrape_progress_client::ScrapeProgressClient;
use proto::scrape::{ProgressRequest, ProgressResponse};
use proto::timers::SCRAPER_WAIT_MAX;
use session::KnownSession;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

pub(crate) use self::backlog::ScraperBacklog;
use crate::definitions::load::LoadedGroup;
use crate::schedule::GroupSchedule;
use crate::status::SharedStatus;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The wait of this ruler; clones share it.
#[derive(Clone, Default)]
pub(crate) struct ScraperWait {
    /// `None` during a wait. Afterwards, the last time at which a target may have been behind.
    behind_until_ms: watch::Sender<Option<TimestampMs>>,
}

/// The wait of one group under one lease.
pub(crate) struct GroupWait {
    /// `None` once the group may be evaluated.
    pub(crate) pending: Option<ScraperWait>,
    pub(crate) session: KnownSession,
    pub(crate) schedule: GroupSchedule,
    pub(crate) status: SharedStatus,
}

/// What one round of questions has found.
#[derive(Default)]
struct ScraperAnswers {
    /// Why rules wait, for the log. Empty if they need not.
    reasons: Vec<String>,
    has_behind_targets: bool,
    /// For how long the oldest scrape has waited to be stored.
    backlog_ms: u64,
}

/// The live scrapers, and the version of the control state since which this set is unchanged. A scraper that follows an
/// earlier version may not know all its targets yet.
#[derive(Default)]
struct KnownScrapers {
    memberships: Vec<(NodeId, Epoch)>,
    since_version: u64,
}

impl ScraperWait {
    /// Runs until it is dropped.
    pub(crate) async fn run(&self, session: &KnownSession) -> Infallible {
        session.wait_joined().await;
        loop {
            self.behind_until_ms.send_replace(Some(wait_for_scrapers(session).await));
            if let Some(membership) = session.membership() {
                session.wait_lapsed(membership).await;
            }
            self.behind_until_ms.send_replace(None);
        }
    }
}

impl GroupWait {
    /// Waits until the group may be evaluated. Returns the first scheduled time, from `next_ms` on, whose input is
    /// stored. Only the first call waits.
    pub(crate) async fn postpone(&mut self, next_ms: TimestampMs) -> TimestampMs {
        let Some(wait) = self.pending.take().filter(|_| has_scrapers(&self.session.state())) else {
            return next_ms;
        };
        let began = Instant::now();
        self.status.note_scraper_wait(SCRAPER_WAIT_MAX);
        let mut ends = wait.behind_until_ms.subscribe();
        let behind_until_ms = *ends.wait_for(Option::is_some).await.expect("the wait holds the sender");
        self.status.note_scraper_wait(began.elapsed());
        behind_until_ms.map_or(next_ms, |until_ms| next_ms.max(self.schedule.next_after(until_ms)))
    }
}

/// Returns whether a group that was just taken, and is next due at `next_ms`, need not wait.
pub(crate) fn is_exempt_from_wait(
    group: &LoadedGroup,
    former: Option<RecordingProgress>,
    schedule: GroupSchedule,
    next_ms: TimestampMs,
) -> bool {
    match former {
        Some(former) => continues_without_break(former, schedule, next_ms),
        // Only groups with recording rules always commit their progress. So missing progress proves that a group is
        // new only if it has such rules.
        None => group.recording_rules().next().is_some(),
    }
}

fn continues_without_break(former: RecordingProgress, schedule: GroupSchedule, next_ms: TimestampMs) -> bool {
    former.kind == ProgressKind::HandedOver
        && schedule.next_after(former.complete_ms) == next_ms
        && TimestampMs::now() < next_ms + schedule.interval_ms()
}

/// Returns whether the cluster has scrapers that can be asked. Those that have left count until the cluster forgets them, since the processes
/// start in any order after a stop.
fn has_scrapers(state: &ControlState) -> bool {
    list_scrapers(state).next().is_some()
}

fn list_scrapers(state: &ControlState) -> impl Iterator<Item = &ClusterMember> {
    state
        .members
        .values()
        .filter(|member| member.role == MemberRole::Scraper && !member.grpc_address.is_empty())
}

/// Returns the last time at which a target may have been behind; zero if none was.
async fn wait_for_scrapers(session: &KnownSession) -> TimestampMs {
    let mut scrapers = KnownScrapers::default();
    let mut waited = Duration::ZERO;
    let mut was_behind = false;
    loop {
        if session.membership().is_none() {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        }
        let began = Instant::now();
        let ScraperAnswers { reasons, has_behind_targets, .. } = scrapers.ask_all(session).await;
        if has_behind_targets && !was_behind {
            info!(reasons = reasons.join("; "), "rules wait until the scrapers have stored their scrapes");
            was_behind = true;
        }
        if reasons.is_empty() {
            if !was_behind {
                return TimestampMs::ZERO;
            }
            info!(waited_seconds = waited.as_secs(), "the scrapers have caught up; rules go on");
            return TimestampMs::now();
        }
        if waited >= SCRAPER_WAIT_MAX {
            warn!(
                reasons = reasons.join("; "),
                "the scrapers have not caught up in two minutes; rules go on, and may lack samples"
            );
            return TimestampMs::now();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        waited += began.elapsed();
    }
}

impl KnownScrapers {
    async fn ask_all(&mut self, session: &KnownSession) -> ScraperAnswers {
        let state = session.state();
        let mut answers = ScraperAnswers::default();
        if !has_scrapers(&state) {
            return answers;
        }
        let live: Vec<&ClusterMember> = list_scrapers(&state).filter(|scraper| scraper.live).collect();
        let memberships: Vec<_> = live.iter().map(|scraper| (scraper.node, scraper.epoch)).collect();
        if memberships != self.memberships {
            *self = Self { memberships, since_version: state.version };
        }
        if live.is_empty() {
            answers.reasons.push("no scraper is running".to_owned());
        }
        let calls: Vec<_> = live.iter().map(|scraper| ask(session, scraper)).collect();
        for (scraper, response) in live.iter().zip(join_all(calls).await) {
            let reason = match response {
                None => "does not answer".to_owned(),
                Some(progress) if progress.behind_targets > 0 => {
                    answers.has_behind_targets = true;
                    answers.backlog_ms = answers.backlog_ms.max(progress.backlog_ms);
                    format!("is behind with {} targets", progress.behind_targets)
                }
                Some(progress) if progress.is_starting || progress.state_version < self.since_version => {
                    "does not know all its targets yet".to_owned()
                }
                Some(_) => continue,
            };
            answers.reasons.push(format!("{} {reason}", scraper.name));
        }
        answers
    }
}

async fn ask(session: &KnownSession, scraper: &ClusterMember) -> Option<ProgressResponse> {
    let mut client = ScrapeProgressClient::new(session.connector().channel(&scraper.grpc_address).ok()?);
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, client.get(ProgressRequest {})).await;
    Some(response.ok()?.ok()?.into_inner())
}
