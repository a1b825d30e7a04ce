//! Fills heads with series of containers and pods, whose labels are as long as those of cAdvisor and kube-state-metrics.

use batch::{AppendBatch, BatchBuilder};
use head::{Head, HeadConfig};
use model::{LabelSet, TimestampMs};

pub(crate) const INTERVAL_MS: i64 = 30_000;
pub(crate) const END_MS: TimestampMs = TimestampMs(SCRAPES * INTERVAL_MS);
const SCRAPES: i64 = 140;
const SHARDS: u64 = 3;
const BATCH_SERIES: usize = 2000;
const METRICS: [&str; 3] = ["container_memory_rss", "container_fs_reads_total", "container_fs_writes_total"];

/// Returns the heads of all shards. Two pods have three containers.
pub(crate) fn fill_heads(containers: usize) -> Vec<Head> {
    let of_containers = (0..containers).flat_map(|number| METRICS.map(|name| label_container(name, number)));
    let series: Vec<LabelSet> = of_containers.chain((0..=containers * 2 / 3).map(label_pod)).collect();
    let mut heads = Vec::new();
    for shard in 0..SHARDS {
        let head = Head::new(HeadConfig {
            out_of_order_window_ms: END_MS.0,
            future_ms_max: i64::MAX,
            series_max: u64::MAX,
            exemplars_max: 0,
        });
        let own: Vec<&LabelSet> =
            series.iter().filter(|labels| labels.stable_hash() % SHARDS == shard).collect();
        own.chunks(BATCH_SERIES).for_each(|series| append_history(&head, series));
        heads.push(head);
    }
    heads
}

fn append_history(head: &Head, series: &[&LabelSet]) {
    let mut builder = BatchBuilder::new();
    for labels in series {
        builder.declare(labels);
    }
    let batch = AppendBatch::decode(&builder.finish()).expect("a builder writes batches");
    let refs = head.apply(END_MS, &batch).declared_refs;
    for scrape in 1..=SCRAPES {
        let mut builder = BatchBuilder::new();
        for (number, series) in (0..).zip(refs.iter().flatten()) {
            let value = scrape * 1000 + (number * 7919 + scrape * scrape * 31) % 1000;
            builder.push_ref(*series, TimestampMs(scrape * INTERVAL_MS - number), value as f64);
        }
        head.apply(END_MS, &AppendBatch::decode(&builder.finish()).expect("a builder writes batches"));
    }
}

fn label_container(name: &str, number: usize) -> LabelSet {
    let pod = number * 2 / 3;
    let id = scramble(number).repeat(4);
    let uid = scramble(pod).repeat(2);
    let own = [
        ("__name__", name.to_owned()),
        ("container", if number % 3 == 1 { "proxy".to_owned() } else { format!("app-{}", pod / 3) }),
        ("endpoint", "https-metrics".to_owned()),
        (
            "id",
            format!(
                "/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod{uid}.slice/cri-containerd-{id}.scope"
            ),
        ),
        ("image", format!("registry.example.org/team/app-{}:1.2.3", pod / 3)),
        ("instance", format!("10.1.{}.{}:10250", pod % 1000 / 250, pod % 250)),
        ("job", "kubelet".to_owned()),
        ("metrics_path", "/metrics/cadvisor".to_owned()),
        ("name", id),
        ("service", "kubelet".to_owned()),
    ];
    LabelSet::from_pairs(own.into_iter().chain(locate_pod(pod)))
}

fn label_pod(pod: usize) -> LabelSet {
    let own = [
        ("__name__", "kube_pod_info".to_owned()),
        ("created_by_kind", "ReplicaSet".to_owned()),
        ("created_by_name", format!("app-{}-6d4cf56db6", pod / 3)),
        ("instance", "10.2.0.9:8443".to_owned()),
        ("job", "kube-state-metrics".to_owned()),
        ("uid", scramble(pod).repeat(2)),
    ];
    LabelSet::from_pairs(own.into_iter().chain(locate_pod(pod)))
}

fn locate_pod(pod: usize) -> [(&'static str, String); 3] {
    [
        ("namespace", format!("team-{}", pod / 3 % 20)),
        ("node", format!("node-{}.eu-central-1.compute.internal", pod % 1000)),
        ("pod", format!("app-{}-6d4cf56db6-{}", pod / 3, &scramble(pod)[..5])),
    ]
}

/// Returns sixteen hexadecimal digits whose order is not that of the numbers.
fn scramble(number: usize) -> String {
    format!("{:016x}", (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}
