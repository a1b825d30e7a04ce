//! The YAML of Mimir's ruler API: one group, the list of groups by namespace, and the files that clients upload from.
//!
//! Clients compare what they read back with what they sent, so a list has each group's own text, only indented.

use std::collections::{BTreeMap, HashSet};

use model::time::format_duration_ms;

use super::{PartialResponse, RuleConfig, RuleFile, RuleGroup, RuleScope};
use crate::check::{ConfigErrors, KeyPath, given};
use crate::error::{ConfigError, TextPosition};
use crate::raw;
use crate::schema::Section;
use crate::yaml::{self, FileKind};

/// How many times aliases may enlarge a group: its limits count the text, and rulers hold the result.
const EXPANSION_MAX: usize = 10;

/// Reads the text of one group, as a file with only that group.
///
/// # Errors
/// As for [`super::parse`].
pub fn parse_group(text: &str) -> Result<RuleFile, ConfigError> {
    let mut errors = ConfigErrors::default();
    let group = read_group(yaml::read(text)?, &KeyPath::root(), &mut HashSet::new(), &mut errors);
    let warnings = errors.take_warnings();
    errors.into_result(RuleFile { groups: vec![group], warnings })
}

/// Reads the body of an upload. Returns the text to store, which ends with a line break, and the result of [`parse_group`] for it.
///
/// # Errors
/// As for [`super::parse`], and if the text would mean something else within a list.
pub fn parse_upload(body: &str) -> Result<(String, RuleFile), ConfigError> {
    let body = body.trim_start_matches('\u{feff}');
    let text = if body.ends_with('\n') { body.to_owned() } else { format!("{body}\n") };
    for (number, line) in (1..).zip(text.lines()) {
        if line.starts_with("groups:") {
            return Err(error_at(
                number,
                "this is a rule file: send one group, with name and rules, or use norn rules sync",
            ));
        }
        // One such character would keep Go's clients from reading the whole list.
        if let Some(character) = line.chars().find(|character| *character != '\t' && needs_escape(*character))
        {
            let code = u32::from(character);
            return Err(error_at(
                number,
                &format!("write the character U+{code:04X} as \\u{code:04X} within double quotes"),
            ));
        }
    }
    if yaml::split_documents(&text).len() > 1 {
        return Err(error_at(1, "there are several YAML documents: send each group in a request of its own"));
    }
    let file = parse_group(&text)?;
    let expanded = write_group(&file.groups[0]);
    if expanded.len() > text.len() * EXPANSION_MAX {
        return Err(error_at(1, "YAML aliases expand too far"));
    }
    let listed = parse_list(&write_list([("", text.as_str())])).unwrap_or_default();
    if !listed.values().flatten().map(write_group).eq([expanded]) {
        return Err(error_at(
            1,
            "send the group as one YAML document, without directives, and with nothing else on the line of ---",
        ));
    }
    Ok((text, file))
}

/// One document of a file that is uploaded.
#[derive(Debug)]
pub struct NamespaceDocument {
    /// The value of its key `namespace`.
    pub namespace: Option<String>,
    /// `None` without the key `groups`, as in the `{}` that mixins generate. That differs from `groups: []`, since a file that was
    /// emptied by accident must not delete its namespace.
    pub file: Option<RuleFile>,
}

/// Reads a rule file as mimirtool does: each of its documents has groups, and may name their `namespace`.
///
/// # Errors
/// As for [`super::parse`].
pub fn parse_namespaces(text: &str) -> Result<Vec<NamespaceDocument>, ConfigError> {
    let mut namespaces = Vec::new();
    for document in yaml::split_documents(text) {
        let lines = document.lines_before;
        let mut namespace = parse_namespace(document.text, lines).map_err(|error| error.below(lines))?;
        let groups = namespace.file.iter_mut().flat_map(|file| &mut file.groups);
        for rule in groups.flat_map(|group| &mut group.rules) {
            let position = match rule {
                RuleConfig::Recording(rule) => &mut rule.position,
                RuleConfig::Alerting(rule) => &mut rule.position,
            };
            *position = position.below(lines);
        }
        namespaces.push(namespace);
    }
    Ok(namespaces)
}

fn parse_namespace(text: &str, lines_before: u64) -> Result<NamespaceDocument, ConfigError> {
    yaml::misplaced(text, FileKind::Rules).map_or(Ok(()), Err)?;
    let raw: raw::NamespaceFile = yaml::read(text)?;
    let mut errors = ConfigErrors::below(lines_before);
    raw.report(&KeyPath::root(), &mut errors);
    let has_groups = raw.groups.is_some();
    let groups = read_groups(raw.groups, &KeyPath::root().key("groups"), &mut errors);
    let warnings = errors.take_warnings();
    let file = errors.into_result(RuleFile { groups, warnings })?;
    Ok(NamespaceDocument { namespace: given(raw.namespace), file: has_groups.then_some(file) })
}

/// Reads a list of groups by namespace.
///
/// # Errors
/// As for [`super::parse`].
pub fn parse_list(text: &str) -> Result<BTreeMap<String, Vec<RuleGroup>>, ConfigError> {
    let raw: BTreeMap<String, Vec<Option<raw::Group>>> = yaml::read(text)?;
    let mut errors = ConfigErrors::default();
    let mut namespaces = BTreeMap::new();
    for (namespace, groups) in raw {
        let groups = read_groups(Some(groups), &KeyPath::root().key(&namespace), &mut errors);
        namespaces.insert(namespace, groups);
    }
    errors.into_result(namespaces)
}

/// Writes a list from pairs of a namespace and a group's text, ordered by namespace.
pub fn write_list<'a>(groups: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let mut list = String::new();
    let mut previous = None;
    for (namespace, text) in groups {
        if previous.replace(namespace) != Some(namespace) {
            list += &format!("{}:\n", quote(namespace));
        }
        list += "-\n";
        for line in text.lines().filter(|line| !matches!(line.trim_end(), "---" | "...")) {
            list.extend(["  ", line, "\n"]);
        }
    }
    if list.is_empty() { "{}\n".to_owned() } else { list }
}

/// Writes a rule file that [`parse_namespaces`] reads.
pub fn write_namespace(namespace: &str, groups: &[RuleGroup]) -> String {
    let mut file = format!("namespace: {}\ngroups:\n", quote(namespace));
    for group in groups {
        file += &format!("- {}\n", write_group(group).trim_end().replace('\n', "\n  "));
    }
    file
}

/// Writes a group with one line for each value. Groups that mean the same have the same text.
pub fn write_group(group: &RuleGroup) -> String {
    let RuleGroup { name, interval_ms, query_offset_ms, limit, labels, reads, rules } = group;
    let scope = reads.scope.map(|scope| if scope == RuleScope::Own { "own" } else { "all" });
    let strategy = reads
        .partial_response
        .map(|strategy| if strategy == PartialResponse::Warn { "warn" } else { "abort" });
    let mut text = format!("name: {}\n", quote(name));
    for (key, value) in [
        ("interval", interval_ms.map(format_duration_ms)),
        ("query_offset", query_offset_ms.map(format_duration_ms)),
        ("limit", (*limit > 0).then(|| limit.to_string())),
        ("scope", scope.map(str::to_owned)),
        ("partial_response_strategy", strategy.map(str::to_owned)),
    ] {
        text.extend(value.map(|value| format!("{key}: {value}\n")));
    }
    text += &write_mapping("", "labels", labels);
    text += "rules:\n";
    text.extend(rules.iter().map(write_rule));
    text
}

/// Writes a rule as an item of a list.
pub fn write_rule(rule: &RuleConfig) -> String {
    let start = format!("{}\n  expr: {}\n", quote(rule.name()), quote(rule.expr()));
    match rule {
        RuleConfig::Recording(rule) => {
            format!("- record: {start}{}", write_mapping("  ", "labels", &rule.labels))
        }
        RuleConfig::Alerting(rule) => {
            let mut text = format!("- alert: {start}");
            for (key, duration_ms) in [("for", rule.for_ms), ("keep_firing_for", rule.keep_firing_for_ms)] {
                if duration_ms > 0 {
                    text += &format!("  {key}: {}\n", format_duration_ms(duration_ms));
                }
            }
            text + &write_mapping("  ", "labels", &rule.labels)
                + &write_mapping("  ", "annotations", &rule.annotations)
        }
    }
}

fn write_mapping(indent: &str, key: &str, entries: &BTreeMap<String, String>) -> String {
    let mut text = if entries.is_empty() { String::new() } else { format!("{indent}{key}:\n") };
    for (name, value) in entries {
        text += &format!("{indent}  {}: {}\n", quote(name), quote(value));
    }
    text
}

/// Always quotes, since YAML's readers differ in which bare words they take for numbers and booleans.
fn quote(text: &str) -> String {
    if !text.contains(needs_escape) {
        return format!("'{}'", text.replace('\'', "''"));
    }
    let mut quoted = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' | '\n' => quoted.extend(character.escape_default()),
            _ if needs_escape(character) => quoted += &format!("\\u{:04X}", u32::from(character)),
            _ => quoted.push(character),
        }
    }
    quoted + "\""
}

/// Returns whether YAML 1.1, which Go reads, forbids a character or takes it for a line break.
pub fn needs_escape(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

fn read_groups(
    raw: Option<Vec<Option<raw::Group>>>,
    path: &KeyPath,
    errors: &mut ConfigErrors,
) -> Vec<RuleGroup> {
    let mut names = HashSet::new();
    let items = errors.items(path, raw, "rule group");
    items.into_iter().map(|(path, raw)| read_group(raw, &path, &mut names, errors)).collect()
}

fn read_group(
    raw: raw::Group,
    path: &KeyPath,
    names: &mut HashSet<String>,
    errors: &mut ConfigErrors,
) -> RuleGroup {
    // Ignoring the key, as files do, would evaluate the group over other series than its author meant.
    if let Some(tenants) = raw.source_tenants() {
        let message = "a tenant's rules read only its own series: remove this key, and upload the group as the platform";
        errors.at(&path.key("source_tenants"), tenants, message);
    }
    super::group(raw, path, names, errors)
}

fn error_at(line: u64, message: &str) -> ConfigError {
    ConfigError::Syntax { position: TextPosition { line, column: 1 }, message: message.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_means_the_same_in_a_list() {
        for body in [
            "name: g\nrules:\n    - alert: A\n      expr: |4+\n           up\n\n          == 0\n\n",
            "\u{feff}# Ours.\r\n---\r\nname: g\r\nrules:\r\n- record: r\r\n  expr: |\r\n    up",
            "{\"name\": \"g\",\n\"rules\": [{\"record\": \"r\", \"expr\": \"up\"}\n]}",
            "name: g\nsource_tenants: []\nlabels: &own {version: 1.10}\nrules: [{alert: A, expr: up, labels: *own}]\n...\n",
        ] {
            let (text, file) = parse_upload(body).expect(body);
            let list = write_list([("a/b: 'c'", text.as_str()), ("no", text.as_str())]);
            let listed = parse_list(&list).expect(&list);
            for namespace in ["a/b: 'c'", "no"] {
                assert_eq!(write_group(&listed[namespace][0]), write_group(&file.groups[0]));
            }
        }
        assert!(parse_list(&write_list([])).unwrap().is_empty());
    }

    #[test]
    fn a_bad_upload_is_refused_with_its_line() {
        let aliases =
            format!("name: g\nrules: [&r {{alert: {}, expr: up}}{}]", "A".repeat(1000), ", *r".repeat(20));
        for (body, expected) in [
            ("", "must not be empty"),
            ("name: g\nintervall: 1m\n", "line 2"),
            ("name: g\nsource_tenants: [a]\n", "as the platform (line 2"),
            ("namespace: n\ngroups: []\n", "line 2, column 1: this is a rule file"),
            ("name: g\nlabels: {a: 'b\u{2028}'}\n", "line 2, column 1: write the character U+2028"),
            ("name: g\n---\nname: h\n", "document"),
            ("--- {name: g}\n", "one YAML document"),
            (&aliases, "aliases expand too far"),
        ] {
            let error = parse_upload(body).expect_err(body).to_string();
            assert!(error.contains(expected), "{body}: {error}");
        }
    }

    #[test]
    fn a_written_file_has_every_value() {
        let text = r#"namespace: 'n'
groups:
- name: 'it''s'
  interval: 1m30s
  query_offset: 0s
  limit: 3
  scope: all
  partial_response_strategy: warn
  labels:
    'version': '1.10'
  rules:
  - record: 'r'
    expr: "up{a=~\"\\\\d\"}\n"
    labels:
      'a': ''
  - alert: 'A'
    expr: 'up'
    for: 5m
    keep_firing_for: 1h
    labels:
      'page': 'no'
    annotations:
      'text': "ü\u2028"
"#;
        let namespaces = parse_namespaces(&format!("{text}---\ngroups: []\n")).unwrap();
        let [first, second] = &namespaces[..] else { panic!("{namespaces:?}") };
        assert_eq!(
            write_namespace(first.namespace.as_ref().unwrap(), &first.file.as_ref().unwrap().groups),
            text
        );
        assert!(second.namespace.is_none() && second.file.as_ref().unwrap().groups.is_empty());
    }
}
