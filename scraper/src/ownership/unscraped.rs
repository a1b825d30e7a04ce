//! Raises an alarm for targets that this scraper knows and that no scraper scrapes.
//!
//! That happens when a target's owner has another list: its discovery has stopped, or it has other files. Nothing else would tell, since such a
//! target has no `up`. So each scraper asks the others for the placements of their targets. The answers decide no ownership.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use alerts::Alarm;
use cluster::{ClusterMember, MemberRole};
use futures::future::join_all;
use model::NodeId;
use proto::connect::{AddressError, MESSAGE_BYTES_MAX};
use proto::scrape::PlacementsRequest;
use proto::scrape::scrape_client::ScrapeClient;
use session::{KnownSession, LossLog};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;

use crate::ownership::TargetOwnership;
use crate::role::ScraperShared;
use crate::status::StatusBoard;
use crate::target::ScrapeTarget;
use crate::target_list::TargetList;

/// How often the other scrapers are asked within the delay of the alarm.
const CHECKS_PER_DELAY: u32 = 6;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const LOG_INTERVAL: Duration = Duration::from_secs(600);

/// Compares the known targets with the scraped ones.
pub(crate) struct UnscrapedCheck {
    shared: Arc<ScraperShared>,
    board: Arc<StatusBoard>,
    /// See [`crate::ScraperConfig::unscraped_alarm_delay`].
    delay: Duration,
    /// Since when each placement has had no scraper.
    since: HashMap<u64, Instant>,
    log: LossLog,
}

impl UnscrapedCheck {
    pub(crate) fn new(shared: Arc<ScraperShared>, board: Arc<StatusBoard>, delay: Duration) -> Self {
        Self { shared, board, delay, since: HashMap::new(), log: LossLog::default() }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(mut self, targets: watch::Receiver<Arc<TargetList>>) {
        let mut alarm = self.shared.session.alarm_check(Alarm::TargetsNotScraped, Duration::ZERO);
        loop {
            tokio::time::sleep(self.delay / CHECKS_PER_DELAY).await;
            let list = targets.borrow().clone();
            let unscraped = self.find_unscraped(&list).await;
            let overdue = self.keep_overdue(&list, unscraped);
            self.shared.metrics.unscraped.set(overdue.len() as i64);
            match overdue.first() {
                // Another scraper may have missed these targets for longer.
                None if !self.since.is_empty() => alarm.report_undecided(),
                first => alarm.report(first.map(|first| describe(overdue.len(), first))),
            }
        }
    }

    /// Returns the targets that nobody scrapes at this moment.
    async fn find_unscraped<'a>(&self, list: &'a TargetList) -> Vec<&'a ScrapeTarget> {
        let session = &self.shared.session;
        let state = session.state();
        let ownership = TargetOwnership::new(session.membership(), &state);
        // A lost control group has an alarm of its own.
        if !ownership.is_member() {
            return Vec::new();
        }
        let peers: Vec<&ClusterMember> =
            state.live(MemberRole::Scraper).filter(|member| ownership.is_live_peer(member.node)).collect();
        let responses = join_all(peers.iter().map(|peer| ask_placements(session, peer))).await;
        let mut scraped: HashSet<u64> = self.board.placements().into_iter().collect();
        let mut silent: Vec<NodeId> = Vec::new();
        for (peer, response) in peers.iter().zip(responses) {
            match response {
                Ok(placements) => scraped.extend(placements),
                // A broken link between scrapers stops no scrape, and a dead scraper loses its targets anyway.
                Err(error) => {
                    silent.push(peer.node);
                    if self.log.try_log("scrape", "placements", LOG_INTERVAL) {
                        warn!(
                            scraper = peer.name,
                            error = service::chain(&error),
                            "cannot check that another scraper scrapes its targets"
                        );
                    }
                }
            }
        }
        let targets = list.targets.iter().map(Arc::as_ref);
        let unscraped = targets.filter(|target| !scraped.contains(&target.placement));
        unscraped
            .filter(|target| ownership.owner(target).is_none_or(|owner| !silent.contains(&owner)))
            .collect()
    }

    /// Returns those that have been without a scraper for longer than reloads and refreshes explain.
    fn keep_overdue<'a>(
        &mut self,
        list: &TargetList,
        unscraped: Vec<&'a ScrapeTarget>,
    ) -> Vec<&'a ScrapeTarget> {
        let now = Instant::now();
        let before = std::mem::take(&mut self.since);
        let mut overdue = Vec::new();
        for target in unscraped {
            let health = list.health.get(&target.job.job_name).cloned().unwrap_or_default();
            // This list may be the outdated one, with targets that are gone.
            if health.failure.is_some() {
                continue;
            }
            let since = before.get(&target.placement).copied().unwrap_or(now);
            self.since.insert(target.placement, since);
            if now - since >= self.delay.saturating_add(health.refresh_interval) {
                overdue.push(target);
            }
        }
        overdue
    }
}

/// Why another scraper did not list its targets.
#[derive(Debug, thiserror::Error)]
enum PlacementsError {
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error("{}", .0.message())]
    Call(Box<tonic::Status>),
    #[error("no answer in time")]
    Timeout,
}

async fn ask_placements(session: &KnownSession, peer: &ClusterMember) -> Result<Vec<u64>, PlacementsError> {
    let channel = session.connector().channel(&peer.grpc_address)?;
    let mut client = ScrapeClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
    match tokio::time::timeout(RESPONSE_TIMEOUT, client.placements(PlacementsRequest {})).await {
        Ok(Ok(response)) => Ok(response.into_inner().placements),
        Ok(Err(status)) => Err(PlacementsError::Call(Box::new(status))),
        Err(_) => Err(PlacementsError::Timeout),
    }
}

/// Names a target by its labels, since its URL may hold secrets.
fn describe(count: usize, first: &ScrapeTarget) -> String {
    let job = &first.job.job_name;
    format!(
        "no scraper scrapes {count} of the targets that this one knows; the first is {} of job {job}",
        first.labels
    )
}
