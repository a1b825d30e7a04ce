//! Finds the labels that set the series which changed apart from those which did not.
//!
//! 1. Each series gets a surprise: its change, in units of its own earlier variation. So a large series counts no more than a
//!    small one, and a noisy one less than a steady one.
//! 2. A label, or a pair of labels, scores by how well it splits the surprises in two. The score is highest for the exact set:
//!    half of it, or twice as many series, get about half. A label that all series have splits nothing.

use std::collections::HashMap;

use model::LabelSet;
use model::labels::METRIC_NAME;

use super::tracks::{Measure, Tracks, collected, quantile};

/// Surprises level off here, so that one extreme series does not outweigh a group.
const SURPRISE_MAX: f64 = 8.0;
/// Minimum score: the square of the distance between both sides, in standard errors.
const SCORE_MIN: f64 = 20.0;
/// The other series may move the same way by at most this share of the suspects' surprise.
const OTHERS_SHARE_MAX: f64 = 0.4;
/// A second label must improve the score by more than this discount: among so many pairs, one fits by chance.
const PAIR_DISCOUNT: f64 = 0.85;
/// This many of the best labels are kept, and each is tried with a second one.
const REFINED_MAX: usize = 16;
/// Values kept of one label name: two things may happen at once, and the values of `pod` must not crowd out other names.
const VALUES_MAX: usize = 3;
/// Changes below this share of a value are rounding errors.
const NOISE_SHARE_MIN: f64 = 1e-7;

/// One label or two whose series changed unlike the others.
#[derive(Clone, Debug)]
pub(super) struct Suspect {
    pub(super) labels: LabelSet,
    /// How many series have the labels.
    pub(super) series: usize,
    pub(super) score: f64,
}

impl Suspect {
    /// Returns whether both are values of the same single label.
    pub(super) fn is_sibling(&self, other: &Self) -> bool {
        let names = [self, other].map(|one| one.labels.iter().map(|(name, _)| name).collect::<Vec<_>>());
        names[0].len() == 1 && names[0] == names[1]
    }
}

/// The surprises of some series.
#[derive(Clone, Copy, Default)]
struct Tally {
    sum: f64,
    series: usize,
}

impl Tally {
    fn add(&mut self, surprise: f64) {
        self.sum += surprise;
        self.series += 1;
    }

    /// Returns how much the surprises differ from the rest of `all`.
    fn score(self, all: Self) -> f64 {
        if self.series == all.series {
            return 0.0;
        }
        let others = (all.series - self.series) as f64;
        let mean = self.sum / self.series as f64;
        let mean_of_others = (all.sum - self.sum) / others;
        // When only the others moved, they are the suspects.
        let moved = mean.abs() - (mean_of_others * mean.signum()).max(0.0);
        if moved < (1.0 - OTHERS_SHARE_MAX) * mean.abs() {
            return 0.0;
        }
        moved * moved * self.series as f64 * others / all.series as f64
    }
}

/// Returns the suspects in no order. The last two times of the tracks are compared; earlier ones show what is usual.
pub(super) fn find(measure: Measure, tracks: &Tracks) -> Vec<Suspect> {
    let surprises = surprises(measure, tracks);
    let mut all = Tally::default();
    surprises.iter().for_each(|(_, surprise)| all.add(*surprise));
    let singles = best_values(surprises.iter(), all);
    let mut found = Vec::new();
    for (first, tally) in singles.into_iter().take(REFINED_MAX) {
        found.push(Suspect {
            labels: LabelSet::from_pairs([first]),
            series: tally.series,
            score: tally.score(all),
        });
        let members = surprises.iter().filter(|(labels, _)| labels.get(first.0) == first.1);
        let narrower = best_values(members, all).into_iter().find(|(_, of)| of.series < tally.series);
        if let Some((second, tally)) = narrower {
            let labels = LabelSet::from_pairs([first, second]);
            found.push(Suspect { labels, series: tally.series, score: PAIR_DISCOUNT * tally.score(all) });
        }
    }
    found.retain(|suspect| suspect.score >= SCORE_MIN);
    found
}

/// Returns the best values of each label name among `members`, the best first.
fn best_values<'a: 'b, 'b>(
    members: impl Iterator<Item = &'b (&'a LabelSet, f64)>,
    all: Tally,
) -> Vec<((&'a str, &'a str), Tally)> {
    let mut tallies: HashMap<(&str, &str), Tally> = HashMap::new();
    for (labels, surprise) in members {
        // A selector cannot exclude a name beside the one before its braces.
        for label in labels.iter().filter(|(name, _)| *name != METRIC_NAME) {
            tallies.entry(label).or_default().add(*surprise);
        }
    }
    let mut ranked: Vec<_> = tallies.into_iter().collect();
    ranked.sort_by(|a, b| b.1.score(all).total_cmp(&a.1.score(all)).then(a.0.cmp(&b.0)));
    let mut kept: HashMap<&str, usize> = HashMap::new();
    ranked.retain(|((name, _), _)| {
        *kept.entry(name).and_modify(|count| *count += 1).or_insert(1) <= VALUES_MAX
    });
    ranked
}

fn surprises(measure: Measure, tracks: &Tracks) -> Vec<(&LabelSet, f64)> {
    let collected = collected(tracks);
    // When all series appear or vanish together, none stands out.
    if !collected.ends_with(&[true, true]) {
        return Vec::new();
    }
    let mut moves = Vec::new();
    for (labels, track) in tracks {
        let [history @ .., after] = track.as_slice() else { continue };
        let before = history.last().copied().flatten();
        if before.is_none() && after.is_none() {
            continue;
        }
        let known = history.iter().zip(&collected).filter(|(_, is_collected)| **is_collected);
        let known = known.map(|(value, _)| measure.number(*value)).filter(|value| !value.is_nan());
        let before = measure.number(before);
        let change = measure.number(*after) - before;
        let is_real = change.abs() > before.abs() * NOISE_SHARE_MIN;
        moves.push((labels, if is_real { change } else { 0.0 }, noise(known.collect())));
    }
    // A series that is new, or never moved, is measured against what is usual for the others.
    let mut noises: Vec<f64> =
        moves.iter().map(|(_, _, noise)| *noise).filter(|noise| *noise > 0.0).collect();
    let usual = quantile(&mut noises, 0.5).max(f64::MIN_POSITIVE);
    let surprise = |(labels, change, noise): (_, f64, f64)| {
        let deviations = change / if noise > 0.0 { noise } else { usual };
        (labels, SURPRISE_MAX * (deviations / SURPRISE_MAX).tanh())
    };
    moves.into_iter().map(surprise).collect()
}

/// Estimates the standard deviation of the difference of two values. An earlier spike among them adds little to it.
fn noise(mut history: Vec<f64>) -> f64 {
    let median = quantile(&mut history, 0.5);
    let distance: f64 = history.iter().map(|value| (value - median).abs()).sum();
    std::f64::consts::PI.sqrt() * distance / (history.len().max(2) - 1) as f64
}
