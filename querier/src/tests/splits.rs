//! Queries over shards that were split answer as if they never had been.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use cluster::{ControlCommand, ShardMap};
use model::{LabelSet, NodeId, ShardId, TimestampMs};

use crate::QuerierConfig;
use crate::tests::support::peer::{PeerPart, TestPeer};
use crate::tests::support::{TestCluster, block};

/// Samples range from 0 to this time, one every five seconds.
const END_MS: i64 = 300_000;
const SERIES: usize = 24;

/// A split, and from what time it holds.
type Split = (u32, u32, i64);

fn series() -> Vec<(LabelSet, Vec<(i64, f64)>)> {
    let sample = |number: usize| move |at: i64| (at * 5000, (at * (1 + number as i64) % 97) as f64);
    let one = |number: usize| {
        let number_text = number.to_string();
        let group = (number % 3).to_string();
        let labels = LabelSet::from_pairs([("__name__", "up"), ("group", &group), ("i", &number_text)]);
        // Some series end early, some begin late.
        let first = [0, 0, 17][number % 3];
        let last = [60, 31, 60][number % 3];
        (labels, (first..last).map(sample(number)).collect())
    };
    (0..SERIES).map(one).collect()
}

/// Bootstraps a cluster with these splits, and with blocks up to these times (ms) by shard.
async fn cluster(splits: &[Split], published: &[(u32, i64)]) -> (TestCluster, Arc<TestPeer>) {
    let cluster = TestCluster::found(QuerierConfig::default(), &[]).await;
    let mut map = ShardMap::even(vec![vec![NodeId(1), NodeId(2)]; 2]);
    for (parent, shard, from_ms) in splits {
        let parent = ShardId(*parent);
        let shard = ShardId(*shard);
        for command in [
            ControlCommand::SplitShard { parent, shard, replicas: vec![NodeId(1), NodeId(2)] },
            ControlCommand::BeginShard { shard, from_ms: TimestampMs(*from_ms) },
        ] {
            cluster.control.apply(command);
            map = (*cluster.control.state().shard_map).clone();
        }
    }
    let until: BTreeMap<u32, i64> = published.iter().copied().collect();
    let mut heads = BTreeMap::<u32, PeerPart>::new();
    let mut blocks = BTreeMap::<u32, PeerPart>::new();
    heads.extend(map.shards.keys().map(|shard| (shard.0, PeerPart::default())));
    for (labels, samples) in series() {
        for sample in samples {
            let shard = map.router().shard_of(labels.stable_hash(), TimestampMs(sample.0)).expect("placed").0;
            let is_published = until.get(&shard).is_some_and(|until| sample.0 < *until);
            let part = if is_published { &mut blocks } else { &mut heads }.entry(shard).or_default();
            match part.series.last_mut().filter(|(last, _)| *last == labels) {
                Some((_, samples)) => samples.push(sample),
                None => part.series.push((labels.clone(), vec![sample])),
            }
        }
    }
    let sorted = |(shard, mut part): (u32, PeerPart)| {
        part.series.sort_by(|a, b| a.0.cmp(&b.0));
        (shard, part)
    };
    let ingester = Arc::new(TestPeer::default());
    let gateway = Arc::new(TestPeer::default());
    *ingester.shards.lock() = heads.into_iter().map(sorted).collect();
    let of_block = |(shard, part)| (model::BlockId(u128::from(shard)).to_string(), part);
    *gateway.blocks.lock() =
        blocks.into_iter().map(sorted).map(|(shard, part)| of_block((shard, part))).collect();
    cluster.serve("ingester-1", &ingester);
    cluster.serve("ingester-2", &ingester);
    cluster.add_gateway("gateway-0", &gateway);
    for (shard, until_ms) in until {
        let from_ms = map.begun_ms(ShardId(shard)).expect("it has begun").max(TimestampMs(0));
        cluster.control.apply(block(u128::from(shard), shard, from_ms.0, until_ms));
    }
    cluster.settle().await;
    (cluster, ingester)
}

const QUERIES: [&str; 10] = [
    "sum(up)",
    "count(up)",
    "sum by (group) (count_over_time(up[30s]))",
    "max by (group) (rate(up[40s]))",
    "topk(3, up)",
    "count(up offset 20s > 40)",
    "up{i=\"5\"}",
    "last_over_time(up[1m]) * 2",
    "max_over_time(sum(up)[40s:5s])",
    "absent(up{i=\"8\"})",
];

/// What was split, and until when some shards have published.
type Case = (&'static [Split], &'static [(u32, i64)]);

#[tokio::test]
async fn a_split_does_not_show() {
    let (whole, _) = cluster(&[], &[]).await;
    let once: &[Split] = &[(1, 3, 100_000)];
    let thrice: &[Split] = &[(1, 3, 100_000), (3, 4, 200_000), (2, 5, 200_000)];
    let at_one_border: &[Split] = &[(1, 3, 100_000), (3, 4, 100_000), (1, 5, 100_000)];
    let cases: [Case; 8] = [
        (at_one_border, &[]),
        (at_one_border, &[(1, 100_000), (4, 200_000)]),
        (once, &[]),
        (once, &[(1, 100_000)]),
        (once, &[(1, 200_000), (3, 200_000)]),
        (thrice, &[]),
        (thrice, &[(1, 100_000), (2, 200_000), (3, 200_000)]),
        (thrice, &[(1, END_MS), (2, END_MS), (3, 200_000), (4, END_MS)]),
    ];
    for (splits, published) in cases {
        let (split, ingester) = cluster(splits, published).await;
        for query in QUERIES {
            let escapes =
                [(' ', "%20"), ('"', "%22"), ('{', "%7B"), ('}', "%7D"), ('>', "%3E"), ('=', "%3D")];
            let query =
                escapes.iter().fold(query.to_owned(), |query, (c, escaped)| query.replace(*c, escaped));
            for times in [
                "query_range?start=0&end=310&step=7",
                "query_range?start=95&end=125&step=1",
                "query?time=110",
                "query?time=90",
                "query_range?start=170&end=230&step=5",
            ] {
                let path = format!("{times}&query={query}");
                let expected = whole.data(&path).await;
                assert_eq!(split.data(&path).await, expected, "{path} over {splits:?} {published:?}");
                let central = split.data(&format!("{path}&pushdown=false")).await;
                assert_eq!(central, expected, "{path} over {splits:?} {published:?}");
            }
        }
        assert!(
            ingester.evaluations.load(Ordering::Relaxed) > 0,
            "others evaluate over {splits:?} {published:?}"
        );
        for path in ["series?match[]=up", "label/i/values", "series?match[]=up&start=90&end=110"] {
            assert_eq!(split.data(path).await, whole.data(path).await, "{path}");
        }
    }
}

#[tokio::test]
async fn after_a_split_recent_samples_need_no_gateway() {
    let (whole, _) = cluster(&[], &[]).await;
    let (split, ingester) = cluster(&[(1, 3, 100_000)], &[]).await;
    // The heads keep the end of what they have published, and no gateway has these blocks.
    for shard in 1..=3 {
        split.control.apply(block(u128::from(shard) + 10, shard, 100_000, 200_000));
        ingester.shards.lock().get_mut(&shard).expect("it has all shards").dropped_until_ms = Some(0);
    }
    split.settle().await;
    split.data("query?time=300&query=count_over_time(up[1s])").await;
    for pushdown in ["true", "false"] {
        let path = format!("query?time=210&query=sum(count_over_time(up[20s]))&pushdown={pushdown}");
        assert_eq!(split.data(&path).await, whole.data(&path).await);
    }
}
