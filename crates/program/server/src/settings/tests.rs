//! Settings by flag and by file: which of them wins, and the defaults if neither is set.

use std::fs;

use super::*;
use crate::cli;

/// Makes settings from a command line, with `text` as the file `norn.yml` in a directory of its own.
fn settings(arguments: &str, text: &str) -> Result<ProcessSettings, String> {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("norn.yml");
    fs::write(&file, text).expect("a file");
    let arguments = arguments.replace("FILE", &file.display().to_string());
    let command = arguments.split(' ').nth(1);
    let made = match MemberRole::ALL.into_iter().find(|role| Some(role.as_str()) == command) {
        Some(name) => role(name, &cli::parse(&arguments), BTreeMap::new()),
        None => standalone(&cli::parse(&arguments), BTreeMap::new()),
    };
    made.map_err(|error| error.to_string().replace(&file.display().to_string(), "FILE"))
}

#[test]
fn flags_win_over_the_file_and_the_file_over_defaults() {
    let text = "norn:\n  storage: {block_duration: 1h, retention_time: 3d, out_of_order_time_window: 1m}\n";
    let made =
        settings("norn standalone --config.file=FILE --storage.block-duration=10m", text).expect("valid");
    assert_eq!(made.cluster.block_duration_ms, 600_000);
    assert_eq!(made.cluster.out_of_order_window_ms, 60_000);
    let three_days_ms = 3 * 86_400_000;
    let none = compactor::plan::ConfiguredRetention::default();
    assert_eq!(made.retention.configured.raw_ms, Some(three_days_ms));
    let made = settings("norn standalone", "").expect("valid");
    assert_eq!(made.cluster.block_duration_ms, BLOCK_DURATION_MS);
    assert_eq!(made.cluster.out_of_order_window_ms, BLOCK_DURATION_MS / 4);
    assert_eq!(made.retention.configured, none);
    assert_eq!(made.downsampling, compactor::plan::DownsampleRules::default());
    let text =
        "norn:\n  storage: {retention_time: 3d, retention_5m: 90d, retention_size: 10GB, undo_window: 3d}\n";
    let line = "norn standalone --config.file=FILE --retention.resolution-1h=0d";
    let made = settings(line, text).expect("valid");
    let expected = compactor::plan::ConfiguredRetention {
        raw_ms: Some(three_days_ms),
        five_minutes_ms: Some(30 * three_days_ms),
        hour_ms: Some(0),
        size_bytes: Some(10 << 30),
        initial_size_bytes: None,
        undo_ms: Some(three_days_ms),
    };
    assert_eq!(made.retention.configured, expected);
    for (flag, text) in [
        ("--retention.resolution-raw=0d", ""),
        ("--config.file=FILE", "norn: {storage: {retention_time: 0d}}"),
    ] {
        assert_eq!(
            settings(&format!("norn standalone {flag}"), text).expect("valid").retention.configured.raw_ms,
            Some(0)
        );
    }
    let made = settings("norn standalone", "").expect("valid");
    assert!(made.scrapes_itself);
}

#[test]
fn a_standalone_warns_of_keys_that_only_its_flags_set() {
    let text = "norn:\n  node: {http_listen_address: '127.0.0.1:9091'}\n  storage: {path: elsewhere}\n";
    let made = settings("norn standalone --config.file=FILE", text).expect("valid");
    let expected = [
        "norn.node.http_listen_address: has no effect in norn standalone: use --web.listen-address",
        "norn.storage.path: has no effect in norn standalone: use --data.dir",
    ];
    assert_eq!(made.config.warnings, expected);
}

#[test]
fn flags_are_shown_as_they_hold() {
    let file = "norn:\n  storage: {retention_time: 30d}\n";
    for (line, text, expected) in [
        (
            "norn standalone",
            "",
            [
                ("storage.tsdb.retention.time", "15d"),
                ("storage.tsdb.path", "data"),
                ("web.route-prefix", "/"),
            ],
        ),
        (
            "norn standalone --config.file=FILE --data.dir=/x --web.external-url=http://host/a/",
            file,
            [("storage.tsdb.retention.time", "30d"), ("storage.tsdb.path", "/x"), ("web.route-prefix", "/a")],
        ),
        (
            "norn standalone --config.file=FILE --storage.tsdb.retention=7d --web.route-prefix=b",
            file,
            [
                ("storage.tsdb.retention.time", "1w"),
                ("retention.resolution-1h", "1w"),
                ("web.route-prefix", "/b"),
            ],
        ),
    ] {
        let redacted = settings(line, text).expect("valid").flags_in_force();
        for (flag, value) in expected {
            assert_eq!(redacted[flag], value, "{flag} of {line}");
        }
    }
}

#[test]
fn a_role_says_which_key_it_misses() {
    let ingesters = "norn:\n  cluster: {ingesters: [{name: i, address: 'a:1'}]}\n";
    let named = format!("{ingesters}  node: {{name: x}}\n");
    let advertised = format!("{ingesters}  node: {{name: x, advertise_address: here}}\n");
    for (role, text, expected) in [
        (
            "querier",
            String::new(),
            "FILE: norn.cluster.ingesters is missing: list the bootstrap ingesters of the cluster, each as {name, address}",
        ),
        (
            "querier",
            ingesters.to_owned(),
            "FILE: norn.node.name is missing: set a name that is unique within the role",
        ),
        (
            "querier",
            named,
            "FILE: norn.node.advertise_address is missing: set the host at which other members reach this process",
        ),
        (
            "ingester",
            advertised.clone(),
            "FILE: norn.objstore is missing: configure the object store, or give --objstore.config-file",
        ),
    ] {
        let error = settings(&format!("norn {role} --config.file=FILE"), &text).err();
        assert_eq!(error.as_deref(), Some(expected), "{role}");
    }
    let others = "norn: {global: {clusters: [{name: eu, addresses: ['a:1']}]}}\n";
    let made = settings("norn querier --config.file=FILE", others).expect("it needs no cluster of its own");
    assert_eq!((made.querier_mode, made.node.grpc.as_ref()), (QuerierMode::Tier, None));
    let made = settings("norn querier --config.file=FILE", &advertised).expect("valid");
    let grpc = made.node.grpc.as_ref().expect("a querier is called");
    assert_eq!(grpc.address, "0.0.0.0:9095");
    assert_eq!(made.node.advertised("0.0.0.0:9095".parse().expect("an address")), "here:9095");
    assert!(made.objects.is_none());
}

#[test]
fn retention_rules_are_parsed_or_refused_in_one_line() {
    let rules = |rules: &str| {
        let text = format!("norn: {{storage: {{retention_rules: [{rules}]}}}}");
        let made = settings("norn standalone --config.file=FILE", &text)?;
        let parsed = selector_rules(&made.config.norn).map_err(|error| error.to_string())?;
        Ok::<Vec<_>, String>(parsed.iter().map(|rule| (rule.selector_text(), rule.keep_ms)).collect())
    };
    let expected = vec![(r#"{__name__=~"slo:.*"}"#.to_owned(), None), ("{}".to_owned(), Some(86_400_000))];
    assert_eq!(rules(r#"{match: '{__name__=~"slo:.*"}', keep: 0d}, {match: '{}', keep: 1d}"#), Ok(expected));
    let too_many = vec!["{match: up, keep: 1d}"; 101].join(", ");
    let too_long = format!("{{match: {}, keep: 1d}}", "a".repeat(4097));
    for (text, location, remedy) in [
        ("{match: up}", "[0].keep: missing", "like 30d"),
        ("{match: up, keep: 3 years}", "[0].keep: ", "like 30s"),
        ("{keep: 1d}", "[0].match: missing", "'{}' for all series"),
        ("{match: up, keep: 1d, keeps: 2d}", "[0].keeps: unknown key", "did you mean"),
        (
            "{match: up, keep: 1d}, {match: 'rate(up[1m])', keep: 1d}",
            "[1].match: ",
            "write a series selector",
        ),
        (r#"{match: '{a=~"("}', keep: 1d}"#, "[0].match: ", "write a series selector"),
        ("{match: '{}', keep: 1d}, {match: up, keep: 2d}", "[0].match: {} matches all", "move it to the end"),
        (&too_many, ": 101 rules", "join the selectors"),
        (&too_long, "[0].match: 4097 bytes", "split it"),
    ] {
        let error = rules(text).expect_err(text);
        let has_permit = error.contains(&format!("norn.storage.retention_rules{location}"));
        assert!(has_permit && error.contains(remedy) && !error.contains('\n'), "{error}");
    }
}

#[test]
fn documented_defaults_are_in_force() {
    let text = "norn: {cluster: {ingesters: [{name: a, address: 'a:1'}]}, node: {name: a, advertise_address: a}, \
                    objstore: {type: FILESYSTEM, config: {directory: a}}, \
                    blocked_queries: [{pattern: a}], dropped_series: [{match: a, reason: b}], push_relabel_configs: [{target_label: a}]}";
    let settings = settings("norn ingester --config.file=FILE", text).expect("valid");
    let blocked = &settings.config.norn.blocked_queries.as_ref().expect("one is given")[0];
    let relabel = &settings.config.norn.push_relabel.as_ref().expect("one is given")[0];
    let gateway = gateway::GatewayConfig::default();
    let cluster = settings.cluster;
    let node = settings.node;
    let duration = |ms: u64| model::time::format_duration_ms(ms);
    let after = |ms: Option<u64>| duration(ms.expect("on by default"));
    let size = |bytes: u64| match bytes >> 30 {
        0 => format!("{}MB", bytes >> 20),
        gigabytes => format!("{gigabytes}GB"),
    };
    let ha_pairs = settings.config.norn.ha_pairs.clone().unwrap_or_default();
    let in_force = BTreeMap::from([
        ("cluster.name", cluster.name),
        ("cluster.shards", cluster.shards.to_string()),
        ("cluster.replicas", cluster.replicas.to_string()),
        ("cluster.split_series", ::cluster::split::SERIES_MAX.to_string()),
        ("cluster.election_timeout", duration(ingester::IngesterConfig::ELECTION_TIMEOUT.as_millis() as u64)),
        ("cluster.replace_after", duration(ingester::IngesterConfig::REPLACE_AFTER.as_millis() as u64)),
        (
            "cluster.raise_level_after",
            duration(ingester::IngesterConfig::RAISE_LEVEL_AFTER.as_millis() as u64),
        ),
        ("node.http_listen_address", node.http.address),
        ("node.grpc_listen_address", node.grpc.expect("an ingester is called").address),
        ("ha_pairs.pair_labels", format!("[{}]", ha_pairs.pair.join(", "))),
        ("ha_pairs.replica_label", ha_pairs.replica),
        ("storage.out_of_order_time_window", format!("{}h", cluster::settings::LATE_WINDOW_MS / 3_600_000)),
        ("storage.path", settings.data_dir.display().to_string()),
        ("storage.block_duration", duration(cluster.block_duration_ms)),
        (
            "storage.log_shipping_interval",
            after(settings.bucket.shipping_interval.map(|time| time.as_millis() as u64)),
        ),
        (
            "storage.series_labels_size",
            format!("{}KiB", ingester::IngesterConfig::SERIES_LABELS_BYTES_MAX >> 10),
        ),
        ("storage.read_only_bucket", settings.bucket.is_read_only.to_string()),
        ("storage.retention_time", settings.retention.status().summary),
        ("storage.undo_window", settings.retention.status().flags["retention.undo-window"].clone()),
        ("storage.scrub_interval", after(settings.retention.scrub_interval_ms)),
        ("global.allow_unauthenticated", settings.config.norn.global.allows_unauthenticated.to_string()),
        ("node.zone_aware_scraping", (!settings.config.norn.node.ignores_target_zones).to_string()),
        ("usage", settings.config.norn.counts_usage().to_string()),
        (
            "dropped_series[].preview",
            settings.config.norn.dropped_series.iter().flatten().any(|entry| entry.is_preview).to_string(),
        ),
        ("blocked_queries[].regex", blocked.regex.is_some().to_string()),
        ("blocked_queries[].include_rules", blocked.includes_rules.to_string()),
        ("push_relabel_configs[].action", relabel.action.as_str().to_owned()),
        ("push_relabel_configs[].separator", relabel.separator.clone()),
        ("push_relabel_configs[].regex", relabel.regex.as_str().to_owned()),
        ("push_relabel_configs[].replacement", relabel.replacement.clone()),
        ("gateway.cache_size", size(gateway.cache_size_bytes)),
        ("gateway.replication_factor", gateway.norn.gateway.replication_factor.to_string()),
    ]);
    // A default in backticks is a value. These are checked by their own enums.
    let elsewhere = [
        "global.thanos[].dedup",
        "operator.alertmanager_config_matcher_strategy",
        "operator.service_discovery_role",
    ];
    let documented = include_str!("../../../../../docs/configuration.md").lines().filter_map(|line| {
        let (key, rest) = line.strip_prefix("| `norn.")?.split_once("` | `")?;
        let value = rest.split(" | ").next()?.strip_suffix('`')?;
        (!elsewhere.contains(&key)).then(|| (key, value.to_owned()))
    });
    let documented = documented.collect();
    assert_eq!(in_force, documented);
}

/// The ruler does not take these defaults from the engine, and `norn test rules` runs with its own.
#[test]
fn the_defaults_of_the_ruler_are_those_of_the_flags() {
    let made = settings("norn standalone", "").expect("valid");
    assert_eq!(made.query.timeout, ruler::RulerConfig::QUERY_TIMEOUT);
    assert_eq!(made.query.lookback.as_millis() as i64, ruler::AlertSettings::default().times.lookback_ms);
}
