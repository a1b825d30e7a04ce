//! Pushdown over several sources. To the engine each source is a partition that evaluates whatever it is asked, since its series
//! differ from those of the others in an external label. The part of a source that only sends samples is evaluated here.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::{try_join, try_join_all};
use model::{LabelSet, TimeRange};
use storage::{
    ClusterLabels, FragmentEvaluator, FragmentResult, QueryMemory, SelectRequest, SeriesPartition,
    StorageError,
};

use super::FanOut;
use super::pruning::{FanOutMember, Need, Verdict};
use crate::sources::same_labels::are_alike;
use crate::sources::{Selection, SourcePartition};

/// Returns the partitions of a query; `None` if it must be evaluated from the merged samples of all sources.
pub(super) fn partitions(fan_out: &FanOut, selects: &[SelectRequest]) -> Option<Vec<SeriesPartition>> {
    let wanted = Selection::from_selects(selects);
    let needed = fan_out.needed(&wanted);
    let clusters = || needed.iter().flat_map(|member| member.clusters());
    let is_cut =
        |times: TimeRange| selects.iter().any(|select| select.range.intersect(&times) != select.range);
    // A select reports an unknown cluster, merges replicas, and cuts samples at `since`.
    if fan_out.options.lacks_cluster()
        || are_alike(clusters())
        || clusters().any(|(_, known)| is_cut(known.times()))
    {
        return None;
    }
    let is_checked = |member: &&Arc<FanOutMember>| member.need(&wanted, &fan_out.options) == Need::Check;
    let checked: Vec<_> = fan_out.members.iter().filter(is_checked).cloned().collect();
    if let [only] = needed.as_slice()
        && only.source.is_own()
        && checked.is_empty()
    {
        return Some(only.source.shard_partitions(selects));
    }
    let parts: Vec<SourcePartition> =
        needed.iter().map(|member| Arc::clone(&member.source).partition(selects)).collect::<Option<_>>()?;
    let labels = labels_of(&parts)?;
    let mut checked = Some(checked).filter(|checked| !checked.is_empty());
    let mut partitions = Vec::with_capacity(parts.len());
    for ((member, part), labels) in needed.into_iter().zip(parts).zip(labels) {
        let mut members = vec![Arc::clone(member)];
        let mut evaluator = part.evaluator.unwrap_or_else(|| Arc::new(SamplesOnly));
        // The first partition answers for the sources that are only checked.
        if let Some(checked) = checked.take() {
            members.extend(checked.iter().cloned());
            let others = FanOut { members: checked, options: Arc::clone(&fan_out.options) };
            evaluator = Arc::new(CheckingEvaluator { evaluator, others, wanted: wanted.clone() });
        }
        let raw = Arc::new(FanOut { members, options: Arc::clone(&fan_out.options) });
        partitions.push(SeriesPartition {
            boundaries: Vec::new(),
            spans: vec![evaluator],
            raw,
            cluster: Some(labels),
        });
    }
    Some(partitions)
}

/// Returns the values that each part has for the external labels of clusters. `None` if no part has an evaluator, or no label tells
/// a part without one from each of the others.
fn labels_of(parts: &[SourcePartition]) -> Option<Vec<ClusterLabels>> {
    let clusters = || parts.iter().filter(|part| part.evaluator.is_some());
    clusters().next()?;
    let sets = clusters().flat_map(|part| &part.label_sets);
    let names: BTreeSet<&str> = sets.flat_map(|set| set.iter().map(|(name, _)| name)).collect();
    let values = |sets: &[LabelSet], name: &str| {
        sets.iter().map(|set| set.get(name).to_owned()).collect::<BTreeSet<_>>()
    };
    let differ = |a: &SourcePartition, b: &SourcePartition| {
        names.iter().any(|name| values(&a.label_sets, name).is_disjoint(&values(&b.label_sets, name)))
    };
    let mut stores = parts.iter().filter(|part| part.evaluator.is_none());
    let labels = |part: &SourcePartition| -> ClusterLabels {
        names.iter().map(|name| ((*name).to_owned(), values(&part.label_sets, name))).collect()
    };
    stores
        .all(|store| clusters().all(|cluster| differ(store, cluster)))
        .then(|| parts.iter().map(labels).collect())
}

/// Declines every fragment.
struct SamplesOnly;

#[async_trait]
impl FragmentEvaluator for SamplesOnly {
    fn name(&self) -> String {
        "a source of samples".to_owned()
    }

    async fn evaluate(
        &self,
        _: Bytes,
        _: TimeRange,
        _: &QueryMemory,
    ) -> Result<Option<FragmentResult>, StorageError> {
        Ok(None)
    }
}

/// Evaluates while other sources confirm that they have no series. If one does not, it declines, and the engine reads the samples
/// of all of them.
struct CheckingEvaluator {
    evaluator: Arc<dyn FragmentEvaluator>,
    others: FanOut,
    wanted: Vec<Selection>,
}

#[async_trait]
impl FragmentEvaluator for CheckingEvaluator {
    fn name(&self) -> String {
        self.evaluator.name()
    }

    async fn evaluate(
        &self,
        fragment: Bytes,
        needed: TimeRange,
        memory: &QueryMemory,
    ) -> Result<Option<FragmentResult>, StorageError> {
        let FanOut { members, options } = &self.others;
        let checks: Vec<_> = members.iter().map(|member| member.verdict(&self.wanted, options)).collect();
        let (result, verdicts) =
            try_join(self.evaluator.evaluate(fragment, needed, memory), try_join_all(checks)).await?;
        Ok(result.filter(|_| verdicts.iter().all(|verdict| *verdict == Verdict::EMPTY)))
    }
}
