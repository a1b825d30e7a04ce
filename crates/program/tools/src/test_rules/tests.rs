//! Whole files. Every expected text is what promtool 3.5 prints for the same files, except for `start_timestamp`, which is newer.

use std::ffi::OsString;
use std::fs;

use clap::{Args as _, FromArgMatches as _};

use super::{TestOptions, test_file};
use crate::cli::TestRulesFlags;

const RULES: &str = r#"
groups:
- name: late
  interval: 10m
  rules:
  - alert: HostDown
    expr: up == 0
    for: 2m
    keep_firing_for: 1m
    labels: {severity: page, region: '{{ $externalLabels.region }}'}
    annotations:
      summary: '{{ $labels.instance }} is one of {{ query "hosts:down" | first | value }}'
- name: early
  rules:
  - record: hosts:down
    expr: count(up == 0)
  - alert: HostDown
    expr: absent(up)
"#;

const GOOD: &str = r#"
rule_files: [rules.yml]
group_eval_order: [early, late]
tests:
- name: hosts
  interval: 30s
  external_labels: {region: eu}
  start_timestamp: 2024-01-01T00:00:00Z
  input_series:
  - {series: 'up{instance="a"}', values: '0x8 1x8'}
  - {series: 'up{instance="b"}', values: '1 _x3 stale'}
  - {series: 'latency', values: '{{count:2 sum:3 buckets:[2]}}x3'}
  alert_rule_test:
  - {eval_time: 1m59s, alertname: HostDown, exp_alerts: []}
  - eval_time: 5m
    alertname: HostDown
    exp_alerts: [{exp_labels: {severity: page, region: eu, instance: a}, exp_annotations: {summary: a is one of 1}}]
  - {eval_time: 6m, alertname: HostDown}
  promql_expr_test:
  - {expr: 'hosts:down', eval_time: 4m, exp_samples: [{labels: 'hosts:down', value: 1}]}
  - {expr: 'up{instance="a"} offset -20m', eval_time: 0, exp_samples: []}
  - {expr: latency, eval_time: 1m, exp_samples: [{labels: latency, histogram: '{{count:2 sum:3 counter_reset_hint:not_reset buckets:[2]}}'}]}
  - {expr: 'time()', eval_time: 1m, exp_samples: [{value: 1704067260}]}
"#;

const BAD: &str = r#"
rule_files: [rules.yml]
tests:
- name: wrong
  interval: 1m
  input_series: [{series: 'up{instance="a"}', values: 0x9}]
  alert_rule_test:
  - eval_time: 5m
    alertname: HostDown
    exp_alerts:
    - exp_labels: {severity: mail, instance: a}
    - exp_labels: {severity: page, instance: b}
  promql_expr_test:
  - {expr: 'up * 1.5e9', eval_time: 1m, exp_samples: [{labels: 'up{x="y"}', value: 1.5e9}]}
  - {expr: '"a"', eval_time: 1m30s}
- interval: 1m
  input_series: [{series: 'hosts:down', values: 7x3}, {series: 'up{instance="a"}', values: 0x9}]
- alert_rule_test: [{eval_time: 90s}]
"#;

const ALERTS: &str = r#"    name: wrong,
    alertname: HostDown, time: 5m, 
        exp:[
            0:
              Labels:{alertname="HostDown", instance="a", severity="mail"}
              Annotations:{},
            1:
              Labels:{alertname="HostDown", instance="b", severity="page"}
              Annotations:{}
            ], 
        got:[
            0:
              Labels:{alertname="HostDown", instance="a", severity="page"}
              Annotations:{summary="a is one of 1"}
            ]"#;

const SAMPLES: &str = r#"    expr: "up * 1.5e9", time: 1m,
        exp: {__name__="up", x="y"} 1.5E+09
        got: {instance="a"} 0E+00"#;

const TYPE: &str = r#"    expr: "\"a\"", time: 1m30s, err: rule result is not a vector or scalar"#;
const CONFLICT: &str = "    rule: hosts:down, time: 0s, err: duplicate sample for timestamp";
const NAMELESS: &str = "an item under alert_rule_test misses required attribute alertname at eval_time 1m30s";

const DIFFERENCE: &str = "    name: wrong,
    alertname: HostDown, time: 5m, 
        diff: [
                {
                    \"Annotations\": {
                        \x1b[0;32m\"summary\": \"a is one of 1\"\x1b[0m
                    },
                    \"Labels\": {
                        \"alertname\": \"HostDown\",
                        \"instance\": \"a\",
                        \"severity\": \x1b[0;33m\"mail\" => \"page\"\x1b[0m
                    }
                },
                \x1b[0;31m{\x1b[0m
                    \x1b[0;31m\"Annotations\": {},\x1b[0m
                    \x1b[0;31m\"Labels\": {\x1b[0m
                        \x1b[0;31m\"alertname\": \"HostDown\",\x1b[0m
                        \x1b[0;31m\"instance\": \"b\",\x1b[0m
                        \x1b[0;31m\"severity\": \"page\"\x1b[0m
                    \x1b[0;31m}\x1b[0m
                \x1b[0;31m}\x1b[0m
            ]";

/// Runs a file of tests beside [`RULES`], and compares everything that fails.
async fn check(tests: &str, flags: &[&str], expected: &[&str]) {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("tests.yml");
    fs::write(dir.path().join("rules.yml"), RULES).expect("a file");
    fs::write(&path, tests).expect("a file");
    let line = ["rules"].iter().chain(flags).map(OsString::from).chain([path.clone().into()]);
    let matches = TestRulesFlags::augment_args(clap::Command::new("rules")).try_get_matches_from(line);
    let flags = &TestRulesFlags::from_arg_matches(&matches.expect("a command line")).expect("its flags");
    let (_, failures) = test_file(&path, &TestOptions::new(flags).expect("valid flags")).await;
    assert_eq!(failures, expected);
}

#[tokio::test]
async fn what_is_as_expected_passes() {
    check(GOOD, &[], &[]).await;
}

#[tokio::test]
async fn failures_read_as_promtool_writes_them() {
    check(BAD, &[], &[ALERTS, SAMPLES, TYPE, CONFLICT, NAMELESS]).await;
    check(BAD, &["--diff", "--run=wro"], &[DIFFERENCE, SAMPLES, TYPE]).await;
    check(BAD, &["--run=^ng", "--run=other"], &[]).await;
}

#[tokio::test]
async fn errors_of_rule_files_fail_each_test() {
    let error = "group name repeated in evaluation order: a";
    check("group_eval_order: [a, a]\ntests: [{}]\n", &[], &[error]).await;
    check("rule_files: [none.yml]\ntests: [{}]\n", &[], &[]).await;
    let dir = tempfile::tempdir().expect("a directory");
    let rules = dir.path().join("odd.yml");
    fs::write(&rules, "groups: [{name: g, team: x, rules: []}]\n").expect("a file");
    let tests = format!("rule_files: [{}]\ntests: [{{}}, {{}}]\n", rules.display());
    check(&tests, &["--ignore-unknown-fields"], &[]).await;
    let error = format!(
        "{}: groups[0].team: unknown key, expected one of name, interval, query_offset, limit, labels, rules, scope, \
         partial_response_strategy, evaluation_delay, eval_delay, type, params, align_evaluation_time_on_interval, concurrency, \
         eval_alignment, eval_offset, headers, notifier_headers, source_tenants, tenant (line 1, column 20)",
        rules.display()
    );
    check(&tests, &[], &[&error, &error]).await;
}
