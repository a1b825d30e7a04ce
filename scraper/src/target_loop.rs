//! Scrapes one target as long as this process owns it.
//!
//! Life cycle: 1. wait for the next planned time; 2. send the request, if this process still owns the target; 3. collect
//! samples on a CPU thread; 4. pass them on (`held_scrapes`); repeat until the reconciler ends the loop. Between two memberships, the loop skips
//! its scrapes and keeps its series.
//!
//! No series stays open when a loop ends. A loop that replaces it gets the list, another scraper finds the series in the shards, and those of a
//! removed target get staleness markers (`endings`).

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Instant;

use model::TimestampMs;
use session::LiveMembership;
use tokio::sync::oneshot;
use tracing::{Instrument as _, Span, debug, field, info_span};
use writer::AppendData;

use crate::ScraperError;
use crate::collect::{ScrapeCounts, TargetMemory, collect, markers};
use crate::endings::{self, OpenSeries};
use crate::fetch::{ScrapeResponse, TargetClient};
use crate::held_scrapes::{self, FinishedScrape};
use crate::metrics::DropReason;
use crate::ownership::TargetOwnership;
use crate::report::ReportSeries;
use crate::role::ScraperShared;
use crate::schedule::ScrapeSchedule;
use crate::status::{LastScrape, TargetHealth, TargetStatus};
use crate::target::ScrapeTarget;

/// Why a loop ends.
pub(crate) enum LoopEnd {
    /// Another scraper takes over, or this process stops.
    HandedOver,
    /// The target's settings changed, and a new loop in this process gets its series.
    Replaced(oneshot::Sender<OpenSeries>),
    /// The target was removed.
    Removed,
}

/// State of the loop.
struct TargetLoop {
    shared: Arc<ScraperShared>,
    status: Arc<TargetStatus>,
    fetcher: TargetClient,
    report: ReportSeries,
    /// `None` only while a CPU thread uses it.
    known: Option<Box<TargetMemory>>,
    /// The next scrape ends those that it lacks.
    inherited: Option<OpenSeries>,
    last_start: Option<Instant>,
    /// The membership of the last scrape. Under any other, another scraper may have had the target in between.
    scraped_under: Option<LiveMembership>,
}

/// Scrapes from `scrapes_from` on until it is signalled to end. A dropped sender counts as a hand-over. `replaced` brings the series of the
/// loop that this one replaces.
pub(crate) async fn run(
    shared: Arc<ScraperShared>,
    status: Arc<TargetStatus>,
    scrapes_from: tokio::time::Instant,
    replaced: Option<oneshot::Receiver<OpenSeries>>,
    mut end: oneshot::Receiver<LoopEnd>,
) {
    let inherited = match replaced {
        Some(replaced) => replaced.await.unwrap_or_else(|_| OpenSeries::unknown()),
        None => OpenSeries::unknown(),
    };
    let mut target_loop = TargetLoop {
        fetcher: TargetClient::new(&status.target, &shared),
        report: ReportSeries::new(&status.target),
        known: Some(TargetMemory::new(shared.series.clone())),
        inherited: Some(inherited),
        last_start: None,
        scraped_under: None,
        shared,
        status,
    };
    let reason = tokio::select! {
        biased;
        reason = &mut end => reason.ok(),
        () = tokio::time::sleep_until(scrapes_from) => target_loop.scrape_until(end).await,
    };
    match reason.unwrap_or(LoopEnd::HandedOver) {
        LoopEnd::HandedOver => {}
        // The next loop is gone if the process stops.
        LoopEnd::Replaced(next_loop) => drop(next_loop.send(target_loop.take_open())),
        LoopEnd::Removed => {
            let open = target_loop.take_open();
            endings::end_removed(&target_loop.shared, &target_loop.status.target, open);
        }
    }
}

impl TargetLoop {
    /// Scrapes until it is signalled to end, and returns why.
    async fn scrape_until(&mut self, mut end: oneshot::Receiver<LoopEnd>) -> Option<LoopEnd> {
        let target = self.status.target.clone();
        let schedule = ScrapeSchedule::new(target.interval_ms, target.identity);
        let mut planned = schedule.next_after(TimestampMs::now());
        let reason = loop {
            tokio::select! {
                biased;
                reason = &mut end => break reason,
                () = tokio::time::sleep(schedule.wait(planned, TimestampMs::now())) => {}
            }
            let Some(membership) = self.right_to_scrape(&target) else {
                planned = schedule.following(planned, TimestampMs::now());
                continue;
            };
            let time_ms = schedule.timestamp(planned, TimestampMs::now());
            let started = Instant::now();
            self.observe_interval(&target, started);
            let span = span_of(&target);
            let response = tokio::select! {
                biased;
                reason = &mut end => break reason,
                response = fetch(&mut self.fetcher, &target).instrument(span.clone()) => response,
            };
            // If the membership ended during the request, the next owner may have written later samples by now.
            if self.shared.session.presumed_membership() == Some(membership) {
                self.note_membership(membership);
                self.finish(response, &target, time_ms, started).instrument(span).await;
            } else {
                self.shared.metrics.fenced.inc();
            }
            planned = schedule.following(planned, TimestampMs::now());
        };
        reason.ok()
    }

    /// Returns the membership under which the target may be scraped now. It checks the latest control state, since a busy reconciler may not
    /// have ended this loop yet.
    fn right_to_scrape(&self, target: &ScrapeTarget) -> Option<LiveMembership> {
        let session = &self.shared.session;
        let membership = session.presumed_membership();
        let ownership = TargetOwnership::new(membership, &session.state());
        if !ownership.is_member() {
            self.shared.metrics.fenced.inc();
        }
        let clearance = (*self.shared.clearance.lock())?;
        let is_cleared =
            membership == Some(clearance.membership) && clearance.from <= tokio::time::Instant::now();
        membership.filter(|_| is_cleared && ownership.owns(target))
    }

    /// After a new membership, lets the next scrape end what another scraper may have left open.
    fn note_membership(&mut self, membership: LiveMembership) {
        if self.scraped_under.replace(membership).is_some_and(|before| before != membership) {
            self.inherited = Some(OpenSeries::unknown());
        }
    }

    fn observe_interval(&mut self, target: &ScrapeTarget, started: Instant) {
        if let Some(last) = self.last_start.replace(started) {
            self.shared.metrics.observe_interval(target.interval_ms, (started - last).as_secs_f64());
        }
    }

    /// Collects one scrape, adds its report, and queues it.
    async fn finish(
        &mut self,
        reply: Result<ScrapeResponse, ScraperError>,
        target: &Arc<ScrapeTarget>,
        time_ms: TimestampMs,
        started: Instant,
    ) {
        if let Ok(response) = &reply {
            self.shared.metrics.count_bytes(&self.shared.zone, &target.zone, response.body.len());
        }
        let (mut collected, counts, result) = self.collect(reply, target.clone(), time_ms).await;
        let duration_seconds = started.elapsed().as_secs_f64();
        self.shared.metrics.count_repeated(counts.repeated);
        if counts.repeated > 0 {
            let example =
                || format!("target {} has a series more than once, perhaps after relabeling", target.url);
            self.shared.buffer.log_lost("repeated", counts.repeated, example);
        }
        let health = if result.is_ok() { TargetHealth::Up } else { TargetHealth::Down };
        let mut reason = String::new();
        if let Err(error) = result {
            self.shared.metrics.count_failure(&error);
            reason = error.to_string();
            Span::current().record("otel.status_description", &reason);
            debug!(job = target.job.job_name, url = %target.url, error = reason, "scrape failed");
            self.shared.failures.note(target, &reason).await;
        } else if counts.left_out > 0 {
            self.shared.metrics.count_dropped(DropReason::NoRoom, counts.left_out as usize);
            reason = format!(
                "{} samples of new series were left out: the series of all targets fill the {} bytes that this scraper has for them",
                counts.left_out,
                self.shared.series.bytes_max()
            );
            let example = || format!("target {}: {reason}", target.url);
            self.shared.buffer.log_lost(DropReason::NoRoom.as_str(), counts.left_out, example);
        }
        self.status.set(LastScrape { health, error: reason, time_ms, duration_seconds });
        collected.samples.extend(self.report.samples(target, time_ms, health, duration_seconds, counts));
        if let Some(inherited) = self.inherited.take() {
            self.end_inherited(inherited, &mut collected, time_ms);
        }
        self.shared.waiting_series.note_scraped(&collected.samples);
        let scrape =
            FinishedScrape { status: self.status.clone(), data: collected, membership: self.scraped_under };
        held_scrapes::submit(&self.shared, scrape);
    }

    /// Runs the collection on a CPU thread, with at most one per processor at a time.
    async fn collect(
        &mut self,
        response: Result<ScrapeResponse, ScraperError>,
        target: Arc<ScrapeTarget>,
        time_ms: TimestampMs,
    ) -> (AppendData, ScrapeCounts, Result<(), ScraperError>) {
        let _guard = self.shared.cpu.acquire().await.expect("the semaphore is never closed");
        let mut known = self.known.take().expect("it is put back after each collection");
        if self.status.take_lost() {
            known.forget_sent();
        }
        let tenants = self.shared.tenants.as_ref().map(|tenants| Arc::clone(&tenants.borrow()));
        let work = tokio::task::spawn_blocking(move || {
            let done = collect(response, &target, time_ms, &mut known, tenants.as_deref());
            let families = (!done.0.metadata.is_empty()).then(|| known.families.all());
            (known, done, families)
        });
        match work.await {
            Ok((known, done, families)) => {
                families.into_iter().for_each(|families| self.status.set_metadata(families));
                self.known = Some(known);
                done
            }
            Err(failure) => {
                self.known = Some(TargetMemory::new(self.shared.series.clone()));
                // The list of series was lost with the cache.
                self.inherited.get_or_insert_with(OpenSeries::unknown).is_incomplete = true;
                let error = ScraperError::Internal(format!("collecting samples failed: {failure}"));
                (AppendData::default(), ScrapeCounts::default(), Err(error))
            }
        }
    }

    /// Ends the series of earlier loops that a scrape lacks.
    fn end_inherited(&self, inherited: OpenSeries, scraped: &mut AppendData, time_ms: TimestampMs) {
        let OpenSeries { listed: mut vanished, is_incomplete } = inherited;
        if !vanished.is_empty() {
            let mut seen: HashSet<u64> = scraped.samples.iter().map(|sample| sample.series.hash()).collect();
            vanished.retain(|series| seen.insert(series.hash()));
            scraped.samples.extend(markers(vanished, time_ms));
        }
        if is_incomplete {
            let continued = scraped.samples.iter().map(|sample| sample.series.clone()).collect();
            endings::end_vanished(&self.shared, &self.status.target, continued, time_ms);
        }
    }

    /// Returns the series that this loop and earlier ones have not ended.
    fn take_open(&mut self) -> OpenSeries {
        if let Some(inherited) = self.inherited.take() {
            return inherited;
        }
        let mut listed = self.report.all();
        listed.extend(self.known.iter().flat_map(|known| known.series.current()));
        OpenSeries { listed, is_incomplete: self.scraped_under != self.shared.session.presumed_membership() }
    }
}

/// Creates the tracing span of a scrape.
fn span_of(target: &ScrapeTarget) -> Span {
    let job = &target.job.job_name;
    let url = &target.url;
    info_span!(target: "spans", "scrape", otel.kind = "client", job, url = %url, otel.status_description = field::Empty)
}

/// Requests the metrics, unless the job has too many targets.
async fn fetch(fetcher: &mut TargetClient, target: &ScrapeTarget) -> Result<ScrapeResponse, ScraperError> {
    match target.over_target_limit {
        Some(found) => Err(ScraperError::TargetLimit { found, limit: target.job.limits.targets }),
        None => fetcher.fetch(target).await,
    }
}
