//! `file_sd_configs`: discovers targets listed in files.

use std::path::PathBuf;

use model::labels::quote;

use crate::ValueSources;
use crate::check::{ConfigFaults, KeyPath};
use crate::raw;

/// The default interval for reading files again without a detected change.
const REFRESH_MS: u64 = 300_000;

/// Files that list targets.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FileDiscovery {
    /// Patterns of files, absolute; the last part of a path may hold `*`.
    pub files: Vec<PathBuf>,
    /// How often they are read even when they look the same.
    pub refresh_interval_ms: u64,
}

pub(super) fn build(
    raw: raw::FileSd,
    place: &KeyPath,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> FileDiscovery {
    let refresh_interval_ms =
        super::refresh_interval_ms(raw.refresh_interval.as_ref(), REFRESH_MS, place, faults);
    let mut files = Vec::new();
    for (index, file) in raw.files.into_iter().flatten().enumerate() {
        if !is_pattern(&file.value) {
            let message = format!("path name {} is not valid for file discovery", quote(&file.value));
            faults.at(&place.key("files").index(index), &file, message);
        }
        files.push(sources.base_dir.join(file.value));
    }
    if files.is_empty() {
        faults.add(place, "file service discovery config must contain at least one path name");
    }
    FileDiscovery { files, refresh_interval_ms }
}

/// Returns whether a path ends as it must, and has stars only in its last part.
fn is_pattern(path: &str) -> bool {
    let Some((stem, extension)) = path.rsplit_once('.') else { return false };
    let known =
        ["json", "yml", "yaml"].iter().any(|known| extension == *known || extension == known.to_uppercase());
    known && stem.find('*').is_none_or(|star| !stem[star..].contains('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_prometheus_s() {
        for path in ["a.json", "dir/a.yml", "dir/*.yaml", "dir/a*b.JSON", "/x/*.yml"] {
            assert!(is_pattern(path), "{path}");
        }
        for path in ["a", "a.txt", "*/a.yml", "a.Json", "dir/*"] {
            assert!(!is_pattern(path), "{path}");
        }
    }
}
