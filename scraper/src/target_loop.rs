//! Scrapes one target as long as this process owns it.
//!
//! A loop may begin by making up for a scrape that was missed in the `hand_over`. Until the reconciler ends it, the loop repeats these steps:
//!
//! 1. Wait for the next planned time, and check that this process still owns the target. Between two memberships it owns none, so
//!    the loop skips its scrapes, but keeps its series.
//! 2. Request the metrics.
//! 3. Turn the response into samples on a CPU thread, and add `up` and the other series that report on the scrape.
//! 4. Pass them to `held_scrapes`, which writes them as soon as the membership is certain.
//!
//! A series is *open* from its first sample until its staleness marker, and somebody must take over the open series of a loop that
//! ends. A loop that replaces it in this process gets their list. Another scraper looks them up in the shards. Those of a removed
//! target get their markers from `endings`.

pub(crate) mod body;
pub(crate) mod failure_log;
pub(crate) mod fetch;
pub(crate) mod report;
pub(crate) mod schedule;
pub(crate) mod tenants;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Instant;

use config::secrets::SecretTexts;
use model::TimestampMs;
use session::LiveMembership;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tracing::{Instrument as _, Span, debug, field, info_span};
use writer::AppendData;

use self::fetch::{ScrapeResponse, TargetClient};
use self::report::ReportSeries;
use self::schedule::ScrapeSchedule;
use crate::ScraperError;
use crate::collect::{ScrapeCounts, TargetMemory, collect, markers};
use crate::endings::{self, OpenSeries};
use crate::held_scrapes::{self, FinishedScrape};
use crate::metrics::DropReason;
use crate::ownership::TargetOwnership;
use crate::reconciler::hand_over::find_missed_scrape;
use crate::role::ScraperShared;
use crate::status::{LastScrape, ScrapeReport, TargetHealth, TargetStatus};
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

/// What the loop keeps from one scrape to the next.
struct TargetLoop {
    shared: Arc<ScraperShared>,
    status: Arc<TargetStatus>,
    client: TargetClient,
    report: ReportSeries,
    /// The series and metadata of earlier scrapes. `None` only while a CPU thread uses them.
    memory: Option<Box<TargetMemory>>,
    /// The series that an earlier loop or another scraper left open. The next scrape ends those that it lacks.
    inherited: Option<OpenSeries>,
    last_start: Option<Instant>,
    /// The membership of the last scrape. Under any other, another scraper may have had the target in between.
    scraped_under: Option<LiveMembership>,
}

/// Scrapes once the target is `released`, until it is signalled to end. A dropped sender counts as a hand-over. `replaced` brings the series of the
/// loop that this one replaces.
pub(crate) async fn run(
    shared: Arc<ScraperShared>,
    status: Arc<TargetStatus>,
    released: CancellationToken,
    replaced: Option<oneshot::Receiver<OpenSeries>>,
    mut end: oneshot::Receiver<LoopEnd>,
) {
    // Waiting for the replaced loop also keeps both from scraping at once.
    let inherited = match replaced {
        Some(replaced) => replaced.await.unwrap_or_else(|_| OpenSeries::unknown()),
        None => OpenSeries::unknown(),
    };
    let mut target_loop = TargetLoop {
        client: TargetClient::new(&status.target, &shared),
        report: ReportSeries::new(&status.target),
        memory: Some(TargetMemory::new(shared.series.clone())),
        inherited: Some(inherited),
        last_start: None,
        scraped_under: None,
        shared,
        status,
    };
    let reason = tokio::select! {
        biased;
        reason = &mut end => reason.ok(),
        () = released.cancelled() => target_loop.scrape_until(end).await,
    };
    match reason.unwrap_or(LoopEnd::HandedOver) {
        LoopEnd::HandedOver => {}
        // The next loop is gone if the process stops.
        LoopEnd::Replaced(next_loop) => drop(next_loop.send(target_loop.take_open_series())),
        LoopEnd::Removed => {
            let open = target_loop.take_open_series();
            endings::end_removed(&target_loop.shared, &target_loop.status.target, open);
        }
    }
}

impl TargetLoop {
    /// Scrapes until it is signalled to end, and returns why, or `None` if the sender was dropped.
    ///
    /// The signal cancels a wait or a request, but never the processing of a response, which would lose the list of open series.
    async fn scrape_until(&mut self, mut end: oneshot::Receiver<LoopEnd>) -> Option<LoopEnd> {
        let target = self.status.target.clone();
        let schedule = ScrapeSchedule::new(target.interval_ms, target.identity);
        let mut planned_ms = schedule.next_after(TimestampMs::now());
        let mut make_up = None;
        if self.status.progress.lock().is_unknown {
            // Boxed, so that no loop keeps the memory of a call.
            let lookup = Box::pin(find_missed_scrape(&self.shared, &self.status, schedule));
            make_up = tokio::select! {
                biased;
                reason = &mut end => return reason.ok(),
                () = tokio::time::sleep(schedule.wait(planned_ms, TimestampMs::now())) => {
                    // Nobody knows how old the last scrape is, so the target is behind until this one is stored.
                    self.status.progress.lock().note_missed(tokio::time::Instant::now());
                    None
                }
                permit = lookup => permit,
            };
            self.status.progress.lock().is_unknown = false;
        }
        if make_up.is_some() {
            planned_ms = schedule.planned_before(TimestampMs::now());
        }
        loop {
            let _permit = make_up.take();
            tokio::select! {
                biased;
                reason = &mut end => return reason.ok(),
                () = tokio::time::sleep(schedule.wait(planned_ms, TimestampMs::now())) => {}
            }
            let Some(membership) = self.right_to_scrape(&target) else {
                self.status.progress.lock().note_missed(tokio::time::Instant::now());
                planned_ms = schedule.following(planned_ms, TimestampMs::now());
                continue;
            };
            let time_ms = schedule.timestamp(planned_ms, TimestampMs::now());
            let started = Instant::now();
            self.observe_interval(&target, started);
            let span = create_span(&target);
            let response = tokio::select! {
                biased;
                reason = &mut end => return reason.ok(),
                response = fetch(&mut self.client, &target).instrument(span.clone()) => response,
            };
            // If the membership ended during the request, the next owner may have written later samples by now.
            if self.shared.session.presumed_membership() == Some(membership) {
                self.note_membership(membership);
                self.process_response(response, &target, time_ms, started).instrument(span).await;
            } else {
                self.shared.metrics.fenced.inc();
                self.status.progress.lock().note_missed(tokio::time::Instant::now());
            }
            planned_ms = schedule.following_scrape(planned_ms, time_ms, TimestampMs::now());
        }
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
        // After joining, a scraper waits until the others have learned of it and stopped scraping its targets.
        let clearance = self.shared.clearance.lock().clone()?;
        let is_cleared = membership == Some(clearance.membership) && clearance.released.is_cancelled();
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
    async fn process_response(
        &mut self,
        response: Result<ScrapeResponse, ScraperError>,
        target: &Arc<ScrapeTarget>,
        time_ms: TimestampMs,
        started: Instant,
    ) {
        if let Ok(response) = &response {
            self.shared.metrics.count_bytes(&self.shared.zone, &target.zone, response.body.len());
        }
        let (mut collected, counts, result) = self.collect(response, target.clone(), time_ms).await;
        let duration_seconds = started.elapsed().as_secs_f64();
        self.report_repeated_samples(target, counts.repeated);
        self.shared.metrics.dropped_by_list.inc_by(counts.dropped);
        let (health, error) = match result {
            Ok(()) if counts.left_out > 0 => {
                (TargetHealth::Up, self.report_left_out_samples(target, counts.left_out))
            }
            Ok(()) => (TargetHealth::Up, String::new()),
            Err(error) => (
                TargetHealth::Down,
                report_failure(&self.shared, target, &error, &self.client.secrets()).await,
            ),
        };
        self.status.set(LastScrape { health, error, time_ms, duration_seconds });
        collected.samples.extend(self.report.samples(target, time_ms, health, duration_seconds, counts));
        if let Some(inherited) = self.inherited.take() {
            self.end_inherited(inherited, &mut collected, time_ms);
        }
        // This target may continue series of a removed one, which then need no markers.
        self.shared.waiting_series.note_scraped(&collected.samples);
        let report = ScrapeReport::new(self.status.clone());
        let scrape = FinishedScrape { report, data: collected, membership: self.scraped_under };
        held_scrapes::submit(&self.shared, scrape);
    }

    fn report_repeated_samples(&self, target: &ScrapeTarget, samples: u64) {
        self.shared.metrics.count_repeated(samples);
        if samples > 0 {
            self.shared.buffer.log_lost("repeated", samples, || {
                format!("target {} has a series more than once, perhaps after relabeling", target.url)
            });
        }
    }

    /// Counts and logs the samples for whose series there was no memory. Returns the text for the target's status.
    fn report_left_out_samples(&self, target: &ScrapeTarget, samples: u64) -> String {
        self.shared.metrics.count_dropped(DropReason::NoRoom, samples as usize);
        let reason = format!(
            "{samples} samples of new series were left out: the series of all targets fill the {} bytes that this scraper has for them",
            self.shared.series.bytes_max()
        );
        self.shared
            .buffer
            .log_lost(DropReason::NoRoom.as_str(), samples, || format!("target {}: {reason}", target.url));
        reason
    }

    /// Runs the collection on a CPU thread, with at most one per processor at a time.
    async fn collect(
        &mut self,
        response: Result<ScrapeResponse, ScraperError>,
        target: Arc<ScrapeTarget>,
        time_ms: TimestampMs,
    ) -> (AppendData, ScrapeCounts, Result<(), ScraperError>) {
        let _permit = self.shared.cpu.acquire().await.expect("the semaphore is never closed");
        let mut memory = self.memory.take().expect("it is put back after each collection");
        // Metadata and exemplars are not sent with every scrape, and may have been in one that was dropped.
        if self.status.take_lost() {
            memory.forget_sent();
        }
        let tenants = self.shared.tenants.as_ref().map(|tenants| Arc::clone(&tenants.borrow()));
        let dropped_series = Arc::clone(&self.shared.dropped_series.borrow());
        let work = tokio::task::spawn_blocking(move || {
            let ended = memory.adopt(dropped_series);
            let (mut data, counts, result) =
                collect(response, &target, time_ms, &mut memory, tenants.as_deref());
            data.samples.extend(markers(ended, time_ms));
            let new_metadata = (!data.metadata.is_empty()).then(|| memory.families.all());
            (memory, new_metadata, (data, counts, result))
        });
        match work.await {
            Ok((memory, new_metadata, collected)) => {
                if let Some(metadata) = new_metadata {
                    self.status.set_metadata(metadata);
                }
                self.memory = Some(memory);
                collected
            }
            Err(failure) => {
                self.memory = Some(TargetMemory::new(self.shared.series.clone()));
                // The thread panicked and took the list of open series with it, so the shards must be asked for them.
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
            // Inserting also keeps a series that is listed twice from getting two markers.
            vanished.retain(|series| seen.insert(series.hash()));
            scraped.samples.extend(markers(vanished, time_ms));
        }
        if is_incomplete {
            let continued = scraped.samples.iter().map(|sample| sample.series.clone()).collect();
            endings::end_vanished(&self.shared, &self.status.target, continued, time_ms);
        }
    }

    /// Returns the series that this loop and earlier ones have not ended.
    fn take_open_series(&mut self) -> OpenSeries {
        // A loop that never scraped passes on what it got.
        if let Some(inherited) = self.inherited.take() {
            return inherited;
        }
        let mut listed = self.report.all();
        listed.extend(self.memory.iter().flat_map(|memory| memory.series.current()));
        OpenSeries { listed, is_incomplete: self.scraped_under != self.shared.session.presumed_membership() }
    }
}

/// Counts and logs a failed scrape. Returns the text for the target's status.
async fn report_failure(
    shared: &ScraperShared,
    target: &ScrapeTarget,
    error: &ScraperError,
    secrets: &SecretTexts,
) -> String {
    shared.metrics.count_failure(error);
    // An error of the parser quotes the body, which may quote the request.
    let reason = secrets.hide(&error.to_string());
    Span::current().record("otel.status_description", &reason);
    debug!(job = target.job.job_name, url = %target.url, error = reason, "scrape failed");
    shared.failures.note(target, &reason).await;
    reason
}

/// Creates the tracing span of a scrape.
fn create_span(target: &ScrapeTarget) -> Span {
    let job = &target.job.job_name;
    let url = &target.url;
    info_span!(target: "spans", "scrape", otel.kind = "client", job, url = %url, otel.status_description = field::Empty)
}

/// Requests the metrics, unless the job has too many targets.
async fn fetch(client: &mut TargetClient, target: &ScrapeTarget) -> Result<ScrapeResponse, ScraperError> {
    match target.over_target_limit {
        Some(found) => Err(ScraperError::TargetLimit { found, limit: target.job.limits.targets }),
        None => client.fetch(target).await,
    }
}
