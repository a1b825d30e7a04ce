//! Periodically stores what batch jobs pushed, like a Prometheus that scrapes a Pushgateway with `honor_labels`.
//!
//! Only the leader of the control group does this. A series that is no longer pushed gets a staleness marker from the ingester
//! that stored it last; if the leader changes in between, the series ends after the query lookback.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use api::{Intake, Protocol, PushRefusal, PushVerdict, RefusalReason};
use consensus::RaftGroup;
use control::ControlFeed;
use model::labels::METRIC_NAME;
use model::pushed::PushedGroup;
use model::{LabelSet, MetricMetadata, SampleValue, TimestampMs};
use scrape::{ExpositionEntry, ExpositionFormat, ExpositionParser, HistogramForm};
use storage::{SeriesWrite, WriteRequest};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

/// The worker; runs on every ingester but acts only while it leads the control group.
pub(crate) struct PushedGroupSampler {
    pub(super) control: RaftGroup,
    pub(super) feed: Arc<ControlFeed>,
    pub(super) intake: Arc<Intake>,
    pub(super) interval: Duration,
}

impl PushedGroupSampler {
    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), crate::IngesterError> {
        let mut ticks = tokio::time::interval(self.interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut stored = HashSet::new();
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                _ = ticks.tick() => {}
            }
            if !self.control.is_leader() {
                stored.clear();
                continue;
            }
            let state = self.feed.state();
            if state.pushed.iter().next().is_none() && stored.is_empty() {
                continue;
            }
            let groups: Vec<Arc<PushedGroup>> = state.pushed.iter().cloned().collect();
            // A former leader must not decide the timestamp.
            let Ok(time_ms) = self.control.now_ms().await else { continue };
            let read = tokio::task::spawn_blocking(move || sample(&groups, time_ms)).await;
            let Ok((mut request, current, repeated)) = read else { continue };
            let ended = stored.difference(&current).cloned();
            request.series.extend(ended.map(|labels| series(labels, time_ms, model::stale_nan())));
            stored = current;
            let samples = request.series.len() as u64;
            let pushed = self
                .intake
                .push(Protocol::Pushgateway, &access::Caller::UNRESTRICTED, request, Vec::from_iter(repeated))
                .await;
            if let PushVerdict::Later(example) | PushVerdict::Failed(example) = pushed.fate {
                let refusal = PushRefusal { reason: RefusalReason::Unavailable, samples, example };
                self.intake.count_lost(Protocol::Pushgateway, &refusal);
            }
        }
    }
}

pub(super) fn series(labels: LabelSet, time_ms: TimestampMs, value: f64) -> SeriesWrite {
    SeriesWrite { samples: vec![(time_ms, value)], ..SeriesWrite::new(labels) }
}

/// Makes one sample of each series. Two groups may have the same series; the first one wins, and the refusal counts the others.
pub(super) fn sample(
    groups: &[Arc<PushedGroup>],
    time_ms: TimestampMs,
) -> (WriteRequest, HashSet<LabelSet>, Option<PushRefusal>) {
    let mut request = WriteRequest::default();
    let mut current = HashSet::new();
    let mut repeated: Option<PushRefusal> = None;
    let mut add = |labels: LabelSet, value: f64| {
        if current.insert(labels.clone()) {
            request.series.push(series(labels, time_ms, value));
            return;
        }
        let refusal = repeated.get_or_insert_with(|| PushRefusal {
            reason: RefusalReason::Conflicting,
            samples: 0,
            example: format!("two groups of batch jobs have the series {labels}: delete one of them"),
        });
        refusal.samples += 1;
    };
    for group in groups {
        for (name, pushed_ms) in
            [("push_time_seconds", group.pushed_ms), ("push_failure_time_seconds", group.failed_ms)]
        {
            let own = group.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            add(LabelSet::from_pairs(own.chain([(METRIC_NAME, name)])), pushed_ms.seconds());
        }
        for family in group.families.values() {
            let mut parser = ExpositionParser::new(
                ExpositionFormat::Text,
                HistogramForm::Classic,
                family.samples.as_bytes(),
            );
            // The push that wrote this text was validated, so it parses.
            while let Ok(Some(entry)) = parser.next_entry() {
                if let (ExpositionEntry::Sample(sample), Ok(labels)) = (entry, parser.labels())
                    && let SampleValue::Float(value) = sample.value
                {
                    add(labels.build(), value);
                }
            }
        }
    }
    let families = groups.iter().flat_map(|group| &group.families);
    let metadata = families.map(|(name, family)| MetricMetadata {
        family: name.clone(),
        metric_type: family.metric_type,
        help: family.help.clone(),
        unit: String::new(),
    });
    request.metadata = metadata.collect();
    (request, current, repeated)
}

#[cfg(test)]
mod tests {
    use model::pushed::PushedFamily;

    use super::*;

    #[test]
    fn each_series_is_sampled_once() {
        let family = |samples: &str| PushedFamily { samples: samples.to_owned(), ..PushedFamily::default() };
        let group = |job: &str, samples: &str| {
            Arc::new(PushedGroup {
                labels: [("job".to_owned(), job.to_owned())].into(),
                families: [("x".to_owned(), family(samples))].into(),
                pushed_ms: TimestampMs(1500),
                failed_ms: TimestampMs(0),
            })
        };
        let groups =
            [group("a", "x{job=\"a\"} 1\nx{job=\"a\",y=\"z\"} 2.5\n"), group("b", "x{job=\"a\"} 3\n")];
        let (request, current, repeated) = sample(&groups, TimestampMs(7));
        assert!(
            repeated.is_some_and(|refusal| refusal.samples == 1 && refusal.example.contains("x{job=\"a\"}"))
        );
        let found: Vec<_> = request
            .series
            .iter()
            .map(|series| format!("{} {:?}", series.labels.decode().unwrap(), series.samples))
            .collect();
        let expected = [
            "push_time_seconds{job=\"a\"} [(7, 1.5)]",
            "push_failure_time_seconds{job=\"a\"} [(7, 0.0)]",
            "x{job=\"a\"} [(7, 1.0)]",
            "x{job=\"a\", y=\"z\"} [(7, 2.5)]",
            "push_time_seconds{job=\"b\"} [(7, 1.5)]",
            "push_failure_time_seconds{job=\"b\"} [(7, 0.0)]",
        ];
        assert_eq!(found, expected);
        assert_eq!(current.len(), expected.len());
    }
}
