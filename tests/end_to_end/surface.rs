//! What programs and people rely on stays: the commands, flags and routes of the last release are still there.
//!
//! `tests/surface/` has a list of each; `dashboards` holds the list of metrics against a running cluster. A name that was replaced
//! goes on working, though `--help` may not list it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::harness::{NornProcess, free_ports, norn_command};

/// Returns the lines of a list.
pub(crate) fn promised(list: &str) -> BTreeSet<String> {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/surface").join(list);
    fs::read_to_string(file).expect("it is there").lines().map(str::to_owned).collect()
}

/// Returns whether the binary accepts `command --flag` or `command subcommand`; `-` stands for the binary itself.
fn is_accepted(line: &str) -> bool {
    // An expression may begin with a dash, so an unknown flag would pass for one.
    let line = line.replace("query --", "query up --");
    let words = line.split(' ').filter(|word| *word != "-");
    let output = norn_command().args(words).arg("--help").output();
    let output = output.expect("the binary starts");
    output.status.success() || String::from_utf8_lossy(&output.stderr).contains("needs a value")
}

/// Lists `METHOD /path` and `METHOD /path ?parameter`, as the API's own description tells them.
fn routes(document: &Value) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (path, methods) in document["paths"].as_object().expect("paths") {
        for (method, operation) in methods.as_object().expect("methods") {
            let route = format!("{} {path}", method.to_uppercase());
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            let in_query = parameters.filter(|parameter| parameter["in"] == "query");
            found.extend(
                in_query.filter_map(|parameter| Some(format!("{route} ?{}", parameter["name"].as_str()?))),
            );
            found.insert(route);
        }
    }
    found
}

/// Returns the OpenAPI document of a process with all roles.
async fn openapi() -> Value {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("am.yml"), "{route: {receiver: a}, receivers: [{name: a}]}").expect("a file");
    let flags = ["--alertmanager.config-file=am.yml", "--web.enable-lifecycle"];
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    norn.api().json("/api/v1/openapi.yaml").await.expect("JSON, which is YAML too")
}

#[test]
fn commands_and_flags_of_the_last_release_are_accepted() {
    let refused: Vec<String> = promised("flags.txt").into_iter().filter(|line| !is_accepted(line)).collect();
    assert!(refused.is_empty(), "a release had these, and programs use them: {refused:#?}");
    for unknown in ["- nonsense", "admin nonsense", "gateway --nonsense", "query --nonsense"] {
        assert!(!is_accepted(unknown), "{unknown}");
    }
}

/// Pipelines check a configuration without having its secrets.
#[test]
fn a_configuration_passes_its_check_without_its_secrets() {
    let dir = tempfile::tempdir().expect("a directory");
    let text = "norn: {cluster: {key_file: secrets/cluster.key}, objstore_file: secrets/objstore.yml}";
    fs::write(dir.path().join("norn.yml"), text).expect("a file");
    let output = norn_command().args(["check", "config", "norn.yml"]).current_dir(dir.path()).output();
    let output = output.expect("the binary starts");
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test]
async fn routes_and_parameters_of_the_last_release_are_there() {
    let document = openapi().await;
    let missing = &promised("routes.txt") - &routes(&document);
    assert!(missing.is_empty(), "a release had these, and programs use them: {missing:#?}");
    assert_eq!(document["servers"][0]["url"], "/api/v1");
    let body = &document["paths"]["/query"]["post"]["requestBody"];
    assert_eq!(body["content"]["application/x-www-form-urlencoded"]["schema"]["required"][0], "query");
    assert_eq!(document["paths"]["/label/{name}/values"]["parameters"][0]["name"], "name");
}

#[tokio::test]
async fn the_page_of_the_http_api_is_current() {
    const HEADING: &str = "| path | methods | access | purpose |\n|---|---|---|---|\n";
    let document = openapi().await;
    let mut rows = BTreeSet::new();
    for route in document["x-routes"].as_array().expect("routes") {
        let [path, access, summary] =
            ["path", "access", "summary"].map(|key| route[key].as_str().expect(key));
        let methods: Vec<String> = serde_json::from_value(route["methods"].clone()).expect("methods");
        if !methods.is_empty() && summary != "Web UI" {
            rows.insert(format!("| `{path}` | {} | {access} | {summary} |\n", methods.join(", ")));
        }
    }
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/http-api.md");
    let stored = fs::read_to_string(file).expect("the page exists");
    let (introduction, table) = stored.split_once(HEADING).expect("it ends with the table");
    let current = String::from_iter(rows);
    if std::env::var_os("NORN_UPDATE_DOCS").is_some() {
        fs::write(file, [introduction, HEADING, &current].concat()).expect("the page is writable");
    } else {
        assert!(table == current, "docs/http-api.md is outdated: run this test with NORN_UPDATE_DOCS=1");
    }
}
