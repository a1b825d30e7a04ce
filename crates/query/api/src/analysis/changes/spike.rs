//! Finds the spike, dip or step of a graph that a click belongs to.
//!
//! A spike begins where a line leaves the level of the points before, gets far beyond their noise, and stays on that side
//! until the click. So every click between its first and its last point leads to the same two times.

use std::collections::BTreeMap;

use model::LabelSet;

use super::tracks::{Measure, Track, Tracks, collected, quantile};

/// Level and noise are taken from at most this many points before a spike, and its top is looked for in as many.
const BASELINE_POINTS: usize = 60;
const BASELINE_POINTS_MIN: usize = 8;
/// Minimum height of a spike, in standard deviations of the noise.
const HEIGHT_MIN: f64 = 5.0;
/// Changes below this share of the level are rounding errors.
const NOISE_SHARE_MIN: f64 = 1e-7;
/// A spike is over when this share of its height is left, for more than [`LAPSE_POINTS_MAX`] points.
const REST_SHARE: f64 = 0.1;
const LAPSE_POINTS_MAX: usize = 1;
/// The first point with this share of the height stands for the top: the earlier it is, the less else has changed.
const TOP_SHARE: f64 = 0.9;
/// A click may miss the spike by this many points.
const MISS_POINTS_MAX: usize = 3;
/// Beside the line under the pointer, this many lines are searched: those furthest from their usual level.
const LINES_MAX: usize = 5;

/// Positions are points of the grid.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Spike {
    /// The first point that level and noise were taken from.
    pub(super) baseline: usize,
    /// The last point at the usual level.
    pub(super) before: usize,
    pub(super) top: usize,
    /// The last point that is away from the usual level.
    pub(super) last: usize,
    /// Negative for a dip.
    pub(super) height: f64,
}

/// One line of a graph.
#[derive(Clone, Debug)]
pub(super) struct GraphLine {
    pub(super) measure: Measure,
    pub(super) labels: LabelSet,
}

/// Returns the spike at a point: that of the line under the pointer if it has one, otherwise the tallest.
pub(super) fn in_graph(
    graph: &BTreeMap<Measure, Tracks>,
    pointed: Option<&LabelSet>,
    click: usize,
) -> Option<(GraphLine, Spike)> {
    graph.iter().find_map(|(measure, tracks)| {
        let collected = collected(tracks);
        let numbers = |track: &Track| -> Vec<f64> {
            let number = |(value, is_collected): (&Option<f64>, &bool)| {
                if *is_collected { measure.number(*value) } else { f64::NAN }
            };
            track.iter().zip(&collected).map(number).collect()
        };
        let search = |(labels, track): (&LabelSet, &Track)| {
            let spike = in_line(&numbers(track), click).or_else(|| at_gap(*measure, track, click))?;
            Some((GraphLine { measure: *measure, labels: labels.clone() }, spike))
        };
        pointed.and_then(|labels| tracks.get_key_value(labels)).and_then(search).or_else(|| {
            let mut lines: Vec<_> =
                tracks.iter().map(|line| (displacement(&numbers(line.1), click), line)).collect();
            lines.sort_by(|a, b| b.0.total_cmp(&a.0));
            let spikes = lines.into_iter().take(LINES_MAX).filter_map(|(_, line)| search(line));
            spikes.max_by(|a, b| a.1.height.abs().total_cmp(&b.1.height.abs()))
        })
    })
}

/// Returns how far a line is from its median around the click.
fn displacement(line: &[f64], click: usize) -> f64 {
    let mut known: Vec<f64> = line.iter().copied().filter(|value| !value.is_nan()).collect();
    let median = quantile(&mut known, 0.5);
    let near = line.iter().take(click + MISS_POINTS_MAX + 1).skip(click.saturating_sub(MISS_POINTS_MAX));
    near.map(|value| (value - median).abs()).fold(0.0, f64::max)
}

/// Takes it for a step from or to 0 when the whole graph begins or ends shortly before the click.
fn at_gap(measure: Measure, track: &Track, click: usize) -> Option<Spike> {
    let has_gap = track[click.saturating_sub(BASELINE_POINTS)..=click].contains(&None);
    let line: Vec<f64> = track.iter().map(|value| measure.number(*value)).collect();
    has_gap.then(|| in_line(&line, click)).flatten()
}

/// Returns the spike of one line; its points that are NaN are skipped.
fn in_line(line: &[f64], click: usize) -> Option<Spike> {
    let (points, values): (Vec<usize>, Vec<f64>) =
        line.iter().copied().enumerate().filter(|(_, value)| !value.is_nan()).unzip();
    let wander = wander(&values);
    let mut found: Option<Spike> = None;
    for first in BASELINE_POINTS_MIN..points.partition_point(|point| *point <= click + MISS_POINTS_MAX) {
        let Some(spike) = beginning_at(&values, first, wander) else { continue };
        // The end of a long spike looks like a step the other way.
        let is_recovery = found.is_some_and(|earlier| {
            earlier.height * spike.height < 0.0
                && earlier.last + 1 < values.len()
                && earlier.last <= spike.last
        });
        if points[spike.last] + MISS_POINTS_MAX >= click && !is_recovery {
            found = Some(spike);
        }
    }
    found.map(|Spike { baseline, before, top, last, height }| Spike {
        baseline: points[baseline],
        before: points[before],
        top: points[top],
        last: points[last],
        height,
    })
}

/// Estimates the noise of a whole line from points that are far apart. Neighbours say too little: `rate` smooths them.
fn wander(values: &[f64]) -> f64 {
    let lag = (values.len() / 12).max(1);
    let mut moves: Vec<f64> =
        values.iter().zip(values.iter().skip(lag)).map(|(a, b)| (b - a).abs()).collect();
    // A third of the distances between normal values are below 0.61 standard deviations; the rest may belong to spikes.
    quantile(&mut moves, 1.0 / 3.0) / 0.61
}

/// Returns the spike whose first point is `first`, if there is one.
fn beginning_at(values: &[f64], first: usize, wander: f64) -> Option<Spike> {
    let baseline = first.saturating_sub(BASELINE_POINTS);
    let mut usual = values[baseline..first].to_vec();
    let level = quantile(&mut usual, 0.5);
    usual.iter_mut().for_each(|value| *value = (*value - level).abs());
    // Three fifths of normal values are within 0.84 standard deviations; the rest may be earlier spikes.
    let noise = (quantile(&mut usual, 0.6) / 0.84).max(wander).max(level.abs() * NOISE_SHARE_MIN);
    let sign = (values[first] - level).signum();
    let away = |at: usize| sign * (values[at] - level);
    if away(first) <= noise || away(first - 1) > noise {
        return None;
    }
    let mut height = 0.0;
    let mut last = first;
    for at in first..values.len() {
        if away(at) > noise.max(REST_SHARE * height) {
            last = at;
        } else if at - last > LAPSE_POINTS_MAX {
            break;
        }
        if at < first + BASELINE_POINTS {
            height = away(at).max(height);
        }
    }
    let top = (first..=last).find(|at| away(*at) >= TOP_SHARE * height)?;
    (height >= HEIGHT_MIN * noise).then_some(Spike {
        baseline,
        before: first - 1,
        top,
        last,
        height: sign * height,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A line around 10 with small noise, and `shape` added from point 100 on.
    fn line(shape: &[f64]) -> Vec<f64> {
        let added = |at: usize| at.checked_sub(100).and_then(|at| shape.get(at)).copied().unwrap_or(0.0);
        (0..240).map(|at| 10.0 + [0.0, 0.1, -0.1, 0.05, -0.05, 0.0, 0.02][at % 7] + added(at)).collect()
    }

    #[test]
    fn every_click_in_a_spike_compares_the_same_times() {
        let long = [[3.0, 6.0].as_slice(), &[9.0; 80], &[6.0, 3.0]].concat();
        for shape in [&[3.0, 6.0, 9.0, 9.0, 6.0, 3.0][..], &[-3.0, -6.0, -9.0, -4.0], &long] {
            for click in 100..100 + shape.len() {
                let spike = in_line(&line(shape), click).expect("a spike");
                assert!((98..=99).contains(&spike.before), "click at {click}: {spike:?}");
                assert_eq!((spike.top, spike.last), (102, 99 + shape.len()), "click at {click}");
            }
        }
    }

    #[test]
    fn a_click_beside_a_spike_finds_none() {
        for click in [0, 50, 90, 115, 239] {
            assert_eq!(in_line(&line(&[5.0, 9.0, 5.0]), click), None, "click at {click}");
        }
        let counter: Vec<f64> = (0..240).map(f64::from).collect();
        assert_eq!(in_line(&counter, 120), None);
        assert_eq!(in_line(&[1.0; 240], 120), None);
        assert_eq!(in_line(&[f64::NAN; 240], 120), None);
    }
}
