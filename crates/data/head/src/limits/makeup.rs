//! Finds the values of a label with the most series, and what these series are: it shows why a team is at its limit.

use std::collections::{HashMap, HashSet};

use model::cardinality::NameCount;
use model::labels::METRIC_NAME;
use roaring::RoaringBitmap;

use crate::Head;
use crate::read::cardinality::{count_name, keep_largest, named};
use crate::read::look::{STEP_ITEMS, SteppedView, ViewInvalidated};

/// Maximum number of series examined per value: enough to find anything that makes up 1 % of them.
const SERIES_MAX: u64 = 8192;
/// How many metrics and labels are named.
const NAMES_MAX: usize = 5;

/// The metrics and labels of the series with one value of a label. Lists have the largest counts first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SeriesBreakdown {
    /// How many series there are.
    pub series: u64,
    /// The metrics with the most series; estimated from a part of them when there are many.
    pub metrics: Vec<NameCount>,
    /// The labels with the most values among the sampled series of the first metric, and how many values they have
    /// there.
    pub labels: Vec<NameCount>,
}

/// The pairs of some series, one list per series.
type Sample = Vec<Box<[u32]>>;

impl Head {
    /// Returns the values of a label with the most series, at most `values_max`, the largest first. Linear in the label's values.
    /// The counts are those that limits go by, without the series that are exempt.
    pub fn value_counts(&self, label: &str, values_max: usize) -> Vec<NameCount> {
        self.look(|look| {
            let Some(id) = look.state().index.name_id(label) else { return Ok(Vec::new()) };
            let (_, mut pairs) = count_name(look, id)?;
            keep_largest(&mut pairs, values_max);
            let mut counts = named(look, &pairs, |index, pair| index.value(pair).to_owned())?;
            for count in &mut counts {
                count.series = count.series.saturating_sub(look.state().exempt_of(label, &count.name));
            }
            counts.sort_by_key(|count| std::cmp::Reverse(count.series));
            Ok(counts)
        })
    }

    /// Returns the metrics and labels of the series with a value of a label.
    pub fn makeup(&self, label: &str, value: &str) -> SeriesBreakdown {
        self.look(|look| makeup(look, label, value))
    }
}

fn makeup(view: &mut impl SteppedView, label: &str, value: &str) -> Result<SeriesBreakdown, ViewInvalidated> {
    let index = &view.state().index;
    let Some(pair) = index.pair_id(label, value) else { return Ok(SeriesBreakdown::default()) };
    let mut slots = RoaringBitmap::new();
    index.postings(pair).add_to(&mut slots);
    view.pause()?;
    let series = slots.len();
    let sample = sample(view, &slots)?;
    let index = &view.state().index;
    let Some(metric_name) = index.name_id(METRIC_NAME) else {
        return Ok(SeriesBreakdown { series, ..SeriesBreakdown::default() });
    };
    let metric_of =
        |pairs: &[u32]| pairs.iter().copied().find(|pair| index.name_of_pair(*pair) == metric_name);
    let mut by_metric = HashMap::<u32, Sample>::new();
    let looked_at = sample.len() as u64;
    for pairs in sample {
        if let Some(metric) = metric_of(&pairs) {
            by_metric.entry(metric).or_default().push(pairs);
        }
    }
    let count = |(metric, of): (&u32, &Sample)| NameCount {
        name: index.value(*metric).to_owned(),
        series: of.len() as u64 * series / looked_at,
    };
    let metrics = largest(by_metric.iter().map(count).collect());
    view.pause()?;
    let index = &view.state().index;
    let mut values = HashMap::<u32, HashSet<u32>>::new();
    let worst = metrics.first().and_then(|worst| index.pair_id(METRIC_NAME, &worst.name));
    for pair in worst.and_then(|worst| by_metric.get(&worst)).into_iter().flatten().flatten() {
        values.entry(index.name_of_pair(*pair)).or_default().insert(*pair);
    }
    let count = |(name, values): (&u32, &HashSet<u32>)| NameCount {
        name: index.name_text(*name).to_owned(),
        series: values.len() as u64,
    };
    let varying = values.iter().filter(|(_, values)| values.len() > 1);
    Ok(SeriesBreakdown { series, metrics, labels: largest(varying.map(count).collect()) })
}

/// Returns the pairs of some of the series, evenly spread.
fn sample(view: &mut impl SteppedView, slots: &RoaringBitmap) -> Result<Sample, ViewInvalidated> {
    let count = slots.len().min(SERIES_MAX);
    let mut sample = Vec::with_capacity(count as usize);
    for at in 0..count {
        let slot = slots.select((at * slots.len() / count) as u32);
        let series = slot.and_then(|slot| view.state().slots.get(slot));
        sample.extend(series.map(|series| series.pairs.clone()));
        if at % STEP_ITEMS as u64 == 0 {
            view.pause()?;
        }
    }
    Ok(sample)
}

fn largest(mut counts: Vec<NameCount>) -> Vec<NameCount> {
    counts.sort_unstable_by(|a, b| b.series.cmp(&a.series).then_with(|| a.name.cmp(&b.name)));
    counts.truncate(NAMES_MAX);
    counts
}
