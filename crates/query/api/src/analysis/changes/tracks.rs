//! Query results as plain numbers on a common grid of times, whether they hold floats, native histograms or classic buckets.
//!
//! A histogram is read as two numbers, its mean and its count: a quantile moves because requests got slower, or because
//! slow ones got more frequent.

use std::collections::{BTreeMap, HashMap};

use model::labels::METRIC_NAME;
use model::{LabelSet, TimestampMs};
use promql::MatrixSeries;

const BOUND_LABEL: &str = "le";

/// Which number of a series is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Measure {
    Value,
    /// The mean observation of a histogram; estimated from the bounds of classic buckets.
    Mean,
    /// The number of observations of a histogram.
    Count,
    /// One series divided by another with the same labels.
    Ratio,
}

impl Measure {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Value => "value",
            Self::Mean => "mean",
            Self::Count => "count",
            Self::Ratio => "ratio",
        }
    }

    /// Returns the number to calculate with: 0 for an amount that is absent, NaN for what is not known.
    pub(super) fn number(self, value: Option<f64>) -> f64 {
        match (value, self) {
            (Some(value), _) if value.is_finite() => value,
            (None, Self::Value | Self::Count) => 0.0,
            _ => f64::NAN,
        }
    }
}

/// One value for each time of the grid; `None` where the series is absent.
pub(super) type Track = Vec<Option<f64>>;

/// The tracks of one measure, by the labels of their series.
pub(super) type Tracks = BTreeMap<LabelSet, Track>;

/// Reads series onto `times`, which ascend. The same series may come several times, with different points.
pub(super) fn read(
    series: impl IntoIterator<Item = MatrixSeries>,
    times: &[TimestampMs],
) -> BTreeMap<Measure, Tracks> {
    let mut found: BTreeMap<Measure, Tracks> = BTreeMap::new();
    for one in series {
        let mut put = |measure, points: Vec<(TimestampMs, f64)>| {
            if points.is_empty() {
                return;
            }
            let tracks = found.entry(measure).or_default();
            let track = tracks.entry(one.labels.clone()).or_insert_with(|| vec![None; times.len()]);
            for (time_ms, value) in points {
                if let Ok(at) = times.binary_search(&time_ms) {
                    track[at] = Some(value);
                }
            }
        };
        put(Measure::Value, one.points);
        put(
            Measure::Mean,
            one.histograms.iter().map(|(time_ms, of)| (*time_ms, of.sum / of.count)).collect(),
        );
        put(Measure::Count, one.histograms.iter().map(|(time_ms, of)| (*time_ms, of.count)).collect());
    }
    join_buckets(&mut found, times.len());
    found
}

/// Replaces the buckets of each whole classic histogram by its mean and count.
fn join_buckets(found: &mut BTreeMap<Measure, Tracks>, times: usize) {
    let Some(mut floats) = found.remove(&Measure::Value) else { return };
    let mut histograms: HashMap<LabelSet, Vec<(f64, LabelSet)>> = HashMap::new();
    for labels in floats.keys() {
        if let Ok(bound) = labels.get(BOUND_LABEL).parse::<f64>() {
            histograms.entry(labels.without(&[BOUND_LABEL])).or_default().push((bound, labels.clone()));
        }
    }
    for (labels, mut bounds) in histograms {
        bounds.sort_by(|a, b| a.0.total_cmp(&b.0));
        if bounds.len() < 2 || bounds[bounds.len() - 1].0 != f64::INFINITY {
            continue;
        }
        let buckets: Vec<(f64, Track)> =
            bounds.iter().filter_map(|(bound, labels)| Some((*bound, floats.remove(labels)?))).collect();
        let means = (0..times).map(|at| mean_of_buckets(&buckets, at)).collect();
        found.entry(Measure::Mean).or_default().insert(labels.clone(), means);
        found.entry(Measure::Count).or_default().insert(labels, buckets[buckets.len() - 1].1.clone());
    }
    if !floats.is_empty() {
        found.insert(Measure::Value, floats);
    }
}

/// Puts each observation in the middle of its bucket, and those beyond the last bound at twice that bound.
fn mean_of_buckets(buckets: &[(f64, Track)], at: usize) -> Option<f64> {
    let mut lower = buckets[0].0.min(0.0);
    let mut count = 0.0;
    let mut sum = 0.0;
    for (upper, track) in buckets {
        let cumulative = track[at]?;
        let middle = if upper.is_finite() { (lower + upper) / 2.0 } else { lower + lower.abs() };
        sum += (cumulative - count) * middle;
        count = cumulative;
        lower = *upper;
    }
    Some(sum / count)
}

/// Divides the series that have the same labels on both sides. Traffic moves both, and cancels out.
pub(super) fn ratios(numerators: &Tracks, denominators: &Tracks) -> Tracks {
    let below: HashMap<LabelSet, &Track> =
        denominators.iter().map(|(labels, track)| (labels.without(&[METRIC_NAME]), track)).collect();
    let divided = |(labels, above): (&LabelSet, &Track)| {
        let below = below.get(&labels.without(&[METRIC_NAME]))?;
        let track = above.iter().zip(*below).map(|(above, below)| Some(above.unwrap_or(0.0) / (*below)?));
        Some((labels.clone(), track.collect()))
    };
    numerators.iter().filter_map(divided).collect()
}

/// Returns for each time whether any series has a value. Where none has, nothing was collected yet, or any more.
pub(super) fn collected(tracks: &Tracks) -> Vec<bool> {
    let times = tracks.values().next().map_or(0, Vec::len);
    (0..times).map(|at| tracks.values().any(|track| track[at].is_some())).collect()
}

/// Returns the value below which this share of the values lies, 0 if there are none. Reorders them.
pub(super) fn quantile(values: &mut [f64], share: f64) -> f64 {
    if values.is_empty() {
        return 0.0;
    }
    let at = ((values.len() - 1) as f64 * share).round() as usize;
    *values.select_nth_unstable_by(at, f64::total_cmp).1
}
