//! Checks that every accepted key has an effect, and that none shows a secret.

use std::path::Path;

use config::schema::{File, FileKind, Redact, Section, read_file};
use config::{ConfigError, Discovery, ValueSources};
use discovery::{Config, DiscoveryConfig};

/// Values of all sorts, of which each key accepts at least one.
const VALUES: [&str; 31] = [
    "7s",
    "false",
    "true",
    "7",
    "x",
    "[x]",
    "{x: y}",
    "{x: [y]}",
    "64MB",
    "1.5",
    "'x:7'",
    "'http://x:7'",
    "['a.yml']",
    "[{targets: ['x:7']}]",
    "[{action: drop}]",
    "TLS12",
    "legacy",
    "underscores",
    "PrometheusProto",
    "[PrometheusProto]",
    "endpointslice",
    "{matchLabels: {a: b}}",
    "[{resource: probes, namespace: x}]",
    "{values: [x]}",
    "https",
    "service",
    "services",
    "robot",
    "databases",
    "hypervisor",
    "['http://x:7']",
];

/// Sections, with `KEY` marking where one of their keys goes.
const SECTIONS: &[&str] = &[
    "{KEY}",
    "global: {KEY}",
    "scrape_configs: [{job_name: a, KEY}]",
    "scrape_configs: [{job_name: a, static_configs: [{targets: [b], KEY}]}]",
    "scrape_configs: [{job_name: a, relabel_configs: [{target_label: b, KEY}]}]",
    "scrape_configs: [{job_name: a, basic_auth: {KEY}}]",
    "scrape_configs: [{job_name: a, authorization: {KEY}}]",
    "scrape_configs: [{job_name: a, tls_config: {KEY}}]",
    "scrape_configs: [{job_name: a, oauth2: {client_id: b, token_url: 'http://c', KEY}}]",
    "scrape_configs: [{job_name: a, http_headers: {b: {KEY}}}]",
    "scrape_configs: [{job_name: a, file_sd_configs: [{files: [b.yml], KEY}]}]",
    "scrape_configs: [{job_name: a, http_sd_configs: [{url: 'http://b', KEY}]}]",
    "scrape_configs: [{job_name: a, dns_sd_configs: [{names: [b], KEY}]}]",
    "scrape_configs: [{job_name: a, kubernetes_sd_configs: [{role: pod, api_server: 'http://b', KEY}]}]",
    "scrape_configs: [{job_name: a, kubernetes_sd_configs: [{role: endpoints, selectors: [{role: pod, KEY}]}]}]",
    "scrape_configs: [{job_name: a, consul_sd_configs: [{KEY}]}]",
    "scrape_configs: [{job_name: a, ec2_sd_configs: [{KEY}]}]",
    "scrape_configs: [{job_name: a, ecs_sd_configs: [{KEY}]}]",
    "scrape_configs: [{job_name: a, lightsail_sd_configs: [{KEY}]}]",
    "scrape_configs: [{job_name: a, aws_sd_configs: [{role: ec2, KEY}]}]",
    "scrape_configs: [{job_name: a, azure_sd_configs: [{subscription_id: b, tenant_id: c, client_id: d, client_secret: e, KEY}]}]",
    "scrape_configs: [{job_name: a, digitalocean_sd_configs: [{KEY}]}]",
    "scrape_configs: [{job_name: a, docker_sd_configs: [{host: 'http://b', KEY}]}]",
    "scrape_configs: [{job_name: a, dockerswarm_sd_configs: [{host: 'http://b', role: nodes, KEY}]}]",
    "scrape_configs: [{job_name: a, eureka_sd_configs: [{server: 'http://b', KEY}]}]",
    "scrape_configs: [{job_name: a, gce_sd_configs: [{project: b, zone: c, KEY}]}]",
    "scrape_configs: [{job_name: a, hetzner_sd_configs: [{role: hcloud, KEY}]}]",
    "scrape_configs: [{job_name: a, kuma_sd_configs: [{server: 'http://b', KEY}]}]",
    "scrape_configs: [{job_name: a, linode_sd_configs: [{KEY}]}]",
    "scrape_configs: [{job_name: a, marathon_sd_configs: [{servers: ['http://b'], KEY}]}]",
    "scrape_configs: [{job_name: a, nomad_sd_configs: [{KEY}]}]",
    "scrape_configs: [{job_name: a, openstack_sd_configs: [{identity_endpoint: 'http://b', role: instance, region: c, KEY}]}]",
    "remote_read: [{url: 'http://a', KEY}]",
    "tracing: {endpoint: a, KEY}",
    "remote_write: [{url: 'http://a', name: given, KEY}]",
    "remote_write: [{url: 'http://a', queue_config: {KEY}}]",
    "remote_write: [{url: 'http://a', sigv4: {KEY}}]",
    "otlp: {KEY}",
    "alerting: {KEY}",
    "alerting: {alertmanagers: [{KEY}]}",
    "runtime: {KEY}",
    "storage: {KEY}",
    "norn: {KEY}",
    "norn: {cluster: {KEY}}",
    "norn: {cluster: {tls: {cert_file: a, key_file: b, ca_file: c, KEY}}}",
    "norn: {node: {KEY}}",
    "norn: {storage: {KEY}}",
    "norn: {gateway: {KEY}}",
    "norn: {limits: {label: a, KEY}}",
    "norn: {ha_pairs: {KEY}}",
    "norn: {alertmanager: {KEY}}",
    "norn: {rules: {KEY}}",
    "norn: {global: {KEY}}",
    "norn: {global: {tls: {cert_file: a, key_file: b, KEY}}}",
    "norn: {global: {clusters: [{name: a, addresses: ['b:7'], KEY}]}}",
    "norn: {global: {clusters: [{name: a, addresses: ['b:7'], tls: {cert_file: a, key_file: b, KEY}}]}}",
    "norn: {global: {thanos: [{name: a, addresses: ['b:7'], KEY}]}}",
    "norn: {global: {thanos: [{name: a, addresses: ['b:7'], tls: {cert_file: a, key_file: b, KEY}}]}}",
    "norn: {operator: {api_server: 'http://a', KEY}}",
];

/// Returns the keys of a section, as the error for an unknown one lists them.
fn keys_of(path: &str) -> Vec<String> {
    let error = outcome(&path.replace("KEY", "qqqqqqqqqq: 1")).expect_err(path).to_string();
    let (_, keys) = error.split_once("expected one of ").expect(path);
    keys.split(" (line").next().expect(path).split(", ").map(str::to_owned).collect()
}

/// Keys that only mean something beside others, or take a value like no other.
const SPECIAL: &[(&str, &str)] = &[
    ("access_key", "access_key: a, secret_key: b"),
    ("action", "action: lowercase"),
    ("addresses", "addresses: ['dns+x:7']"),
    ("alert_relabel_configs", "alert_relabel_configs: [{regex: a, action: labeldrop}]"),
    ("alerting", "alerting: {alertmanagers: [{static_configs: [{targets: [a]}]}]}"),
    ("alertmanager", "alertmanager: {config_file: a}"),
    ("alertmanager_config_matcher_strategy", "alertmanager_config_matcher_strategy: None"),
    ("attach_metadata", "attach_metadata: {node: true}"),
    ("authentication_method", "authentication_method: ManagedIdentity"),
    ("authorization", "authorization: {credentials: a}"),
    ("availability", "availability: internal"),
    ("basic_auth", "basic_auth: {username: a}"),
    ("audience", "grant_type: 'urn:ietf:params:oauth:grant-type:jwt-bearer', audience: a"),
    ("cert", "cert: a, key: b"),
    (
        "client_certificate_key",
        "grant_type: 'urn:ietf:params:oauth:grant-type:jwt-bearer', client_certificate_key: a",
    ),
    (
        "client_certificate_key_file",
        "grant_type: 'urn:ietf:params:oauth:grant-type:jwt-bearer', client_certificate_key_file: a",
    ),
    (
        "client_certificate_key_id",
        "grant_type: 'urn:ietf:params:oauth:grant-type:jwt-bearer', client_certificate_key_id: a",
    ),
    ("clusters", "clusters: [{name: a, addresses: ['b:7']}]"),
    ("client_type", "client_type: http"),
    ("compression", "compression: gzip"),
    ("cert_file", "cert_file: a, key: b"),
    ("dedup", "dedup: chain"),
    ("environment", "environment: AzureChinaCloud"),
    ("exemplars", "exemplars: {max_exemplars: 7}"),
    ("external_id", "role_arn: a, external_id: b"),
    ("filters", "filters: [{name: a, values: [b]}]"),
    ("global", "global: {scrape_interval: 7s}"),
    ("grant_type", "grant_type: 'urn:ietf:params:oauth:grant-type:jwt-bearer'"),
    ("http_headers", "http_headers: {a: {values: [b]}}"),
    ("ignore_resource_attributes", "promote_all_resource_attributes: true, ignore_resource_attributes: [a]"),
    ("ingesters", "ingesters: [{name: a, address: 'b:7'}]"),
    ("iss", "grant_type: 'urn:ietf:params:oauth:grant-type:jwt-bearer', iss: a"),
    ("key", "cert: a, key: b"),
    ("key_file", "cert: a, key_file: b"),
    ("log_level", "log_level: debug"),
    ("metadata_config", "metadata_config: {send: false}"),
    ("kubeconfig_file", "kubeconfig_file: a"),
    ("modulus", "action: hashmod, modulus: 7"),
    ("namespaces", "namespaces: {names: [a]}"),
    ("norn", "norn: {node: {name: a}}"),
    ("partial_response_strategy", "partial_response_strategy: warn"),
    ("replicas", "replicas: 2"),
    ("scope", "scope: all"),
    ("no_proxy", "proxy_url: 'http://a', no_proxy: b"),
    ("oauth2", "oauth2: {client_id: a, token_url: 'http://b'}"),
    ("objstore", "objstore: {type: S3}"),
    ("otlp", "otlp: {convert_histograms_to_nhcb: true}"),
    ("overrides", "overrides: {a: 7}"),
    ("proxy_connect_header", "proxy_url: 'http://a', proxy_connect_header: {b: [c]}"),
    ("proxy_from_environment", "proxy_from_environment: true"),
    ("protobuf_message", "protobuf_message: io.prometheus.write.v2.Request"),
    ("queue_config", "queue_config: {max_shards: 7}"),
    ("remote_read", "remote_read: [{url: 'http://a'}]"),
    ("remote_write", "remote_write: [{url: 'http://a'}]"),
    ("dropped_series", "dropped_series: [{match: a, reason: b}]"),
    ("blocked_queries", "blocked_queries: [{pattern: a}]"),
    ("retention_rules", "retention_rules: [{match: a, keep: 7d}]"),
    ("role", "role: ecs"),
    ("runtime", "runtime: {log_level: debug}"),
    ("scrape_configs", "scrape_configs: [{job_name: a}]"),
    ("secret_key", "access_key: a, secret_key: b"),
    ("selectors", "selectors: [{role: pod, label: a}]"),
    (
        "signature_algorithm",
        "grant_type: 'urn:ietf:params:oauth:grant-type:jwt-bearer', signature_algorithm: RS384",
    ),
    ("sigv4", "sigv4: {}"),
    ("skip_entries", "skip_entries: [2/81734/9f3a01c4]"),
    ("storage", "storage: {tsdb: {retention: {time: 1d}}}"),
    ("translation_strategy", "translation_strategy: NoTranslation"),
    ("tracing", "tracing: {endpoint: a}"),
    ("tsdb", "tsdb: {retention: {time: 1d}}"),
    ("type", "type: A, port: 7"),
    ("since", "since: 2026-01-31T12:00:00Z"),
    ("thanos", "thanos: [{name: a, addresses: ['b:7']}]"),
    ("tls_config", "tls_config: {server_name: a}"),
];

/// Keys that make no difference, each for a reason.
const WITHOUT_EFFECT: [(&str, &str); 2] = [
    ("api_version", "Alertmanagers have one version, which may be named"),
    ("enable_http2", "Norn speaks HTTP/1.1, which every server does"),
];

/// Returns the result of parsing a text, so that two can be compared.
fn outcome(text: &str) -> Result<Config, ConfigError> {
    let variable = |name: &str| (name == "HTTP_PROXY").then(|| "http://p:7".to_owned());
    Config::parse(text, ValueSources { base_dir: Path::new("/"), variable: &variable })
}

/// Returns whether a key made a difference: to the configuration, or as a warning or a refusal that names it.
fn matters(key: &str, given: &Result<Config, ConfigError>, without: &Config) -> bool {
    match given {
        Ok(config) => {
            let all = |config: &Config| {
                let Config { global, scrape_configs, scrape_config_files, rule_files, alerting, .. } =
                    config.clone();
                let Config { tsdb, exemplars_max, remote_write, remote_read, tracing, .. } = config.clone();
                let Config { otlp, log_level, norn, warnings, .. } = config.clone();
                let scraped = (global, scrape_configs, scrape_config_files, rule_files, alerting);
                let others = (otlp, log_level, norn, warnings);
                (scraped, (tsdb, exemplars_max, remote_write, remote_read, tracing), others)
            };
            all(config) != all(without)
        }
        Err(ConfigError::Invalid(errors)) => {
            errors.iter().any(|error| error.path.contains(key) && error.message.contains("supported yet"))
        }
        Err(ConfigError::Syntax { .. }) => false,
    }
}

#[test]
fn every_key_that_is_accepted_matters() {
    let mut forgotten = Vec::new();
    for path in SECTIONS {
        let without = path.replace(", KEY", "").replace("KEY", "");
        let without = outcome(&without).unwrap_or_else(|error| panic!("{without}: {error}"));
        for key in keys_of(path).iter().map(String::as_str) {
            let special = SPECIAL.iter().find(|(name, _)| *name == key).map(|(_, text)| (*text).to_owned());
            let plain = VALUES.iter().map(|value| format!("{key}: {value}"));
            let is_read = special.into_iter().chain(plain).any(|pair| {
                // A key that the section has already is replaced, as is one that cannot stand beside it.
                let mut path = without_key(path, key);
                if key == "kubeconfig_file" {
                    path = without_key(&path, "api_server");
                }
                matters(key, &outcome(&path.replace("KEY", &pair)), &without)
            });
            if !is_read && !WITHOUT_EFFECT.iter().any(|(name, _)| *name == key) && !is_section(path, key) {
                forgotten.push(format!("{path}: {key}"));
            }
        }
    }
    assert!(forgotten.is_empty(), "accepted, and read by nobody:\n{}", forgotten.join("\n"));
}

/// Returns whether a key opens a section that `SECTIONS` looks into.
fn is_section(path: &str, key: &str) -> bool {
    // Alertmanagers are found as targets are.
    let path = path.replace("alerting: {alertmanagers: [{", "scrape_configs: [{job_name: a, ");
    let inside = path.replace("KEY", &format!("{key}: "));
    let inside = inside.trim_end_matches(['}', ']']);
    SECTIONS.iter().any(|other| other.starts_with(inside))
}

/// Removes `key: value, ` from a section.
fn without_key(path: &str, key: &str) -> String {
    let Some(start) = path.rfind(&format!("{key}: ")).filter(|start| !path[..*start].ends_with('_')) else {
        return path.to_owned();
    };
    match path[start..].find(", ") {
        Some(length) => format!("{}{}", &path[..start], &path[start + length + 2..]),
        None => path.to_owned(),
    }
}

/// Keys whose values are secret in any section, and among names that users choose.
const SECRETS: [&str; 16] = [
    "application_credential_secret",
    "auth_token",
    "bearer_token",
    "client_certificate_key",
    "client_secret",
    "credentials",
    "encryption_key",
    "headers",
    "key",
    "password",
    "proxy_connect_header",
    "sas_token",
    "secret_key",
    "secrets",
    "session_token",
    "token",
];

type AllKeys = File<<DiscoveryConfig as Discovery>::Keys>;

/// Returns what is shown of a file with one value; `None` if the key has another type.
fn redacted(path: &str, value: &str) -> Option<String> {
    let text = path[1..].rsplit('.').fold(value.to_owned(), |inner, key| match key.strip_suffix("[]") {
        Some(key) => format!("{{{key}: [{inner}]}}"),
        None => format!("{{{key}: {inner}}}"),
    });
    let (keys, _) = read_file::<AllKeys>(&text, FileKind::Other).ok()?;
    Some(keys.redacted().to_yaml())
}

#[test]
fn no_key_shows_a_secret() {
    let mut hidden = 0;
    for path in AllKeys::paths("") {
        let key = path.rsplit('.').next().expect("a key");
        let is_secret = SECRETS.contains(&key);
        let text = if is_secret { "MARKER" } else { "'http://u:MARKER@a?k=MARKER'" };
        let mut values = ["X", "[X]", "{a: X}", "{a: [X]}"].map(|shape| shape.replace('X', text)).to_vec();
        let names_labels =
            key.ends_with("labels") || ["node_meta", "overrides", "required_matchers"].contains(&key);
        if redacted(&path, "{}").is_some() && !names_labels {
            values.extend(
                ["{a: {secrets: [MARKER]}}", "{sse_config: {encryption_key: MARKER}}"].map(str::to_owned),
            );
            for value in ["MARKER", "[MARKER]", "{values: [MARKER]}"] {
                values.push(format!("{{{}}}", SECRETS.map(|name| format!("{name}: {value}")).join(", ")));
            }
        }
        let all: String = values.iter().filter_map(|value| redacted(&path, value)).collect();
        assert!(!all.contains("MARKER") && (!is_secret || all.contains("<secret>")), "{path}: {all}");
        hidden += usize::from(is_secret);
    }
    assert!(hidden > 250, "the keys of all providers are found, got {hidden}");
}

#[test]
fn every_key_that_names_a_file_is_in_the_table_of_the_rotation_test() {
    let table = include_str!("../../../../../tests/rotation/table.py");
    let of_clients = config::schema::HttpKeys::paths("");
    let mut missing = Vec::new();
    for path in AllKeys::paths("").iter().filter(|path| path.ends_with("_file") || path.ends_with("files")) {
        // All HTTP clients are one piece of code, so their keys have one row each.
        let shared = of_clients.iter().filter(|key| path.ends_with(key.as_str())).max_by_key(|key| key.len());
        let key = shared.unwrap_or(path)[1..].replace("[]", "");
        let key = key.trim_start_matches("scrape_configs.").trim_start_matches("alerting.alertmanagers.");
        if !table.contains(&format!("\"{key}\"")) {
            missing.push(key.to_owned());
        }
    }
    assert!(missing.is_empty(), "tests/rotation/table.py lacks {missing:?}");
}

#[test]
fn aliases_of_a_secret_are_hidden() {
    for jobs in [
        "{job_name: a, bearer_token: &t MARKER}, {job_name: b, bearer_token: *t, params: {a: [*t]}}",
        "{job_name: a, params: {a: [&t MARKER]}}, {job_name: b, bearer_token: *t}",
        "{job_name: b, bearer_token: &t MARKER, static_configs: [{targets: ['a:1'], labels: {a: *t}}]}",
    ] {
        let redacted = outcome(&format!("scrape_configs: [{jobs}]")).expect("a valid file").in_force();
        assert!(
            redacted.jobs["b"].contains("bearer_token: <secret>")
                && !format!("{redacted:?}").contains("MARKER"),
            "{redacted:?}"
        );
    }
}

#[test]
fn secrets_in_the_wrong_place_are_hidden_too() {
    for keys in
        ["metrics_path: '/m?t=MARKER'", "static_configs: [{targets: ['http://u:MARKER@a/m?t=MARKER']}]"]
    {
        let shown = match outcome(&format!("scrape_configs: [{{job_name: a, {keys}}}]")) {
            Ok(config) => format!("{:?} {:?}", config.in_force(), config.warnings),
            Err(error) => error.to_string(),
        };
        assert!(shown.contains("t=<secret>") && !shown.contains("MARKER"), "{shown}");
    }
}
