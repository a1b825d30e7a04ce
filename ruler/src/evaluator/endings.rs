//! Ends the series that a group no longer writes, unless another group or ruler continues them.
//!
//! Each ending is a task that first waits for a successor ([`marker_delay`]). Then it writes staleness markers:
//! - for the series that this process has a list of;
//! - for those that another ruler left open. They have the name of a rule, their last samples are at evaluation times of the group, and nobody has
//!   continued them.
//!
//! A process that stops abandons its endings. Every ruler looks for the series of a removed group, so one of them is enough.

use std::collections::{BTreeSet, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use config::rules::RuleConfig;
use model::labels::METRIC_NAME;
use model::{LabelSet, Matcher, TimeRange, TimestampMs, stale_nan};
use prometheus_client::metrics::counter::Counter;
use service::{ServiceContext, chain};
use session::{KnownSession, SampleTimesError};
use storage::{Appender, MemoryPool, SeriesWrite, WriteRequest};
use tracing::warn;
use writer::marker_delay;

use crate::assignment::{TAKE_LATER_GRACE, live_rulers};
use crate::definitions::load::LoadedGroup;
use crate::schedule::GroupSchedule;

/// How far back the samples of another ruler are looked for: the default lookback, and two intervals of that length.
const LOOKUP_RANGE_MS: i64 = 900_000;
/// The names of the series that alerting rules write, and the label that names the rule.
const ALERT_METRICS: [&str; 2] = ["ALERTS", "ALERTS_FOR_STATE"];
const ALERT_NAME: &str = "alertname";

/// Ends series of one group.
#[derive(Clone)]
pub(crate) struct GroupEndings {
    pub(crate) group: Arc<LoadedGroup>,
    pub(crate) schedule: GroupSchedule,
    pub(crate) context: ServiceContext,
    pub(crate) session: KnownSession,
    pub(crate) appender: Arc<dyn Appender>,
    pub(crate) failures: Counter,
    pub(crate) memory: Arc<MemoryPool>,
}

/// Series that get staleness markers unless a successor continues them.
struct PendingEnding {
    /// Those that this process has written.
    known_series: HashSet<LabelSet>,
    /// The rules, by index, of which another ruler may have left series open. The shards are asked for those.
    rules_to_look_up: Vec<usize>,
    /// The time of the markers, before the group's offset is subtracted.
    end_ms: TimestampMs,
}

/// Returns whether a series has the name that a rule gives to its series.
pub(crate) fn is_named_by(rule: &RuleConfig, labels: &LabelSet) -> bool {
    match rule {
        RuleConfig::Recording(rule) => labels.metric_name() == rule.record,
        RuleConfig::Alerting(rule) => {
            ALERT_METRICS.contains(&labels.metric_name()) && labels.get(ALERT_NAME) == rule.alert
        }
    }
}

impl GroupEndings {
    /// Ends the series of rules that were removed just now. The arguments are those of a [`PendingEnding`].
    pub(crate) fn end_removed(&self, known_series: HashSet<LabelSet>, rules_to_look_up: Vec<usize>) {
        let end_ms = TimestampMs::now();
        // A group that replaces this one has its first evaluation within an interval.
        let successor_ms = end_ms + self.group.interval_ms;
        self.spawn_ending(PendingEnding { known_series, rules_to_look_up, end_ms }, successor_ms);
    }

    /// Ends the series that another ruler left open of some rules, and that their first evaluation here lacks.
    pub(crate) fn end_vanished(&self, rules_to_look_up: Vec<usize>, eval_ms: TimestampMs) {
        let ending = PendingEnding { known_series: HashSet::new(), rules_to_look_up, end_ms: eval_ms };
        self.spawn_ending(ending, eval_ms);
    }

    /// Starts the task that writes the markers once a successor has had an interval from `successor_ms` on.
    fn spawn_ending(&self, ending: PendingEnding, successor_ms: TimestampMs) {
        if ending.known_series.is_empty() && ending.rules_to_look_up.is_empty() {
            return;
        }
        let delay = marker_delay(successor_ms, self.group.interval_ms, TimestampMs::now());
        let task = self.clone().wait_and_end(ending, delay);
        let shutdown = self.context.shutdown();
        self.context.spawn(format!("staleness markers of rule group {}", self.group.key()), async move {
            shutdown.run_until_cancelled(task).await;
            Ok::<(), Infallible>(())
        });
    }

    /// Writes staleness markers at once. They are dated `end_ms`, less the group's offset.
    pub(crate) async fn end_now(&self, series: HashSet<LabelSet>, end_ms: TimestampMs) {
        if series.is_empty() {
            return;
        }
        let samples = vec![(end_ms - self.group.query_offset_ms, stale_nan())];
        let markers = series
            .into_iter()
            .map(|labels| SeriesWrite { samples: samples.clone(), ..SeriesWrite::new(labels) });
        let request = WriteRequest { series: markers.collect(), metadata: Vec::new() };
        // Refused markers are not an error: another rule may write the same series by now.
        if let Err(error) = self.appender.append(request).await {
            self.note_failure(&chain(&error));
        }
    }

    async fn wait_and_end(self, ending: PendingEnding, mut delay: Duration) {
        let PendingEnding { known_series: mut series, rules_to_look_up, end_ms } = ending;
        // The ruler that should have a renamed group may not know it yet.
        if live_rulers(&self.session.state()).len() > 1 {
            delay += TAKE_LATER_GRACE;
        }
        tokio::time::sleep(delay).await;
        let marker_ms = end_ms - self.group.query_offset_ms;
        match self.find_left_open(&rules_to_look_up, marker_ms).await {
            Ok(left_open) => series.extend(left_open),
            Err(error) => self.note_failure(&error.to_string()),
        }
        if let Err(error) = self.remove_continued(&mut series, marker_ms).await {
            self.note_failure(&error.to_string());
        }
        self.end_now(series, end_ms).await;
    }

    /// Asks the shards for the series of some rules that were written last at an evaluation before `marker_ms`.
    async fn find_left_open(
        &self,
        rules: &[usize],
        marker_ms: TimestampMs,
    ) -> Result<Vec<LabelSet>, SampleTimesError> {
        let selectors: Vec<Vec<Matcher>> =
            rules.iter().flat_map(|index| select_series_of(&self.group.rules[*index])).collect();
        if selectors.is_empty() {
            return Ok(Vec::new());
        }
        let range = TimeRange::new(marker_ms.saturating_sub(LOOKUP_RANGE_MS), marker_ms.saturating_sub(1));
        let mut idle = self.session.idle_series(&selectors, range, &self.memory).await?;
        // Another group or a sender may write the same metric. Only the times of its samples show whose a series is.
        let offset_ms = self.group.query_offset_ms;
        idle.retain(|series| {
            series.times_ms.iter().all(|time_ms| self.schedule.is_eval_time(*time_ms + offset_ms))
        });
        Ok(idle.into_iter().map(|series| series.labels).collect())
    }

    /// Removes the series that have samples from `marker_ms` on. The shards would skip their markers, but remote write passes these on, and a
    /// Prometheus refuses a whole request for one of them.
    async fn remove_continued(
        &self,
        series: &mut HashSet<LabelSet>,
        marker_ms: TimestampMs,
    ) -> Result<(), SampleTimesError> {
        let names: BTreeSet<&str> = series.iter().map(LabelSet::metric_name).collect();
        let selectors: Vec<_> =
            names.into_iter().map(|name| vec![Matcher::equal(METRIC_NAME, name)]).collect();
        if selectors.is_empty() {
            return Ok(());
        }
        let range = TimeRange::new(marker_ms, TimestampMs::MAX);
        let written = self.session.written_series(&selectors, range, &self.memory).await?;
        let written: HashSet<LabelSet> = written.into_iter().collect();
        let external = session::external_labels(&self.session.state());
        series.retain(|labels| !written.contains(&external.canonical(labels)));
        Ok(())
    }

    fn note_failure(&self, error: &str) {
        self.failures.inc();
        warn!(
            file = self.group.file,
            group = self.group.name,
            error,
            "cannot end the former series of a rule group"
        );
    }
}

/// Returns selectors for the series that [`is_named_by`] a rule.
fn select_series_of(rule: &RuleConfig) -> Vec<Vec<Matcher>> {
    match rule {
        RuleConfig::Recording(rule) => vec![vec![Matcher::equal(METRIC_NAME, rule.record.as_str())]],
        RuleConfig::Alerting(rule) => {
            let alert = Matcher::equal(ALERT_NAME, rule.alert.as_str());
            ALERT_METRICS.iter().map(|name| vec![Matcher::equal(METRIC_NAME, *name), alert.clone()]).collect()
        }
    }
}
