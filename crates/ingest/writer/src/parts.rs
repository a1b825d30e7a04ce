//! Divides what is appended among shards: by the slot of each series, and by time if a shard was split.

use std::collections::BTreeMap;

use cluster::ShardMap;
use model::{LabelSet, MetricMetadata, ShardId, TimestampMs};

use crate::handle::{HandleExemplar, HandleSample};

/// Maximum size of a batch in samples. Each number of a histogram counts as another sample.
const BATCH_SAMPLES_MAX: usize = 20_000;
/// Maximum bytes of labels and other texts in a batch. With the largest one added, it is still a message that the ingester accepts; a
/// larger one would break the stream that all shards share.
const BATCH_TEXT_BYTES_MAX: usize = 16 << 20;
/// The same for the labels that a batch is known to send: those of series without a ref. Every replica holds several copies of a few
/// log entries at once, and followers cannot refuse them.
const BATCH_NEW_TEXT_BYTES_MAX: usize = 2 << 20;
/// Size of an exemplar in a batch, in samples: it has labels of its own.
const EXEMPLAR_WEIGHT: usize = 20;

/// Data to append. Samples and exemplars of one series are ordered by time.
#[derive(Clone, Default)]
pub struct AppendData {
    /// Samples of one series are adjacent.
    pub samples: Vec<HandleSample>,
    /// Exemplars of any series.
    pub exemplars: Vec<HandleExemplar>,
    /// Type, help and unit of metric families.
    pub metadata: Vec<MetricMetadata>,
}

impl AppendData {
    /// Returns the size in samples. A histogram or an exemplar counts as several.
    pub fn weight(&self) -> usize {
        self.samples.iter().map(HandleSample::weight).sum::<usize>() + self.exemplars.len() * EXEMPLAR_WEIGHT
    }

    /// Returns whether there is nothing to append.
    pub(crate) fn is_empty(&self) -> bool {
        self.samples.is_empty() && self.exemplars.is_empty() && self.metadata.is_empty()
    }

    /// Adds other data after this.
    pub(crate) fn extend(&mut self, other: Self) {
        self.samples.extend(other.samples);
        self.exemplars.extend(other.exemplars);
        self.metadata.extend(other.metadata);
    }
}

/// Size of a part, for the limits of a batch.
#[derive(Clone, Copy, Debug, Default)]
pub struct PartSize {
    samples: usize,
    text_bytes: usize,
    new_text_bytes: usize,
}

impl PartSize {
    /// Returns the size in samples, as [`AppendData::weight`] counts them.
    pub fn weight(self) -> usize {
        self.samples
    }

    /// Returns whether a batch of this size is full.
    pub fn is_full(self) -> bool {
        self.samples >= BATCH_SAMPLES_MAX
            || self.text_bytes >= BATCH_TEXT_BYTES_MAX
            || self.new_text_bytes >= BATCH_NEW_TEXT_BYTES_MAX
    }

    /// Returns the size of both together.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            samples: self.samples + other.samples,
            text_bytes: self.text_bytes + other.text_bytes,
            new_text_bytes: self.new_text_bytes + other.new_text_bytes,
        }
    }
}

/// Data of one shard that fit in one batch.
pub struct ShardPart {
    /// Shard to which everything in the part belongs.
    pub shard: ShardId,
    /// Newest shard that was known when the data were divided.
    pub newest: ShardId,
    /// The data, in the order in which they were given.
    pub data: AppendData,
    /// Size of the data.
    pub size: PartSize,
}

/// Divides data among shards.
///
/// # Errors
/// Returns the data unchanged before the shards were placed.
pub fn divide(map: &ShardMap, all: AppendData) -> Result<Vec<ShardPart>, AppendData> {
    if map.runs.is_empty() {
        return Err(all);
    }
    // A quarter more than the mean, since shards differ.
    let part_samples =
        (all.samples.len() * 5 / 4 / map.runs.len()).min(all.samples.len()).min(BATCH_SAMPLES_MAX);
    let mut partitioner = Partitioner { map, part_samples, open: BTreeMap::new(), full: Vec::new() };
    let router = map.router();
    let owner = |hash, time_ms| {
        router.shard_of(hash, time_ms).expect("each slot has an owner once shards are placed")
    };
    let mut previous_hash = None;
    for sample in all.samples {
        let text_bytes = sample.series.labels_bytes();
        // The samples of a series are adjacent, and its labels are sent once.
        let is_first = previous_hash.replace(sample.series.hash()) != Some(sample.series.hash());
        let new_text_bytes = if is_first && sample.series.location().is_none() { text_bytes } else { 0 };
        let size = PartSize { samples: sample.weight(), text_bytes, new_text_bytes };
        let shard = owner(sample.series.hash(), sample.time_ms);
        partitioner.add(shard, size, |data| data.samples.push(sample));
    }
    for exemplar in all.exemplars {
        let text_bytes = exemplar.series.labels_bytes() + exemplar.exemplar.labels.as_bytes().len();
        let shard = owner(exemplar.series.hash(), exemplar.exemplar.time_ms);
        partitioner.add(
            shard,
            PartSize { samples: EXEMPLAR_WEIGHT, text_bytes, new_text_bytes: 0 },
            |data| data.exemplars.push(exemplar),
        );
    }
    for entry in all.metadata {
        let family = LabelSet::from_pairs([(model::labels::METRIC_NAME, entry.family.as_str())]);
        let text_bytes = entry.family.len() + entry.help.len() + entry.unit.len();
        // Metadata stay with the first owner of a family: two shards would report old and new.
        let shard = owner(family.stable_hash(), TimestampMs::MIN);
        partitioner.add(shard, PartSize { samples: 0, text_bytes, new_text_bytes: 0 }, |data| {
            data.metadata.push(entry)
        });
    }
    partitioner.full.extend(partitioner.open.into_values());
    Ok(partitioner.full)
}

/// Parts while data are being divided.
struct Partitioner<'a> {
    map: &'a ShardMap,
    /// The room for samples with which a part begins.
    part_samples: usize,
    open: BTreeMap<ShardId, ShardPart>,
    full: Vec<ShardPart>,
}

impl Partitioner<'_> {
    fn add(&mut self, shard: ShardId, size: PartSize, push: impl FnOnce(&mut AppendData)) {
        let part = self.open.entry(shard).or_insert_with(|| ShardPart {
            shard,
            newest: self.map.newest(),
            data: AppendData { samples: Vec::with_capacity(self.part_samples), ..AppendData::default() },
            size: PartSize::default(),
        });
        push(&mut part.data);
        part.size = part.size.plus(size);
        if part.size.is_full() {
            self.full.extend(self.open.remove(&shard));
        }
    }
}
