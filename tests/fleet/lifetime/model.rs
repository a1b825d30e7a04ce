//! What the cluster should hold: every write of every sample, and the deletes that hide it.

use std::collections::{BTreeMap, BTreeSet};

use crate::harness::ResultLabels;

pub(super) const RESOLUTION_MS: i64 = 300_000;

/// A series by its number: floats, then native histograms, one of an HA pair, and totals of deltas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ModelSeries(pub(super) usize);

/// A series and a time.
pub(super) type SampleKey = (ModelSeries, i64);
/// A name and a value.
pub(super) type LabelPair = (String, String);

impl ModelSeries {
    pub(super) const OF_HA_PAIR: Self = Self(15);

    /// Returns the series that one sender writes by remote write.
    pub(super) fn plain() -> impl Iterator<Item = Self> {
        (0..15).map(Self)
    }

    pub(super) fn deltas() -> impl Iterator<Item = Self> {
        (16..20).map(Self)
    }

    pub(super) fn all() -> impl Iterator<Item = Self> {
        (0..20).map(Self)
    }

    pub(super) fn name(self) -> &'static str {
        match self.0 {
            0..12 => "m",
            12..15 => "h",
            15 => "ha",
            _ => "d_total",
        }
    }

    pub(super) fn group(self) -> usize {
        self.0 % 3
    }

    pub(super) fn team(self) -> &'static str {
        ["a", "b"][self.0 % 2]
    }

    /// Returns whether its sender adds a label that names the cluster.
    pub(super) fn names_cluster(self) -> bool {
        self.0.is_multiple_of(4) && self < Self::OF_HA_PAIR
    }

    /// Returns its own labels. Some are of another cluster, and some have a label that may become an external one.
    pub(super) fn labels(self) -> ResultLabels {
        let number = self.0.to_string();
        let group = self.group().to_string();
        let mut pairs = vec![("__name__", self.name()), ("i", &number), ("g", &group), ("team", self.team())];
        match self.0 {
            5 | 15 => pairs.push(("cluster", "other")),
            number if number % 4 == 2 => pairs.push(("region", "r1")),
            _ => {}
        }
        labels(&pairs)
    }
}

pub(super) fn labels(pairs: &[(&str, &str)]) -> ResultLabels {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// One write of a sample.
#[derive(Clone, Debug)]
pub(super) struct SampleWrite {
    /// When it was answered.
    pub(super) at_ms: i64,
    /// Whether it must be stored. Otherwise the next read says whether it is.
    pub(super) is_sure: bool,
    /// The deletes that hide it, by their number.
    pub(super) hidden_by: BTreeSet<usize>,
    /// The labels with which it was sent; `None` if they may be stored in another form now.
    pub(super) sent_as: Option<ResultLabels>,
}

#[derive(Clone, Debug)]
pub(super) struct SampleModel {
    pub(super) begin_ms: i64,
    pub(super) writes: BTreeMap<SampleKey, Vec<SampleWrite>>,
    /// The series of which something was deleted.
    pub(super) deleted: BTreeSet<ModelSeries>,
    /// The number and the cluster's ids of each delete that can be cancelled.
    pub(super) undoable: Vec<(usize, Vec<String>)>,
    pub(super) deletes: usize,
    /// The external labels by which senders may name the cluster: those that it has had since its bootstrap, and those that it keeps for good.
    pub(super) cluster_names: BTreeSet<LabelPair>,
    /// The sum of the deltas of each series; absent where the next read says it.
    pub(super) totals: BTreeMap<ModelSeries, f64>,
    /// Whether the retention rule, which removes old samples of group 2, is set.
    pub(super) is_expiring: bool,
    /// Late samples that were written before this time are in blocks.
    pub(super) late_published_ms: i64,
    /// The series of which a rebuild from blocks may have brought deleted or expired samples back in intervals alone.
    pub(super) revived_in_intervals: BTreeSet<ModelSeries>,
}

impl SampleModel {
    pub(super) fn new(now_ms: i64) -> Self {
        Self {
            begin_ms: now_ms / 10_000 * 10_000,
            writes: BTreeMap::new(),
            deleted: BTreeSet::new(),
            undoable: Vec::new(),
            deletes: 0,
            cluster_names: labels(&[("cluster", "eu")]).into_iter().collect(),
            totals: ModelSeries::deltas().map(|series| (series, 0.0)).collect(),
            is_expiring: false,
            late_published_ms: 0,
            revived_in_intervals: BTreeSet::new(),
        }
    }

    /// Returns one of the five borders of the history, which is old enough to be downsampled.
    pub(super) fn history_border_ms(&self, number: i64) -> i64 {
        (self.begin_ms / RESOLUTION_MS - 7 + number) * RESOLUTION_MS
    }

    /// Returns the only value that a sample may have. Each series rises steadily.
    pub(super) fn value(&self, (series, time_ms): SampleKey) -> i64 {
        (time_ms - self.history_border_ms(-1)) / 1000 * (series.0 as i64 + 1)
    }

    /// Returns the writes of a sample that no delete hides.
    pub(super) fn visible(&self, key: SampleKey) -> impl Iterator<Item = &SampleWrite> {
        self.writes.get(&key).into_iter().flatten().filter(|write| write.hidden_by.is_empty())
    }

    pub(super) fn is_sure(&self, key: SampleKey) -> bool {
        self.visible(key).any(|write| write.is_sure)
    }

    pub(super) fn may_expire(&self, series: ModelSeries) -> bool {
        self.is_expiring && series.group() == 2 && series < ModelSeries::OF_HA_PAIR
    }

    /// Notes that some writes, and any delta, may have been lost.
    pub(super) fn doubt(&mut self, is_doubtful: impl Fn(SampleKey, &SampleWrite) -> bool) {
        for (key, writes) in &mut self.writes {
            for write in writes {
                write.is_sure &= !is_doubtful(*key, write);
            }
        }
        self.totals.clear();
    }

    /// Notes new external labels. A name that the cluster has lost would mean another sender, so nothing is sent with it again.
    pub(super) fn rename(&mut self, external: &ResultLabels) {
        let lost: Vec<LabelPair> =
            self.cluster_names.extract_if(.., |(name, value)| external.get(name) != Some(value)).collect();
        for write in self.writes.values_mut().flatten() {
            write.sent_as.take_if(|sent| lost.iter().any(|(name, value)| sent.get(name) == Some(value)));
        }
        self.cluster_names.extend(external.clone().into_iter().filter(|(name, _)| name == "region"));
    }

    /// Notes that only blocks are left, which end at a time.
    pub(super) fn doubt_unpublished(&mut self, until_ms: i64) {
        let published_ms = self.late_published_ms;
        self.doubt(|(_, time_ms), write| {
            let may_be_late = write.at_ms - time_ms >= super::cluster::LATE_AFTER_MS;
            time_ms >= until_ms || (may_be_late && write.at_ms >= published_ms)
        });
    }

    /// Returns the labels that queries show for a series under these external labels.
    pub(super) fn displayed_labels(series: ModelSeries, external: &ResultLabels) -> ResultLabels {
        let mut visible = external.clone();
        visible.extend(series.labels());
        visible
    }
}
