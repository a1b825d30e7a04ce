//! `norn check`: its verdicts on a corpus of configurations, beside those of Debian's `promtool`, and its exit codes.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use crate::harness::{norn_binary, norn_command};

const CORPUS: &str = include_str!("data/configurations.txt");

/// A configuration, and who accepts it.
struct ConfigurationCase {
    by_norn: bool,
    by_promtool: bool,
    about: &'static str,
    text: &'static str,
}

fn cases() -> Vec<ConfigurationCase> {
    let case = |part: &'static str| {
        let (title, text) = part.split_once('\n').expect("a title");
        let (verdict, about) = title.split_once(" | ").expect("a verdict and what it is about");
        let (by_norn, by_promtool) = match verdict {
            "both" => (true, true),
            "neither" => (false, false),
            "only norn" => (true, false),
            "only promtool" => (false, true),
            other => panic!("{other:?} is no verdict"),
        };
        ConfigurationCase { by_norn, by_promtool, about, text }
    };
    CORPUS.split("\n=== ").skip(1).map(case).collect()
}

/// Returns which of the files a program calls valid.
fn accepted(output: &Output) -> BTreeSet<usize> {
    let text = String::from_utf8_lossy(&output.stdout);
    let valid = text.lines().filter_map(|line| line.strip_prefix(" SUCCESS: ")?.split_once(".yml is valid"));
    valid.map(|(name, _)| name.parse().expect("a number")).collect()
}

fn check_verdicts(program: &str, expected: fn(&ConfigurationCase) -> bool) {
    let dir = tempfile::tempdir().expect("a directory");
    let cases = cases();
    let names: Vec<String> = (0..cases.len()).map(|index| format!("{index}.yml")).collect();
    for (name, case) in names.iter().zip(&cases) {
        fs::write(dir.path().join(name), case.text).expect("a file");
    }
    let check = ["check", "config", "--syntax-only"];
    let output = Command::new(program).args(check).args(&names).current_dir(dir.path()).output();
    let output = output.unwrap_or_else(|error| panic!("cannot start {program}: {error}"));
    let accepted = accepted(&output);
    let wrong = cases.iter().enumerate().filter(|(index, case)| accepted.contains(index) != expected(case));
    let wrong: Vec<String> = wrong.map(|(index, case)| format!("{index}: {}", case.about)).collect();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(wrong.is_empty(), "{program} judges otherwise:\n{}\nand says\n{said}", wrong.join("\n"));
}

#[test]
fn configurations_are_judged_as_recorded() {
    check_verdicts(norn_binary(), |case| case.by_norn);
}

#[test]
#[ignore = "needs promtool in PATH"]
fn promtool_judges_configurations_as_recorded() {
    check_verdicts("promtool", |case| case.by_promtool);
}

fn norn(dir: &Path, arguments: &[&str]) -> (Option<i32>, String, String) {
    let output = norn_command().args(arguments).current_dir(dir).output().expect("the binary runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

#[test]
fn rules_are_checked_with_the_configuration_and_alone() {
    let dir = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).expect("a file");
    let rule = "  - {record: a, expr: sum(up), labels: {x: y}}\n";
    write("good.yml", &format!("groups:\n- name: g\n  rules:\n{rule}"));
    write("twice.yml", &format!("groups:\n- name: g\n  rules:\n{rule}{rule}"));
    write("bad.yml", "groups:\n- name: g\n  rules:\n  - {record: a, expr: sum(}\n");
    write("prometheus.yml", "rule_files: [good.yml]\n");
    write("absent.yml", "rule_files: [none.yml]\n");
    write("alertmanager.yml", "{route: {receiver: a}, receivers: [{name: a}]}\n");
    write("stranger.yml", "{route: {receiver: b}, receivers: [{name: a}]}\n");
    let slack = "slack_configs: [{api_url: 'http://127.0.0.1', text: '{{ .Labels.job }}'}]";
    write("field.yml", &format!("{{route: {{receiver: a}}, receivers: [{{name: a, {slack}}}]}}\n"));
    let (code, output, _) = norn(dir.path(), &["check", "config", "prometheus.yml"]);
    assert_eq!(code, Some(0), "{output}");
    for line in ["  SUCCESS: 1 rule files found", "Checking good.yml", "  SUCCESS: 1 rules found"] {
        assert!(output.lines().any(|one| one == line), "{line:?} is missing in {output}");
    }
    for (arguments, code, reason) in [
        (&["check", "rules", "good.yml"][..], 0, ""),
        (&["check", "rules", "twice.yml"], 0, "1 duplicate rule(s) found."),
        (&["check", "rules", "--lint-fatal", "twice.yml"], 3, "Metric: a\nLabel(s):\n\tx: y\n"),
        (&["check", "rules", "--lint=none", "--lint-fatal", "twice.yml"], 0, ""),
        (
            &["check", "rules", "good.yml", "bad.yml"],
            1,
            "bad.yml: line 4, column 23: group \"g\", rule \"a\"",
        ),
        (&["check", "rules", "none.yml"], 1, "none.yml: No such file"),
        (&["check", "config", "absent.yml"], 1, "none.yml does not point to an existing file"),
        (&["check", "config"], 2, "CONFIG-FILE"),
        (&["check", "alertmanager-config", "alertmanager.yml"], 0, ""),
        (&["check", "alertmanager-config", "stranger.yml"], 1, "stranger.yml: "),
        (&["check", "alertmanager-config", "field.yml"], 1, "can't evaluate field Labels"),
    ] {
        let (found, _, output) = norn(dir.path(), arguments);
        assert_eq!(found, Some(code), "{arguments:?}: {output}");
        assert!(output.contains(reason) && output.is_empty() == reason.is_empty(), "{arguments:?}: {output}");
    }
}

#[test]
fn relabeling_that_the_built_in_alertmanager_ignores_is_reported() {
    let dir = tempfile::tempdir().expect("a directory");
    let relabeling = "alerting:\n  alert_relabel_configs: [{regex: replica, action: labeldrop}]\n";
    let outside = "  alertmanagers: [{static_configs: [{targets: ['127.0.0.1:9093']}]}]\n";
    let built_in = "norn: {alertmanager: {config_file: alertmanager.yml}}\n";
    for (parts, is_reported) in [
        (&[relabeling][..], true),
        (&[relabeling, outside], false),
        (&[relabeling, outside, built_in], true),
        (&[built_in], false),
    ] {
        fs::write(dir.path().join("prometheus.yml"), parts.concat()).expect("a file");
        let (code, output, errors) =
            norn(dir.path(), &["check", "config", "--syntax-only", "prometheus.yml"]);
        assert_eq!(code, Some(0), "{errors}");
        assert_eq!(
            output.contains("alert_relabel_configs: has no effect"),
            is_reported,
            "{parts:?}: {output}"
        );
    }
}
