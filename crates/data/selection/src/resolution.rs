//! Chooses the blocks that answer a select, when blocks of several resolutions hold the same times: a pure
//! function of their entries in the catalogue, so that the caller and the process that answers choose alike.
//!
//! At each time and for each series one resolution answers: the coarsest up to the preferred resolution that has a
//! block there, else the finest above it. So gaps in coarse data are filled by finer blocks. A finer block answers
//! for every interval that it touches, so nothing is counted twice.
//!
//! Intervals above the preferred resolution are needed only where they are the only copy of their samples ([`is_needed`]). There they
//! may also have series that the finer blocks of the same time lack, which [`intervals_beneath`] finds.

use std::collections::BTreeMap;

use model::{BlockMeta, BlockRange, LabelSet, ShardId, SortRange, TimeRange, TimeRanges, uncovered};
use storage::{DownsampledSpan, ResolutionRange, SelectRequest};

/// A block to read, and the part of it that other blocks answer for.
#[derive(Clone, Debug)]
pub struct ChosenBlock<'a> {
    /// The catalogue's entry of the block.
    pub meta: &'a BlockMeta,
    /// All times at which it answers for any series.
    pub range: TimeRange,
    /// The parts that other blocks answer for.
    pub others: CoveredElsewhere,
}

/// The times and series that blocks of other resolutions answer for.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CoveredElsewhere(Vec<(BlockRange, SortRange)>);

impl CoveredElsewhere {
    /// Returns whether other blocks answer for nothing.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns at which times they answer for a series.
    pub fn times_of(&self, labels: &LabelSet) -> TimeRanges {
        let holds = |range: &SortRange| range.contains(labels.metric_name(), || labels.stable_hash());
        self.0.iter().filter(|(_, sort_range)| holds(sort_range)).map(|(range, _)| range.closed()).collect()
    }
}

/// Returns the range to search in a block. The newest whole interval of a step may end up to one interval length before the
/// step, and a counter's increase in it is measured from the interval before.
pub fn search_range(meta: &BlockMeta, range: TimeRange) -> TimeRange {
    let slack_ms = if range.is_empty() { 0 } else { meta.resolution_ms.saturating_mul(2) };
    TimeRange { start: range.start.saturating_sub(slack_ms), ..range }
}

/// Returns whether a select may need a block. `only_copy` are the times at which its intervals may have samples that no finer block has.
pub fn is_needed(meta: &BlockMeta, only_copy: Option<BlockRange>, request: &SelectRequest) -> bool {
    meta.resolution_ms <= request.resolution.preferred_ms.max(0)
        || only_copy.is_some_and(|times| times.overlaps(&search_range(meta, request.range)))
}

/// Returns the blocks of intervals that [`choose`] leaves out at some time of a range for a finer block, although they may be the only
/// copy of other samples. `only_copy` is as for [`is_needed`].
pub fn intervals_beneath<'a>(
    blocks: &[&'a BlockMeta],
    only_copy: impl Fn(&BlockMeta) -> Option<BlockRange>,
    range: TimeRange,
    resolution: ResolutionRange,
) -> Vec<&'a BlockMeta> {
    let mut shards: BTreeMap<ShardId, Vec<&BlockMeta>> = BTreeMap::new();
    blocks.iter().for_each(|meta| shards.entry(meta.shard).or_default().push(meta));
    let mut beneath = Vec::new();
    for intervals in blocks {
        let is_fallback = resolution.preferred_ms.max(0) < intervals.resolution_ms
            && intervals.resolution_ms <= resolution.coarsest_ms;
        let Some(times) = is_fallback.then(|| only_copy(intervals)).flatten() else { continue };
        let times = times.closed().intersect(&search_range(intervals, range));
        let hides = |finer: &&BlockMeta| {
            finer.resolution_ms < intervals.resolution_ms
                && finer.range.overlaps(&times)
                && finer.sort_range.overlaps(&intervals.sort_range)
        };
        if shards[&intervals.shard].iter().any(hides) {
            beneath.push(*intervals);
        }
    }
    beneath
}

/// Widens a range to whole intervals; a resolution of 0 leaves it as it is.
pub fn in_whole_intervals(range: BlockRange, resolution_ms: i64) -> BlockRange {
    let interval_ms = resolution_ms.max(1);
    BlockRange::new(
        range.start.align_down(interval_ms),
        range.end.saturating_add(interval_ms - 1).align_down(interval_ms),
    )
}

/// Chooses among blocks of any shards; see the module. The result is ordered by shard, then by preference of
/// resolution.
pub fn choose<'a>(
    blocks: impl Iterator<Item = &'a BlockMeta>,
    range: TimeRange,
    resolution: ResolutionRange,
) -> Vec<ChosenBlock<'a>> {
    let mut shards: BTreeMap<ShardId, BTreeMap<(bool, i64), Vec<&BlockMeta>>> = BTreeMap::new();
    let is_fine = |meta: &&BlockMeta| meta.resolution_ms <= resolution.coarsest_ms.max(0);
    let blocks: Vec<&BlockMeta> = blocks.filter(is_fine).collect();
    // A finer block right before the range is not read, and yet no intervals are needed there.
    let Some(coarsest) = blocks.iter().max_by_key(|meta| meta.resolution_ms) else { return Vec::new() };
    let within_reach = search_range(coarsest, range);
    for meta in blocks.iter().copied().filter(|meta| meta.range.overlaps(&within_reach)) {
        let is_above = meta.resolution_ms > resolution.preferred_ms;
        let order = if is_above { meta.resolution_ms } else { -meta.resolution_ms };
        shards.entry(meta.shard).or_default().entry((is_above, order)).or_default().push(meta);
    }
    let mut chosen = Vec::new();
    for ranks in shards.into_values() {
        let mut answered: Vec<&BlockMeta> = Vec::new();
        for blocks in ranks.into_values() {
            let read = blocks.iter().filter(|meta| meta.range.overlaps(&search_range(meta, range)));
            chosen.extend(read.filter_map(|meta| choose_one(meta, range, &answered)));
            answered.extend(blocks);
        }
    }
    chosen
}

/// Returns the downsampled part of the chosen blocks, if there is one.
pub fn coarse_of(chosen: &[ChosenBlock<'_>]) -> Option<DownsampledSpan> {
    let span = |ChosenBlock { meta, range, others }: &ChosenBlock<'_>| {
        // The chosen range ends with the select's, or where other blocks take over.
        let next_ms = range.end.saturating_add(1);
        let is_taken_over = others.0.iter().any(|(other, _)| other.contains(next_ms));
        DownsampledSpan::new(meta.resolution_ms, if is_taken_over { next_ms } else { meta.range.end })
    };
    chosen.iter().filter(|chosen| chosen.meta.resolution_ms > 0).map(span).reduce(DownsampledSpan::hull)
}

/// Chooses a block unless others answer for all of it.
fn choose_one<'a>(meta: &'a BlockMeta, range: TimeRange, answered: &[&BlockMeta]) -> Option<ChosenBlock<'a>> {
    let held = search_range(meta, range).intersect(&meta.range.closed());
    let mut others: Vec<(BlockRange, SortRange)> = Vec::new();
    for other in answered {
        let times = in_whole_intervals(other.range, meta.resolution_ms);
        if times.overlaps(&held) && other.sort_range.overlaps(&meta.sort_range) {
            others.push((times, other.sort_range.clone()));
        }
    }
    let left = uncovered(held, &meta.sort_range, &others);
    let first = left.as_slice().first()?;
    let last = left.as_slice().last()?;
    let range = TimeRange { start: first.start, end: last.end };
    Some(ChosenBlock { meta, range, others: CoveredElsewhere(others) })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use model::{BlockId, SortKey, TimestampMs};
    use proptest::prelude::*;

    use super::*;

    fn key(metric: &str) -> SortKey {
        SortKey { metric: metric.to_owned(), hash: 0 }
    }

    fn block(id: usize, resolution_ms: i64, range: (i64, i64), series: SortRange) -> BlockMeta {
        BlockMeta {
            id: BlockId(id as u128),
            shard: ShardId(1),
            range: BlockRange::from_ms(range.0, range.1),
            series: 1,
            samples: 1,
            resolution_ms,
            sort_range: series,
            ..BlockMeta::default()
        }
    }

    fn displayed(
        blocks: &[BlockMeta],
        range: (i64, i64),
        preferred_ms: i64,
        coarsest_ms: i64,
    ) -> Vec<(u128, (i64, i64))> {
        let resolution = ResolutionRange { preferred_ms, coarsest_ms };
        let chosen = choose(blocks.iter(), TimeRange::from_ms(range.0, range.1), resolution);
        chosen.iter().map(|one| (one.meta.id.0, (one.range.start.0, one.range.end.0))).collect()
    }

    #[test]
    fn the_coarsest_that_is_fine_enough_answers_and_finer_ones_fill_its_gaps() {
        let all = SortRange::ALL;
        let blocks = [
            block(1, 0, (0, 100), all.clone()),
            block(2, 0, (100, 200), all.clone()),
            block(3, 5, (0, 150), all.clone()),
            block(4, 10, (0, 50), all.clone()),
        ];
        let check = |range, wish, most, expected: &[(u128, (i64, i64))]| {
            assert_eq!(displayed(&blocks, range, wish, most), expected, "{range:?} {wish} {most}");
        };
        check((0, 199), 0, i64::MAX, &[(1, (0, 99)), (2, (100, 199))]);
        check((0, 199), 5, i64::MAX, &[(3, (0, 149)), (2, (150, 199))]);
        check((0, 199), 99, 99, &[(4, (0, 49)), (3, (50, 149)), (2, (150, 199))]);
        check((70, 120), 10, 10, &[(3, (60, 120))]);
        check((0, 10), 4, 4, &[(1, (0, 10))]);
        // Raw samples are gone.
        check((0, 199), 0, 0, &[(1, (0, 99)), (2, (100, 199))]);
        let kept = &blocks[1..];
        assert_eq!(displayed(kept, (0, 199), 0, i64::MAX), [(2, (100, 199)), (3, (0, 99))]);
        assert_eq!(displayed(kept, (0, 199), 0, 0), [(2, (100, 199))]);
        assert_eq!(displayed(&blocks[3..], (0, 199), 0, i64::MAX), [(4, (0, 49))]);
        let chosen = choose(kept.iter(), TimeRange::from_ms(0, 199), ResolutionRange::default());
        assert_eq!(coarse_of(&chosen), Some(DownsampledSpan::new(5, TimestampMs(100))));
        let coarsest = ResolutionRange { preferred_ms: 10, coarsest_ms: 10 };
        let both = DownsampledSpan {
            longest_until_ms: TimestampMs(50),
            ..DownsampledSpan::new(10, TimestampMs(150))
        };
        assert_eq!(coarse_of(&choose(kept.iter(), TimeRange::from_ms(0, 120), coarsest)), Some(both));
        assert_eq!(
            coarse_of(&choose(blocks.iter(), TimeRange::from_ms(0, 199), ResolutionRange::default())),
            None
        );
    }

    #[test]
    fn an_interval_that_ended_before_a_range_is_within_reach() {
        let blocks = [block(1, 10, (0, 50), SortRange::ALL)];
        assert_eq!(displayed(&blocks, (55, 60), 10, 10), [(1, (35, 49))]);
        assert_eq!(displayed(&blocks, (70, 80), 10, 10), []);
        assert_eq!(displayed(&blocks, (5, 4), 10, 10), []);
        let both = [block(1, 10, (0, 50), SortRange::ALL), block(2, 0, (0, 50), SortRange::ALL)];
        assert_eq!(
            displayed(&both, (55, 60), 0, i64::MAX),
            [],
            "samples are there, and none is in the range"
        );
    }

    #[test]
    fn an_interval_that_a_finer_block_touches_is_not_read_as_well() {
        let blocks = [block(1, 10, (0, 50), SortRange::ALL), block(2, 0, (13, 44), SortRange::ALL)];
        assert_eq!(displayed(&blocks, (0, 60), 0, i64::MAX), [(2, (13, 43)), (1, (0, 9))]);
    }

    #[test]
    fn intervals_beneath_a_finer_block_count_only_where_they_are_the_only_copy() {
        let blocks = [block(1, 10, (0, 100), SortRange::ALL), block(2, 0, (50, 100), SortRange::ALL)];
        let blocks: Vec<&BlockMeta> = blocks.iter().collect();
        for (only_copy, range, preferred_ms, coarsest_ms, expected) in [
            (None, (0, 99), 0, i64::MAX, 0),
            (Some((0, 50)), (0, 99), 0, i64::MAX, 0),
            (Some((0, 100)), (0, 99), 0, i64::MAX, 1),
            (Some((0, 100)), (0, 49), 0, i64::MAX, 0),
            (Some((0, 100)), (0, 99), 10, i64::MAX, 0),
            (Some((0, 100)), (0, 99), 0, 0, 0),
        ] {
            let times = only_copy.map(|(start, end)| BlockRange::from_ms(start, end));
            let resolution = ResolutionRange { preferred_ms, coarsest_ms };
            let found =
                intervals_beneath(&blocks, |_| times, TimeRange::from_ms(range.0, range.1), resolution);
            assert_eq!(found.len(), expected, "{only_copy:?} {range:?} {resolution:?}");
        }
    }

    fn split() -> impl Strategy<Value = SortRange> {
        let bound = prop::option::of(prop::sample::select(vec!["b", "c", "d"]));
        (bound.clone(), bound).prop_filter_map("not empty", |(start, end)| {
            let is_empty = start.is_some() && end.is_some() && end <= start;
            (!is_empty).then(|| SortRange { start: start.map(key), end: end.map(key) })
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        #[test]
        fn one_resolution_answers_for_each_time_and_series(
            shapes in prop::collection::vec((prop::sample::select(vec![0, 5, 10]), 0..10i64, 1..6i64, split()), 0..9),
            preferred_ms in prop::sample::select(vec![0, 4, 5, 20]),
            coarsest_ms in prop::sample::select(vec![0, 5, i64::MAX]),
        ) {
            let coarsest_ms = coarsest_ms.max(preferred_ms);
            let shape = |(id, (resolution, start, length, series)): (usize, (i64, i64, i64, SortRange))| {
                block(id, resolution, (start * 10, (start + length) * 10), series)
            };
            let blocks: Vec<BlockMeta> = shapes.into_iter().enumerate().map(shape).collect();
            let range = TimeRange::from_ms(15, 120);
            let chosen = choose(blocks.iter(), range, ResolutionRange { preferred_ms, coarsest_ms });
            for metric in ["a", "b", "c", "d"] {
                let labels = LabelSet::from_pairs([("__name__", metric)]);
                let holds = |meta: &BlockMeta, time_ms| {
                    meta.range.contains(time_ms) && meta.sort_range.contains(metric, || labels.stable_hash())
                };
                for time_ms in 15..=120 {
                    let there = blocks.iter().filter(|meta| holds(meta, TimestampMs(time_ms)) && meta.resolution_ms <= coarsest_ms);
                    let (fine, coarse): (Vec<i64>, Vec<i64>) =
                        there.map(|meta| meta.resolution_ms).partition(|resolution| *resolution <= preferred_ms);
                    let expected = fine.into_iter().max().or(coarse.into_iter().min());
                    let responds = |one: &&ChosenBlock<'_>| {
                        holds(one.meta, TimestampMs(time_ms))
                            && one.range.contains(TimestampMs(time_ms))
                            && !one.others.times_of(&labels).contains(TimestampMs(time_ms))
                    };
                    let answering: BTreeSet<i64> =
                        chosen.iter().filter(responds).map(|one| one.meta.resolution_ms).collect();
                    prop_assert_eq!(answering.into_iter().collect::<Vec<_>>(), Vec::from_iter(expected));
                    let all = blocks.iter().filter(|meta| holds(meta, TimestampMs(time_ms)) && Some(meta.resolution_ms) == expected);
                    prop_assert_eq!(chosen.iter().filter(responds).count(), all.count());
                }
            }
        }
    }
}
