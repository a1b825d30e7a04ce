//! Reads real-world configuration files, and checks what is refused and with which message.

use std::path::Path;

use config::{ConfigError, HistogramRules, RelabelAction, ScrapeProtocol, ValueSources};
use config::{HttpAuthentication, Secret, SecretSource};
use discovery::Config;
use proptest::prelude::*;

fn parse(text: &str) -> Result<Config, ConfigError> {
    let variable = |name: &str| (name == "ZONE").then(|| "eu-1a".to_owned());
    Config::parse(text, ValueSources { base_dir: Path::new("/etc/norn"), variable: &variable })
}

/// Every line of the error, trimmed, without the count.
fn errors(text: &str) -> Vec<String> {
    match parse(text) {
        Err(ConfigError::Invalid(errors)) => errors.iter().map(ToString::to_string).collect(),
        Err(error) => vec![error.to_string()],
        Ok(_) => Vec::new(),
    }
}

#[test]
fn an_empty_access_setting_is_an_error() {
    for (keys, path) in [
        ("access_file: EMPTY", "norn.access_file"),
        ("cluster: {key_file: EMPTY}", "norn.cluster.key_file"),
        ("global: {tls: {cert_file: EMPTY, key_file: EMPTY}}", "norn.global.tls.cert_file"),
        (
            "global: {tls: {cert_file: a, key_file: b, client_ca_file: EMPTY}}",
            "norn.global.tls.client_ca_file",
        ),
    ] {
        for empty in ["", "''", "null"] {
            let text = format!("norn:\n  {}\n", keys.replace("EMPTY", empty));
            let found = errors(&text);
            assert!(found.iter().any(|error| error.contains(path)), "{text}: {found:?}");
        }
    }
}

#[test]
fn the_file_that_comes_with_prometheus_is_accepted() {
    let config = parse(
        r#"# my global config
global:
  scrape_interval: 15s # Set the scrape interval to every 15 seconds. Default is every 1 minute.
  evaluation_interval: 15s

# Alertmanager configuration
alerting:
  alertmanagers:
    - static_configs:
        - targets:
          # - alertmanager:9093

rule_files:
  # - "first_rules.yml"
  # - "second_rules.yml"

scrape_configs:
  - job_name: "prometheus"
    # metrics_path defaults to '/metrics'
    # scheme defaults to 'http'.
    static_configs:
      - targets: ["localhost:9090"]
        labels:
          app: "prometheus"
"#,
    )
    .expect("accepted");
    assert_eq!(config.warnings, Vec::<String>::new());
    assert_eq!(config.global.evaluation_interval_ms, 15_000);
    let job = &config.scrape_configs[0];
    assert_eq!((job.scrape_interval_ms, job.scrape_timeout_ms), (15_000, 10_000));
    assert_eq!((job.metrics_path.as_str(), job.scheme.as_str()), ("/metrics", "http"));
    assert!(job.honor_timestamps && !job.honor_labels && job.enable_compression);
    assert_eq!(job.scrape_protocols, ScrapeProtocol::DEFAULT);
    assert_eq!(job.static_configs[0].targets, ["localhost:9090"]);
    assert_eq!(job.static_configs[0].labels["app"], "prometheus");
}

#[test]
fn nothing_at_all_is_a_configuration() {
    for text in ["", "# only a comment\n", "global:\nscrape_configs:\n", "{}"] {
        let config = parse(text).expect(text);
        assert_eq!((config.global.scrape_interval_ms, config.global.scrape_timeout_ms), (60_000, 10_000));
        assert!(config.scrape_configs.is_empty());
    }
}

#[test]
fn all_errors_are_reported_together_with_their_locations() {
    let text = r#"
global:
  scrape_interval: 10
  external_labels: {"": x, cluster: a}
scrape_configs:
  - job_name: a
    scrape_interval: 10s
    scrape_timeout: 20s
    relabel_configs:
      - {source_labels: [x], regex: "(", action: keep}
      - {action: rename}
      - {action: hashmod, target_label: x}
  - job_name: a
    vultr_sd_configs: [{port: 80}]
    static_configs:
      - targets: ["http://host/metrics"]
  - scheme: gopher
    job_name: c
    body_size_limit: 10
"#;
    let expected = [
        "global.scrape_interval: not a valid duration string: \"10\", write the unit as well, like 10s (line 3, column 20)",
        "global.external_labels.: \"\" is not a valid label name (line 4, column 25)",
        "scrape_configs[0].scrape_timeout: scrape timeout greater than scrape interval for scrape config with job name \"a\" (20s > 10s) (line 8, column 21)",
        "scrape_configs[0].relabel_configs[0].regex: error parsing regexp: missing closing ): `^(?s:()$` (line 10, column 37)",
        "scrape_configs[0].relabel_configs[1].action: unknown relabel action \"rename\" (line 11, column 18)",
        "scrape_configs[0].relabel_configs[2]: relabel configuration for hashmod requires non-zero modulus (line 12, column 18)",
        "scrape_configs[1].job_name: found multiple scrape configs with job name \"a\" (line 13, column 15)",
        "scrape_configs[1].vultr_sd_configs: not supported yet (line 14, column 23)",
        "scrape_configs[1].static_configs[0].targets[0]: \"http://host/metrics\" is not a valid hostname: write host:port, and the rest under scheme and metrics_path (line 16, column 19)",
        "scrape_configs[2].body_size_limit: not a valid size: \"10\", expected a number with a unit like 64MB (line 19, column 22)",
        "scrape_configs[2].scheme: unknown scheme \"gopher\", expected http or https (line 17, column 13)",
    ];
    assert_eq!(errors(text), expected);
}

#[test]
fn what_cannot_be_read_names_line_column_and_what_was_meant() {
    let cases = [
        ("globl:\n  x: 1\n", "globl: unknown key, did you mean \"global\"? (line 1, column 1)"),
        (
            "scrape_configs:\n  - job_name: a\n    scrape_intervall: 5s\n",
            "scrape_configs[0].scrape_intervall: unknown key, did you mean \"scrape_interval\"? (line 3, column 5)",
        ),
        (
            "scrape_configs:\n- {job_name: a, basic_auth: {username: u, password:hunter2}}\n",
            "scrape_configs[0].basic_auth.password: a colon and a space must follow the key (line 2, column 43)",
        ),
        (
            "scrape_configs:\n- {job_name: a, basic_auth: {username: u, pasword=hunter2}}\n",
            "scrape_configs[0].basic_auth.pasword: unknown key, did you mean \"password\"? (line 2, column 43)",
        ),
        (
            "scrape_configs:\n- {job_name: a, basic_auth: {username: u, password: hun,ter2}}\n",
            "scrape_configs[0].basic_auth: unknown key without a value: remove it, or quote a value that has a comma (line 2, column 57)",
        ),
        (
            "global: {scrape_interval: 1s, scrape_interval: 2s}",
            "line 1, column 31: key \"scrape_interval\" is given twice",
        ),
        (
            "norn:\n  gateway: {size: 1}\n",
            "norn.gateway.size: unknown key, expected one of cache_path, cache_size, cache_memory, index_memory, replication_factor (line 2, column 13)",
        ),
    ];
    for (text, expected) in cases {
        assert_eq!(errors(text), [expected], "{text}");
    }
    for text in ["global: [", "scrape_configs: 5", "- a\n- b", "global: {sample_limit: -1}", "a: *b"] {
        let error = parse(text).expect_err(text);
        let ConfigError::Syntax { position, message } = &error else { panic!("{error}") };
        assert!(position.line >= 1 && !message.is_empty() && !message.contains('\n'), "{text}: {error:?}");
    }
}

#[test]
fn what_would_be_lost_is_refused_and_what_changes_nothing_is_not() {
    let refused = [
        (
            "remote_write: [{url: 'ftp://x'}]",
            "remote_write[0].url: URL scheme must be 'http' or 'https' (line 1, column 22)",
        ),
        (
            "remote_write: [{url: 'http://x', headers: {Host: y}}]",
            "remote_write[0].headers: Host is a reserved header. It must not be changed",
        ),
        (
            "otlp: {translation_strategy: x}",
            "otlp.translation_strategy: unsupported OTLP translation strategy \"x\" (line 1, column 30)",
        ),
        (
            "otlp: {ignore_resource_attributes: [a]}",
            "otlp.ignore_resource_attributes: 'ignore_resource_attributes' cannot be configured unless 'promote_all_resource_attributes' is true",
        ),
        (
            "alerting: {alertmanagers: [{static_configs: [{targets: ['http://am:9093']}]}]}",
            "alerting.alertmanagers[0].static_configs: \"http://am:9093\" is not a valid hostname: write host:port, and the rest under scheme and path_prefix (line 1, column 57)",
        ),
        (
            "alerting: {alertmanagers: [{api_version: v1}]}",
            "alerting.alertmanagers[0].api_version: expected Alertmanager api version to be one of [v2] but got v1 (line 1, column 42)",
        ),
        (
            "alerting: {alertmanagers: [{sigv4: {access_key: x}}]}",
            "alerting.alertmanagers[0].sigv4: access_key and secret_key must be given together",
        ),
        (
            "remote_write: [{url: 'http://x', sigv4: {}, bearer_token: a}]",
            "remote_write[0]: at most one of basic_auth, authorization, oauth2 & sigv4 must be configured",
        ),
        (
            "remote_write: [{url: 'http://x', sigv4: {region: a/b}}]",
            "remote_write[0].sigv4.region: \"a/b\" is not a name of AWS, expected letters, digits and dashes (line 1, column 50)",
        ),
        ("tracing: {}", "tracing.endpoint: tracing endpoint must be set"),
        (
            "tracing: {endpoint: 'x:4317', compression: zstd}",
            "tracing.compression: invalid compression type zstd provided, valid options: gzip (line 1, column 44)",
        ),
        ("remote_read: [{}]", "remote_read[0].url: url for remote_read is empty"),
        (
            "remote_read: [{url: 'http://a', name: a}, {url: 'http://b', name: a}]",
            "remote_read[1].name: found multiple remote read configs with job name \"a\"",
        ),
    ];
    for (text, expected) in refused {
        assert_eq!(errors(text), [expected], "{text}");
    }
    let harmless = "remote_write: []\nremote_read:\nruntime: {gogc: 75}\nalerting: {alert_relabel_configs: []}\n\
                    scrape_configs: [{job_name: a, http_headers: {}, tls_config: {}}]\n";
    let config = parse(harmless).expect("accepted");
    assert_eq!(config.warnings, ["runtime.gogc: has no effect in Norn (line 3, column 17)"]);
}

#[test]
fn alertmanagers_are_typed() {
    let config = parse(
        "alerting:\n  alert_relabel_configs: [{regex: replica, action: labeldrop}]\n  alertmanagers:\n  - scheme: https\n    path_prefix: /am\n    \
         timeout: 3s\n    api_version: v2\n    basic_auth: {username: u, password: p}\n    static_configs: [{targets: ['a:9093', ]}]\n    \
         relabel_configs: [{source_labels: [x], regex: y, action: keep}]\n  \
         - static_configs: [{targets: ['b:9093']}]\n",
    )
    .expect("accepted");
    let [first, second] = &config.alerting.alertmanagers[..] else { panic!("{:?}", config.alerting) };
    assert_eq!((first.scheme.as_str(), first.path_prefix.as_str(), first.timeout_ms), ("https", "/am", 3000));
    assert_eq!((first.static_configs.len(), first.relabel.len()), (1, 1));
    assert!(first.http.authentication.is_some());
    assert_eq!(
        (second.scheme.as_str(), second.path_prefix.as_str(), second.timeout_ms),
        ("http", "", 10_000)
    );
    assert_eq!(second.static_configs[0].targets, ["b:9093"]);
    assert_eq!(config.alerting.alert_relabel.len(), 1);
}

#[test]
fn external_labels_are_expanded_and_nothing_else_is() {
    let config = parse(
        "global: {external_labels: {cluster: 'c-${ZONE}', gone: '$NONE', money: '$$5'}}\n\
         scrape_configs: [{job_name: '${ZONE}'}]\n",
    )
    .expect("accepted");
    let labels: Vec<_> =
        config.global.external_labels.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
    assert_eq!(labels, [("cluster", "c-eu-1a"), ("money", "$5")]);
    assert_eq!(config.scrape_configs[0].job_name, "${ZONE}");
    assert_eq!(config.warnings, ["global.external_labels.gone: empty environment variable NONE"]);
}

#[test]
fn histograms_are_as_the_job_or_all_want_them() {
    let config = parse(
        "global: {scrape_native_histograms: true, always_scrape_classic_histograms: true}\n\
         scrape_configs:\n\
         - {job_name: a, native_histogram_bucket_limit: 100, native_histogram_min_bucket_factor: 1.1}\n\
         - {job_name: b, scrape_native_histograms: false, convert_classic_histograms_to_nhcb: true}\n\
         - {job_name: c, scrape_protocols: [PrometheusText0.0.4], fallback_scrape_protocol: PrometheusProto}\n",
    )
    .expect("accepted");
    let [a, b, c] = &config.scrape_configs[..] else { panic!("three jobs") };
    let all = HistogramRules { native: true, always_classic: true, ..HistogramRules::default() };
    assert_eq!(a.histograms, HistogramRules { buckets_max: 100, schema_max: 2, ..all });
    assert_eq!(b.histograms, HistogramRules { native: false, classic_to_custom: true, ..all });
    assert_eq!(
        (&a.scrape_protocols[..], &b.scrape_protocols[..]),
        (&ScrapeProtocol::DEFAULT_NATIVE[..], &ScrapeProtocol::DEFAULT[..])
    );
    assert_eq!(c.scrape_protocols, [ScrapeProtocol::PrometheusText0_0_4]);
    assert_eq!(c.fallback_scrape_protocol, Some(ScrapeProtocol::PrometheusProto));
}

#[test]
fn scrape_settings_are_typed() {
    let config = parse(
        r#"
global: {scrape_interval: 5s, sample_limit: 10, metric_name_validation_scheme: legacy}
scrape_configs:
  - job_name: a
    honor_labels: yes
    honor_timestamps: false
    metrics_path: probe
    params: {module: [http, tcp], "match[]": ['{a="b"}']}
    basic_auth: {username: u, password_file: secrets/pw}
    follow_redirects: false
    enable_compression: off
    body_size_limit: 64MB
    label_limit: 30
    scrape_protocols: [PrometheusText0.0.4]
    fallback_scrape_protocol: PrometheusText0.0.4
    relabel_configs:
      - {source_labels: [__address__], regex: '(.*):\d+', target_label: host, replacement: 1.10}
    metric_relabel_configs:
      - {regex: go_.*, action: LabelDrop}
"#,
    )
    .expect("accepted");
    let job = &config.scrape_configs[0];
    assert_eq!(
        (job.scrape_interval_ms, job.scrape_timeout_ms),
        (5000, 5000),
        "the timeout follows the interval"
    );
    assert!(job.honor_labels && !job.honor_timestamps);
    assert_eq!(job.metrics_path, "/probe");
    assert_eq!(job.params["module"], ["http", "tcp"]);
    assert_eq!((job.limits.samples, job.limits.labels, job.limits.body_size_bytes), (10, 30, 64 << 20));
    assert_eq!(job.relabel[0].replacement, "1.10", "a number keeps its digits where text is expected");
    assert_eq!(job.metric_relabel[0].action, RelabelAction::LabelDrop);
    assert_eq!(job.escaping, config::EscapingScheme::Underscores);
    let expected = HttpAuthentication::Basic {
        username: SecretSource::Inline(Secret::new("u")),
        password: SecretSource::File("/etc/norn/secrets/pw".into()),
    };
    assert_eq!(job.http.authentication, Some(expected));
    assert!(!format!("{config:?}").contains("\"u\""), "secrets are not printed");
}

#[test]
fn contradicting_credentials_are_refused() {
    let text =
        "scrape_configs:\n- job_name: a\n  bearer_token: x\n  authorization: {type: Basic, credentials: y}\n";
    let expected = [
        "scrape_configs[0].authorization.type: authorization type cannot be set to \"basic\", use \"basic_auth\" instead",
        "scrape_configs[0]: authorization is not compatible with bearer_token & bearer_token_file",
    ];
    assert_eq!(errors(text), expected);
}

#[test]
fn relabel_rules_are_checked_as_prometheus_does() {
    let cases = [
        (
            "{action: replace, source_labels: [a]}",
            "relabel configuration for replace action requires 'target_label' value",
        ),
        ("{action: replace, target_label: '${}'}", ""),
        ("{action: replace, target_label: 'x${1}y'}", ""),
        (
            "{action: lowercase, target_label: a, replacement: b}",
            "'replacement' can not be set for lowercase action",
        ),
        (
            "{action: keepequal, target_label: a, regex: b}",
            "keepequal action requires only 'source_labels' and `target_label`, and no other fields",
        ),
        (
            "{action: labeldrop, source_labels: [a], regex: b}",
            "labeldrop action requires only 'regex', and no other fields",
        ),
        ("{action: labelmap, regex: 'x_(.+)'}", ""),
        (
            "{action: labelmap, regex: 'x_(.+)', replacement: ''}",
            "\"\" is invalid 'replacement' for labelmap action",
        ),
        ("{source_labels: [''], target_label: a}", "\"\" is not a valid label name"),
    ];
    for (rule, expected) in cases {
        let found = errors(&format!("scrape_configs: [{{job_name: a, relabel_configs: [{rule}]}}]"));
        assert_eq!(found.is_empty(), expected.is_empty(), "{rule}: {found:?}");
        assert!(found.iter().all(|error| error.contains(expected)), "{rule}: {found:?}");
    }
}

#[test]
fn norns_own_section() {
    let config = parse(
        r#"
norn:
  cluster:
    name: prod
    shards: 6
    ingesters:
      - {name: ingester-0, address: "10.0.0.1:10901"}
      - {name: ingester-1, address: "[::1]:10901"}
  node: {name: ingester-0, zone: a, grpc_listen_address: ":10901", http_listen_address: "0.0.0.0:9090"}
  storage: {path: data, block_duration: 2h, retention_time: 15d}
  objstore:
    type: s3
    config: {bucket: "b", endpoint: "127.0.0.1:9000", insecure: true, secret_key: 007, part_size: 64}
    prefix: norn
  gateway: {cache_path: /cache, cache_size: 10GB, cache_memory: 1GB, replication_factor: 3}
storage: {tsdb: {out_of_order_time_window: 30m, retention: {time: 30d}}, exemplars: {max_exemplars: 500}}
"#,
    )
    .expect("accepted");
    assert_eq!(config.norn.cluster.ingesters[1].address, "[::1]:10901");
    assert_eq!(config.norn.storage.path.as_deref(), Some(Path::new("/etc/norn/data")));
    assert_eq!(config.norn.storage.block_duration_ms, Some(7_200_000));
    assert_eq!(config.norn.gateway.cache_size_bytes, Some(10 << 30));
    assert_eq!(config.norn.gateway.cache_memory_bytes, Some(1 << 30));
    assert_eq!(config.norn.gateway.replication_factor, 3);
    assert_eq!(config.tsdb.out_of_order_window_ms, Some(1_800_000));
    assert_eq!(config.exemplars_max, Some(500));
    let Some(config::objstore::ObjstoreSource::Inline(objstore)) = &config.norn.objstore else {
        panic!("inline")
    };
    let expected = "type: S3\nconfig:\n  bucket: \"b\"\n  endpoint: \"127.0.0.1:9000\"\n  insecure: true\n  \
                    part_size: 64\n  secret_key: 007\nprefix: \"norn\"\n";
    assert_eq!(objstore.thanos_yaml(), expected);
    assert!(!format!("{objstore:?}").contains("007"), "secrets are not printed");

    let text = "norn: {cluster: {shards: 0, ingesters: [{name: a, address: x}]}, storage: {block_duration: 5ms}, \
                objstore: {type: OSS}}";
    let expected = [
        "norn.cluster.shards: 0 shards, expected 1 to 256 (line 1, column 26)",
        "norn.cluster.ingesters[0].address: \"x\" is not an address, expected host:port (line 1, column 60)",
        "norn.storage.block_duration: 5ms is too short, expected at least 1s (line 1, column 92)",
        "norn.objstore.type: object store \"OSS\" is not supported, expected S3, GCS, AZURE or FILESYSTEM (line 1, column 115)",
    ];
    assert_eq!(errors(text), expected);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn no_text_panics(text in ".{0,200}") {
        if let Err(error) = parse(&text) {
            prop_assert!(!error.to_string().is_empty());
        }
    }

    #[test]
    fn no_damaged_configuration_panics(at in 0usize..4096, replacement in "[ -~\n\t]{0,4}", length in 0usize..8) {
        let text = include_str!("damaged.yml");
        let start = at % text.len();
        let end = (start + length).min(text.len());
        let damaged = format!("{}{replacement}{}", &text[..start], &text[end..]);
        match parse(&damaged) {
            Ok(_) => {}
            Err(ConfigError::Invalid(errors)) => prop_assert!(errors.iter().all(|error| !error.message.is_empty())),
            Err(ConfigError::Syntax { message, .. }) => prop_assert!(!message.is_empty()),
        }
    }
}

#[test]
fn the_name_of_a_receiver_has_no_secret_and_ignores_the_order_of_the_list() {
    let list_names = |entries: &[&str]| -> Vec<String> {
        let config = parse(&format!("remote_write: [{}]", entries.join(", "))).expect("accepted");
        config.remote_write.into_iter().map(|remote| remote.name).collect()
    };
    let mut entries = [
        "{url: 'http://user:secret@a/write?token=secret'}",
        "{url: 'http://b/write', headers: {X-Scope-OrgID: one}}",
        "{url: 'http://b/write', headers: {X-Scope-OrgID: two}}",
        "{url: 'http://b/write', name: given}",
    ];
    // Positions are stored under these names, so they never change.
    let mut expected = ["http://a/write", "http://b/write#bf3a6c1a", "http://b/write#57bb6d0e", "given"];
    assert_eq!(list_names(&entries), expected);
    entries.reverse();
    expected.reverse();
    assert_eq!(list_names(&entries), expected);
    let twins = list_names(&["{url: 'http://a/'}"; 2]);
    assert_ne!(twins[0], twins[1]);
}

#[test]
fn receivers_and_the_names_of_opentelemetry() {
    let config = parse(
        "remote_write:\n- url: http://x:9090/api/v1/write\n  protobuf_message: io.prometheus.write.v2.Request\n  \
         queue_config: {max_shards: 7, max_backoff: 1m}\n  basic_auth: {username: u, password: p}\n\
         otlp: {translation_strategy: NoTranslation, promote_all_resource_attributes: true, ignore_resource_attributes: [a]}\n",
    )
    .expect("accepted");
    let remote = &config.remote_write[0];
    assert_eq!(
        (remote.name.as_str(), remote.message),
        ("http://x:9090/api/v1/write", config::RemoteWriteMessage::V2)
    );
    let queue = config::RemoteWriteQueue { shards_max: 7, backoff_max_ms: 60_000, ..Default::default() };
    assert_eq!(remote.queue, queue);
    assert!(remote.http.authentication.is_some());
    assert!(!config.otlp.strategy.escapes() && !config.otlp.strategy.adds_suffixes());
    assert!(config.otlp.promoted.holds("b") && !config.otlp.promoted.holds("a"));
}
