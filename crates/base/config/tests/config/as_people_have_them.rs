//! Real-world files: blank values, odd lists, several documents, other files by mistake. Each gives what Prometheus makes of
//! it, or one line that says what to do.

use std::path::Path;

use config::http_client::TlsVersion;
use config::{ConfigError, ValueSources};
use discovery::{Config, ScrapeConfig};

fn parse(text: &str) -> Result<Config, ConfigError> {
    Config::parse(text, ValueSources { base_dir: Path::new("/etc/norn"), variable: &|_| None })
}

fn job(keys: &str) -> ScrapeConfig {
    let text = format!("scrape_configs:\n- job_name: a\n{keys}\n");
    let mut config = parse(&text).unwrap_or_else(|error| panic!("{text}: {error}"));
    config.scrape_configs.remove(0)
}

/// Go's YAML reads a key without a value as the zero value of its type, and not as the default.
#[test]
fn a_blank_value_is_a_value() {
    let rule =
        |keys: &str| job(&format!("  relabel_configs:\n  - target_label: b\n{keys}")).relabel.remove(0);
    assert_eq!(rule("    regex:").regex.as_str(), "");
    assert_eq!(rule("    regex: # none").regex.as_str(), "");
    assert_eq!(rule("    regex: ~").regex.as_str(), "");
    assert_eq!(rule("    replacement:").replacement, "");
    assert_eq!(rule("    separator:").separator, "");
    type Read = fn(&ScrapeConfig) -> bool;
    let honors: [(&str, Read); 4] = [
        ("honor_timestamps", |job| job.honor_timestamps),
        ("enable_compression", |job| job.enable_compression),
        ("follow_redirects", |job| job.http.follow_redirects),
        ("honor_labels", |job| job.honor_labels),
    ];
    for (key, value) in honors {
        assert!(!value(&job(&format!("  {key}:"))), "{key}");
    }
    // A path of its own, and not `/metrics`.
    assert_eq!(job("  metrics_path:").metrics_path, "");
    // What has no value of its own means the default in Go as well.
    let blank = "  scrape_interval:\n  scheme:\n  params:\n  sample_limit:\n  scrape_protocols:\n  basic_auth:\n  \
                 tls_config:\n  static_configs:\n  relabel_configs:\n  body_size_limit:\n  proxy_url:";
    assert_eq!(job(blank), job(""));
    let all = parse(
        "global:\n  scrape_native_histograms: true\nscrape_configs:\n- job_name: a\n  scrape_native_histograms:\n",
    );
    assert!(all.expect("valid").scrape_configs[0].histograms.native, "a blank one says nothing here");
}

#[test]
fn blank_items_of_lists_are_nothing_or_an_error() {
    let static_targets = job("  static_configs:\n  - targets:\n    - a:1\n    -\n    - b:2\n");
    assert_eq!(static_targets.static_configs[0].targets, ["a:1", "b:2"]);
    assert_eq!(parse("rule_files:\n- a.yml\n-\n").expect("valid").rule_files, [Path::new("/etc/norn/a.yml")]);
    for (text, expected) in [
        ("scrape_configs:\n-\n", "scrape_configs[0]: empty or null scrape config section"),
        (
            "scrape_configs:\n- job_name: a\n  static_configs:\n  -\n",
            "scrape_configs[0].static_configs[0]: empty or null group of targets",
        ),
        (
            "scrape_configs:\n- job_name: a\n  file_sd_configs:\n  -\n",
            "scrape_configs[0].file_sd_configs[0]: empty or null section in file_sd_configs",
        ),
        ("remote_write:\n-\n", "remote_write[0]: empty or null remote write config section"),
    ] {
        let error = parse(text).expect_err(text).to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn numbers_are_written_as_go_reads_them() {
    for text in ["1000", "1_000", "0x3e8", "1e3", "1000.0", "+1000"] {
        assert_eq!(job(&format!("  sample_limit: {text}")).limits.samples, 1000, "{text}");
    }
    for text in ["many", "-1", "1.5", "1000 samples"] {
        let error = parse(&format!("global: {{sample_limit: {text}}}")).expect_err(text).to_string();
        assert!(error.contains("sample_limit: expected a"), "{error}");
    }
}

#[test]
fn what_nobody_sees_is_named() {
    for (text, expected) in [
        ("```yaml\nglobal: {}\n```\n", "line 1, column 1: a line of ```"),
        ("global:\u{a0}\n  scrape_interval: 1s\n", "no-break space"),
        ("global:\n  scrape_interval:\u{a0}1s\n  evaluation_interval: 1s\n", "no-break space"),
        ("global:\n\tscrape_interval: 1s\n", "tab"),
    ] {
        let error = parse(text).expect_err(text).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn long_files_are_read() {
    let jobs = |job: &dyn Fn(usize) -> String| (0..150).map(job).collect::<String>();
    for text in [
        format!("scrape_configs:\n- job_name: a\n{}", "  # sample_limit: 5\n".repeat(200)),
        format!("{}scrape_configs:\n{}- job_name: a\n", "# a\n".repeat(200), "\n  # b\n".repeat(200)),
        format!(
            "scrape_configs:\n- &a {{job_name: a, scheme: https}}\n{}",
            jobs(&|n| format!("- <<: *a\n  job_name: a{n}\n"))
        ),
    ] {
        let config = parse(&text).unwrap_or_else(|error| panic!("{error}\n{text}"));
        assert!([1, 151].contains(&config.scrape_configs.len()));
    }
}

#[test]
fn the_first_document_counts() {
    for (text, warnings) in [
        ("scrape_configs: [{job_name: a}]\n---\n", 0),
        ("---\nscrape_configs: [{job_name: a}]\n...\n", 0),
        ("# Source: a chart\n---\n# nothing\n---\nscrape_configs: [{job_name: a}]\n", 0),
        ("scrape_configs: [{job_name: a}]\n---\nscrape_configs: [{job_name: b}]\n", 1),
    ] {
        let config = parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        let names: Vec<&str> = config.scrape_configs.iter().map(|job| job.job_name.as_str()).collect();
        assert_eq!((names.as_slice(), config.warnings.len()), (&["a"][..], warnings), "{text}");
        assert!(config.redacted.jobs.contains_key("a") && !config.redacted.jobs.contains_key("b"));
    }
    let rules = config::rules::parse("groups:\n- name: a\n---\ngroups:\n- name: b\n").expect("valid");
    assert_eq!((rules.groups.len(), rules.warnings.len()), (1, 1));
}

#[test]
fn an_old_version_of_tls_may_be_allowed_and_not_be_the_only_one() {
    for (version, expected) in [("TLS10", None), ("TLS11", None), ("TLS13", Some(TlsVersion::V1_3))] {
        let config =
            parse(&format!("scrape_configs: [{{job_name: a, tls_config: {{min_version: {version}}}}}]"));
        let config = config.expect("valid");
        assert_eq!(config.scrape_configs[0].http.tls.version_min, expected);
        assert_eq!(config.warnings.len(), usize::from(expected.is_none()), "{version}");
    }
    let error =
        parse("scrape_configs: [{job_name: a, tls_config: {max_version: TLS11}}]").expect_err("too old");
    assert!(error.to_string().contains("write TLS12 or TLS13"), "{error}");
}

#[test]
fn parameters_may_stand_behind_the_path() {
    let job = job("  metrics_path: /m?format=prometheus&name[]=a%20b\n  params: {name: [c]}");
    assert_eq!(job.metrics_path, "/m");
    let params: Vec<(&str, &[String])> =
        job.params.iter().map(|(name, values)| (name.as_str(), values.as_slice())).collect();
    let text = |text: &str| vec![text.to_owned()];
    assert_eq!(params, [("format", &text("prometheus")[..]), ("name", &text("c")), ("name[]", &text("a b"))]);
}

#[test]
fn all_unknown_keys_are_told_at_once() {
    let text = "globl: {}\nscrape_configs:\n- job_name: a\n  scrape_intervall: 5s\n  static_configs: [{target: [b]}]\n";
    let error = parse(text).expect_err("unknown keys").to_string();
    for expected in [
        "3 faults",
        "globl: unknown key, did you mean \"global\"? (line 1, column 1)",
        "scrape_configs[0].scrape_intervall: unknown key, did you mean \"scrape_interval\"? (line 4, column 3)",
        "scrape_configs[0].static_configs[0].target: unknown key, did you mean \"targets\"? (line 5, column 21)",
    ] {
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn messages_say_what_to_do() {
    for (text, remedy) in [
        ("groups:\n- name: a\n", "this is a rule file: name it under rule_files"),
        (
            "apiVersion: v1\nkind: ConfigMap\ndata:\n  prometheus.yml: |\n    global: {}\n",
            "move the content of data",
        ),
        ("route: {receiver: a}\nreceivers: [{name: a}]\n", "name it under norn.alertmanager as config_file"),
        ("services:\n  prometheus: {image: a}\n", "check the file that it mounts as prometheus.yml"),
        ("# mine\n- targets: [a]\n", "name it under file_sd_configs of a scrape job"),
        ("[{\"targets\": [\"a\"]}]", "name it under file_sd_configs of a scrape job"),
        ("global: {scrape_interval: 15}", "write the unit as well, like 15s"),
        ("global: {scrape_interval: 15 s}", "expected numbers with units, like 30s, 5m or 1h30m"),
        (
            "scrape_configs: [{job_name: a, relabel_configs: [{regex: 'a{1001}', action: labeldrop}]}]",
            "at most 1000",
        ),
        (
            "scrape_configs: [{job_name: a, static_configs: [{targets: ['http://b:1/m']}]}]",
            "write host:port, and the rest under scheme and metrics_path",
        ),
        (
            "scrape_configs: [{job_name: a, relabel_configs: [{regex: '(?!b).*', action: keep}]}]",
            "write the pattern without a look-around, and use action drop for what must not match",
        ),
        (
            "scrape_configs: [{job_name: a, static_configs: {targets: [b]}}]",
            "expected a list, each item behind a dash",
        ),
    ] {
        let error = parse(text).expect_err(text).to_string();
        assert!(error.contains(remedy), "{error}");
        let names_rust = ["serde", "Option", "struct", "::", "enum", "u64", "variant"];
        assert!(!names_rust.iter().any(|word| error.contains(word)), "{error}");
    }
    let error = config::rules::parse("scrape_configs: []\n").expect_err("no rule file").to_string();
    assert!(error.contains("check it with `norn check config`"), "{error}");
}

#[test]
fn the_object_store_may_have_nested_settings() {
    let text = "norn:\n  objstore:\n    type: s3\n    config:\n      bucket: b\n      secret_key: 007\n      http_config:\n        \
                tls_config: {ca_file: /ca.pem}\n        insecure_skip_verify: true\n      sse_config: {type: SSE-S3}\n      region:\n";
    let Some(config::objstore::ObjstoreSource::Inline(objstore)) = parse(text).expect("valid").norn.objstore
    else {
        panic!("inline");
    };
    let expected = "type: S3\nconfig:\n  bucket: \"b\"\n  http_config:\n    insecure_skip_verify: true\n    tls_config:\n      \
                    ca_file: \"/ca.pem\"\n  secret_key: 007\n  sse_config:\n    type: \"SSE-S3\"\nprefix: \"\"\n";
    assert_eq!(objstore.thanos_yaml(), expected);
}

#[test]
fn aliases_that_expand_too_far_are_named() {
    let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x]\n".to_owned();
    for level in 1..9 {
        let aliases = vec![format!("*a{}", level - 1); 9].join(", ");
        text += &format!("a{level}: &a{level} [{aliases}]\n");
    }
    let error = config::read_yaml::<serde::de::IgnoredAny>(&text).expect_err("it has millions of values");
    assert!(error.to_string().ends_with("YAML aliases expand too far"), "{error}");
}
