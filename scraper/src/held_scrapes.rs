//! Passes scrapes on to the shards, and holds them while the membership has lapsed.
//!
//! A scraper whose heartbeats fail cannot tell whether the control group has no majority, or has given its targets to others. So it goes on
//! scraping, and learns afterwards which it was: a held scrape is passed on if the same membership is renewed and still owns the target.
//!
//! Held scrapes share the limits of the `write_buffer`. Later scrapes queue behind them, so that each series stays in order.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use session::LiveMembership;
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::warn;
use writer::AppendData;

use crate::metrics::DropReason;
use crate::ownership::TargetOwnership;
use crate::role::ScraperShared;
use crate::status::ScrapeReport;
use crate::target_loop::tenants::mark_owner;

/// How often the membership is checked while scrapes are held.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The samples of one scrape, or the staleness markers of one target.
pub(crate) struct FinishedScrape {
    pub(crate) report: ScrapeReport,
    pub(crate) data: AppendData,
    /// The membership under which the target was scraped. `None` for markers, which need none: the shards skip those that another scraper
    /// has overtaken. They queue here only to stay behind the samples that they end.
    pub(crate) membership: Option<LiveMembership>,
}

/// The scrapes that wait for the membership to be renewed.
#[derive(Default)]
pub(crate) struct HeldScrapes {
    queue: Mutex<HeldQueue>,
    added: Notify,
}

#[derive(Default)]
struct HeldQueue {
    /// Oldest first, each with the time since which it is held.
    scrapes: VecDeque<(Instant, FinishedScrape)>,
    /// The sum of their [`AppendData::weight`].
    weight: usize,
}

/// What becomes of a held scrape.
enum HeldOutcome {
    Confirmed,
    /// Another scraper may have had the target.
    Fenced,
    Dropped(DropReason),
}

/// Passes a scrape on, or holds it.
pub(crate) fn submit(shared: &ScraperShared, mut scrape: FinishedScrape) {
    let mut queue = shared.held.queue.lock();
    let is_valid = scrape.membership.is_none() || scrape.membership == shared.session.membership();
    if is_valid && queue.scrapes.is_empty() {
        drop(queue);
        return pass_on(shared, scrape);
    }
    let weight = scrape.data.weight();
    if queue.weight + weight > shared.buffer.room() {
        return settle(shared, scrape, HeldOutcome::Dropped(DropReason::BufferFull));
    }
    scrape.data.samples.shrink_to_fit();
    shared.metrics.waiting_samples.inc_by(scrape.data.samples.len() as i64);
    queue.weight += weight;
    queue.scrapes.push_back((Instant::now(), scrape));
    shared.held.added.notify_one();
}

/// Settles held scrapes as soon as their outcome is known. Runs until it is dropped.
pub(crate) async fn run(shared: Arc<ScraperShared>) {
    loop {
        shared.held.added.notified().await;
        while !shared.held.queue.lock().scrapes.is_empty() {
            if settle_oldest(&shared, None) {
                tokio::task::yield_now().await;
            } else {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        }
    }
}

/// Settles all held scrapes of a scraper that stops.
pub(crate) fn settle_all(shared: &ScraperShared) {
    while settle_oldest(shared, None) {}
    // The usual log of lost samples sums up later, and this process will not live to see that.
    let samples: usize =
        shared.held.queue.lock().scrapes.iter().map(|(_, scrape)| scrape.data.samples.len()).sum();
    if samples > 0 {
        warn!(samples, "stopping while the control group is unavailable; the held samples are lost");
    }
    while settle_oldest(shared, Some(HeldOutcome::Dropped(DropReason::Ended))) {}
}

/// Settles the oldest scrape, by `fallback` if its outcome is not known yet. Returns whether it did.
fn settle_oldest(shared: &ScraperShared, fallback: Option<HeldOutcome>) -> bool {
    // Locked until the scrape is passed on, or the next one of its target could overtake it.
    let mut queue = shared.held.queue.lock();
    let Some((since, scrape)) = queue.scrapes.front() else { return false };
    let Some(outcome) = decide_outcome(shared, scrape, *since).or(fallback) else { return false };
    let (_, scrape) = queue.scrapes.pop_front().expect("it was there under the same lock");
    queue.weight -= scrape.data.weight();
    shared.metrics.waiting_samples.dec_by(scrape.data.samples.len() as i64);
    settle(shared, scrape, outcome);
    true
}

fn decide_outcome(shared: &ScraperShared, scrape: &FinishedScrape, since: Instant) -> Option<HeldOutcome> {
    if scrape.membership.is_none() {
        return Some(HeldOutcome::Confirmed);
    }
    let Some(membership) = shared.session.membership() else {
        return (since.elapsed() >= shared.buffer.age_max())
            .then_some(HeldOutcome::Dropped(DropReason::TooOld));
    };
    // A scraper that joined meanwhile may have taken the target, although this membership never ended.
    let is_own = scrape.membership == Some(membership)
        && TargetOwnership::new(Some(membership), &shared.session.state())
            .owns(&scrape.report.status().target);
    Some(if is_own { HeldOutcome::Confirmed } else { HeldOutcome::Fenced })
}

fn settle(shared: &ScraperShared, scrape: FinishedScrape, outcome: HeldOutcome) {
    let samples = scrape.data.samples.len();
    let (reason, cause) = match outcome {
        HeldOutcome::Confirmed => return pass_on(shared, scrape),
        HeldOutcome::Fenced => {
            shared.metrics.fenced.inc();
            ("fenced", "another scraper may have had it while this one's membership had lapsed")
        }
        HeldOutcome::Dropped(reason) => {
            shared.metrics.count_dropped(reason, samples);
            (reason.as_str(), "the control group has not renewed this scraper's membership")
        }
    };
    scrape.report.note_dropped();
    shared.buffer.log_lost(reason, samples as u64, || {
        format!("target {}: {cause}", scrape.report.status().target.url)
    });
}

/// Passes a scrape on to the shards.
fn pass_on(shared: &ScraperShared, scrape: FinishedScrape) {
    let FinishedScrape { report, mut data, .. } = scrape;
    if let Some(tenants) = &shared.tenants {
        mark_owner(&mut data, &report.status().target, &tenants.borrow());
    }
    shared.buffer.push(report, data);
}
