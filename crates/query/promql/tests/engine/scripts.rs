//! The engine against scripts: our own, and Prometheus's from the folder that `NORN_TEST_PROMQL_SCRIPTS` names.

use std::path::{Path, PathBuf};

use promql::{Engine, EngineConfig};

use crate::divided::divided;
use crate::promqltest::{self, Arrange};

/// How many of Prometheus's cases must pass; raise it when more do.
const CONFORMANCE_MIN: usize = 2434;

/// Returns the scripts of a folder, in order.
pub(crate) fn scripts_in(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display()));
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("readable").path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "test"));
    paths.sort();
    paths
}

/// Keeps all samples in one storage.
const WHOLE: Arrange = |data, _| data;

/// Returns settings with which every window of a minute or more is read in slices, and each series alone where it cannot be folded.
fn with_tiny_slices(config: EngineConfig) -> EngineConfig {
    EngineConfig { slice_ms: Some(30_000), slice_bytes: 1, ..config }
}

async fn run_all(folder: &Path, config: EngineConfig, arrange: Arrange) -> (usize, usize, Vec<String>) {
    let engine = Engine::new(config);
    let mut passed = 0;
    let mut total = 0;
    let mut failures = Vec::new();
    for path in scripts_in(folder) {
        let text = std::fs::read_to_string(&path).expect("readable");
        let report = promqltest::run(&text, &engine, arrange).await;
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        println!("{name}: {}/{}", report.passed, report.total());
        passed += report.passed;
        total += report.total();
        failures.extend(report.failures.into_iter().map(|failure| format!("{name}: {failure}")));
    }
    (passed, total, failures)
}

async fn check_own(folder: &str, delayed_name_removal: bool) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts").join(folder);
    let usual = promqltest::settings(delayed_name_removal);
    for (config, arrange) in
        [(usual.clone(), WHOLE), (usual.clone(), divided), (with_tiny_slices(usual), WHOLE)]
    {
        let (passed, _, failures) = run_all(&folder, config, arrange).await;
        assert!(failures.is_empty(), "{}", failures.join("\n"));
        assert!(passed > 0, "there are cases in {}", folder.display());
    }
}

#[tokio::test]
async fn own_scripts_pass_with_names_removed_at_once() {
    check_own("stock", false).await;
}

#[tokio::test]
async fn own_scripts_pass_with_names_removed_late() {
    check_own("delayed", true).await;
}

async fn check_conformance(config: EngineConfig, arrange: Arrange) {
    let folder = std::env::var("NORN_TEST_PROMQL_SCRIPTS").expect("NORN_TEST_PROMQL_SCRIPTS names a folder");
    let (passed, _, failures) = run_all(Path::new(&folder), config, arrange).await;
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(passed >= CONFORMANCE_MIN, "{folder} has {passed} cases, fewer than {CONFORMANCE_MIN}");
}

#[tokio::test]
#[ignore = "needs Prometheus's test scripts"]
async fn conformance_with_prometheus() {
    check_conformance(promqltest::settings(true), WHOLE).await;
}

#[tokio::test]
#[ignore = "needs Prometheus's test scripts"]
async fn conformance_when_pushed() {
    check_conformance(promqltest::settings(true), divided).await;
}

#[tokio::test]
#[ignore = "needs Prometheus's test scripts"]
async fn conformance_in_tiny_slices() {
    check_conformance(with_tiny_slices(promqltest::settings(true)), WHOLE).await;
}
