//! Computes a target's placement: the hash by which scrapers share it.
//!
//! Scrapers load an edited job at different times, and must agree on its owners meanwhile. So the placement depends on the job's name and on the
//! address that was discovered, and on nothing that relabeling or parameters make of them. For a prober such as the blackbox exporter, that
//! address is usually the probed one. Where many targets do have one address, the fewest discovered labels that tell them apart count too.
//!
//! Nothing here depends on the order of discovery. All scrapers of a cluster must compute the same, so a change needs a cluster level.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use model::LabelSet;

use crate::target::{ScrapeTarget, TargetOrigin};

/// This many targets with one address stay together, such as the containers of a pod. Their labels may then change freely.
const TOGETHER_MAX: usize = 3;

/// Returns the placement of a target that has its address for itself.
pub(crate) fn by_address(job: &str, discovered_address: &str) -> u64 {
    LabelSet::from_pairs([("address", discovered_address), ("job", job)]).stable_hash()
}

/// Returns the distinct targets of one job in their order, with their final placements. They come placed [`by_address`].
pub(crate) fn place(targets: &[&Arc<ScrapeTarget>]) -> Vec<Arc<ScrapeTarget>> {
    // This runs for each change of a job, so the usual address, which has one target, must cost little.
    let mut by_address: Vec<(u64, u64, &ScrapeTarget)> =
        targets.iter().map(|target| (target.placement, target.identity, &***target)).collect();
    by_address.sort_unstable_by_key(|(placement, ..)| *placement);
    // A target that was discovered several times gets the lowest of its placements.
    let mut placements: HashMap<u64, u64> = HashMap::with_capacity(targets.len());
    let mut offer = |identity: u64, placement: u64| {
        let lowest = placements.entry(identity).or_insert(placement);
        *lowest = placement.min(*lowest);
    };
    for neighbours in by_address.chunk_by(|one, other| one.0 == other.0) {
        if neighbours.len() <= TOGETHER_MAX {
            neighbours.iter().for_each(|(placement, identity, _)| offer(*identity, *placement));
            continue;
        }
        let neighbours: Vec<&ScrapeTarget> = neighbours.iter().map(|(.., target)| *target).collect();
        for (target, placement) in neighbours.iter().zip(spread(&neighbours)) {
            offer(target.identity, placement);
        }
    }
    let mut placed = Vec::with_capacity(placements.len());
    for target in targets {
        match placements.remove(&target.identity) {
            Some(placement) if placement == target.placement => placed.push(Arc::clone(target)),
            Some(placement) => {
                placed.push(Arc::new(ScrapeTarget { placement, ..ScrapeTarget::clone(target) }))
            }
            None => {}
        }
    }
    placed
}

/// Returns a placement for each of the targets with one address.
fn spread(neighbours: &[&ScrapeTarget]) -> Vec<u64> {
    let mut placements: Vec<u64> = neighbours.iter().map(|target| target.placement).collect();
    let targets = count_distinct(neighbours.iter().map(|target| target.identity));
    if targets <= TOGETHER_MAX {
        return placements;
    }
    let labels: Vec<LabelSet> = neighbours.iter().map(|target| discovered_labels(&target.origin)).collect();
    let mut distinct = 1;
    for name in names_by_variety(&labels) {
        let pairs = placements.iter().zip(&labels);
        let refined: Vec<u64> =
            pairs.map(|(placement, labels)| refine(*placement, labels.get(name))).collect();
        let refined_distinct = count_distinct(refined.iter().copied());
        if refined_distinct > distinct {
            placements = refined;
            distinct = refined_distinct;
        }
        if distinct >= targets {
            break;
        }
    }
    placements
}

/// Returns the labels of a target and of its group, without the defaults of the job.
fn discovered_labels(origin: &TargetOrigin) -> LabelSet {
    let mut labels = origin.group.labels.to_builder();
    for (name, value) in origin.group.targets[origin.index].iter() {
        labels.set(name, value);
    }
    labels.build()
}

/// Returns the names of labels, first those with the most values, and otherwise in alphabetical order.
fn names_by_variety(all: &[LabelSet]) -> Vec<&str> {
    let mut values: BTreeMap<&str, HashSet<&str>> = BTreeMap::new();
    for (name, value) in all.iter().flat_map(LabelSet::iter) {
        values.entry(name).or_default().insert(value);
    }
    let mut names: Vec<&str> = values.keys().copied().collect();
    names.sort_by_key(|name| Reverse(values[name].len()));
    names
}

fn refine(placement: u64, value: &str) -> u64 {
    LabelSet::from_pairs([("placement", format!("{placement:016x}").as_str()), ("value", value)])
        .stable_hash()
}

fn count_distinct(hashes: impl Iterator<Item = u64>) -> usize {
    hashes.collect::<HashSet<u64>>().len()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use crate::target_list::tests::list;

    /// Returns the placements of a job with a static group for each number, in which `N` stands for that number and `M` for its last digit.
    fn placements(group: &str, numbers: impl Iterator<Item = usize>, more: &str) -> Vec<u64> {
        let groups: Vec<String> =
            numbers.map(|n| group.replace('N', &n.to_string()).replace('M', &(n % 10).to_string())).collect();
        let text =
            format!("scrape_configs: [{{job_name: a, static_configs: [{}], {more}}}]", groups.join(", "));
        list(&text).targets.iter().map(|target| target.placement).collect()
    }

    #[test]
    fn targets_spread_and_no_edit_of_labels_or_parameters_moves_them() {
        let prober = "relabel_configs: [{source_labels: [__address__], target_label: __param_target}, \
                      {target_label: __address__, replacement: 'prober:1'}]";
        for (group, job) in [
            ("{targets: ['host-N:1'], labels: {team: a}}", ""),
            ("{targets: ['site-N'], labels: {team: a}}", prober),
            ("{targets: ['prober:1'], labels: {team: a, __param_target: site-N}}", ""),
            ("{targets: ['proxy:1'], labels: {team: a, pod: pN}}", ""),
        ] {
            let before = placements(group, 0..40, job);
            assert_eq!(before.iter().collect::<BTreeSet<_>>().len(), 40, "{group}");
            let with_parameter = format!("params: {{module: [b]}}, metrics_path: /other, {job}");
            assert_eq!(placements(group, 0..40, &with_parameter), before, "{group}");
            assert_eq!(placements(&group.replace("team: a", "area: rM"), 0..40, job), before, "{group}");
            let mut reversed = placements(group, (0..41).rev(), job);
            reversed.reverse();
            assert_eq!(reversed[..40], before, "{group}: neither a new target nor the order counts");
        }
        let group = "{targets: ['proxy:1'], labels: {pod: pN}}";
        let relabeled =
            placements(group, 0..40, "relabel_configs: [{source_labels: [pod], target_label: instance}]");
        assert_eq!(relabeled, placements(group, 0..40, ""));
    }

    #[test]
    fn a_target_that_is_discovered_twice_has_one_placement_in_any_order() {
        let same = "relabel_configs: [{target_label: __address__, replacement: 'one:1'}]";
        let forward = placements("{targets: ['host-N:1']}", 0..5, same);
        assert_eq!(forward.len(), 1);
        assert_eq!(placements("{targets: ['host-N:1']}", (0..5).rev(), same), forward);
    }

    #[test]
    fn a_target_of_two_jobs_is_placed_once() {
        let targets = "static_configs: [{targets: ['a:1'], labels: {job: same}}]";
        let list = list(&format!("scrape_configs: [{{job_name: a, {targets}}}, {{job_name: b, {targets}}}]"));
        let jobs: Vec<&str> = list.targets.iter().map(|target| target.job.job_name.as_str()).collect();
        assert_eq!(jobs, ["a"]);
    }

    #[test]
    fn placements_stay_the_same_between_releases() {
        assert_eq!(placements("{targets: ['host-N:1']}", 0..1, ""), [0x4c6e52084e7b8de7]);
        assert_eq!(placements("{targets: ['proxy:1'], labels: {pod: pN}}", 0..4, "")[0], 0xdb716cd0abb770d4);
    }
}
