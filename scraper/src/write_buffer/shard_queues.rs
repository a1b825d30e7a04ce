//! The samples that wait for their shards. Pure: the caller passes in the time.
//!
//! Each shard has a queue, so that one without a leader delays only its own samples. The caller never passes an older shard map
//! after a newer one. Samples of one series reach their shard in order:
//! - a shard gets one batch at a time;
//! - when shards were split, the queued samples are divided again, and a new shard waits for the batches of the shards that it
//!   comes from, since these may be returned and belong to the new one.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use cluster::ShardMap;
use model::ShardId;
use tokio::time::Instant;
use writer::{AppendData, PartSize, ShardPart, divide};

use crate::status::ScrapeReport;

/// Holds what is scraped before the cluster has placed its shards.
const UNPLACED: ShardId = ShardId(0);

/// The part of a scrape that waits for one shard.
pub(crate) struct WaitingPart {
    pub(crate) part: ShardPart,
    pub(crate) scraped: Instant,
    /// The first write tick after the scrape. All its parts have the same one, so they reach their shards together.
    pub(crate) due: Instant,
    pub(crate) report: Arc<ScrapeReport>,
}

impl WaitingPart {
    /// Returns the number of samples.
    pub(crate) fn samples(&self) -> usize {
        self.part.data.samples.len()
    }

    /// Returns how many samples the part counts for in the limit of its queue.
    fn weight(&self) -> usize {
        // An unplaced part has no size yet.
        self.part.size.weight().max(self.samples())
    }

    /// Divides the part again, in order.
    fn divide(self, map: &ShardMap) -> impl DoubleEndedIterator<Item = Self> {
        let Self { part, scraped, due, report } = self;
        parts_of(map, part.data).into_iter().map(move |part| Self {
            part,
            scraped,
            due,
            report: report.clone(),
        })
    }
}

/// Divides data among shards; one part for [`UNPLACED`] while there are none.
pub(crate) fn parts_of(map: &ShardMap, data: AppendData) -> Vec<ShardPart> {
    divide(map, data).unwrap_or_else(|data| {
        vec![ShardPart { shard: UNPLACED, newest: UNPLACED, data, size: PartSize::default() }]
    })
}

/// The queues of all shards.
#[derive(Default)]
pub(crate) struct ShardQueues {
    queues: BTreeMap<ShardId, ShardQueue>,
    /// The newest shard that was known when the waiting parts were divided.
    newest: ShardId,
}

#[derive(Default)]
struct ShardQueue {
    waiting: VecDeque<WaitingPart>,
    /// Size of the queued parts.
    size: PartSize,
    /// Samples that are queued or in flight.
    samples: usize,
    in_flight: Option<BatchInFlight>,
}

struct BatchInFlight {
    samples: usize,
    /// The newest shard that was known when the batch was divided.
    newest: ShardId,
}

impl ShardQueue {
    fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.in_flight.is_none()
    }

    fn push_back(&mut self, part: WaitingPart) {
        self.count(&part);
        self.waiting.push_back(part);
    }

    fn push_front(&mut self, part: WaitingPart) {
        self.count(&part);
        self.waiting.push_front(part);
    }

    fn count(&mut self, part: &WaitingPart) {
        self.size = self.size.plus(part.part.size);
        self.samples += part.weight();
    }
}

impl ShardQueues {
    /// Returns whether nothing is queued or in flight.
    pub(crate) fn is_empty(&self) -> bool {
        self.queues.values().all(ShardQueue::is_empty)
    }

    /// Returns how many samples count towards the limits of all queues.
    pub(crate) fn weight(&self) -> usize {
        self.queues.values().map(|queue| queue.samples).sum()
    }

    /// Adds a part at the end of its shard's queue. Returns it if the shard has `samples_max` samples already; an empty queue
    /// accepts a part of any size.
    pub(crate) fn push(&mut self, part: WaitingPart, samples_max: usize) -> Result<(), Box<WaitingPart>> {
        let queue = self.queues.entry(part.part.shard).or_default();
        if queue.samples > 0 && queue.samples + part.weight() > samples_max {
            return Err(Box::new(part));
        }
        queue.push_back(part);
        Ok(())
    }

    /// Divides everything that waits again, if there are new shards.
    pub(crate) fn follow(&mut self, map: &ShardMap) {
        if map.newest() <= self.newest {
            return;
        }
        self.newest = map.newest();
        let mut waiting = Vec::new();
        // A shard comes after those that it was split from, and has the newer samples.
        for queue in self.queues.values_mut() {
            queue.samples = queue.in_flight.as_ref().map_or(0, |batch| batch.samples);
            queue.size = PartSize::default();
            waiting.extend(queue.waiting.drain(..));
        }
        for part in waiting.into_iter().flat_map(|part| part.divide(map)) {
            self.queues.entry(part.part.shard).or_default().push_back(part);
        }
    }

    /// Takes the next batch that is due, with its shard.
    pub(crate) fn take_due(&mut self, map: &ShardMap, now: Instant) -> Option<(ShardId, Vec<WaitingPart>)> {
        let (shard, _) = self.list_due_times(map).find(|(_, due)| *due <= now)?;
        let queue = self.queues.get_mut(&shard)?;
        let mut size = PartSize::default();
        let mut batch = Vec::new();
        while let Some(next) = queue.waiting.front()
            && (batch.is_empty() || !size.plus(next.part.size).is_full())
        {
            size = size.plus(next.part.size);
            batch.extend(queue.waiting.pop_front());
        }
        queue.size = queue.waiting.iter().fold(PartSize::default(), |size, part| size.plus(part.part.size));
        let samples = batch.iter().map(WaitingPart::weight).sum();
        let newest = batch.iter().map(|part| part.part.newest).min().unwrap_or(self.newest);
        queue.in_flight = Some(BatchInFlight { samples, newest });
        Some((shard, batch))
    }

    /// Returns when the next batch is due, as far as that depends on time alone.
    pub(crate) fn next_due(&self, map: &ShardMap) -> Option<Instant> {
        self.list_due_times(map).map(|(_, due)| due).min()
    }

    /// Ends the batch of a shard. The returned parts go back to the front of the queue.
    pub(crate) fn finish(&mut self, map: &ShardMap, shard: ShardId, returned: Vec<WaitingPart>) {
        self.follow(map);
        if let Some(queue) = self.queues.get_mut(&shard)
            && let Some(batch) = queue.in_flight.take()
        {
            queue.samples -= batch.samples;
        }
        let parts: Vec<WaitingPart> = returned.into_iter().flat_map(|part| part.divide(map)).collect();
        for part in parts.into_iter().rev() {
            self.queues.entry(part.part.shard).or_default().push_front(part);
        }
    }

    /// Takes everything that waits.
    pub(crate) fn take_all(&mut self) -> Vec<WaitingPart> {
        self.queues.values_mut().flat_map(|queue| queue.waiting.drain(..)).collect()
    }

    /// Returns the time from which each queue may be sent, except those that are empty or wait for another batch to end.
    fn list_due_times(&self, map: &ShardMap) -> impl Iterator<Item = (ShardId, Instant)> {
        self.queues.iter().filter_map(move |(&shard, queue)| {
            let first = queue.waiting.front()?;
            if queue.in_flight.is_some() || shard == UNPLACED || self.ancestor_is_busy(map, shard) {
                return None;
            }
            Some((shard, if queue.size.is_full() { first.scraped } else { first.due }))
        })
    }

    /// Returns whether a batch is in flight that was divided before `shard` existed, and may have samples for it.
    fn ancestor_is_busy(&self, map: &ShardMap, shard: ShardId) -> bool {
        let mut ancestors =
            std::iter::successors(map.origins.get(&shard), |origin| map.origins.get(&origin.parent));
        ancestors.any(|origin| {
            let batch = self.queues.get(&origin.parent).and_then(|queue| queue.in_flight.as_ref());
            batch.is_some_and(|batch| batch.newest < shard)
        })
    }
}

#[cfg(test)]
mod tests {
    use model::{LabelSet, NodeId, TimestampMs};
    use storage::WRITE_TICK;
    use writer::{HandleSample, SeriesHandle};

    use super::*;
    use crate::status::TargetStatus;
    use crate::target_list::ListMaker;

    fn status() -> Arc<TargetStatus> {
        let text = "scrape_configs: [{job_name: j, static_configs: [{targets: ['t:1']}]}]";
        let sources = config::ValueSources { base_dir: std::path::Path::new(""), variable: &|_| None };
        let config = discovery::Config::parse(text, sources).expect("a valid configuration");
        let jobs: Vec<_> = config.scrape_configs.into_iter().map(Arc::new).collect();
        let list = ListMaker::default().make(&jobs, |_| discovery::FoundTargets::Waiting);
        Arc::new(TargetStatus::new(list.targets[0].clone()))
    }

    /// Queues one sample for each of many series.
    fn push(queues: &mut ShardQueues, map: &ShardMap, time_ms: i64) {
        let report = Arc::new(ScrapeReport::new(status()));
        let series = |n: i32| SeriesHandle::new(LabelSet::from_pairs([("__name__", format!("m{n}"))]));
        let samples = (0..32).map(|n| HandleSample::float(series(n), TimestampMs(time_ms), 0.0)).collect();
        queues.follow(map);
        for part in parts_of(map, AppendData { samples, ..AppendData::default() }) {
            let part = WaitingPart {
                part,
                scraped: Instant::now(),
                due: Instant::now() + WRITE_TICK,
                report: report.clone(),
            };
            assert!(queues.push(part, 1000).is_ok());
        }
    }

    /// Takes the next batch once it has waited long enough; returns its shard and the times of its parts.
    fn take(queues: &mut ShardQueues, map: &ShardMap) -> Option<(u32, Vec<i64>, Vec<WaitingPart>)> {
        let (shard, batch) = queues.take_due(map, Instant::now() + WRITE_TICK)?;
        let times = batch.iter().map(|part| part.part.data.samples[0].time_ms.0).collect();
        Some((shard.0, times, batch))
    }

    fn times(taken: Option<(u32, Vec<i64>, Vec<WaitingPart>)>) -> Option<(u32, Vec<i64>)> {
        taken.map(|(shard, times, _)| (shard, times))
    }

    #[test]
    fn a_shard_that_does_not_respond_delays_only_its_own_samples() {
        let map = ShardMap::even(vec![vec![NodeId(1)]; 2]);
        let mut queues = ShardQueues::default();
        push(&mut queues, &map, 1);
        assert!(queues.take_due(&map, Instant::now()).is_none(), "others may join");
        assert_eq!(times(take(&mut queues, &map)), Some((1, vec![1])));
        assert_eq!(times(take(&mut queues, &map)), Some((2, vec![1])));
        push(&mut queues, &map, 2);
        push(&mut queues, &map, 3);
        assert_eq!(times(take(&mut queues, &map)), None, "one batch at a time");
        queues.finish(&map, ShardId(2), Vec::new());
        assert_eq!(times(take(&mut queues, &map)), Some((2, vec![2, 3])));
        assert_eq!(times(take(&mut queues, &map)), None);
    }

    #[test]
    fn samples_stay_in_order_when_their_shard_is_split() {
        let before = ShardMap::even(vec![vec![NodeId(1)]]);
        let mut state = cluster::ControlState::newest();
        let commands = [
            cluster::ControlCommand::PlaceShards { map: before.clone() },
            cluster::ControlCommand::SplitShard {
                parent: ShardId(1),
                shard: ShardId(2),
                replicas: vec![NodeId(1)],
            },
            cluster::ControlCommand::BeginShard { shard: ShardId(2), from_ms: TimestampMs(10) },
        ];
        commands.into_iter().for_each(|command| drop(state.apply(command)));
        let after = &state.shard_map;
        let mut queues = ShardQueues::default();
        push(&mut queues, &before, 11);
        let (_, _, refused) = take(&mut queues, &before).expect("it is due");
        push(&mut queues, &before, 12);
        push(&mut queues, after, 13);
        assert_eq!(times(take(&mut queues, after)), None, "the batch on its way may be returned");
        queues.finish(after, ShardId(1), refused);
        assert_eq!(times(take(&mut queues, after)), Some((1, vec![11, 12, 13])));
        assert_eq!(times(take(&mut queues, after)), Some((2, vec![11, 12, 13])));
        queues.finish(after, ShardId(1), Vec::new());
        queues.finish(after, ShardId(2), Vec::new());
        assert!(queues.is_empty());
    }

    #[test]
    fn scrapes_wait_for_the_first_shards() {
        let mut queues = ShardQueues::default();
        push(&mut queues, &ShardMap::default(), 1);
        assert_eq!(times(take(&mut queues, &ShardMap::default())), None);
        let map = ShardMap::even(vec![vec![NodeId(1)]]);
        queues.follow(&map);
        assert_eq!(times(take(&mut queues, &map)), Some((1, vec![1])));
    }
}
