//! Units of typical buckets.

use tsdb::{ThanosDownsample, ThanosMeta, TsdbCompaction, TsdbStats};

use super::*;

const HOUR_MS: i64 = 3_600_000;

/// Describes a block that begins a little after an hour, as real ones do.
fn block(cluster: &str, replica: &str, hours: (i64, i64), resolution: i64) -> TsdbMeta {
    let labels =
        [("cluster", cluster), ("replica", replica)].map(|(name, value)| (name.to_owned(), value.to_owned()));
    TsdbMeta {
        ulid: format!("{cluster}{replica}{hours:?}"),
        min_time: TimestampMs(hours.0 * HOUR_MS + 137),
        max_time: TimestampMs(hours.1 * HOUR_MS),
        version: 1,
        stats: TsdbStats::default(),
        compaction: TsdbCompaction::default(),
        thanos: Some(ThanosMeta {
            labels: labels.into(),
            downsample: ThanosDownsample { resolution },
            files: Vec::new(),
        }),
    }
}

fn rules() -> UnitRules {
    UnitRules {
        given: BTreeMap::new(),
        external: ExternalLabels::default(),
        replica_labels: vec!["replica".to_owned()],
        wanted: BlockRange::new(TimestampMs::MIN, TimestampMs::MAX),
        splits_ms: BTreeSet::new(),
    }
}

/// Compares the units: first and last hour, resolution in minutes, and blocks.
fn check(metas: &[TsdbMeta], rules: &UnitRules, expected: &[(i64, i64, i64, &[usize])]) {
    let units = cut(&metas.iter().collect::<Vec<_>>(), rules);
    let found: Vec<_> =
        units.iter().map(|one| (one.unit.range, one.resolution_ms / 60_000, &*one.blocks)).collect();
    let expected = expected.iter().map(|(start, end, minutes, blocks)| {
        (BlockRange::from_ms(start * HOUR_MS, end * HOUR_MS), *minutes, *blocks)
    });
    assert_eq!(found, expected.collect::<Vec<_>>());
}

#[test]
fn a_block_is_one_unit_with_those_of_its_replicas() {
    let metas = [
        block("eu", "a", (0, 336), 0),
        block("eu", "b", (0, 48), 0),
        block("us", "a", (0, 336), 0),
        block("eu", "a", (336, 338), 0),
    ];
    check(&metas, &rules(), &[(0, 336, 0, &[0, 1]), (0, 336, 0, &[2]), (336, 338, 0, &[3])]);
    let apart = UnitRules { replica_labels: Vec::new(), ..rules() };
    check(&metas[..2], &apart, &[(0, 48, 0, &[1]), (0, 336, 0, &[0])]);
}

#[test]
fn units_end_at_fortnights_splits_and_the_wanted_times() {
    let wanted = BlockRange::from_ms(10 * HOUR_MS, 700 * HOUR_MS);
    let rules = UnitRules { wanted, splits_ms: [TimestampMs(400 * HOUR_MS)].into(), ..rules() };
    let expected: [(i64, i64, i64, &[usize]); 4] =
        [(10, 336, 0, &[0]), (336, 400, 0, &[0]), (400, 672, 0, &[0]), (672, 700, 0, &[0])];
    check(&[block("eu", "a", (0, 1000), 0)], &rules, &expected);
}

#[test]
fn each_time_has_one_resolution() {
    let metas = [
        block("eu", "a", (0, 48), HOUR_MS),
        block("eu", "a", (48, 96), 300_000),
        block("us", "a", (24, 120), 0),
    ];
    let expected: [(i64, i64, i64, &[usize]); 5] =
        [(0, 48, 60, &[0]), (24, 48, 60, &[2]), (48, 96, 5, &[1]), (48, 96, 5, &[2]), (96, 120, 0, &[2])];
    check(&metas, &rules(), &expected);
}

#[test]
fn other_labels_make_another_unit() {
    let meta = block("eu", "a", (0, 2), 0);
    let source = |rules: &UnitRules| cut(&[&meta], rules)[0].unit.source.clone();
    let corrected = UnitRules { given: [("team".to_owned(), "x".to_owned())].into(), ..rules() };
    assert_eq!(source(&rules()), source(&rules()));
    assert_ne!(source(&rules()), source(&corrected));
}
