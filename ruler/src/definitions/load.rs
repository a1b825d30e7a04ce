//! Reads all rule files, and reports all their errors.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use access::NamespaceOwner;
use config::TextPosition;
use config::rules::{AlertingRule, RecordingRule, RuleConfig, RuleFile, RuleReads};
use model::LabelSet;
use parking_lot::Mutex;
use promql::ParserOptions;
use service::chain;
use service::files::expand;
use templates::TemplateError;

use crate::analysis::inputs::GroupInputs;
use crate::definitions::expression::RuleExpression;
use crate::{RuleSyntax, RulerConfig, RulerError};

/// A valid rule file with its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NamedFile {
    /// The path, as resolved from the configuration.
    pub(crate) name: String,
    /// Parsed content of the file.
    pub(crate) file: RuleFile,
    /// What a tenant's rules are confined to; `None` for those of the platform.
    pub(crate) owner: Option<NamespaceOwner>,
}

/// A rule group, ready to be evaluated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LoadedGroup {
    /// The path of its file, as resolved from the configuration.
    pub(crate) file: String,
    pub(crate) name: String,
    pub(crate) interval_ms: i64,
    pub(crate) query_offset_ms: i64,
    /// 0 for none.
    pub(crate) limit: u64,
    pub(crate) reads: RuleReads,
    pub(crate) owner: Option<NamespaceOwner>,
    /// The group's labels are merged into each rule's.
    pub(crate) rules: Vec<RuleConfig>,
    /// In the order of the rules.
    pub(crate) expressions: Vec<RuleExpression>,
    pub(crate) inputs: GroupInputs,
}

impl LoadedGroup {
    /// Returns the name of the group's lease, unique in the cluster.
    pub(crate) fn lease(&self) -> String {
        format!("ruler/{}/{}", self.file, self.name)
    }

    /// Returns how metrics name the group (Prometheus `rules/group.go`, `GroupKey`).
    pub(crate) fn key(&self) -> String {
        format!("{};{}", self.file, self.name)
    }

    pub(crate) fn recording_rules(&self) -> impl Iterator<Item = &RecordingRule> {
        self.rules.iter().filter_map(|rule| match rule {
            RuleConfig::Recording(rule) => Some(rule),
            RuleConfig::Alerting(_) => None,
        })
    }

    /// Returns the metrics that the recording rules read by name.
    pub(crate) fn recording_inputs(&self) -> impl Iterator<Item = &str> {
        let rules = self.rules.iter().zip(&self.inputs.rules);
        let recording = rules.filter(|(rule, _)| matches!(rule, RuleConfig::Recording(_)));
        recording.flat_map(|(_, inputs)| inputs.metrics.iter().map(String::as_str))
    }

    /// Returns a hash of all that decides the results of the recording rules and their times.
    pub(crate) fn recording_definition(&self) -> u64 {
        let tenant = self.owner.as_ref().map(|owner| &owner.tenant);
        let settings = (
            self.interval_ms,
            self.query_offset_ms,
            self.limit,
            self.reads.scope,
            self.reads.partial_response,
            tenant,
        );
        let rules: Vec<_> =
            self.recording_rules().map(|rule| (&rule.record, &rule.expr, &rule.labels)).collect();
        // If a release prints these differently, that only counts as an edit.
        LabelSet::from_pairs([("definition", format!("{settings:?} {rules:?}"))]).stable_hash()
    }
}

/// All groups of this ruler, for those that depend on others; clones share them.
#[derive(Clone, Default)]
pub(crate) struct ConfiguredGroups(Arc<Mutex<Arc<GroupIndex>>>);

/// The groups between two changes. Each index is built once, so that not each of thousands of groups searches all others.
#[derive(Default)]
pub(crate) struct GroupIndex {
    groups: Arc<[Arc<LoadedGroup>]>,
    leases: OnceLock<HashSet<String>>,
    inputs_by_result: OnceLock<HashMap<String, BTreeSet<String>>>,
    /// Each recorded metric with the tenant of its rule.
    results: OnceLock<HashSet<(Option<String>, String)>>,
}

impl GroupIndex {
    /// Returns whether a rule of the platform, or of the tenant of `reader`, records a metric.
    pub(crate) fn is_recorded_for(&self, reader: &LoadedGroup, metric: &str) -> bool {
        let find_tenant = |group: &LoadedGroup| group.owner.as_ref().map(|owner| owner.tenant.clone());
        let results = self.results.get_or_init(|| {
            let mut results = HashSet::new();
            for group in &*self.groups {
                results.extend(group.recording_rules().map(|rule| (find_tenant(group), rule.record.clone())));
            }
            results
        });
        [None, find_tenant(reader)].into_iter().any(|tenant| results.contains(&(tenant, metric.to_owned())))
    }

    /// Returns whether a group with rules has this lease.
    pub(crate) fn has_lease(&self, lease: &str) -> bool {
        let with_rules = self.groups.iter().filter(|group| !group.rules.is_empty());
        self.leases.get_or_init(|| with_rules.map(|group| group.lease()).collect()).contains(lease)
    }

    /// Returns the metrics from which rules compute a metric; `None` if no rule records it.
    pub(crate) fn find_inputs(&self, metric: &str) -> Option<&BTreeSet<String>> {
        self.inputs_by_result.get_or_init(|| self.index_inputs()).get(metric)
    }

    fn index_inputs(&self) -> HashMap<String, BTreeSet<String>> {
        let mut by_result = HashMap::<_, BTreeSet<_>>::new();
        for (rule, inputs) in self.groups.iter().flat_map(|group| group.rules.iter().zip(&group.inputs.rules))
        {
            if let RuleConfig::Recording(rule) = rule {
                by_result.entry(rule.record.clone()).or_default().extend(inputs.metrics.iter().cloned());
            }
        }
        by_result
    }
}

impl ConfiguredGroups {
    /// Returns the groups in the order of their files: the same allocation until they are replaced.
    pub(crate) fn get(&self) -> Arc<[Arc<LoadedGroup>]> {
        Arc::clone(&self.0.lock().groups)
    }

    pub(crate) fn index(&self) -> Arc<GroupIndex> {
        Arc::clone(&self.0.lock())
    }

    pub(crate) fn set(&self, groups: Arc<[Arc<LoadedGroup>]>) {
        let index = Arc::new(GroupIndex { groups, ..GroupIndex::default() });
        *self.0.lock() = index;
    }
}

/// Reads every file that the patterns match; also returns the patterns that match no file.
///
/// # Errors
/// [`RulerError::Pattern`] and [`RulerError::Read`] for what cannot be read; [`RulerError::Invalid`] with the errors of
/// all files together.
pub(crate) fn load(config: &RulerConfig) -> Result<(Vec<NamedFile>, Vec<PathBuf>), RulerError> {
    let mut files = BTreeSet::new();
    let mut unmatched = Vec::new();
    for pattern in &config.rule_files {
        let found = expand(pattern)?;
        if found.is_empty() {
            unmatched.push(pattern.clone());
        }
        files.extend(found);
    }
    let mut read = Vec::new();
    let mut errors = Vec::new();
    for path in files {
        let text =
            config::read_text(&path).map_err(|source| RulerError::Read { path: path.clone(), source })?;
        match parse_rules(&path, &text, config.syntax) {
            Ok(file) => read.push(NamedFile { name: path.display().to_string(), file, owner: None }),
            Err(more) => errors.extend(more),
        }
    }
    if errors.is_empty() { Ok((read, unmatched)) } else { Err(RulerError::Invalid(errors)) }
}

/// Parses a rule file, including its expressions and templates.
///
/// # Errors
/// All errors, each with `path` and its position in the text.
pub fn parse_rules(path: &Path, text: &str, syntax: RuleSyntax) -> Result<RuleFile, Vec<String>> {
    let file = config::rules::parse_with(text, syntax.unknown_keys)
        .map_err(|error| vec![format!("{}: {}", path.display(), chain(&error))])?;
    let errors = check_rules(&file, syntax.parser);
    if errors.is_empty() {
        return Ok(file);
    }
    Err(errors.iter().map(|error| format!("{}: {error}", path.display())).collect())
}

/// Returns the errors in the expressions and templates of a file, each with its position.
pub fn check_rules(file: &RuleFile, parser: ParserOptions) -> Vec<String> {
    let mut errors = Vec::new();
    for group in &file.groups {
        for rule in &group.rules {
            let position = match rule {
                RuleConfig::Recording(rule) => rule.position,
                RuleConfig::Alerting(rule) => rule.position,
            };
            for error in check_rule(rule, parser) {
                errors.push(format!("{position}: group {:?}, rule {:?}: {error}", group.name, rule.name()));
            }
        }
    }
    errors
}

/// Returns the errors in the expression and templates of a rule.
pub(crate) fn check_rule(rule: &RuleConfig, parser: ParserOptions) -> Vec<String> {
    let mut errors = Vec::new();
    if let Err(error) = promql::parse_with(rule.expr(), parser) {
        errors.push(format!("could not parse expression: {error}"));
    }
    if let RuleConfig::Alerting(rule) = rule {
        errors.extend(check_templates(rule).map(|(what, error)| format!("{what}: {error}")));
    }
    errors
}

/// Checks the templates of a rule; returns an error for each invalid one.
fn check_templates(rule: &AlertingRule) -> impl Iterator<Item = (String, TemplateError)> {
    let name = format!("__alert_{}", rule.alert);
    let labels = rule.labels.iter().map(|(label, text)| (format!("label {label:?}"), text));
    let annotations = rule.annotations.iter().map(|(label, text)| (format!("annotation {label:?}"), text));
    labels.chain(annotations).filter_map(move |(location, text)| {
        templates::check_alert_template(&name, text).err().map(|error| (location, error))
    })
}

/// Returns a file's groups, with defaults applied.
pub(crate) fn resolve(file: &NamedFile, config: &RulerConfig) -> impl Iterator<Item = LoadedGroup> {
    let millis = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
    let interval = millis(config.evaluation_interval);
    let offset = millis(config.query_offset);
    let interval_ms_min =
        file.owner.as_ref().and_then(|owner| owner.limits.rule_interval_ms_min).unwrap_or(0).max(1);
    file.file.groups.iter().map(move |group| LoadedGroup {
        file: file.name.clone(),
        interval_ms: group.interval_ms.map_or(interval, |ms| ms as i64).max(interval_ms_min as i64),
        query_offset_ms: group.query_offset_ms.map_or(offset, |ms| ms as i64),
        limit: group.limit,
        reads: group.reads.or(config.norn.rules),
        owner: file.owner.clone(),
        expressions: group.rules.iter().map(|rule| RuleExpression::new(rule.expr())).collect(),
        inputs: GroupInputs::from_rules(&group.rules, config.syntax.parser),
        rules: group.rules.iter().map(|rule| with_labels(rule, &group.labels)).collect(),
        name: group.name.clone(),
    })
}

/// Returns a rule with the labels of its group. Its position is dropped, so adding a comment above it changes nothing.
fn with_labels(rule: &RuleConfig, group_labels: &BTreeMap<String, String>) -> RuleConfig {
    let mut rule = rule.clone();
    let (labels, position) = match &mut rule {
        RuleConfig::Recording(rule) => (&mut rule.labels, &mut rule.position),
        RuleConfig::Alerting(rule) => (&mut rule.labels, &mut rule.position),
    };
    *position = TextPosition::default();
    for (name, value) in group_labels {
        labels.entry(name.clone()).or_insert_with(|| value.clone());
    }
    rule
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn load_texts(texts: &[(&str, &str)]) -> Result<Vec<LoadedGroup>, RulerError> {
        let dir = tempfile::tempdir().expect("a folder for the test");
        for (name, text) in texts {
            fs::write(dir.path().join(name), text).expect("the folder is writable");
        }
        let config = RulerConfig {
            rule_files: vec![dir.path().join("*.yml"), dir.path().join("a*")],
            evaluation_interval: Duration::from_secs(60),
            query_offset: Duration::from_secs(5),
            ..RulerConfig::default()
        };
        load(&config).map(|(files, _)| files.iter().flat_map(|file| resolve(file, &config)).collect())
    }

    #[test]
    fn groups_take_what_they_do_not_say_from_the_configuration() {
        let text = "groups:\n- name: g\n  labels: {team: a, zone: z}\n  rules:\n  - record: r\n    expr: up\n    \
                    labels: {team: b}\n- name: h\n  interval: 10s\n  query_offset: 1s\n  limit: 3\n  rules: []\n";
        let groups = load_texts(&[("a.yml", text)]).unwrap();
        assert_eq!(groups.len(), 2, "a file that two patterns name is read once");
        let [g, h] = groups.as_slice() else { panic!("two groups") };
        assert_eq!((g.interval_ms, g.query_offset_ms, g.limit), (60_000, 5_000, 0));
        assert_eq!((h.interval_ms, h.query_offset_ms, h.limit), (10_000, 1_000, 3));
        let RuleConfig::Recording(rule) = &g.rules[0] else { panic!("a recording rule") };
        assert_eq!(rule.labels, BTreeMap::from([("team".into(), "b".into()), ("zone".into(), "z".into())]));
        assert!(g.lease().starts_with("ruler//") && g.lease().ends_with("a.yml/g"), "{}", g.lease());
    }

    #[test]
    fn all_errors_of_all_files_are_reported_with_their_locations() {
        let bad_expr =
            "groups:\n- name: g\n  rules:\n  - record: r\n    expr: sum(\n  - alert: a\n    expr: 1 +\n";
        let error = load_texts(&[("a.yml", bad_expr), ("b.yml", "groups: 7\n")]).unwrap_err();
        let RulerError::Invalid(errors) = &error else { panic!("{error}") };
        assert_eq!(errors.len(), 3, "{errors:?}");
        assert!(
            errors[0].contains("a.yml: line 5, column 11: group \"g\", rule \"r\": could not parse"),
            "{errors:?}"
        );
        assert!(
            errors[1].contains("a.yml: line 7, column 11: group \"g\", rule \"a\": could not parse"),
            "{errors:?}"
        );
        assert!(errors[2].contains("b.yml: "), "{errors:?}");
    }

    #[test]
    fn a_template_that_is_none_refuses_the_file() {
        let text = "groups:\n- name: g\n  rules:\n  - alert: A\n    expr: up\n    labels: {a: '{{ $labels.x }}'}\n    \
                    annotations: {b: '{{ nothing'}\n";
        let error = load_texts(&[("a.yml", text)]).unwrap_err().to_string();
        let expected =
            "a.yml: line 5, column 11: group \"g\", rule \"A\": annotation \"b\": template: __alert_A:1:";
        assert!(error.contains(expected), "{error}");
        assert_eq!(error.lines().count(), 1, "{error}");
    }

    #[test]
    fn no_file_is_no_error() {
        assert!(load_texts(&[]).unwrap().is_empty());
    }
}
