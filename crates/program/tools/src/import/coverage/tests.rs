//! Which samples an import keeps beside stored ones. Times are in seconds.

use super::*;
use crate::import::aggregates;

fn labels() -> LabelSet {
    LabelSet::from_pairs([("__name__", "m")])
}

fn every(step: usize, first: i64, last: i64) -> Vec<i64> {
    (first..=last).step_by(step).collect()
}

fn samples(seconds: &[i64]) -> Samples {
    let mut samples = Samples::default();
    seconds.iter().for_each(|second| samples.push(TimestampMs(second * 1000), 1.0));
    samples
}

fn seconds(samples: &Samples) -> Vec<i64> {
    samples.timestamps.iter().map(|time_ms| time_ms.whole_seconds()).collect()
}

fn coverage(stored: &Samples, resolution_ms: i64) -> StoredCoverage {
    let mut coverage = StoredCoverage::default();
    coverage.add(labels(), stored, resolution_ms);
    coverage
}

fn kept(coverage: &StoredCoverage, source: &[i64]) -> Vec<i64> {
    let mut series = ImportedSeries::Raw(samples(source));
    let overlap = coverage.remove_from(&labels(), &mut series, 0);
    let ImportedSeries::Raw(left) = series else { panic!("the kind stays") };
    assert_eq!(overlap.samples as usize + left.len(), source.len());
    seconds(&left)
}

/// Also checks that a second import adds nothing.
#[track_caller]
fn check(stored: &[i64], source: &[i64], expected: &[i64]) {
    assert_eq!(kept(&coverage(&samples(stored), 0), source), expected);
    let mut both = [stored, expected].concat();
    both.sort_unstable();
    assert_eq!(kept(&coverage(&samples(&both), 0), source), [0; 0], "the second time");
}

#[test]
fn another_server_fills_only_what_is_missing_and_keeps_a_step_away() {
    let source = every(10, 0, 300);
    check(&[], &source, &source);
    check(&every(10, 103, 400), &source, &every(10, 0, 90));
    let with_hole = [every(10, 3, 103), every(10, 203, 303)].concat();
    check(&with_hole, &source, &every(10, 120, 190));
    let one_in_hole = [every(10, 3, 53), vec![153], every(10, 253, 303)].concat();
    check(&one_in_hole, &source, &[every(10, 70, 140), every(10, 170, 240)].concat());
}

#[test]
fn different_intervals_do_not_interleave() {
    check(&every(60, 607, 1207), &every(15, 0, 1200), &every(15, 0, 540));
    check(&every(15, 607, 1207), &every(60, 0, 1200), &every(60, 0, 540));
    check(&every(3600, 7300, 20_000), &every(3600, 0, 20_000), &[0, 3600]);
}

#[test]
fn the_same_server_fills_every_missing_sample() {
    let source = [0, 10, 20, 29, 30, 40, 50, 60, 70, 80, 90, 91];
    check(&[30, 40, 50, 70, 80, 90], &source, &[0, 10, 20, 29, 60, 91]);
}

#[test]
fn a_staleness_marker_covers_nothing() {
    let mut stored = samples(&[3, 13, 23]);
    stored.push(TimestampMs(33_000), f64::from_bits(0x7ff0_0000_0000_0002));
    assert!(stored.value(3).is_stale());
    assert_eq!(kept(&coverage(&stored, 0), &every(10, 0, 50)), [40, 50]);
}

#[test]
fn downsampled_data_overlaps_by_whole_intervals() {
    let source = every(100, 0, 1100);
    assert_eq!(kept(&coverage(&samples(&[599, 899]), 300_000), &source), [0, 100, 200, 900, 1000, 1100]);

    let mut series = ImportedSeries::Aggregates(aggregates::from_samples(samples(&source)));
    coverage(&samples(&[590, 605]), 0).remove_from(&labels(), &mut series, 300_000);
    let ImportedSeries::Aggregates(left) = series else { panic!("the kind stays") };
    assert_eq!(seconds(&left.points), [0, 100, 200, 900, 1000, 1100]);
    assert_eq!(left.count.floats.iter().sum::<f64>(), 6.0);
}
