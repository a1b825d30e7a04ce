//! The effective configuration: as written, without secrets, plus the defaults that tools look for.
//!
//! [`RedactedConfig`] has the file's own text. Here it is written again in block style, with the intervals of `global` and what each scrape job
//! has by default.

use std::collections::HashMap;
use std::fmt::Write as _;

use granit_parser::{Event, Parser, ScalarStyle};
use model::labels::quote;
use model::time::format_duration_ms;

use crate::{Config, RedactedConfig, ScrapeConfig};

/// A value of a YAML document.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum YamlNode {
    /// As written, on one line.
    Scalar(String),
    List(Vec<YamlNode>),
    Mapping(Vec<(String, YamlNode)>),
}

/// A list or mapping that is being parsed.
struct OpenNode {
    node: YamlNode,
    anchor: usize,
    /// The key whose value comes next.
    key: Option<String>,
}

impl Config {
    /// Returns the configuration with its defaults, for display and for tools.
    pub fn in_force(&self) -> RedactedConfig {
        self.in_force_with(|_| {})
    }

    /// Like [`Config::in_force`], after a change of the file's values.
    pub(crate) fn in_force_with(&self, change: impl FnOnce(&mut YamlNode)) -> RedactedConfig {
        let Some(mut file) = read(&self.shown.yaml) else { return self.shown.clone() };
        change(&mut file);
        let global = file.entry_first("global");
        for (key, value) in [
            ("scrape_interval", self.global.scrape_interval_ms),
            ("scrape_timeout", self.global.scrape_timeout_ms),
            ("evaluation_interval", self.global.evaluation_interval_ms),
        ] {
            global.set_default(key, format_duration_ms(value));
        }
        if let YamlNode::Mapping(entries) = &mut file
            && let Some((_, YamlNode::List(jobs))) =
                entries.iter_mut().find(|(key, _)| key == "scrape_configs")
        {
            jobs.iter_mut().for_each(|job| self.complete(job));
        }
        let mut jobs = self.shown.jobs.clone();
        for yaml in jobs.values_mut() {
            if let Some(mut job) = read(yaml) {
                self.complete(&mut job);
                *yaml = job.write();
            }
        }
        RedactedConfig { yaml: file.write(), jobs }
    }

    /// Adds the defaults to a scrape job.
    fn complete(&self, job: &mut YamlNode) {
        let name = job.get("job_name").map(|name| name.trim_matches(['"', '\'']).to_owned());
        let known = |config: &&ScrapeConfig| Some(&config.job_name) == name.as_ref();
        let Some(config) = self.scrape_configs.iter().find(known) else { return };
        let protocols: Vec<&str> = config.scrape_protocols.iter().map(|protocol| protocol.as_str()).collect();
        for (key, value) in [
            ("honor_timestamps", config.honor_timestamps.to_string()),
            ("track_timestamps_staleness", config.track_timestamps_staleness.to_string()),
            ("scrape_interval", format_duration_ms(config.scrape_interval_ms)),
            ("scrape_timeout", format_duration_ms(config.scrape_timeout_ms)),
            ("scrape_protocols", format!("[{}]", protocols.join(", "))),
            ("metrics_path", config.metrics_path.clone()),
            ("scheme", config.scheme.as_str().to_owned()),
            ("enable_compression", config.enable_compression.to_string()),
            ("metric_name_escaping_scheme", config.escaping.as_str().to_owned()),
            ("follow_redirects", config.http.follow_redirects.to_string()),
        ] {
            job.set_default(key, value);
        }
    }
}

/// Reads the first document; `None` if it uses unsupported YAML.
pub(crate) fn read(yaml: &str) -> Option<YamlNode> {
    let mut anchors: HashMap<usize, YamlNode> = HashMap::new();
    let mut open: Vec<OpenNode> = Vec::new();
    for event in Parser::new_from_str(yaml) {
        let (event, span) = event.ok()?;
        let (node, anchor) = match event {
            Event::SequenceStart(.., anchor, _) => {
                open.push(OpenNode { node: YamlNode::List(Vec::new()), anchor, key: None });
                continue;
            }
            Event::MappingStart(.., anchor, _) => {
                open.push(OpenNode { node: YamlNode::Mapping(Vec::new()), anchor, key: None });
                continue;
            }
            Event::SequenceEnd | Event::MappingEnd => {
                let closed = open.pop()?;
                (closed.node, closed.anchor)
            }
            Event::Scalar(value, style, anchor, _) => {
                let written = span.slice(yaml)?.trim();
                // A multi-line value is written in double quotes, with escapes that YAML also has.
                let is_block = matches!(style, ScalarStyle::Literal | ScalarStyle::Folded);
                let is_long = is_block || written.contains('\n');
                let text = if is_long { quote(&value) } else { written.to_owned() };
                (YamlNode::Scalar(text), anchor)
            }
            Event::Alias(anchor) => (anchors.get(&anchor)?.clone(), 0),
            Event::DocumentEnd => break,
            _ => continue,
        };
        if anchor != 0 {
            anchors.insert(anchor, node.clone());
        }
        let Some(around) = open.last_mut() else { return Some(node) };
        match (&mut around.node, around.key.take()) {
            (YamlNode::List(items), _) => items.push(node),
            (YamlNode::Mapping(_), None) => around.key = Some(without_quotes(node.scalar()?).to_owned()),
            (YamlNode::Mapping(entries), Some(key)) => entries.push((key, node)),
            (YamlNode::Scalar(_), _) => return None,
        }
    }
    Some(YamlNode::Mapping(Vec::new()))
}

/// Returns a key as most people write it; one that needs its quotes keeps them.
fn without_quotes(key: &str) -> &str {
    let inside = key.trim_matches(['"', '\'']);
    let is_plain =
        inside.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') && !inside.is_empty();
    if is_plain { inside } else { key }
}

impl YamlNode {
    fn scalar(&self) -> Option<&str> {
        match self {
            Self::Scalar(text) => Some(text),
            _ => None,
        }
    }

    fn get(&self, key: &str) -> Option<&str> {
        let Self::Mapping(entries) = self else { return None };
        entries.iter().find(|(known, _)| known == key)?.1.scalar()
    }

    /// Returns the value at a path of keys with dots between them.
    pub(crate) fn at(&self, path: &str) -> Option<&Self> {
        path.split('.').try_fold(self, |node, key| match node {
            Self::Mapping(entries) => entries.iter().find(|(known, _)| known == key).map(|(_, value)| value),
            _ => None,
        })
    }

    /// Sets or removes the value at a path of keys with dots between them.
    pub(crate) fn set_at(&mut self, path: &str, value: Option<Self>) {
        if self.at(path) == value.as_ref() {
            return;
        }
        if !matches!(self, Self::Mapping(_)) {
            *self = Self::Mapping(Vec::new());
        }
        let Self::Mapping(entries) = self else { return };
        let (key, below) = path.split_once('.').map_or((path, None), |(key, below)| (key, Some(below)));
        let at = entries.iter().position(|(known, _)| known == key).unwrap_or_else(|| {
            entries.push((key.to_owned(), Self::Mapping(Vec::new())));
            entries.len() - 1
        });
        match (below, value) {
            (Some(below), value) => entries[at].1.set_at(below, value),
            (None, Some(value)) => entries[at].1 = value,
            (None, None) => drop(entries.remove(at)),
        }
    }

    /// Returns the value of a key and puts that key first; an empty mapping if there was none.
    fn entry_first(&mut self, key: &str) -> &mut Self {
        if !matches!(self, Self::Mapping(_)) {
            *self = Self::Mapping(Vec::new());
        }
        let Self::Mapping(entries) = self else { unreachable!("it was just made a mapping") };
        let at = entries.iter().position(|(known, _)| known == key);
        let entry = at.map_or_else(|| (key.to_owned(), Self::Mapping(Vec::new())), |at| entries.remove(at));
        entries.insert(0, entry);
        &mut entries[0].1
    }

    /// Adds a key that is not there, or that has no value.
    fn set_default(&mut self, key: &str, value: String) {
        if !matches!(self, Self::Mapping(_)) {
            *self = Self::Mapping(Vec::new());
        }
        let Self::Mapping(entries) = self else { return };
        match entries.iter_mut().find(|(known, _)| known == key) {
            Some((_, Self::Scalar(text))) if matches!(&**text, "" | "~" | "null") => *text = value,
            Some(_) => {}
            None => entries.push((key.to_owned(), Self::Scalar(value))),
        }
    }

    fn write(&self) -> String {
        let mut out = String::new();
        self.write_block(&mut out, 0);
        out
    }

    /// Writes lines indented by `depth` spaces; the first line is already indented.
    fn write_block(&self, out: &mut String, depth: usize) {
        let indent = |out: &mut String, at: usize| {
            if at > 0 {
                write!(out, "{:depth$}", "").expect("a string takes everything");
            }
        };
        match self {
            Self::Scalar(text) => *out += &format!("{text}\n"),
            Self::List(items) if items.is_empty() => *out += "[]\n",
            Self::Mapping(entries) if entries.is_empty() => *out += "{}\n",
            Self::List(items) => {
                for (at, item) in items.iter().enumerate() {
                    indent(out, at);
                    *out += "- ";
                    item.write_block(out, depth + 2);
                }
            }
            Self::Mapping(entries) => {
                for (at, (key, value)) in entries.iter().enumerate() {
                    indent(out, at);
                    *out += key;
                    *out += ":";
                    let (separator, depth) = match value {
                        Self::Mapping(entries) if !entries.is_empty() => {
                            (format!("\n{:1$}", "", depth + 2), depth + 2)
                        }
                        Self::List(items) if !items.is_empty() => (format!("\n{:depth$}", ""), depth),
                        Self::Scalar(text) if text.is_empty() => (String::new(), depth),
                        _ => (" ".to_owned(), depth),
                    };
                    *out += &separator;
                    value.write_block(out, depth);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::ValueSources;

    fn in_force(text: &str) -> RedactedConfig {
        let sources = ValueSources { base_dir: Path::new("/"), variable: &|_| None };
        crate::parse(text, sources).expect(text).in_force()
    }

    #[test]
    fn defaults_are_shown() {
        let global = "global:\n  scrape_interval: 1m\n  scrape_timeout: 10s\n  evaluation_interval: 1m\n";
        for text in ["", "{}", "global:\n", "global: {scrape_interval: }\n"] {
            assert_eq!(in_force(text).yaml, global, "{text:?}");
        }
        let text = "rule_files: []\n\"global\": {scrape_interval: 15s, external_labels: {version: 1.10, a: \"x: #y\"}}\n\
                    scrape_configs:\n- job_name: 'app'\n  basic_auth: {username: u, password: p}\n  static_configs:\n    \
                    - targets: [\"a:1\", b]\n      labels: {l: x}\n";
        let expected = "global:\n  scrape_interval: 15s\n  external_labels:\n    version: 1.10\n    a: \"x: #y\"\n  scrape_timeout: 10s\n  \
                        evaluation_interval: 1m\nrule_files: []\nscrape_configs:\n- job_name: 'app'\n  basic_auth:\n    username: u\n    \
                        password: <secret>\n  static_configs:\n  - targets:\n    - \"a:1\"\n    - b\n    labels:\n      l: x\n  \
                        honor_timestamps: true\n  track_timestamps_staleness: false\n  scrape_interval: 15s\n  scrape_timeout: 10s\n  \
                        scrape_protocols: [OpenMetricsText1.0.0, OpenMetricsText0.0.1, PrometheusText1.0.0, PrometheusText0.0.4]\n  \
                        metrics_path: /metrics\n  scheme: http\n  enable_compression: true\n  \
                        metric_name_escaping_scheme: allow-utf-8\n  follow_redirects: true\n";
        let shown = in_force(text);
        assert_eq!(shown.yaml, expected);
        assert!(shown.jobs["app"].contains("metrics_path: /metrics"), "{}", shown.jobs["app"]);
    }

    #[test]
    fn what_is_shown_means_the_same() {
        let text = "global: {scrape_interval: 30s}\nscrape_configs:\n  - &job\n    job_name: a\n    relabel_configs:\n      - source_labels: [x]\n        \
                    regex: \"a,b\"\n        target_label: y\n  - job_name: b\n    static_configs: [{targets: [c]}]\n    params:\n      match[]:\n        \
                    - |\n          {a=\"b\"}\n";
        let sources = ValueSources { base_dir: Path::new("/"), variable: &|_| None };
        let parse =
            |text: &str| crate::parse(text, sources).unwrap_or_else(|error| panic!("{error}\n{text}"));
        let written = parse(text);
        assert_eq!(parse(&written.in_force().yaml).scrape_configs, written.scrape_configs);
    }
}
