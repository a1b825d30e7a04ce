//! Periodically stores what batch jobs pushed, like a Prometheus that scrapes a Pushgateway with `honor_labels`.
//!
//! Only the leader of the control group does this. A series that is no longer pushed gets a staleness marker. The other ingesters remember
//! the groups of the last ticks, so that a new leader ends what the former one may have left open.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use access::{FollowedTenants, Tenants};
use consensus::RaftGroup;
use control::ControlFeed;
use intake::{Intake, Protocol, PushRefusal, PushVerdict, RefusalReason};
use model::labels::METRIC_NAME;
use model::pushed::PushedGroup;
use model::{LabelSet, MetricMetadata, SampleValue, TimestampMs};
use scrape::{ExpositionEntry, ExpositionFormat, ExpositionParser, HistogramForm};
use storage::{SeriesWrite, WriteRequest};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

/// How many ticks' groups a follower remembers: the former leader's last tick, and those during an election.
const REMEMBERED_TICKS: usize = 4;
/// With more open series than this, markers that could not be stored are given up.
const OPEN_SERIES_MAX: usize = 500_000;

/// The series that may need a staleness marker at the next tick.
#[derive(Default)]
struct OpenSeries {
    /// Those that this ingester has stored and not ended.
    stored: HashSet<LabelSet>,
    /// The groups at the last ticks without leadership, the oldest first.
    followed: VecDeque<Vec<Arc<PushedGroup>>>,
}

impl OpenSeries {
    /// Notes the groups at a tick at which another ingester stores them.
    fn follow(&mut self, groups: Vec<Arc<PushedGroup>>) {
        if self.followed.len() == REMEMBERED_TICKS {
            self.followed.pop_front();
            // The leaders since have ended them.
            self.stored.clear();
        }
        self.followed.push_back(groups);
    }

    /// Returns the samples of a tick with markers for the series that are gone, the series that are not, and the refusal of repeated ones.
    /// The markers come again at the next tick, unless `stored` is replaced.
    fn sample(
        &mut self,
        groups: &[Arc<PushedGroup>],
        time_ms: TimestampMs,
    ) -> (WriteRequest, HashSet<LabelSet>, Option<PushRefusal>) {
        for followed in self.followed.drain(..) {
            self.stored.extend(sample(&followed, time_ms).1);
        }
        let (mut request, current, repeated) = sample(groups, time_ms);
        let ended = self.stored.difference(&current).cloned();
        request.series.extend(ended.map(|labels| series(labels, time_ms, model::stale_nan())));
        (request, current, repeated)
    }

    fn is_empty(&self) -> bool {
        self.stored.is_empty() && self.followed.iter().all(Vec::is_empty)
    }
}

/// The worker; runs on every ingester but acts only while it leads the control group.
pub(crate) struct PushedGroupSampler {
    pub(super) control: RaftGroup,
    pub(super) feed: Arc<ControlFeed>,
    pub(super) intake: Arc<Intake>,
    pub(super) interval: Duration,
    pub(super) tenants: FollowedTenants,
}

impl PushedGroupSampler {
    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), crate::IngesterError> {
        let mut ticks = tokio::time::interval(self.interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut open = OpenSeries::default();
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                _ = ticks.tick() => {}
            }
            let groups: Vec<Arc<PushedGroup>> = self.feed.state().pushed.iter().cloned().collect();
            if !self.control.is_leader() {
                open.follow(groups);
                continue;
            }
            if groups.is_empty() && open.is_empty() {
                continue;
            }
            // A former leader must not decide the timestamp.
            let Ok(time_ms) = self.control.now_ms().await else { continue };
            let metadata = self.metadata(&groups);
            let mut taken = std::mem::take(&mut open);
            let read = tokio::task::spawn_blocking(move || (taken.sample(&groups, time_ms), taken)).await;
            let Ok(((mut request, current, repeated), taken)) = read else { continue };
            request.metadata = metadata;
            open = taken;
            let samples = request.series.len() as u64;
            let pushed = self
                .intake
                .push(Protocol::Pushgateway, &access::Caller::UNRESTRICTED, request, Vec::from_iter(repeated))
                .await;
            if let PushVerdict::Later(example) | PushVerdict::Failed(example) = pushed.verdict {
                let refusal = PushRefusal { reason: RefusalReason::Unavailable, samples, example };
                self.intake.count_lost(Protocol::Pushgateway, &refusal);
                // The markers are sent again. While shards are away, this list must not grow with every new push.
                if open.stored.len() <= OPEN_SERIES_MAX {
                    open.stored.extend(current);
                    continue;
                }
            }
            open.stored = current;
        }
    }

    fn metadata(&self, groups: &[Arc<PushedGroup>]) -> Vec<MetricMetadata> {
        let tenants = self.tenants.as_ref().map(|tenants| Arc::clone(&tenants.borrow()));
        let mut metadata = Vec::new();
        for group in groups {
            let owner = tenants.as_deref().and_then(|tenants| owning_value(group, tenants));
            for (name, family) in &group.families {
                let mut entry = MetricMetadata {
                    family: name.clone(),
                    metric_type: family.metric_type,
                    help: family.help.clone(),
                    unit: String::new(),
                };
                if let Some(value) = owner {
                    batch::owners::mark_metadata(&mut entry, value);
                }
                metadata.push(entry);
            }
        }
        metadata
    }
}

/// Returns a group's value of the tenants' label, unless the group is the platform's.
fn owning_value<'a>(group: &'a PushedGroup, tenants: &Tenants) -> Option<&'a str> {
    let value = group.labels.get(tenants.label())?;
    tenants.alert_owner(value).map(|_| value.as_str())
}

fn series(labels: LabelSet, time_ms: TimestampMs, value: f64) -> SeriesWrite {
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
    (request, current, repeated)
}

#[cfg(test)]
mod tests {
    use model::pushed::PushedFamily;

    use super::*;

    #[test]
    fn a_new_leader_ends_the_series_of_groups_that_were_deleted_lately() {
        let group = |job: &str| {
            Arc::new(PushedGroup {
                labels: [("job".to_owned(), job.to_owned())].into(),
                ..PushedGroup::default()
            })
        };
        let mut open = OpenSeries::default();
        open.follow(vec![group("long ago"), group("deleted"), group("stays")]);
        for _ in 1..REMEMBERED_TICKS {
            open.follow(vec![group("deleted"), group("stays")]);
        }
        open.follow(vec![group("stays")]);
        let (request, current, _) = open.sample(&[group("stays")], TimestampMs(7));
        let markers = request.series.iter().filter(|series| model::is_stale(series.samples[0].1));
        let ended: Vec<String> =
            markers.map(|series| series.labels.decode().unwrap().get("job").to_owned()).collect();
        assert_eq!((ended, current.len()), (vec!["deleted".to_owned(); 2], 2));
    }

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
