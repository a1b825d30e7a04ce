//! Builds the list of all targets of all jobs from the discovered groups.
//!
//! Relabelling thousands of pods costs as much as scraping many of them, and few of them change at a time: the targets
//! of a group are kept as long as the group and its job stay the same. So are the placements of a job, as long as all its groups do.

pub(crate) mod placement;
pub(crate) mod populate;

use std::collections::BTreeMap;
use std::sync::Arc;

use discovery::{DiscoveryConfig, FoundTargets, ScrapeConfig, TargetGroup};
use hashbrown::{HashMap, HashSet};
use tracing::warn;

use self::populate::{DiscardedTarget, PopulatedTarget, populate_group};
use crate::discovery::JobHealth;
use crate::target::{ScrapeJob, ScrapeTarget};

/// All targets, in the order of the configuration.
#[derive(Clone, Debug, Default)]
pub(crate) struct TargetList {
    pub(crate) targets: Vec<Arc<ScrapeTarget>>,
    pub(crate) dropped: Vec<DiscardedTarget>,
    /// The jobs, with the number of their targets before relabeling.
    pub(crate) jobs: Vec<(Arc<ScrapeConfig>, usize)>,
    /// How the discovery of each job goes, by its name.
    pub(crate) health: BTreeMap<String, JobHealth>,
    /// Why targets of a job are invalid, by its name.
    pub(crate) invalid: BTreeMap<String, String>,
    /// Whether the configuration and the operator's resources have been read.
    pub(crate) has_all_jobs: bool,
}

impl TargetList {
    /// Returns why a job may lack targets.
    pub(crate) fn describe_problems(&self, job: &str) -> Option<String> {
        let failure = self.health.get(job).and_then(|health| health.failure.as_ref());
        let failure = failure.map(|reason| format!("discovery fails: {reason}"));
        failure
            .into_iter()
            .chain(self.invalid.get(job).cloned())
            .reduce(|one, other| format!("{one}; {other}"))
    }
}

/// Creates lists, and keeps the targets of unchanged groups.
#[derive(Default)]
pub(crate) struct ListMaker {
    jobs: HashMap<String, JobTargets>,
}

/// Cached targets of a job.
struct JobTargets {
    job: ScrapeJob,
    fixed: Vec<Arc<TargetGroup>>,
    /// Targets by the address of their group, which the entry keeps alive.
    made: HashMap<usize, (Arc<TargetGroup>, Arc<[PopulatedTarget]>)>,
    /// In the order of discovery.
    groups: Vec<Arc<[PopulatedTarget]>>,
    /// The targets of those groups, with their placements.
    placed: Vec<Arc<ScrapeTarget>>,
}

impl JobTargets {
    fn new(config: &Arc<ScrapeConfig>) -> Self {
        let fixed = config.static_configs.iter().map(|group| Arc::new(TargetGroup::from(group)));
        Self {
            job: ScrapeJob::new(config),
            fixed: fixed.collect(),
            made: HashMap::new(),
            groups: Vec::new(),
            placed: Vec::new(),
        }
    }

    /// Updates the targets of changed groups.
    fn update(&mut self, found: impl Iterator<Item = Arc<TargetGroup>>) {
        let mut before = std::mem::take(&mut self.made);
        self.made.reserve(before.len());
        let former_groups = std::mem::take(&mut self.groups);
        for group in self.fixed.iter().cloned().chain(found) {
            let address = Arc::as_ptr(&group).addr();
            let made = match before.remove(&address) {
                Some((_, made)) => made,
                None => {
                    let made: Arc<[PopulatedTarget]> = populate_group(&self.job, &group).into();
                    for reason in made.iter().filter_map(|one| match one {
                        PopulatedTarget::Faulty(reason) => Some(reason),
                        _ => None,
                    }) {
                        warn!(job = self.job.config.job_name, error = reason, "ignoring an invalid target");
                    }
                    made
                }
            };
            self.groups.push(made.clone());
            self.made.insert(address, (group, made));
        }
        if !self.groups.iter().map(Arc::as_ptr).eq(former_groups.iter().map(Arc::as_ptr)) {
            self.placed = self.place();
        }
    }

    fn populated(&self) -> impl Iterator<Item = &PopulatedTarget> {
        self.groups.iter().flat_map(|group| group.iter())
    }

    fn place(&self) -> Vec<Arc<ScrapeTarget>> {
        let targets = self.populated().filter_map(|one| match one {
            PopulatedTarget::Target(target) => Some(target),
            PopulatedTarget::Faulty(_) | PopulatedTarget::Dropped(_) => None,
        });
        let mut targets = placement::place(&Vec::from_iter(targets));
        let limit = self.job.config.limits.targets;
        if limit > 0 && targets.len() as u64 > limit {
            let over = Some(targets.len());
            let marked = |target: &Arc<ScrapeTarget>| ScrapeTarget {
                over_target_limit: over,
                ..ScrapeTarget::clone(target)
            };
            targets = targets.iter().map(|target| Arc::new(marked(target))).collect();
        }
        targets
    }

    fn describe_invalid(&self) -> Option<String> {
        let mut reasons = self.populated().filter_map(|one| match one {
            PopulatedTarget::Faulty(reason) => Some(reason),
            PopulatedTarget::Target(_) | PopulatedTarget::Dropped(_) => None,
        });
        let first = reasons.next()?;
        Some(match reasons.count() {
            0 => format!("an invalid target is ignored: {first}"),
            more => format!("{} invalid targets are ignored; the first: {first}", more + 1),
        })
    }

    fn add_to(&self, list: &mut TargetList) {
        let config = &self.job.config;
        let dropped = self.populated().filter_map(|one| match one {
            PopulatedTarget::Dropped(dropped) => Some(dropped),
            PopulatedTarget::Target(_) | PopulatedTarget::Faulty(_) => None,
        });
        let dropped_max = match config.limits.dropped_targets_kept {
            0 => usize::MAX,
            kept => usize::try_from(kept).unwrap_or(usize::MAX),
        };
        let mark = |(at, target): (usize, &DiscardedTarget)| DiscardedTarget {
            is_listed: at < dropped_max,
            ..target.clone()
        };
        list.dropped.extend(dropped.enumerate().map(mark));
        if let Some(problem) = self.describe_invalid() {
            list.invalid.insert(config.job_name.clone(), problem);
        }
        list.targets.extend_from_slice(&self.placed);
        list.jobs.push((config.clone(), self.groups.iter().map(|group| group.len()).sum()));
    }
}

impl ListMaker {
    /// Creates the list for these jobs. Like in Prometheus, invalid targets are logged and ignored. If the discovery of
    /// a job changes, the job keeps its targets until the new discovery has a result.
    pub(crate) fn make(
        &mut self,
        jobs: &[Arc<ScrapeConfig>],
        found: impl Fn(&DiscoveryConfig) -> FoundTargets,
    ) -> TargetList {
        let mut before = std::mem::take(&mut self.jobs);
        let mut list = TargetList::default();
        for config in jobs {
            let known = before.remove(&config.job_name);
            let all: Vec<FoundTargets> = config.discoveries.iter().map(&found).collect();
            let is_waiting = all.iter().any(|found| matches!(found, FoundTargets::Waiting));
            let is_same = |known: &JobTargets| *known.job.config == **config;
            let known = match known {
                Some(known) if is_waiting && !is_same(&known) => known,
                known => {
                    let mut known = known.filter(is_same).unwrap_or_else(|| JobTargets::new(config));
                    known.update(all.iter().flat_map(|found| match found {
                        FoundTargets::Waiting => Vec::new(),
                        FoundTargets::Groups(groups) => groups.to_vec(),
                    }));
                    known
                }
            };
            known.add_to(&mut list);
            self.jobs.insert(config.job_name.clone(), known);
        }
        // Two jobs would give one target to two scrapers, which would write the same series.
        let mut identities = HashSet::with_capacity(list.targets.len());
        list.targets.retain(|target| identities.insert(target.identity));
        list
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::path::Path;

    use model::LabelSet;

    use super::*;
    use crate::target_list::populate::before_relabeling;

    pub(crate) fn jobs(text: &str) -> Vec<Arc<ScrapeConfig>> {
        let sources = config::ValueSources { base_dir: Path::new(""), variable: &|_| None };
        let config =
            discovery::Config::parse(text, sources).unwrap_or_else(|error| panic!("{text}: {error}"));
        config.scrape_configs.into_iter().map(Arc::new).collect()
    }

    pub(crate) fn list(text: &str) -> TargetList {
        ListMaker::default().make(&jobs(text), |_| FoundTargets::Waiting)
    }

    fn urls(list: &TargetList) -> Vec<String> {
        list.targets.iter().map(|target| format!("{} {}", target.url.expose(), target.labels)).collect()
    }

    #[test]
    fn labels_and_url_come_from_the_job_and_relabeling() {
        let list = list(
            r#"
scrape_configs:
  - job_name: node
    static_configs: [{targets: ["a:9100", "b:9100", "b:9100"], labels: {zone: x, __meta_y: z}}]
  - job_name: probe
    metrics_path: /probe me
    params: {module: [http, other], q: ["a b&c"]}
    static_configs: [{targets: ["https://example.org", "drop:1"]}]
    relabel_configs:
      - {source_labels: [__address__], target_label: __param_target}
      - {source_labels: [__address__], regex: drop.*, action: drop}
      - {source_labels: [__param_target], target_label: instance}
      - {target_label: __address__, replacement: "127.0.0.1:9115"}
      - {target_label: __scrape_interval__, replacement: 90s}
"#,
        );
        let expected = [
            r#"http://a:9100/metrics {instance="a:9100", job="node", zone="x"}"#,
            r#"http://b:9100/metrics {instance="b:9100", job="node", zone="x"}"#,
            r#"http://127.0.0.1:9115/probe%20me?module=http&module=other&q=a+b%26c&target=https%3A%2F%2Fexample.org {instance="https://example.org", job="probe"}"#,
        ];
        assert_eq!(urls(&list), expected);
        assert_eq!((list.targets[2].interval_ms, list.targets[2].timeout_ms), (90_000, 10_000));
        let discovered = before_relabeling(&list.targets[0].job, &list.targets[0].origin);
        assert_eq!(discovered.get("__scrape_interval__"), "1m");
        let dropped: Vec<_> = list
            .dropped
            .iter()
            .map(|d| (d.job.job_name.clone(), d.discovered().get("__address__").to_owned()))
            .collect();
        assert_eq!(dropped, [("probe".to_owned(), "drop:1".to_owned())]);
        let jobs: Vec<_> = list.jobs.iter().map(|(job, found)| (job.job_name.as_str(), *found)).collect();
        assert_eq!(jobs, [("node", 3), ("probe", 2)]);
    }

    #[test]
    fn labels_choose_histograms_and_a_socket() {
        let text = r#"
scrape_configs:
  - job_name: a
    static_configs:
      - targets: ["localhost"]
      - {targets: ["localhost"], labels: {__unix_socket__: /run/a.sock, __scrape_native_histograms__: "1"}}
      - {targets: ["localhost"], labels: {__unix_socket__: /run/b.sock, __scheme__: https}}
      - {targets: ["b"], labels: {__convert_classic_histograms_to_nhcb__: perhaps}}
"#;
        let list = list(text);
        assert_eq!(list.targets.len(), 2, "the others are left out: {:?}", urls(&list));
        let native: Vec<bool> = list.targets.iter().map(|target| target.histograms.native).collect();
        assert_eq!(native, [false, true]);
    }

    #[test]
    fn the_zone_comes_from_relabeling_or_else_from_discovery() {
        let text = r#"
scrape_configs:
  - job_name: a
    static_configs:
      - targets: ["a:1"]
      - {targets: ["b:1"], labels: {__meta_ec2_availability_zone: x}}
      - {targets: ["c:1"], labels: {__meta_ec2_availability_zone: x, rack: y}}
    relabel_configs:
      - {source_labels: [rack], regex: (.+), target_label: __zone__}
      - {regex: __meta_.*, action: labeldrop}
"#;
        let zones: Vec<String> = list(text).targets.iter().map(|target| target.zone.to_string()).collect();
        assert_eq!(zones, ["", "x", "y"]);
    }

    #[test]
    fn what_makes_no_target_is_left_out() {
        let list = list(
            r#"
scrape_configs:
  - job_name: a
    static_configs: [{targets: ["a:1"]}]
    relabel_configs: [{target_label: __address__, replacement: ""}]
  - job_name: b
    static_configs: [{targets: ["a:1"]}]
    relabel_configs: [{target_label: __scrape_timeout__, replacement: 2m}]
  - job_name: c
    static_configs: [{targets: ["a:1"]}]
    relabel_configs: [{target_label: __scheme__, replacement: ftp}]
"#,
        );
        assert_eq!(urls(&list), Vec::<String>::new());
        assert_eq!(list.describe_problems("a").as_deref(), Some("an invalid target is ignored: no address"));
    }

    #[test]
    fn a_job_with_too_many_targets_is_marked() {
        let list = list(
            "scrape_configs: [{job_name: a, target_limit: 1, static_configs: [{targets: ['a:1', 'b:1']}]}]",
        );
        assert!(list.targets.iter().all(|target| target.over_target_limit == Some(2)));
    }

    #[test]
    fn dropped_targets_beyond_the_limit_are_only_counted() {
        let drop = "relabel_configs: [{action: drop}], static_configs: [{targets: ['a:1', 'b:1', 'c:1']}]";
        let all = list(&format!("scrape_configs: [{{job_name: a, {drop}}}]"));
        let few = list(&format!("scrape_configs: [{{job_name: a, keep_dropped_targets: 2, {drop}}}]"));
        let listed =
            |list: &TargetList| list.dropped.iter().map(|target| target.is_listed).collect::<Vec<_>>();
        assert_eq!((listed(&all), listed(&few)), (vec![true; 3], vec![true, true, false]));
    }

    #[test]
    fn the_identity_follows_labels_and_url() {
        let one = list("scrape_configs: [{job_name: a, static_configs: [{targets: ['a:1']}]}]");
        let same =
            list("scrape_configs: [{job_name: a, static_configs: [{targets: ['a:1']}], honor_labels: true}]");
        let other =
            list("scrape_configs: [{job_name: a, metrics_path: /x, static_configs: [{targets: ['a:1']}]}]");
        let slower = list(
            "scrape_configs: [{job_name: a, scrape_interval: 2m, static_configs: [{targets: ['a:1']}]}]",
        );
        assert_eq!(one.targets[0].identity, same.targets[0].identity);
        assert_eq!(one.targets[0].identity, slower.targets[0].identity);
        assert!(!one.targets[0].is_scraped_like(&slower.targets[0]));
        assert_ne!(one.targets[0].identity, other.targets[0].identity);
    }

    #[test]
    fn a_job_keeps_its_targets_until_it_is_known_what_is_elsewhere() {
        let old = jobs("scrape_configs: [{job_name: a, file_sd_configs: [{files: [a.yml]}]}]");
        let new = jobs("scrape_configs: [{job_name: a, file_sd_configs: [{files: [b.yml]}]}]");
        let group = |address: &str| {
            let targets = vec![LabelSet::from_pairs([("__address__", address)])];
            Arc::new(TargetGroup { targets, ..TargetGroup::default() })
        };
        let first = group("a:1");
        let second = group("b:1");
        let says = |groups: &[&Arc<TargetGroup>]| {
            FoundTargets::Groups(groups.iter().map(|group| Arc::clone(group)).collect())
        };
        let mut maker = ListMaker::default();
        assert!(maker.make(&old, |_| FoundTargets::Waiting).targets.is_empty());
        let before = maker.make(&old, |_| says(&[&first]));
        let both = maker.make(&old, |_| says(&[&second, &first]));
        assert_eq!(both.targets.len(), 2);
        assert!(Arc::ptr_eq(&before.targets[0], &both.targets[1]), "what did not change is not made again");
        assert_eq!(urls(&maker.make(&new, |_| FoundTargets::Waiting)), urls(&both));
        assert_eq!(urls(&maker.make(&new, |_| says(&[]))), Vec::<String>::new());
    }
}
