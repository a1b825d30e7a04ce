//! Holds the source tree against the rules of how Norn is built: who may import whom, who owns which heavy dependency,
//! how long files and functions may be, and that every file says what it is.
//!
//! The rules stand here; the checkers in `layering/` know none of them and are tested on small inputs of their own. A
//! new edge between crates, or a new order of modules, is therefore a visible change of this file.

mod errors;
mod fields;
mod graph;
mod manifest;
mod modules;
mod sizes;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use fields::FieldNames;
use graph::{DependencyKind, DependencyOwner, LayerException, LayerRules};
use modules::{CrateSources, ModuleLayers};
use sizes::{LongFunction, SizeLimits};

const ROLES: [&str; 7] = ["scraper", "ingester", "gateway", "querier", "compactor", "ruler", "notifier"];

/// The crate without code that gives dependencies the same features in every build of tests.
const ALL_DEPENDENCIES: &str = "all_dependencies";

/// The folders of `crates/`, lowest first; no crate may import one of a higher group.
const GROUPS: [&str; 8] =
    ["base", "data", "coordination", "ingest", "query", "alerting", "integrations", "program"];

/// A finer order of all crates, lowest first; a crate may import only crates of lower layers.
const LAYERS: [&[&str]; 15] = [
    &[ALL_DEPENDENCIES],
    &["route_table", "seeded_random", "work_pool"],
    &["model"],
    &["service"],
    &["memory"],
    &[
        "proto",
        "chunk",
        "wal",
        "storage",
        "batch",
        "config",
        "templates",
        "tsdb",
        "alerts",
        "aws_identity",
        "usage",
        "drops",
        "sample_table",
        "request_body",
    ],
    &[
        "head",
        "block",
        "promql",
        "consensus",
        "cluster",
        "otlp",
        "scrape",
        "selection",
        "response_body",
        "ui",
        "http_client",
        "alertmanager_state",
    ],
    &["access", "alertmanager", "promql_script"],
    &["api", "intake", "session", "peers", "discovery", "remote_read", "remote_write_client", "tracer"],
    &["control", "writer", "operator"],
    &ROLES,
    &["server"],
    &["tools"],
    &["norn"],
    &["tests", "simulation", "fuzz", "promload", "engine_bench"],
];

/// Edges that the layers forbid and that stand nevertheless, each for a reason.
const EXCEPTIONS: [LayerException; 16] = [
    LayerException {
        from: "promql",
        to: "head",
        kind: DependencyKind::Dev,
        reason: "a test compares answers over a real head with those over plain lists",
    },
    LayerException {
        from: "promql",
        to: "selection",
        kind: DependencyKind::Dev,
        reason: "that test merges the head's series as an ingester does",
    },
    LayerException {
        from: "promql",
        to: "promql_script",
        kind: DependencyKind::Dev,
        reason: "its tests run scripts, as those of the HTTP API do",
    },
    LayerException {
        from: "config",
        to: "discovery",
        kind: DependencyKind::Dev,
        reason: "its tests read whole files, with the keys of all providers",
    },
    LayerException {
        from: "norn",
        to: "tests",
        kind: DependencyKind::Dev,
        reason: "the end-to-end tests of the binary need its path, which cargo gives only to its own package, and the harness",
    },
    LayerException {
        from: "writer",
        to: "tests",
        kind: DependencyKind::Dev,
        reason: "a test needs a session that knows its cluster",
    },
    LayerException {
        from: "tools",
        to: "tests",
        kind: DependencyKind::Dev,
        reason: "a test needs a control group to contact",
    },
    LayerException {
        from: "server",
        to: "tests",
        kind: DependencyKind::Dev,
        reason: "its tests need certificates",
    },
    LayerException {
        from: "discovery",
        to: "tests",
        kind: DependencyKind::Dev,
        reason: "its tests need a Kubernetes API server, as the end-to-end tests do",
    },
    LayerException {
        from: "operator",
        to: "tests",
        kind: DependencyKind::Dev,
        reason: "its tests need a Kubernetes API server, as the end-to-end tests do",
    },
    LayerException {
        from: "compactor",
        to: "tests",
        kind: DependencyKind::Dev,
        reason: "its tests need a control group",
    },
    LayerException {
        from: "ingester",
        to: "tests",
        kind: DependencyKind::Dev,
        reason: "its tests need a control group",
    },
    LayerException {
        from: "querier",
        to: "tests",
        kind: DependencyKind::Dev,
        reason: "its tests need a control group",
    },
    LayerException {
        from: "scraper",
        to: "tests",
        kind: DependencyKind::Dev,
        reason: "its tests need a control group",
    },
    LayerException {
        from: "ruler",
        to: "tests",
        kind: DependencyKind::Dev,
        reason: "its tests need a control group",
    },
    LayerException {
        from: "gateway",
        to: "tests",
        kind: DependencyKind::Dev,
        reason: "its tests count requests at the S3 server",
    },
];

/// Edges that the layers would allow and that must not be: what a crate must not know.
const FORBIDDEN: [(&str, &str, &str); 20] = [
    ("control", "head", "the control group keeps no samples"),
    ("control", "block", "the control group keeps no samples"),
    ("api", "head", "the HTTP API sees data only through the storage ports"),
    ("api", "block", "the HTTP API sees data only through the storage ports"),
    ("api", "service", "the HTTP API does not know which process it runs in"),
    ("api", "cluster", "the HTTP API does not know which process it runs in"),
    ("intake", "head", "the push protocols write only through the storage ports"),
    ("intake", "block", "the push protocols write only through the storage ports"),
    ("intake", "service", "the push protocols do not know which process they run in"),
    ("intake", "cluster", "the push protocols do not know which process they run in"),
    ("ingester", "api", "the write path does not need the query API"),
    ("session", "head", "a session keeps no samples"),
    ("session", "block", "a session keeps no samples"),
    ("writer", "head", "a writer routes samples, it keeps none"),
    ("writer", "block", "a writer routes samples, it keeps none"),
    ("promql", "chunk", "the engine sees data only through the storage ports"),
    ("promql", "proto", "wire types do not travel inward"),
    ("cluster", "proto", "the control state is pure: commands come in its own encoding"),
    ("head", "proto", "wire types do not travel inward"),
    ("block", "proto", "wire types do not travel inward"),
];

/// Who may use which heavy dependency in production code. A name that ends in `*` stands for all that begin so.
const OWNERS: [DependencyOwner; 24] = [
    DependencyOwner { dependency: "jsonwebtoken", crates: &["access", "http_client"], roles: false },
    DependencyOwner { dependency: "aws-*", crates: &["aws_identity"], roles: false },
    DependencyOwner { dependency: "regex*", crates: &["model"], roles: false },
    DependencyOwner { dependency: "openraft*", crates: &["consensus"], roles: false },
    DependencyOwner { dependency: "parquet*", crates: &["block", "sample_table"], roles: false },
    DependencyOwner { dependency: "arrow*", crates: &["sample_table"], roles: false },
    DependencyOwner { dependency: "fst", crates: &["block"], roles: false },
    DependencyOwner {
        dependency: "object_store",
        crates: &[
            "block",
            "control",
            "tests",
            "ingester",
            "gateway",
            "compactor",
            "server",
            "tools",
            "simulation",
            "http_client",
            "aws_identity",
        ],
        roles: false,
    },
    DependencyOwner {
        dependency: "tonic",
        crates: &[
            "proto",
            "otlp",
            "session",
            "peers",
            "control",
            "tracer",
            "server",
            "tools",
            "tests",
            "simulation",
        ],
        roles: true,
    },
    DependencyOwner { dependency: "tonic-prost*", crates: &["proto", "otlp"], roles: false },
    DependencyOwner {
        dependency: "prost",
        crates: &[
            "proto",
            "otlp",
            "api",
            "intake",
            "ingester",
            "remote_read",
            "remote_write_client",
            "tools",
            "tests",
            "simulation",
        ],
        roles: false,
    },
    DependencyOwner {
        dependency: "axum*",
        crates: &[
            "service",
            "api",
            "intake",
            "request_body",
            "response_body",
            "ui",
            "route_table",
            "server",
            "tests",
            "simulation",
        ],
        roles: true,
    },
    DependencyOwner {
        dependency: "hyper*",
        crates: &["http_client", "proto", "service", "tests", "promload", "simulation"],
        roles: false,
    },
    DependencyOwner { dependency: "rustls*", crates: &["http_client", "proto", "service"], roles: false },
    DependencyOwner { dependency: "hickory*", crates: &["discovery"], roles: false },
    DependencyOwner { dependency: "lettre", crates: &["alertmanager", "notifier"], roles: false },
    DependencyOwner { dependency: "reqwest", crates: &["block", "promload", "tests"], roles: false },
    DependencyOwner { dependency: "kube*", crates: &["discovery", "operator"], roles: false },
    DependencyOwner { dependency: "serde-saphyr", crates: &["config"], roles: false },
    DependencyOwner { dependency: "tracing-subscriber", crates: &["service"], roles: false },
    DependencyOwner {
        dependency: "prometheus-client",
        crates: &[
            "work_pool",
            "service",
            "access",
            "session",
            "writer",
            "discovery",
            "remote_write_client",
            "tracer",
            "server",
        ],
        roles: true,
    },
    DependencyOwner { dependency: "clap", crates: &["norn", "server", "tools", "promload"], roles: false },
    DependencyOwner {
        dependency: "anyhow",
        crates: &["discovery", "operator", "server", "tools", "tests"],
        roles: false,
    },
    DependencyOwner { dependency: "s3s*", crates: &["tests"], roles: false },
];

/// The folders of the crates whose top-level modules are layers too.
const LAYERED_CRATES: [(&str, ModuleLayers<'_>); 2] = [("querier", QUERIER_LAYERS), ("ruler", RULER_LAYERS)];

/// Lowest first; a module may import only modules of lower layers.
const QUERIER_LAYERS: ModuleLayers<'_> = &[
    &["error", "metrics"],
    &["data_nodes", "query_log"],
    &["local"],
    &["sources", "admin"],
    &["fan_out"],
    &["clusters"],
    &["config", "status"],
    &["serve", "forward"],
    &["role"],
];

/// As those of the querier. `ruler/src/lib.rs` draws them.
const RULER_LAYERS: ModuleLayers<'_> = &[
    &["analysis", "senders", "assignment", "schedule", "delete_mark", "config", "error"],
    &["definitions"],
    &["status", "metrics"],
    &["query"],
    &["input_health", "memory"],
    &["alerting"],
    &["evaluator"],
    &["catch_up", "backfill", "rule_test"],
    &["worker"],
    &["groups"],
    &["self_monitoring", "rules_service"],
    &["role"],
];

const LIMITS: SizeLimits = SizeLimits { file_lines_max: 800, file_lines_noted: 500, function_lines_max: 70 };

/// Functions that are longer than the limit, each for a reason.
const LONG_FUNCTIONS: [LongFunction; 0] = [];

fn metadata() -> serde_json::Value {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(["metadata", "--no-deps", "--offline", "--format-version", "1", "--manifest-path"])
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("Cargo.toml"))
        .output()
        .expect("cargo can be started, it started this test");
    assert!(output.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("cargo metadata prints JSON")
}

fn package_dirs(metadata: &serde_json::Value) -> Vec<PathBuf> {
    let packages = metadata["packages"].as_array().expect("cargo metadata lists packages");
    let manifests =
        packages.iter().map(|package| package["manifest_path"].as_str().expect("each has a path"));
    manifests.map(|path| Path::new(path).parent().expect("a manifest lies in a folder").to_owned()).collect()
}

fn assert_none(errors: &[String]) {
    assert!(errors.is_empty(), "{} faults:\n{}", errors.len(), errors.join("\n"));
}

#[test]
fn crates_import_only_what_lies_below_them() {
    let rules = LayerRules {
        groups: &GROUPS,
        layers: &LAYERS,
        exceptions: &EXCEPTIONS,
        forbidden: &FORBIDDEN,
        owners: &OWNERS,
        roles: &ROLES,
    };
    let mut packages = graph::packages(&metadata());
    // It lists the heavy dependencies without using them.
    for package in packages.iter_mut().filter(|package| package.name == ALL_DEPENDENCIES) {
        package.dependencies.clear();
    }
    assert!(packages.len() > 20, "cargo metadata lists all crates, got {}", packages.len());
    assert_none(&graph::check(&packages, &rules));
}

#[test]
fn modules_import_only_what_lies_below_them() {
    let mut errors = Vec::new();
    for (folder, layers) in LAYERED_CRATES {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(folder);
        let mut sources = CrateSources::new();
        for path in sizes::source_files(&dir.join("src")) {
            let name = path.strip_prefix(&dir).expect("it was found there").display().to_string();
            sources.insert(name, fs::read_to_string(&path).expect("a source file is readable text"));
        }
        errors.extend(modules::check(&sources, layers).iter().map(|error| format!("{folder}/{error}")));
    }
    assert_none(&errors);
}

#[test]
fn one_crate_lists_all_external_dependencies() {
    let packages = graph::packages(&metadata());
    // Only the fuzzers' feature needs it, along with a C++ compiler.
    let mut listed = BTreeSet::from(["libfuzzer-sys"]);
    // It is listed only to hold its version.
    let mut used = BTreeSet::from(["zstd-sys"]);
    for package in &packages {
        let names = package.dependencies.iter().map(|dependency| dependency.name.as_str());
        let external = names.filter(|name| packages.iter().all(|own| own.name != *name));
        if package.name == ALL_DEPENDENCIES { listed.extend(external) } else { used.extend(external) }
    }
    let differing: Vec<_> = listed.symmetric_difference(&used).collect();
    assert!(differing.is_empty(), "add or remove {differing:?} in tests/all_dependencies/Cargo.toml");
}

#[test]
fn roles_that_know_no_receivers_link_no_mail_library() {
    let packages = graph::packages(&metadata());
    assert!(graph::linked(&packages, "notifier").contains("lettre"));
    for role in ["compactor", "gateway", "ingester", "querier"] {
        assert!(!graph::linked(&packages, role).contains("lettre"), "{role} links lettre");
    }
}

#[test]
fn manifests_take_versions_features_and_lints_from_the_workspace() {
    let metadata = metadata();
    let mut errors = Vec::new();
    for dir in package_dirs(&metadata) {
        let path = dir.join("Cargo.toml");
        let text = fs::read_to_string(&path).expect("cargo read it just before");
        errors.extend(manifest::check(&path.display().to_string(), &text));
        errors.extend(manifest::check_disabled_tests(&dir, &text));
    }
    assert_none(&errors);
}

#[test]
fn every_file_of_tests_is_part_of_a_program() {
    let metadata = metadata();
    let packages = metadata["packages"].as_array().expect("cargo metadata lists packages");
    let targets =
        packages.iter().flat_map(|package| package["targets"].as_array().expect("each has targets"));
    let roots: Vec<PathBuf> = targets
        .map(|target| fs::canonicalize(target["src_path"].as_str().expect("a path")).expect("it exists"))
        .collect();
    let mut errors = Vec::new();
    for path in package_dirs(&metadata).iter().flat_map(|dir| sizes::source_files(dir)) {
        let text = fs::read_to_string(&path).expect("a source file is readable text");
        let has_tests = text.contains("#[test]") || text.contains("#[tokio::test");
        if has_tests && !roots.contains(&path.canonicalize().expect("it exists")) && !is_declared(&path) {
            errors.push(format!("{}: its tests never run: name it in a `mod` line", path.display()));
        }
    }
    assert_none(&errors);
}

/// Returns whether the parent module of a file has a `mod` line for it.
fn is_declared(file: &Path) -> bool {
    let mut module = file.with_extension("");
    if module.ends_with("mod") {
        module.pop();
    }
    let line = format!("mod {};", module.file_name().expect("a name").display());
    let dir = module.parent().expect("a folder");
    let parents = [dir.with_extension("rs"), dir.join("lib.rs"), dir.join("main.rs"), dir.join("mod.rs")];
    parents.iter().any(|parent| fs::read_to_string(parent).is_ok_and(|text| text.contains(&line)))
}

#[test]
fn files_and_functions_keep_their_limits() {
    let metadata = metadata();
    let root = PathBuf::from(metadata["workspace_root"].as_str().expect("cargo metadata names the root"));
    let files: Vec<_> = package_dirs(&metadata).iter().flat_map(|dir| sizes::source_files(dir)).collect();
    assert!(files.len() > 50, "all source files are found, got {}", files.len());
    let mut errors = Vec::new();
    let mut noted = Vec::new();
    let mut long = Vec::new();
    for path in files {
        let name = path.strip_prefix(&root).unwrap_or(&path).display().to_string();
        let text = fs::read_to_string(&path).expect("a source file is readable text");
        let report = sizes::check(&name, &text, &LIMITS);
        errors.extend(report.errors);
        noted.extend(report.noted);
        long.extend(report.long_functions);
    }
    println!("files of more than {} lines:\n{}", LIMITS.file_lines_noted, noted.join("\n"));
    errors.extend(sizes::check_long_functions(&long, &LONG_FUNCTIONS));
    assert_none(&errors);
}

#[test]
fn errors_that_cross_a_crate_are_typed() {
    let metadata = metadata();
    let root = PathBuf::from(metadata["workspace_root"].as_str().expect("cargo metadata names the root"));
    let mut errors = Vec::new();
    for path in package_dirs(&metadata).iter().flat_map(|dir| sizes::source_files(dir)) {
        let name = path.strip_prefix(&root).unwrap_or(&path).display().to_string();
        let is_test_package =
            ["tests/", "simulation/", "fuzz/", "bench/"].iter().any(|dir| name.starts_with(dir));
        if !is_test_package && !sizes::is_test_file(&name) {
            let lines =
                errors::string_errors(&fs::read_to_string(&path).expect("a source file is readable text"));
            errors.extend(
                lines.iter().map(|line| format!("{name}:{line}: the error is a String: give it a type")),
            );
        }
    }
    assert_none(&errors);
}

#[test]
fn every_field_of_the_configuration_is_read() {
    let metadata = metadata();
    let root = PathBuf::from(metadata["workspace_root"].as_str().expect("cargo metadata names the root"));
    let mut configuration = FieldNames::default();
    let mut others = FieldNames::default();
    for path in package_dirs(&metadata).iter().flat_map(|dir| sizes::source_files(dir)) {
        let name = path.strip_prefix(&root).unwrap_or(&path).display().to_string();
        if !sizes::is_test_file(&name) {
            let fields =
                if name.starts_with("crates/base/config/") { &mut configuration } else { &mut others };
            fields.add(&fs::read_to_string(&path).expect("a source file is readable text"));
        }
    }
    assert!(configuration.declared.len() > 100, "all fields are found, got {}", configuration.declared.len());
    // These are given to the parser, not made by it.
    let is_given = |name: &&String| ["base_dir", "variable"].contains(&name.as_str());
    let unread = configuration.declared.difference(&others.read);
    let forgotten: Vec<String> = unread.filter(|name| !is_given(name)).cloned().collect();
    assert_none(&forgotten);
}
