//! Reads a configuration without the keys that a process does not use, so that an error in them does not keep it from starting.
//!
//! Sections in block style are blanked before the text is read, which also gets rid of wrong types and broken YAML in them.
//! Of other unused keys, only the errors that validation finds are ignored.

use crate::yaml::{self, FileKind, YamlDocument};
use crate::{Config, ConfigError, Discovery, ValueSources};

/// Sections that decide what is stored. If one is indented into an unused section by mistake, it must not vanish with that.
const VITAL_SECTIONS: [&str; 4] = ["global", "norn", "otlp", "storage"];

/// Like [`crate::parse`], for a process that does not use the keys `unused`, such as `scrape_configs` or `global.scrape_timeout`.
/// Their values in the result mean nothing.
///
/// # Errors
/// As for [`crate::parse`], if an error is not within those keys.
pub fn parse_without<D: Discovery>(
    text: &str,
    sources: ValueSources<'_>,
    unused: &[&str],
) -> Result<Config<D>, ConfigError> {
    let document = YamlDocument::first(text);
    // A blanked section may have had an anchor that another one needs.
    parse_ignoring(&blanked(&document.text, unused), sources, unused)
        .or_else(|_| parse_ignoring(&document.text, sources, unused))
}

fn parse_ignoring<D: Discovery>(
    text: &str,
    sources: ValueSources<'_>,
    unused: &[&str],
) -> Result<Config<D>, ConfigError> {
    let (raw, mut errors) = yaml::read_file(text, FileKind::Configuration)?;
    let mut config = crate::build::<D>(raw, text, sources, &mut errors);
    let errors = match errors.into_result(()) {
        Err(ConfigError::Invalid(errors)) => errors,
        other => other.map(|()| Vec::new())?,
    };
    if !errors.iter().all(|error| is_unused(&error.path, unused)) {
        return Err(ConfigError::Invalid(errors));
    }
    if unused.contains(&"scrape_config_files") {
        config.scrape_config_files.clear();
    }
    Ok(config)
}

fn is_unused(path: &str, unused: &[&str]) -> bool {
    let is_below = |key: &&str| {
        path.strip_prefix(key).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
    };
    unused.iter().any(is_below) && !path.rsplit('.').next().is_some_and(|key| VITAL_SECTIONS.contains(&key))
}

/// Empties the lines of unused top-level sections; the others keep their line numbers.
fn blanked(text: &str, unused: &[&str]) -> String {
    let mut is_blanking = false;
    let mut kept = String::new();
    for line in text.lines() {
        let (key, value) = line.split_once(':').unwrap_or((line, ""));
        if line.starts_with(|first: char| !first.is_whitespace() && !"-#]}".contains(first)) {
            is_blanking = unused.contains(&key.trim_end());
        }
        let opens_mapping = value.trim().is_empty() || value.trim_start().starts_with(['{', '#']);
        if is_blanking && opens_mapping && VITAL_SECTIONS.contains(&key.trim()) {
            return text.to_owned();
        }
        kept.push_str(if is_blanking { "" } else { line });
        kept.push('\n');
    }
    kept
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn parse(text: &str) -> Result<Config, ConfigError> {
        let sources = ValueSources { base_dir: Path::new("/"), variable: &|_| None };
        crate::parse(text, sources).expect_err(text);
        parse_without(text, sources, &["scrape_configs", "global.scrape_timeout"])
    }

    #[test]
    fn errors_of_unused_keys_leave_the_rest() {
        for text in [
            "scrape_configs:\n- job_name: a\n  scrape_timeout: 9h\nglobal: {external_labels: {a: b}}",
            "scrape_configs:\n- job_name: a\n  sample_limit: many\nglobal: {external_labels: {a: b}}",
            "scrape_configs:\n- job_name: 'a\n\tb: [\nglobal: {external_labels: {a: b}}",
            "scrape_configs: [{job_name: &b b, pasword: MARKER}]\nglobal: {external_labels: {a: *b}}",
            "{scrape_configs: [{job_name: a, pasword: MARKER}], global: {external_labels: {a: b}}}",
            "global: {scrape_timeout: 9h, external_labels: {a: b}}",
        ] {
            let config = parse(text).expect(text);
            assert_eq!(config.global.external_labels["a"], "b", "{text}");
            assert!(!config.in_force().yaml.contains("MARKER"), "{text}");
        }
    }

    #[test]
    fn other_errors_count() {
        for text in [
            "scrape_configs: 1\nglobal: {scrape_interval: soon}",
            "scrape_configs:\n- job_name: a\n  global:\n    external_labels: {a: b}",
            "scrape_configs_: []",
        ] {
            parse(text).expect_err(text);
        }
    }
}
