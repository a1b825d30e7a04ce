//! Tests of the encoding of fragments, and of its versions.

use super::*;
use crate::parser::parse;

fn fragment() -> PushdownFragment {
    let parser = ParserOptions { fill_modifiers: FeatureGate::Open, ..ParserOptions::default() };
    PushdownFragment {
        query: "sum(rate(a[5m])) / sum(b)".to_owned(),
        settings: FragmentSettings {
            lookback_ms: 300_000,
            subquery_step_ms: 60_000,
            delayed_name_removal: true,
            use_start_timestamps: false,
            parser,
            resolution: SourceResolution::AtMost(300_000),
        },
        grid: StepGrid { start_ms: TimestampMs(-7), step_ms: 15_000, steps: 241 },
        end_ms: TimestampMs(1 << 41),
        tasks: vec![
            NodeTask { node: NodeId(3), first: 0, steps: 200, form: ResultForm::Merged },
            NodeTask { node: NodeId(5), first: 7, steps: 1, form: ResultForm::Merged },
        ],
        cluster: ClusterLabels::new(),
        scope: TenantScope::All,
        filters: JoinFilters::default(),
        tree_hash: u64::MAX,
        samples_max: 50_000_000,
        memory_bytes_max: 1 << 30,
        timeout_ms: 120_000,
    }
}

#[test]
fn steps_that_no_query_has_are_refused() {
    let cases = [
        (0, 0, 1, true),
        (0, 1, 11_001, true),
        (i64::MAX - 2, 1, 3, true),
        (0, 0, 0, false),
        (0, 1, 0, false),
        (0, 0, 2, false),
        (0, -1, 1, false),
        (0, 1, 11_002, false),
        (i64::MAX - 2, 1, 4, false),
        (0, i64::MAX, 3, false),
    ];
    for (start_ms, step_ms, steps, is_read) in cases {
        let grid = StepGrid { start_ms: TimestampMs(start_ms), step_ms, steps };
        let bytes = PushdownFragment { grid, ..fragment() }.encode();
        assert_eq!(PushdownFragment::decode(&bytes).is_ok(), is_read, "{grid:?}");
    }
}

#[test]
fn reads_what_it_writes_and_nothing_damaged() {
    let mut for_clusters = fragment();
    for_clusters.tasks[1].form = ResultForm::ClusterLocal;
    for_clusters.cluster = [("cluster".to_owned(), ["eu", ""].map(str::to_owned).into())].into();
    let whole = PushdownFragment { tasks: Vec::new(), ..fragment() };
    let scope = TenantScope::from_values("team", ["", "a"].map(str::to_owned).into()).expect("values");
    let scoped = PushdownFragment { scope, ..fragment() };
    let filters = JoinFilters::decode(&mut ByteCursor::new(&[1, 0, 1, 1, 4, 1])).expect("filters");
    let narrowed = PushdownFragment { filters, ..fragment() };
    let resolutions = [SourceResolution::Auto, SourceResolution::Finest].map(|resolution| {
        let mut sent = fragment();
        sent.settings.resolution = resolution;
        sent
    });
    for sent in [fragment(), for_clusters, whole, scoped, narrowed].into_iter().chain(resolutions) {
        let bytes = sent.encode();
        assert_eq!(PushdownFragment::decode(&bytes).expect("reads"), sent);
        for end in 0..bytes.len() {
            assert!(PushdownFragment::decode(&bytes[..end]).is_err(), "cut at {end}");
        }
    }
    let bytes = fragment().encode();
    let mut hostile = fragment();
    hostile.settings.subquery_step_ms = 0;
    assert!(matches!(PushdownFragment::decode(&hostile.encode()), Err(FragmentError::Read(_))));
    let mut later = bytes.to_vec();
    later[0] = VERSION as u8 + 1;
    let refused = PushdownFragment::decode(&later);
    assert!(matches!(refused, Err(FragmentError::Version { found }) if found == VERSION + 1));
}

/// Clusters of two releases read one another's fragments: add cases, but never change these bytes.
#[test]
fn bytes_are_those_of_the_last_release() {
    let small = |form, cluster, scope| PushdownFragment {
        query: "a".to_owned(),
        grid: StepGrid { start_ms: TimestampMs(1), step_ms: 2, steps: 3 },
        end_ms: TimestampMs(4),
        tasks: vec![NodeTask { node: NodeId(0), first: 0, steps: 3, form }],
        cluster,
        scope,
        tree_hash: 5,
        samples_max: 6,
        memory_bytes_max: 7,
        timeout_ms: 8,
        ..fragment()
    };
    let bytes = |version: &str, flags: &str, end: &str| -> Vec<u8> {
        let hex = format!("{version}016105c0cf24c0a907{flags}c0cf240204030806070801000003{end}");
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex")).collect()
    };
    let eu = [("c".to_owned(), ["eu".to_owned()].into())].into();
    let team = TenantScope::from_values("t", ["a".to_owned()].into()).expect("values");
    for (sent, end, (short_version, short_end)) in [
        (small(ResultForm::Merged, ClusterLabels::new(), TenantScope::All), "000000", ("04", "")),
        (
            small(ResultForm::ClusterLocal, eu, TenantScope::All),
            "020101630102657500",
            ("05", "0201016301026575"),
        ),
        (small(ResultForm::Merged, ClusterLabels::new(), team), "0000010174010161", ("06", "00000174010161")),
    ] {
        assert_eq!(sent.encode(), bytes("07", "a501", end));
        assert_eq!(PushdownFragment::decode(&bytes(short_version, "a501", short_end)).expect("reads"), sent);
        assert!(PushdownFragment::decode(&bytes("07", "05", end)).is_err(), "its caller reads only raw rows");
    }
}

#[test]
fn the_hash_depends_on_the_tree_and_its_positions() {
    let hash = |query: &str| hash_of(&parse(query).expect("parses"));
    assert_eq!(hash("sum(a)"), hash("sum(a)"));
    assert_ne!(hash("sum(a)"), hash("sum(b)"));
    assert_ne!(hash("sum(a)"), hash("sum( a)"));
}
