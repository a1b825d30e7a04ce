//! `file_sd_configs`: files that list targets, read again when they change.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::schema::SpannedText;
use config::section;
use model::labels::quote;
use service::files::{FileFingerprint, expand, fingerprint};

use super::{Provider, ProviderCheck};
use crate::DiscoveryError;
use crate::group::{TargetGroup, check_groups, check_text, from_json, listed};
use crate::kubernetes::KubernetesClusters;
use crate::sink::DiscovererOutput;

/// How often the files are checked for changes.
const LOOK_PAUSE: Duration = Duration::from_secs(1);

/// The default interval for reading files again without a detected change.
const REFRESH_MS: u64 = 300_000;

section! {
    /// One of `file_sd_configs`.
    FileKeys { files: Vec<SpannedText>, refresh_interval: SpannedText, }
}

/// Files that list targets.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FileDiscovery {
    /// Patterns of files, absolute; the last part of a path may hold `*`.
    pub files: Vec<PathBuf>,
    /// How often they are read even when they look the same.
    pub refresh_interval_ms: u64,
}

impl Provider for FileDiscovery {
    type Keys = FileKeys;

    fn read(keys: FileKeys, check: &mut ProviderCheck<'_>) -> Option<Self> {
        let path = check.path;
        let refresh_interval_ms = check.refresh_interval_ms(keys.refresh_interval.as_ref(), REFRESH_MS);
        let mut files = Vec::new();
        for (index, file) in keys.files.into_iter().flatten().enumerate() {
            if !is_pattern(&file.value) {
                let message = format!("path name {} is not valid for file discovery", quote(&file.value));
                check.errors.at(&path.key("files").index(index), &file, message);
            }
            files.push(check.sources.base_dir.join(file.value));
        }
        if files.is_empty() {
            check.errors.add(path, "file service discovery config must contain at least one path name");
        }
        Some(Self { files, refresh_interval_ms })
    }

    fn description(&self) -> String {
        self.files.iter().map(|file| file.display().to_string()).collect::<Vec<_>>().join(", ")
    }

    async fn run(&self, _: &KubernetesClusters, sink: &mut DiscovererOutput) {
        run(self, sink).await;
    }
}

/// Returns whether a path ends as it must, and has stars only in its last part.
fn is_pattern(path: &str) -> bool {
    let Some((stem, extension)) = path.rsplit_once('.') else { return false };
    let known =
        ["json", "yml", "yaml"].iter().any(|known| extension == *known || extension == known.to_uppercase());
    known && stem.find('*').is_none_or(|star| !stem[star..].contains('/'))
}

/// State of the files of one configuration.
#[derive(Default)]
struct TargetFiles {
    known: BTreeMap<PathBuf, TargetFile>,
    /// When all files were last read, changed or not.
    read_all: Option<Instant>,
    /// Why a pattern could not be expanded.
    error: Option<String>,
}

#[derive(Default)]
struct TargetFile {
    looked: Option<FileFingerprint>,
    /// The file's last valid contents.
    groups: Vec<Arc<TargetGroup>>,
    error: Option<String>,
}

/// Follows the files for ever.
pub(crate) async fn run(files: &FileDiscovery, sink: &mut DiscovererOutput) {
    let mut state = TargetFiles::default();
    loop {
        let patterns = files.clone();
        let looked = service::blocking(move || {
            let changed = state.read_changed(&patterns);
            (state, changed)
        });
        let (looked, changed) = looked.await.expect("looking at files does not panic");
        state = looked;
        if changed {
            let groups = state.known.values().flat_map(|known| known.groups.iter().cloned()).collect();
            let errors = state.known.values().filter_map(|known| known.error.as_deref());
            sink.publish(groups, state.error.as_deref().into_iter().chain(errors).next());
        }
        tokio::time::sleep(LOOK_PAUSE).await;
    }
}

impl TargetFiles {
    /// Reads the changed files, or all of them once the refresh interval is over. Returns whether any file was read or has
    /// disappeared.
    fn read_changed(&mut self, files: &FileDiscovery) -> bool {
        let interval = Duration::from_millis(files.refresh_interval_ms);
        let reads_all = self.read_all.is_none_or(|last| last.elapsed() >= interval);
        let mut before = std::mem::take(&mut self.known);
        let mut changed = reads_all;
        let error_before = self.error.take();
        for pattern in &files.files {
            let paths = expand(pattern).unwrap_or_else(|error| {
                self.error = Some(error.to_string());
                Vec::new()
            });
            for path in paths {
                let mut known = before.remove(&path).unwrap_or_default();
                let looks = fingerprint(&path);
                if reads_all || known.looked != looks {
                    changed = true;
                    known.looked = looks;
                    match read(&path) {
                        Ok(groups) => (known.groups, known.error) = (groups, None),
                        Err(failure) => known.error = Some(format!("{}: {failure}", path.display())),
                    }
                }
                self.known.insert(path, known);
            }
        }
        if reads_all {
            self.read_all = Some(Instant::now());
        }
        if self.error.is_some() {
            // The pattern may still match some of the known files.
            self.known.extend(std::mem::take(&mut before));
        }
        changed || !before.is_empty() || self.error != error_before
    }
}

/// Reads a file of targets.
///
/// # Errors
/// With the reason why it cannot be read, or what is wrong with it.
pub fn read(path: &Path) -> Result<Vec<Arc<TargetGroup>>, DiscoveryError> {
    let bytes = service::files::read(path).map_err(DiscoveryError::Unreadable)?;
    parse(path, bytes).map_err(DiscoveryError::InvalidTargets)
}

fn parse(path: &Path, bytes: Vec<u8>) -> anyhow::Result<Vec<Arc<TargetGroup>>> {
    let is_json = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("json"));
    let groups = if is_json {
        from_json(bytes)?
    } else {
        let text = config::decode(bytes)?;
        check_text(&text)?;
        check_groups(config::parse_target_groups(&text)?)?
    };
    let name = path.display().to_string();
    Ok(groups.into_iter().map(|group| listed(group, "__meta_filepath", &name)).collect())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn reported(files: &TargetFiles) -> Vec<String> {
        let groups = files.known.values().flat_map(|known| &known.groups);
        let targets = groups.flat_map(|group| group.targets.iter().map(|target| (target, &group.labels)));
        targets
            .map(|(target, labels)| format!("{} {}", target.get("__address__"), labels.get("zone")))
            .collect()
    }

    #[test]
    fn files_without_end_are_refused() {
        let dir = tempfile::tempdir().expect("a directory");
        let endless = dir.path().join("endless.yml");
        std::os::unix::fs::symlink("/dev/zero", &endless).expect("a link");
        let error = read(&endless).expect_err("it has no end");
        assert!(matches!(error, DiscoveryError::Unreadable(_)));
        assert_eq!(error.to_string(), "is larger than 67108864 bytes");
        let many = dir.path().join("many.yml");
        fs::write(&many, "- {}\n".repeat(600_000)).expect("a file");
        assert!(read(&many).is_err_and(|reason| reason.to_string().contains("250000 targets")));
    }

    #[test]
    fn files_are_read_when_they_change() {
        let dir = tempfile::tempdir().expect("a directory");
        let yaml = dir.path().join("a.yml");
        let json = dir.path().join("b.json");
        let files = FileDiscovery {
            files: vec![dir.path().join("*.yml"), json.clone()],
            refresh_interval_ms: 3_600_000,
        };
        let mut state = TargetFiles::default();
        assert!(state.read_changed(&files));
        assert_eq!(reported(&state), Vec::<String>::new());
        fs::write(&yaml, "- targets: ['a:1', 'b:2']\n  labels: {zone: x}\n").expect("a file");
        fs::write(&json, r#"[{"targets": ["c:3"]}]"#).expect("a file");
        assert!(state.read_changed(&files));
        assert_eq!(reported(&state), ["a:1 x", "b:2 x", "c:3 "]);
        let group = &state.known[&yaml].groups[0];
        assert_eq!(group.labels.get("__meta_filepath"), yaml.display().to_string());
        assert!(!state.read_changed(&files));
        // A file that became invalid keeps its targets, a deleted one does not.
        fs::write(&yaml, "- targets: 5").expect("a file");
        fs::remove_file(&json).expect("it is there");
        assert!(state.read_changed(&files));
        assert_eq!(reported(&state), ["a:1 x", "b:2 x"]);
        assert!(state.known[&yaml].error.as_deref().is_some_and(|error| error.contains("a list")));
        assert!(!state.read_changed(&files));
    }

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
