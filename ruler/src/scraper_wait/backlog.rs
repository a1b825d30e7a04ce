//! Discards the results of rules that would lack the scrapers' backlog, after a shard has been without a majority.
//!
//! The control group may keep its majority meanwhile, so no membership lapses and no rule group is taken again. Two
//! facts together show such an outage: a query gets no answer, and a scraper cannot store its samples. Neither is
//! enough alone, since an absent cluster or one sick scraper must not stop other rules. From then on, results count as
//! unavailable until no target is behind, for at most [`SCRAPER_WAIT_MAX`] after the first discarded result.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use model::ErrorKind;
use parking_lot::Mutex;
use proto::timers::{FAILOVER_MAX, SCRAPER_WAIT_MAX};
use session::KnownSession;
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::{info, warn};

use super::{KnownScrapers, POLL_INTERVAL};
use crate::RulerError;

/// Writes go on within this time when one node fails, so a scrape that has waited longer shows an outage.
const BACKLOG_MS_MIN: u64 = FAILOVER_MAX.as_millis() as u64;
/// The least time between two questions to the scrapers while some rule keeps failing.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What one ruler knows about the backlog of all scrapers.
#[derive(Default)]
pub(crate) struct ScraperBacklog {
    unanswered: Notify,
    /// Present while there is a backlog. It has the time of the first result that was discarded.
    current: Mutex<Option<Arc<OnceLock<Instant>>>>,
}

impl ScraperBacklog {
    /// Runs the query of a rule, and turns its result into an error if the query began before the backlog was stored.
    pub(crate) async fn guard<T>(
        &self,
        query: impl Future<Output = Result<T, RulerError>>,
    ) -> Result<T, RulerError> {
        let backlog = self.current.lock().clone();
        let result = query.await;
        if result.as_ref().is_err_and(RulerError::is_unanswered) {
            self.unanswered.notify_one();
        }
        let result = result?;
        if backlog.is_some_and(|first| first.get_or_init(Instant::now).elapsed() < SCRAPER_WAIT_MAX) {
            let message = "the scrapers are still storing the samples of an outage".to_owned();
            return Err(RulerError::Query { kind: ErrorKind::Unavailable, message });
        }
        Ok(result)
    }

    /// Runs until it is dropped.
    pub(crate) async fn follow(&self, session: &KnownSession) -> Infallible {
        let mut scrapers = KnownScrapers::default();
        loop {
            self.unanswered.notified().await;
            if scrapers.ask_all(session).await.backlog_ms >= BACKLOG_MS_MIN {
                info!("a shard takes no samples; rules wait until the scrapers have stored their scrapes");
                self.wait_until_stored(session, &mut scrapers).await;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn wait_until_stored(&self, session: &KnownSession, scrapers: &mut KnownScrapers) {
        let first_discarded = Arc::new(OnceLock::<Instant>::new());
        *self.current.lock() = Some(Arc::clone(&first_discarded));
        let mut has_warned = false;
        // When the membership is lost, the groups are taken again and wait for the scrapers then. This wait ends, so
        // that the two do not add up.
        while session.membership().is_some() {
            let answers = scrapers.ask_all(session).await;
            if !answers.has_behind_targets {
                info!("the scrapers have caught up; rules go on");
                break;
            }
            if !has_warned && first_discarded.get().is_some_and(|first| first.elapsed() >= SCRAPER_WAIT_MAX) {
                has_warned = true;
                warn!(
                    reasons = answers.reasons.join("; "),
                    "the scrapers have not caught up in two minutes; rules go on, and may lack samples"
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        *self.current.lock() = None;
    }
}
