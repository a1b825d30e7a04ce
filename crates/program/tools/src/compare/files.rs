//! Reads the two configuration files, if the user names them, for what no API shows.
//!
//! That is the jobs of `scrape_config_files`, the `query_offset` of rule groups, the values of headers, and the outputs that have
//! already been taken out of the old server.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use model::time::parse_duration_ms;
use serde_json::Value;
use server::fatal::FatalError;
use service::files::expand;

use super::servers::Sides;
use super::yaml::{list, to_text};
use crate::cli::CompareFlags;

/// A configuration file with those that it names.
pub(super) struct ConfigFiles {
    /// The jobs of `scrape_config_files` are moved into its `scrape_configs`.
    pub(super) config: Value,
    /// The offsets at which the rules of each name are evaluated.
    pub(super) offsets_ms: BTreeMap<String, BTreeSet<u64>>,
}

pub(super) fn read_both(flags: &CompareFlags) -> Result<Option<Sides<ConfigFiles>>, FatalError> {
    let (Some(old), Some(new)) = (&flags.old_config_file, &flags.new_config_file) else { return Ok(None) };
    Ok(Some(Sides { old: read_config(old)?, new: read_config(new)? }))
}

fn read_config(path: &Path) -> Result<ConfigFiles, FatalError> {
    let mut config = read_file(path)?;
    if !config.is_object() {
        return Err(FatalError::usage(format!(
            "{}: has no settings: name a file like prometheus.yml",
            path.display()
        )));
    }
    let included = read_named_files(path, &config["scrape_config_files"].take())?;
    let jobs = std::iter::once(&config).chain(&included).flat_map(|file| list(&file["scrape_configs"]));
    config["scrape_configs"] = jobs.cloned().collect();

    let rule_files = read_named_files(path, &config["rule_files"])?;
    let mut offsets_ms: BTreeMap<String, BTreeSet<u64>> = BTreeMap::new();
    for group in rule_files.iter().flat_map(|file| list(&file["groups"])) {
        let offset =
            to_text(&group["query_offset"]).or_else(|| to_text(&config["global"]["rule_query_offset"]));
        let offset_ms = offset.and_then(|text| parse_duration_ms(&text).ok()).unwrap_or(0);
        for name in
            list(&group["rules"]).filter_map(|rule| to_text(rule.get("record").unwrap_or(&rule["alert"])))
        {
            offsets_ms.entry(name).or_default().insert(offset_ms);
        }
    }
    Ok(ConfigFiles { config, offsets_ms })
}

fn read_named_files(config_path: &Path, patterns: &Value) -> Result<Vec<Value>, FatalError> {
    let dir = config_path.parent().unwrap_or(Path::new(""));
    let mut files = Vec::new();
    for pattern in list(patterns).filter_map(Value::as_str) {
        let paths = expand(&dir.join(pattern)).map_err(|error| FatalError::usage(error.to_string()))?;
        for path in paths {
            files.push(read_file(&path)?);
        }
    }
    Ok(files)
}

fn read_file(path: &Path) -> Result<Value, FatalError> {
    let to_error = |reason: String| FatalError::usage(format!("{}: {reason}", path.display()));
    let text = config::read_text(path).map_err(|error| to_error(error.to_string()))?;
    Ok(config::read_yaml(&text).map_err(|error| to_error(error.to_string()))?.unwrap_or_default())
}
