//! Decides which foreign blocks are imported, and with which labels: pure functions.

use std::collections::{BTreeMap, BTreeSet};

use cluster::ImportUnit;
use model::{BlockRange, LabelSet};
use selection::ExternalLabels;
use tsdb::TsdbMeta;

/// How many sets of external labels an error lists.
const LABEL_SETS_DISPLAYED_MAX: usize = 10;
/// The block label in which Cortex and early releases of Mimir name the tenant.
const TENANT_LABEL: &str = "__org_id__";
/// Block labels in which the pieces of one tenant's samples differ in Mimir and Cortex. Only older blocks name the tenant.
const STORAGE_LABELS: [&str; 5] =
    [TENANT_LABEL, "__compactor_shard_id__", "__ingester_id__", "__out_of_order__", "__shard_id__"];

/// Returns the units by which releases before 0.3.0 noted the import of a block: one for each window of the cluster.
pub(super) fn units_before_0_3(meta: &TsdbMeta, window_ms: i64) -> impl Iterator<Item = ImportUnit> {
    let from = move |start_ms| {
        BlockRange::new(start_ms, BlockRange::window_of(start_ms, window_ms).end.min(meta.max_time))
    };
    let next = move |range: &BlockRange| (range.end < meta.max_time).then(|| from(range.end));
    std::iter::successors(Some(from(meta.min_time)), next)
        .map(|range| ImportUnit { source: meta.ulid.clone(), range })
}

/// Returns the blocks whose samples others hold, each with the reason. Blocks name their sources, the blocks that a head
/// cut: a compacted one has more of them, and a downsampled one has the same.
pub(super) fn superseded(metas: &[&TsdbMeta]) -> BTreeMap<String, String> {
    let sources: Vec<BTreeSet<&String>> =
        metas.iter().map(|meta| meta.compaction.sources.iter().collect()).collect();
    let labels: Vec<_> = metas.iter().map(|meta| external_labels(meta)).collect();
    let mut holders: BTreeMap<&String, Vec<usize>> = BTreeMap::new();
    for (at, own) in sources.iter().enumerate() {
        own.iter().for_each(|source| holders.entry(source).or_default().push(at));
    }
    let mut found = BTreeMap::new();
    for (at, meta) in metas.iter().enumerate() {
        let Some(first) = sources[at].first() else { continue };
        let alike =
            |source: &String| holders[source].iter().copied().filter(|other| labels[*other] == labels[at]);
        let is_parent = |other: &usize| {
            metas[*other].resolution_ms() == meta.resolution_ms()
                && sources[*other].len() > sources[at].len()
                && sources[at].is_subset(&sources[*other])
        };
        let is_finer = |other: usize| metas[other].resolution_ms() < meta.resolution_ms();
        if let Some(parent) = alike(first).find(is_parent) {
            found.insert(meta.ulid.clone(), format!("block {} holds its samples", metas[parent].ulid));
        } else if sources[at].iter().all(|source| alike(source).any(is_finer)) {
            found.insert(meta.ulid.clone(), "finer blocks hold its samples".to_owned());
        }
    }
    found
}

/// Returns the external labels that Thanos gave a block.
fn external_labels(meta: &TsdbMeta) -> BTreeMap<String, String> {
    meta.thanos.as_ref().map(|thanos| thanos.labels.clone()).unwrap_or_default()
}

/// Returns the labels of the server that scraped a block's samples. Blocks of one server complete one another, while of two servers only
/// one counts at a time.
pub(super) fn identify_server(meta: &TsdbMeta) -> Vec<(&String, &String)> {
    let labels = meta.thanos.iter().flat_map(|thanos| &thanos.labels);
    labels.filter(|(name, _)| !STORAGE_LABELS.contains(&name.as_str())).collect()
}

/// Checks that the given labels say what becomes of a block's tenant, since equal series of two tenants would become one.
///
/// # Errors
/// One line with the flags to choose from.
pub(super) fn check_tenant(meta: &TsdbMeta, given: &[(String, String)]) -> Result<(), String> {
    let Some(tenant) = external_labels(meta).remove(TENANT_LABEL) else { return Ok(()) };
    if given.iter().any(|(name, value)| name == TENANT_LABEL || *value == tenant) {
        return Ok(());
    }
    Err(format!(
        "block {} belongs to the tenant {tenant:?}: keep that as a label with --label tenant_id={}, or drop it with --label {TENANT_LABEL}=; \
         --block-label {TENANT_LABEL}=NAME chooses one of several tenants",
        meta.ulid,
        tenant.escape_debug()
    ))
}

/// Returns whether a block is known to be of Mimir or Cortex, and does not say of which tenant.
pub(super) fn has_unnamed_tenant(meta: &TsdbMeta) -> bool {
    let labels = external_labels(meta);
    !labels.contains_key(TENANT_LABEL) && STORAGE_LABELS.iter().any(|name| labels.contains_key(*name))
}

/// Returns whether Thanos gave a block all of these external labels.
pub(super) fn is_of(meta: &TsdbMeta, labels: &[(String, String)]) -> bool {
    let external = external_labels(meta);
    labels.iter().all(|(name, value)| external.get(name) == Some(value))
}

/// Lists the distinct sets of external labels of the blocks.
pub(super) fn sets_of_labels(metas: &[TsdbMeta]) -> String {
    let text = |meta: &TsdbMeta| {
        let pairs = external_labels(meta).into_iter().map(|(name, value)| format!("{name}={value}"));
        pairs.collect::<Vec<_>>().join(",")
    };
    let sets: BTreeSet<String> = metas.iter().map(text).collect();
    let displayed =
        sets.iter().take(LABEL_SETS_DISPLAYED_MAX).map(String::as_str).collect::<Vec<_>>().join("; ");
    if displayed.is_empty() { "none".to_owned() } else { displayed }
}

/// Labels that all series of a block get: its own external labels and those given on the command line.
#[derive(Clone, Debug, Default)]
pub(super) struct AddedLabels {
    added: LabelSet,
    cluster: ExternalLabels,
}

impl AddedLabels {
    pub(super) fn new(meta: &TsdbMeta, given: &BTreeMap<String, String>, cluster: ExternalLabels) -> Self {
        let mut labels = external_labels(meta);
        // Such names are internal to the system that wrote the block.
        labels.retain(|name, _| !name.starts_with("__"));
        labels.extend(given.clone());
        Self { added: LabelSet::from_pairs(labels), cluster }
    }

    /// Returns the canonical form of a series with these labels; a series that already has a label of that name keeps its own
    /// value.
    pub(super) fn to(&self, labels: &LabelSet) -> LabelSet {
        self.cluster.canonical(&labels.with_defaults(&self.added))
    }
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;
    use tsdb::{ThanosMeta, TsdbCompaction, TsdbStats};

    use super::*;

    fn meta(ulid: &str, range: (i64, i64), sources: &[&str]) -> TsdbMeta {
        let sources = sources.iter().map(|source| (*source).to_owned()).collect();
        TsdbMeta {
            ulid: ulid.to_owned(),
            min_time: TimestampMs(range.0),
            max_time: TimestampMs(range.1),
            version: 1,
            stats: TsdbStats::default(),
            compaction: TsdbCompaction { level: 1, sources, failed: false },
            thanos: None,
        }
    }

    #[test]
    fn parts_of_earlier_releases_are_those_of_the_windows() {
        let ranges = |start, end| -> Vec<(i64, i64)> {
            let units: Vec<_> = units_before_0_3(&meta("a", (start, end), &[]), 100).collect();
            assert!(units.iter().all(|unit| unit.source == "a"));
            units.iter().map(|unit| (unit.range.start.0, unit.range.end.0)).collect()
        };
        assert_eq!(ranges(100, 200), [(100, 200)]);
        assert_eq!(ranges(130, 131), [(130, 131)]);
        assert_eq!(ranges(-50, 250), [(-50, 0), (0, 100), (100, 200), (200, 250)]);
    }

    #[test]
    fn blocks_that_were_compacted_into_others_are_left_out() {
        let mut other = meta("c", (0, 1), &["x"]);
        other.thanos =
            Some(ThanosMeta { labels: BTreeMap::from([("r".into(), "b".into())]), ..ThanosMeta::default() });
        let metas =
            [meta("x", (0, 1), &["x"]), meta("y", (0, 1), &["y"]), meta("m", (0, 2), &["x", "z"]), other];
        let found = superseded(&metas.each_ref());
        assert_eq!(found, BTreeMap::from([("x".to_owned(), "block m holds its samples".to_owned())]));
    }

    #[test]
    fn a_downsampled_block_is_left_out_only_if_finer_ones_have_all_its_sources() {
        let mut hours = meta("h", (0, 2), &["x", "y"]);
        hours.thanos = Some(ThanosMeta::default());
        hours.thanos.iter_mut().for_each(|thanos| thanos.downsample.resolution = 3_600_000);
        let [x, y, backfilled] = ["x", "y", "z"].map(|ulid| meta(ulid, (0, 2), &[ulid]));
        assert!(superseded(&[&hours, &x, &backfilled]).is_empty());
        assert_eq!(superseded(&[&hours, &x, &y]).into_keys().collect::<Vec<_>>(), ["h"]);
    }

    #[test]
    fn blocks_are_chosen_by_their_external_labels() {
        let of = |ulid: &str, pairs: &[(&str, &str)]| {
            let mut meta = meta(ulid, (0, 1), &[]);
            let labels =
                pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            meta.thanos = Some(ThanosMeta { labels, ..ThanosMeta::default() });
            meta
        };
        let eu = of("a", &[("cluster", "eu"), ("replica", "a")]);
        let plain = meta("b", (0, 1), &[]);
        let wanted = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        assert!(is_of(&eu, &[]) && is_of(&plain, &[]));
        assert!(is_of(&eu, &[wanted("cluster", "eu"), wanted("replica", "a")]));
        assert!(!is_of(&eu, &[wanted("cluster", "eu"), wanted("replica", "b")]));
        assert!(!is_of(&plain, &[wanted("cluster", "eu")]));
        assert_eq!(
            sets_of_labels(&[eu.clone(), eu, of("c", &[("cluster", "us")])]),
            "cluster=eu,replica=a; cluster=us"
        );
    }

    #[test]
    fn external_labels_become_labels_unless_they_are_the_cluster_s() {
        let mut source = meta("a", (0, 1), &[]);
        let labels = [("cluster", "eu"), ("replica", "a"), ("site", "x")];
        let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        source.thanos = Some(ThanosMeta { labels, ..ThanosMeta::default() });
        let given =
            BTreeMap::from([("replica".to_owned(), String::new()), ("team".to_owned(), "t".to_owned())]);
        let cluster = BTreeMap::from([("cluster".to_owned(), "eu".to_owned())]);
        let added = AddedLabels::new(&source, &given, ExternalLabels::new(&cluster));
        let check = |from: &[(&str, &str)], expected: &str| {
            assert_eq!(added.to(&LabelSet::from_pairs(from.iter().copied())).to_string(), expected);
        };
        check(&[("__name__", "up")], r#"up{site="x", team="t"}"#);
        check(&[("__name__", "up"), ("cluster", "eu")], r#"up{site="x", team="t"}"#);
        check(&[("__name__", "up"), ("site", "own")], r#"up{site="own", team="t"}"#);
    }
}
