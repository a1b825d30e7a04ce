//! Ends the series that no scrape loop writes any more.
//!
//! Each ending is a task that first waits for a successor ([`marker_delay`]). Then it writes staleness markers:
//! - for the listed series of a removed target, unless another target has continued them. As in Prometheus, they have the time of the
//!   target's next planned scrape;
//! - for the series that an earlier scraper of a target left open. They have the target's labels, their last samples have the times of its
//!   `up`, and nobody has continued them.
//!
//! A process that stops abandons its endings. The other scrapers remember removed targets for that case (`removed_targets`).

pub(crate) mod removed_targets;
pub(crate) mod waiting_series;

use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use model::labels::METRIC_NAME;
use model::{LabelSet, Matcher, TimeRange, TimestampMs};
use session::SampleTimesError;
use tracing::warn;
use writer::{AppendData, SeriesHandle, marker_delay};

use crate::collect::markers;
use crate::held_scrapes::{self, FinishedScrape};
use crate::role::ScraperShared;
use crate::status::{ScrapeReport, TargetStatus};
use crate::target::ScrapeTarget;
use crate::target_loop::schedule::ScrapeSchedule;

/// How many listed series may wait for their markers. A lookup that waits counts as one.
pub(crate) const WAITING_SERIES_MAX: usize = 2_000_000;
/// How many targets are looked up in the shards at a time.
pub(crate) const LOOKUPS_AT_ONCE_MAX: usize = 4;
/// How far back the samples of an earlier scraper are looked for: the default lookback, and two intervals of that length.
const LOOKUP_RANGE_MS: i64 = 900_000;
/// How long after its planned time a scrape usually begins at most.
const PUNCTUAL_MS_MAX: i64 = 100;
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The series of a target that were written and not ended.
pub(crate) struct OpenSeries {
    pub(crate) listed: Vec<SeriesHandle>,
    /// Whether there may be others, which only the shards know.
    pub(crate) is_incomplete: bool,
}

impl OpenSeries {
    pub(crate) fn unknown() -> Self {
        Self { listed: Vec::new(), is_incomplete: true }
    }
}

/// When series end.
#[derive(Clone, Copy)]
struct EndingTimes {
    /// A series with a sample from this time on was continued.
    since_ms: TimestampMs,
    /// The timestamp of the markers.
    marker_ms: TimestampMs,
    /// How long the markers wait.
    delay: Duration,
}

/// Ends the series of a target that was removed just now.
pub(crate) fn end_removed(shared: &Arc<ScraperShared>, target: &Arc<ScrapeTarget>, open: OpenSeries) {
    let now_ms = TimestampMs::now();
    // A target that replaces this one has its first scrape within an interval.
    let delay = delay_of(target, now_ms.saturating_add(interval_ms(target)));
    let planned_ms = ScrapeSchedule::new(target.interval_ms, target.identity).next_after(now_ms);
    // The wait has a limit, and a marker from the future would come after a successor's samples.
    let written_ms = now_ms.saturating_add(i64::try_from(delay.as_millis()).unwrap_or(i64::MAX));
    let times = EndingTimes { since_ms: now_ms, marker_ms: planned_ms.min(written_ms), delay };
    if open.is_incomplete {
        end_left_open(shared, target, open.listed.clone(), times);
    }
    if !open.listed.is_empty() {
        end_listed(shared, target, open.listed, times);
    }
}

/// Ends the series that an earlier scraper of a target left open, and that this one's first scrape lacks.
pub(crate) fn end_vanished(
    shared: &Arc<ScraperShared>,
    target: &Arc<ScrapeTarget>,
    scraped: Vec<SeriesHandle>,
    scrape_ms: TimestampMs,
) {
    let times = EndingTimes { since_ms: scrape_ms, marker_ms: scrape_ms, delay: delay_of(target, scrape_ms) };
    end_left_open(shared, target, scraped, times);
}

fn end_listed(
    shared: &Arc<ScraperShared>,
    target: &Arc<ScrapeTarget>,
    series: Vec<SeriesHandle>,
    times: EndingTimes,
) {
    let count = u32::try_from(series.len()).unwrap_or(u32::MAX);
    let Ok(permit) = shared.waiting_room.clone().try_acquire_many_owned(count) else {
        note_failure(shared, target, "too many series wait for their markers, so these end at once");
        return write_markers(shared, target, series, times.since_ms);
    };
    let removal = shared.waiting_series.add(&series);
    let target = target.clone();
    spawn_after(shared.clone(), times.delay, move |shared| async move {
        // The shards skip the markers of series that another scraper has continued.
        let series = shared.waiting_series.take(removal, series);
        write_markers(&shared, &target, series, times.marker_ms);
        drop(permit);
    });
}

/// Looks for series that were left open, and ends all but the `excepted` ones.
fn end_left_open(
    shared: &Arc<ScraperShared>,
    target: &Arc<ScrapeTarget>,
    excepted: Vec<SeriesHandle>,
    times: EndingTimes,
) {
    let Ok(permit) = shared.waiting_room.clone().try_acquire_owned() else {
        return note_failure(shared, target, "too many series wait for their markers");
    };
    let target = target.clone();
    spawn_after(shared.clone(), times.delay, move |shared| async move {
        match find_left_open(&shared, &target, &excepted, times.since_ms).await {
            Ok(series) => write_markers(&shared, &target, series, times.marker_ms),
            Err(error) => note_failure(&shared, &target, &error.to_string()),
        }
        drop(permit);
    });
}

/// Asks the shards for the series that an earlier scraper wrote last before `since_ms`.
async fn find_left_open(
    shared: &ScraperShared,
    target: &ScrapeTarget,
    excepted: &[SeriesHandle],
    since_ms: TimestampMs,
) -> Result<Vec<SeriesHandle>, SampleTimesError> {
    let _guard = shared.lookups.acquire().await.expect("the semaphore is never closed");
    let external = session::omitted_labels(&shared.session.state(), since_ms);
    let labels = external.canonical(&target.labels);
    let range = TimeRange::new(since_ms.saturating_sub(LOOKUP_RANGE_MS), since_ms.saturating_sub(1));
    let up = labels.to_builder().set(METRIC_NAME, "up").build();
    let scrapes_ms = shared.session.sample_times(&up, range).await?;
    if scrapes_ms.is_empty() {
        return Ok(Vec::new());
    }
    let schedule = ScrapeSchedule::new(target.interval_ms, target.identity);
    let mut left_open = HashSet::new();
    for series in shared.session.idle_series(&[selector(target, &labels)], range, &shared.memory).await? {
        if was_scraped(&series.times_ms, &scrapes_ms, schedule) {
            left_open.insert(series.labels);
        }
    }
    // A continued series looks idle while its samples wait for a shard, and in the shard that had it before a split.
    if !left_open.is_empty() {
        for series in excepted {
            left_open.remove(&external.canonical(&series.labels()));
        }
    }
    Ok(left_open.into_iter().map(SeriesHandle::new).collect())
}

/// Returns matchers for the labels that the series of a target have, or usually keep if the job can change them.
fn selector(target: &ScrapeTarget, labels: &LabelSet) -> Vec<Matcher> {
    let keeps_all = !target.job.honor_labels && target.job.metric_relabel.is_empty();
    let kept = labels.iter().filter(|(name, _)| keeps_all || matches!(*name, "job" | "instance"));
    kept.map(|(name, value)| Matcher::equal(name, value)).collect()
}

/// Returns whether the last samples of a series come from consecutive scrapes. Rules and pushes can write series with a target's labels too, but
/// at other times.
///
/// A scraper that leaves may have stored its last scrapes in some shards only, so `scrapes_ms`, the times of `up`, can lack them.
fn was_scraped(times_ms: &[TimestampMs], scrapes_ms: &[TimestampMs], schedule: ScrapeSchedule) -> bool {
    let (Some(first_ms), Some(last_ms)) = (times_ms.first(), times_ms.last()) else { return false };
    if scrapes_ms.iter().any(|scrape_ms| first_ms < scrape_ms && scrape_ms < last_ms) {
        return false;
    }
    let mut has_known_scrape = false;
    let mut is_punctual = schedule.planned_before(*last_ms) <= schedule.next_after(*first_ms);
    for time_ms in times_ms {
        let planned_ms = schedule.planned_before(*time_ms);
        if scrapes_ms.contains(time_ms) {
            has_known_scrape = true;
        } else if scrapes_ms.iter().any(|scrape_ms| schedule.planned_before(*scrape_ms) == planned_ms) {
            return false;
        }
        is_punctual &= time_ms.ms_since(planned_ms) <= PUNCTUAL_MS_MAX;
    }
    has_known_scrape || is_punctual
}

fn interval_ms(target: &ScrapeTarget) -> i64 {
    i64::try_from(target.interval_ms).unwrap_or(i64::MAX)
}

fn delay_of(target: &ScrapeTarget, successor_ms: TimestampMs) -> Duration {
    marker_delay(successor_ms, interval_ms(target), TimestampMs::now())
}

/// Runs an ending after a delay, unless the process stops first.
fn spawn_after<F: Future<Output = ()> + Send>(
    shared: Arc<ScraperShared>,
    delay: Duration,
    ending: impl FnOnce(Arc<ScraperShared>) -> F + Send + 'static,
) {
    let context = shared.context.clone();
    let shutdown = context.shutdown();
    let delayed = async move {
        tokio::time::sleep(delay).await;
        ending(shared).await;
    };
    context.spawn("staleness markers of a target", async move {
        shutdown.run_until_cancelled(delayed).await;
        Ok::<(), Infallible>(())
    });
}

/// Passes markers on to the shards.
fn write_markers(
    shared: &ScraperShared,
    target: &Arc<ScrapeTarget>,
    series: Vec<SeriesHandle>,
    time_ms: TimestampMs,
) {
    if series.is_empty() {
        return;
    }
    let data = AppendData { samples: markers(series, time_ms).collect(), ..AppendData::default() };
    // They get a status of their own, so that their outcome does not replace that of the target's last scrape.
    let status = Arc::new(TargetStatus::new(target.clone()));
    held_scrapes::submit(
        shared,
        FinishedScrape { report: ScrapeReport::new(status), data, membership: None },
    );
}

fn note_failure(shared: &ScraperShared, target: &ScrapeTarget, reason: &str) {
    shared.metrics.failed_endings.inc();
    if shared.endings_log.try_log("scrape", "ending", LOG_INTERVAL) {
        warn!(url = %target.url, error = reason, "cannot end the series of a target on time; this is logged once a minute");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_series_with_the_times_of_consecutive_scrapes_are_the_targets() {
        let scrapes_ms = [1000, 2000, 3001, 4000].map(TimestampMs);
        for (times_ms, expected) in [
            (&[3001, 4000][..], true),
            (&[1000, 2000], true),
            (&[4000], true),
            (&[3500], false),
            (&[3000, 4000], false),
            (&[2000, 4000], false),
            (&[], false),
            // The last scrapes did not reach the shard of `up`.
            (&[4000, 5300], true),
            (&[5010, 6000], true),
            (&[5010], true),
            (&[5300], false),
            (&[5000, 9000], false),
        ] {
            let times_ms: Vec<TimestampMs> = times_ms.iter().copied().map(TimestampMs).collect();
            assert_eq!(
                was_scraped(&times_ms, &scrapes_ms, ScrapeSchedule::new(1000, 0)),
                expected,
                "{times_ms:?}"
            );
        }
    }
}
