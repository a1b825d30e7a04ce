//! Makes the blocks of one unit: one per shard that has a series there, or several if it has too many. CPU-bound.
//!
//! Held at once: 48 bytes for each series of each foreign block; for each block that is being built, its labels and one
//! series decoded; the labels and runs of the series that the cluster has in the unit's time. Encoded samples wait in temporary files.

use std::collections::BTreeMap;
use std::sync::Arc;

use block::{ImportedSeries, MergedBlock, SplitLimits};
use cluster::{ClusterSettings, ShardMap};
use model::{BlockId, LabelSet, Samples};
use selection::{DeleteSet, ReplicaDedup, SeriesKind, chain, merge_replicas};
use tsdb::{SeriesCursor, SeriesEntry, TsdbBlock, TsdbError};

use super::aggregates;
use super::coverage::{ImportOverlap, StoredCoverage, remove_deleted};
use super::outputs::{OutputDivider, OutputPart, SeriesLocation};
use super::plan::identify_server;
use super::units::PlannedUnit;

/// Why a unit was not made.
#[derive(Debug, thiserror::Error)]
pub(super) enum MakeError {
    #[error(transparent)]
    Source(#[from] TsdbError),
    #[error(transparent)]
    Block(#[from] block::BlockError),
    #[error("the cluster has no shards yet")]
    NoShards,
    #[error("reading a temporary file")]
    Spool(#[source] std::io::Error),
}

/// Which server wrote a series: the external labels of its block, and its own replica labels.
type Replica<'a> = (Vec<(&'a String, &'a String)>, LabelSet);

/// A unit with its foreign blocks opened.
pub(super) struct OpenUnit {
    pub(super) planned: PlannedUnit,
    pub(super) inputs: Vec<Arc<TsdbBlock>>,
    /// What the cluster has already, and is left out.
    pub(super) stored: StoredCoverage,
    /// What the cluster has deleted in the unit's time, and is left out too.
    pub(super) deletes: DeleteSet,
}

impl OpenUnit {
    /// Assigns each series to the shard that owned it at the unit's time, with the labels that it will have.
    pub(super) fn divide(
        &self,
        shards: &ShardMap,
        limits: SplitLimits,
    ) -> Result<Vec<OutputPart>, MakeError> {
        let range = self.planned.unit.range;
        let mut divider = OutputDivider::new(shards, range.start);
        for (input, block) in (0..).zip(&self.inputs) {
            let mut cursor = block.series();
            while let Some(entry) = cursor.next_series()? {
                if !entry.chunks.iter().any(|chunk| chunk.start_ms < range.end && chunk.end_ms >= range.start)
                {
                    continue;
                }
                let labels = self.planned.labels.for_series(&entry.labels);
                // A reference is a 16th of an offset, as 32 bits in the format's own postings.
                divider.add(&labels, (input, entry.reference as u32)).ok_or(MakeError::NoShards)?;
            }
        }
        let bytes = self.inputs.iter().map(|block| block.size_bytes()).max().unwrap_or(0);
        Ok(divider.finish(bytes, limits))
    }

    /// Returns what [`Self::build`] would leave out of a part.
    pub(super) fn find_overlap(&self, part: &OutputPart) -> Result<ImportOverlap, MakeError> {
        let mut cursors: Vec<SeriesCursor<'_>> = self.inputs.iter().map(|block| block.series()).collect();
        let mut overlap = ImportOverlap::default();
        for locations in part.by_series() {
            self.read(&mut cursors, locations, &mut overlap)?;
        }
        Ok(overlap)
    }

    /// Builds one block, `None` when it has no sample, and returns it with what was left out.
    /// `on_read` is told how many foreign series were read since its last call.
    pub(super) fn build(
        &self,
        part: &OutputPart,
        id: BlockId,
        settings: &ClusterSettings,
        mut on_read: impl FnMut(usize),
    ) -> Result<(Option<MergedBlock>, ImportOverlap), MakeError> {
        let mut overlap = ImportOverlap::default();
        let mut cursors: Vec<SeriesCursor<'_>> = self.inputs.iter().map(|block| block.series()).collect();
        let series = part.by_series().flat_map(|locations| {
            on_read(locations.len());
            match self.read(&mut cursors, locations, &mut overlap) {
                Ok(series) => series.into_iter().map(Ok).collect(),
                Err(error) => vec![Err(error)],
            }
        });
        let spec = part.spec(id, self.planned.unit.range, self.planned.resolution_ms, settings);
        let built = block::build_imported(&spec, series, &tempfile::env::temp_dir())?;
        Ok((Some(built).filter(|built| built.meta.samples > 0), overlap))
    }

    /// Reads the series at locations with one hash, nearly always one series, without what the cluster has.
    fn read(
        &self,
        cursors: &mut [SeriesCursor<'_>],
        locations: &[SeriesLocation],
        overlap: &mut ImportOverlap,
    ) -> Result<Vec<(LabelSet, ImportedSeries)>, MakeError> {
        let mut copies: BTreeMap<LabelSet, Vec<(usize, Replica<'_>, SeriesEntry)>> = BTreeMap::new();
        for SeriesLocation { position: (input, reference), .. } in locations {
            let input = *input as usize;
            let meta = self.inputs[input].meta();
            let entry = cursors[input].series_at(u64::from(*reference))?;
            let labels = self.planned.labels.for_series(&entry.labels);
            let external = identify_server(meta);
            let replica = (external, self.planned.labels.replica_of(&entry.labels));
            copies.entry(labels).or_default().push((input, replica, entry));
        }
        let mut merged = Vec::new();
        for (labels, copies) in copies {
            let mut series = self.merge(cursors, copies)?;
            let deleted = self.deletes.for_series(&labels);
            overlap.add(remove_deleted(&mut series, &deleted, self.planned.resolution_ms));
            overlap.add(self.stored.remove_from(&labels, &mut series, self.planned.resolution_ms));
            merged.push((labels, series));
        }
        Ok(merged)
    }

    /// Reads the copies of a series as one.
    fn merge(
        &self,
        cursors: &mut [SeriesCursor<'_>],
        copies: Vec<(usize, Replica<'_>, SeriesEntry)>,
    ) -> Result<ImportedSeries, MakeError> {
        let range = self.planned.unit.range;
        let mut raw: BTreeMap<Replica<'_>, Samples> = BTreeMap::new();
        let mut parts = Vec::new();
        for (input, replica, entry) in copies {
            let interval_ms = self.inputs[input].meta().resolution_ms();
            if interval_ms > 0 {
                let chunks = cursors[input].read_aggregates(&entry, range.closed())?;
                parts.push((replica, aggregates::from_chunks(chunks, interval_ms, range)));
                continue;
            }
            let mut samples = Samples::default();
            cursors[input].read(&entry, range.closed(), &mut samples)?;
            let all = raw.entry(replica).or_default();
            if all.timestamps.last() < samples.timestamps.first() {
                all.extend_from(&samples, 0..samples.len());
            } else {
                *all = chain(std::mem::take(all), samples);
            }
        }
        if self.planned.resolution_ms > 0 {
            parts.extend(
                raw.into_iter().map(|(replica, samples)| (replica, aggregates::from_samples(samples))),
            );
            return Ok(ImportedSeries::Aggregates(aggregates::merged(parts, self.planned.resolution_ms)));
        }
        let mut replicas: Vec<Samples> = raw.into_values().collect();
        replicas.sort_by_key(|samples| samples.timestamps.first().copied());
        Ok(ImportedSeries::Raw(merge_replicas(replicas, ReplicaDedup::Penalty, SeriesKind::Any)))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use block::{BlockReader, ObjectStoreReader};
    use model::{BlockRange, MatchOp, Matcher, NodeId, TimeRange, TimestampMs};
    use object_store::ObjectStore;
    use object_store::memory::InMemory;
    use seeded_random::RandomNumbers;
    use tsdb::BlockWriter;

    use super::*;
    use crate::import::units::{self, UnitRules};

    const WINDOW_MS: i64 = 100_000;

    /// Makes series with gaps; some have no sample in most windows.
    fn series(random: &mut RandomNumbers) -> BTreeMap<LabelSet, Samples> {
        let one = |number: u64, random: &mut RandomNumbers| {
            let labels =
                LabelSet::from_pairs([("__name__", format!("m{}", number % 5)), ("n", number.to_string())]);
            let mut samples = Samples::default();
            let mut time = random.between(0, 350_000) + 12_345;
            let step = 1 + random.between(0, 9000);
            for _ in 0..1 + random.below(300) {
                if time < 412_000 {
                    samples.push(TimestampMs(time), f64::from_bits(random.bits()));
                }
                time += 1 + step * random.between(0, 3);
            }
            (labels, samples)
        };
        (0..60).map(|number| one(number, random)).collect()
    }

    /// Makes the blocks of three shards, with few series in each, and reads them back.
    async fn imported(unit: &OpenUnit, settings: &ClusterSettings) -> BTreeMap<LabelSet, Vec<(i64, u64)>> {
        let all = Matcher::new(MatchOp::NotEqual, "__name__", "").expect("no pattern to compile");
        let shards = ShardMap::even(vec![vec![NodeId(1)]; 3]);
        let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let parts =
            unit.divide(&shards, SplitLimits { series: 10, ..SplitLimits::DEFAULT }).expect("undamaged");
        assert!(parts.len() > 3, "shards are cut");
        let mut found = BTreeMap::new();
        for (id, part) in (1..).zip(&parts) {
            let built =
                unit.build(part, BlockId(id), settings, drop).expect("undamaged").0.expect("it has samples");
            block::upload_merged(&*store, &built).await.expect("the name is free");
            let reader = Arc::new(ObjectStoreReader::new(Arc::clone(&store)));
            let block = BlockReader::open(reader, built.meta).await.expect("just written");
            for series in
                block.select(std::slice::from_ref(&all), TimeRange::ALL, 10).await.expect("undamaged")
            {
                let labels = series.labels;
                assert_eq!(shards.shard_of(&labels), Some(part.shard));
                assert!(part.sort_range.contains(labels.metric_name(), || labels.stable_hash()));
                let mut samples = Samples::default();
                chunk::read_merged(&series.chunks, TimestampMs::MIN, TimestampMs::MAX, &mut samples)
                    .expect("undamaged");
                let bits = samples.floats.iter().map(|float| float.to_bits());
                let points = samples.timestamps.iter().map(|time| time.0).zip(bits).collect();
                assert!(found.insert(labels, points).is_none(), "a series is in one block");
            }
        }
        found
    }

    #[tokio::test]
    async fn every_sample_is_in_the_block_of_its_shard_and_nowhere_else() {
        for seed in 1..6 {
            let series = series(&mut RandomNumbers::new(seed));
            let dir = tempfile::tempdir().expect("a directory");
            let range = BlockRange::from_ms(12_345, 412_000);
            let mut writer = BlockWriter::create(dir.path(), BlockId(7), range).expect("writable");
            series.iter().for_each(|(labels, samples)| writer.add(labels, samples).expect("writable"));
            let source = TsdbBlock::open(&writer.finish().expect("writable").dir).expect("just written");

            let settings = cluster::ClusterSettings {
                out_of_order_is_set: false,
                earlier_labels: None,
                name: String::new(),
                uuid: String::new(),
                external_labels: BTreeMap::from([("cluster".to_owned(), "eu".to_owned())]),
                exemplars_max: 0,
                bootstrap_level: cluster::ClusterLevel::NEWEST,
                block_duration_ms: WINDOW_MS,
                out_of_order_window_ms: 0,
                shards: 3,
                replicas: 1,
            };
            let given = BTreeMap::from([
                ("site".to_owned(), "x".to_owned()),
                ("cluster".to_owned(), "eu".to_owned()),
            ]);
            let rules = UnitRules {
                given,
                external: selection::ExternalLabels::new(&settings.external_labels),
                replica_labels: Vec::new(),
                wanted: BlockRange::new(TimestampMs::MIN, TimestampMs::MAX),
                splits_ms: BTreeSet::new(),
            };
            let [planned] = <[_; 1]>::try_from(units::cut(&[source.meta()], &rules)).expect("one unit");
            let unit = OpenUnit {
                planned,
                inputs: vec![Arc::new(source)],
                stored: StoredCoverage::default(),
                deletes: DeleteSet::default(),
            };
            let found = imported(&unit, &settings).await;
            let with_site = |labels: &LabelSet| {
                let mut builder = labels.to_builder();
                builder.set("site", "x");
                builder.build()
            };
            let bits = |samples: &Samples| {
                samples
                    .timestamps
                    .iter()
                    .map(|time| time.0)
                    .zip(samples.floats.iter().map(|f| f.to_bits()))
                    .collect()
            };
            let expected: BTreeMap<LabelSet, Vec<(i64, u64)>> = series
                .iter()
                .filter(|(_, samples)| !samples.is_empty())
                .map(|(labels, samples)| (with_site(labels), bits(samples)))
                .collect();
            assert_eq!(found, expected, "seed {seed}");
        }
    }
}
