//! Grafana's dashboard of Norn itself: made here, and asked of a running cluster, so that no panel wants a metric that nobody has.
//! The metrics of the alerts and of `docs/metrics.md` are looked for as well.
//!
//! What is committed in `docs/grafana` must be what is made. When it is not, the test writes it anew, and fails once.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use config::rules::{AlertingRule, RuleConfig};
use serde_json::{Value, json};

use crate::harness::{LocalCluster, free_ports, norn_command, until};
use crate::series_limits::LIMIT_METRICS;
use crate::surface::promised;

/// What `{}` in an expression stands for: the processes that are looked at.
const PROCESSES: &str = "{job=~\"$job\"}";
const COLUMNS: u64 = 24;
/// How many discoveries fail.
pub(crate) const DISCOVERY_FAILING: &str = "norn_discovery_failing";

/// Metrics that appear when something happens for the first time, or only with S3. Tests of their own look at them.
const RARE: [&str; 10] = [
    "norn_discovery_rejected_resources",
    "norn_files_rejected",
    "norn_remote_write_behind_seconds",
    "norn_querier_remote_hedges_total",
    "norn_querier_remote_retries_total",
    "norn_querier_remote_up",
    "norn_ingester_stopped_replica_info",
    DISCOVERY_FAILING,
    "norn_scraper_samples_dropped_total",
    "norn_objstore_writable",
];
/// What metrics that `docs/metrics.md` and the alerts name begin with.
const PREFIXES: [&str; 3] = ["norn_", "prometheus_", "alertmanager_"];

/// How a panel is drawn.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PanelStyle {
    /// The newest value as a number.
    Number,
    /// One number that is bad when it is not 0.
    ErrorCount,
    /// Lines over time.
    Lines,
    /// The newest values as bars.
    Bars,
}

struct DashboardPanel {
    title: &'static str,
    about: &'static str,
    look: PanelStyle,
    unit: &'static str,
    /// Expressions, each with the names of its lines.
    queries: &'static [(&'static str, &'static str)],
}

const fn lines(
    title: &'static str,
    unit: &'static str,
    about: &'static str,
    queries: &'static [(&'static str, &'static str)],
) -> DashboardPanel {
    DashboardPanel { title, about, look: PanelStyle::Lines, unit, queries }
}

const fn number(
    look: PanelStyle,
    title: &'static str,
    unit: &'static str,
    about: &'static str,
    queries: &'static [(&'static str, &'static str)],
) -> DashboardPanel {
    DashboardPanel { title, about, look, unit, queries }
}

/// The rows, each with its panels.
const ROWS: [(&str, &[DashboardPanel]); 8] = [
    (
        "At a glance",
        &[
            number(
                PanelStyle::Number,
                "Processes that answer",
                "short",
                "Scraped in the last interval.",
                &[("count(up{} == 1)", "")],
            ),
            number(
                PanelStyle::ErrorCount,
                "Processes that do not",
                "short",
                "Their last scrape failed.",
                &[("sum(up{} == bool 0)", "")],
            ),
            number(
                PanelStyle::ErrorCount,
                "Shards without a leader",
                "short",
                "They take no writes. A new leader is found within two seconds while a majority of the replicas lives.",
                &[("sum(max by (shard) (norn_ingester_shard_is_leader{}) == bool 0)", "")],
            ),
            number(
                PanelStyle::Number,
                "Series",
                "short",
                "In the heads, each counted once.",
                &[("sum(max by (shard) (norn_ingester_shard_series{}))", "")],
            ),
            number(
                PanelStyle::Number,
                "Samples a second",
                "short",
                "Appended, each counted once.",
                &[("sum(rate(prometheus_tsdb_head_samples_appended_total{}[$__rate_interval]))", "")],
            ),
            number(
                PanelStyle::ErrorCount,
                "Queries without a result",
                "reqps",
                "Also those whose caller went away.",
                &[("sum(rate(norn_querier_queries_failed_total{}[$__rate_interval]))", "")],
            ),
        ],
    ),
    (
        "Writes",
        &[
            lines(
                "Samples by what became of them",
                "short",
                "A duplicate was there already, as after a retry. Others than accepted ones and duplicates were refused.",
                &[(
                    "sum by (result) (rate(norn_ingester_samples_total{}[$__rate_interval])) > 0",
                    "{{result}}",
                )],
            ),
            lines(
                "Retries of writers",
                "short",
                "A shard that changed its leader is written to again.",
                &[(
                    "sum by (instance) (rate(norn_writer_retries_total{}[$__rate_interval]))",
                    "{{instance}}",
                )],
            ),
        ],
    ),
    (
        "Shards",
        &[
            lines(
                "Series by shard",
                "short",
                "In its head.",
                &[("max by (shard) (norn_ingester_shard_series{})", "{{shard}}")],
            ),
            lines(
                "Leaders by ingester",
                "short",
                "They are balanced by themselves.",
                &[("sum by (instance) (norn_ingester_shard_is_leader{})", "{{instance}}")],
            ),
            lines(
                "Entries that the slowest replica lacks",
                "short",
                "It catches up by itself. One that never does is on a disk or link that is too slow.",
                &[(
                    "max by (shard) (norn_ingester_shard_applied_index{}) - min by (shard) (norn_ingester_shard_applied_index{})",
                    "{{shard}}",
                )],
            ),
            lines(
                "Elections",
                "short",
                "Some after each stop of an ingester. Many without one are a sign of overloaded machines.",
                &[(
                    "sum(max by (shard) (changes(norn_ingester_shard_term{}[$__rate_interval])))",
                    "elections",
                )],
            ),
        ],
    ),
    (
        "Scrapes",
        &[
            lines(
                "Targets by job",
                "short",
                "Each belongs to one scraper.",
                &[("sum by (scrape_job) (prometheus_target_scrape_pool_targets{})", "{{scrape_job}}")],
            ),
            lines(
                "What scrapers left out",
                "short",
                "Refused by a limit on series, or not scraped while the scraper could not know whether the target is still its own.",
                &[
                    (
                        "sum(rate(norn_scraper_samples_over_limit_total{}[$__rate_interval]))",
                        "samples over a limit",
                    ),
                    ("sum(rate(norn_scraper_fenced_scrapes_total{}[$__rate_interval]))", "scrapes"),
                ],
            ),
        ],
    ),
    (
        "Queries",
        &[
            lines(
                "Duration",
                "s",
                "The 99th percentile: of the evaluation, and of the time in the queue before it.",
                &[(
                    "histogram_quantile(0.99, sum by (slice, le) (rate(prometheus_engine_query_duration_seconds_bucket{}[$__rate_interval])))",
                    "{{slice}}",
                )],
            ),
            lines(
                "Under way",
                "short",
                "Running or waiting for a permit.",
                &[("sum by (instance) (prometheus_engine_queries{})", "{{instance}}")],
            ),
            lines(
                "Memory",
                "bytes",
                "What all queries hold. At the limit, queries are refused.",
                &[
                    ("sum by (instance) (norn_query_memory_bytes{})", "{{instance}}"),
                    ("max(norn_query_memory_max_bytes{})", "limit"),
                ],
            ),
            lines(
                "Requests by status",
                "reqps",
                "To all processes.",
                &[("sum by (code) (rate(prometheus_http_requests_total{}[$__rate_interval]))", "{{code}}")],
            ),
        ],
    ),
    (
        "Blocks",
        &[
            lines(
                "Blocks",
                "short",
                "Those that are deleted wait until no query can read them any more.",
                &[
                    ("max(norn_compactor_catalogue_blocks_active{})", "active"),
                    ("max(norn_compactor_catalogue_blocks_tombstoned{})", "to be deleted"),
                ],
            ),
            lines(
                "Steps that failed",
                "short",
                "Each is tried again. While the object store is away, heads grow.",
                &[
                    (
                        "sum(rate(norn_ingester_block_cut_failures_total{}[$__rate_interval]))",
                        "making blocks",
                    ),
                    ("sum(rate(norn_compactor_round_failures_total{}[$__rate_interval]))", "compaction"),
                    ("sum(rate(norn_compactor_merge_failures_total{}[$__rate_interval]))", "merges"),
                ],
            ),
            lines(
                "Reads of gateways",
                "short",
                "By where they were answered.",
                &[(
                    "sum by (result) (rate(norn_gateway_cache_reads_total{}[$__rate_interval]))",
                    "{{result}}",
                )],
            ),
        ],
    ),
    (
        "Teams",
        &[
            lines(
                "Series by team",
                "short",
                "The ten with the most. Around a change of leaders, scrapes find a shard at two ingesters or at none.",
                &[(
                    "topk(10, sum by (team) (max by (cluster, shard, team) (last_over_time(norn_usage_series{}[2m]))))",
                    "{{team}}",
                )],
            ),
            lines(
                "Samples a second by team",
                "short",
                "The ten with the most.",
                &[(
                    "topk(10, sum by (team) (max by (cluster, shard, team) (last_over_time(norn_usage_samples_per_second{}[2m]))))",
                    "{{team}}",
                )],
            ),
            DashboardPanel {
                title: "Teams that grew most",
                about: "Series added since the start of the time range.",
                look: PanelStyle::Bars,
                unit: "short",
                queries: &[(
                    "sort_desc(topk(10, sum by (team) (max by (cluster, shard, team) (last_over_time(norn_usage_series{}[2m])) \
                     or label_replace(-max by (cluster, shard, team) (last_over_time(norn_usage_series{}[2m] offset $__range)), \"at\", \"start\", \"\", \"\")) > 0))",
                    "{{team}}",
                )],
            },
            DashboardPanel {
                title: "Metrics of $team that grew most",
                about: "Series added since the start of the time range. Choose the team at the top.",
                look: PanelStyle::Bars,
                unit: "short",
                queries: &[(
                    "sort_desc(topk(10, sum by (metric) (\
                     label_replace(count by (__name__) ({$team_label=\"$team\", __name__!=\"\", __ignore_usage__=\"\"}), \"metric\", \"$1\", \"__name__\", \"(.+)\") \
                     or label_replace(-label_replace(count by (__name__) ({$team_label=\"$team\", __name__!=\"\", __ignore_usage__=\"\"} offset $__range), \
                     \"metric\", \"$1\", \"__name__\", \"(.+)\"), \"at\", \"start\", \"\", \"\")) > 0))",
                    "{{metric}}",
                )],
            },
        ],
    ),
    (
        "Processes",
        &[
            lines(
                "CPU",
                "percentunit",
                "Of one core.",
                &[("rate(process_cpu_seconds_total{}[$__rate_interval])", "{{instance}}")],
            ),
            lines("Memory", "bytes", "Resident.", &[("process_resident_memory_bytes{}", "{{instance}}")]),
        ],
    ),
];

/// Returns the dashboard as Grafana reads it.
fn dashboard() -> Value {
    let mut panels = Vec::new();
    let mut top = 0;
    for (title, of_row) in ROWS {
        panels.push(json!({"type": "row", "title": title, "gridPos": {"x": 0, "y": top, "w": COLUMNS, "h": 1}, "panels": []}));
        let (width, height) = match of_row[0].look {
            PanelStyle::Lines | PanelStyle::Bars => (COLUMNS / of_row.len() as u64, 8),
            PanelStyle::Number | PanelStyle::ErrorCount => (COLUMNS / of_row.len() as u64, 4),
        };
        for (left, panel) in (0..).step_by(width as usize).zip(of_row) {
            panels.push(panel.json(json!({"x": left, "y": top + 1, "w": width, "h": height})));
        }
        top += 1 + height;
    }
    for (id, panel) in (1..).zip(&mut panels) {
        panel["id"] = json!(id);
    }
    let jobs = json!({
        "name": "job", "label": "Job", "type": "query", "datasource": {"type": "prometheus", "uid": "${datasource}"},
        "query": {"query": "label_values(norn_build_info, job)", "refId": "job"}, "refresh": 2,
        "multi": true, "includeAll": true, "allValue": ".+", "current": {"text": ["All"], "value": ["$__all"]},
    });
    let choice = |name: &str, label: &str| {
        json!({
            "name": name, "label": label, "type": "query", "datasource": {"type": "prometheus", "uid": "${datasource}"},
            "query": {"query": format!("label_values(norn_usage_series, {name})"), "refId": name}, "refresh": 2,
        })
    };
    json!({
        "title": "Norn", "uid": "norn", "tags": ["norn"], "schemaVersion": 39, "editable": true,
        "time": {"from": "now-1h", "to": "now"}, "refresh": "30s",
        "templating": {"list": [
            {"name": "datasource", "label": "Data source", "type": "datasource", "query": "prometheus"},
            jobs,
            choice("team_label", "Label of teams"),
            choice("team", "Team"),
        ]},
        "panels": panels,
    })
}

impl DashboardPanel {
    fn json(&self, position: Value) -> Value {
        let source = json!({"type": "prometheus", "uid": "${datasource}"});
        let targets: Vec<Value> = ('A'..)
            .zip(self.queries)
            .map(|(id, (expr, legend))| {
                let instant = self.look != PanelStyle::Lines;
                let expr = expr.replace("{}", PROCESSES);
                json!({"refId": id.to_string(), "datasource": source, "expr": expr, "legendFormat": legend, "instant": instant})
            })
            .collect();
        let mut defaults = json!({"unit": self.unit, "min": 0});
        if self.look == PanelStyle::ErrorCount {
            let steps = json!([{"color": "green", "value": null}, {"color": "red", "value": 0.001}]);
            defaults["thresholds"] = json!({"mode": "absolute", "steps": steps});
        }
        let kind = match self.look {
            PanelStyle::Lines => "timeseries",
            PanelStyle::Bars => "bargauge",
            PanelStyle::Number | PanelStyle::ErrorCount => "stat",
        };
        json!({
            "type": kind, "title": self.title, "description": self.about, "gridPos": position, "datasource": source,
            "fieldConfig": {"defaults": defaults, "overrides": []}, "targets": targets,
        })
    }
}

fn is_of_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Returns the metrics that an expression asks for.
fn metrics_of(expr: &str) -> impl Iterator<Item = &str> {
    let before = expr.split("{}").collect::<Vec<_>>();
    let named = before.len() - 1;
    before.into_iter().take(named).map(move |text| text.rsplit(|c| !is_of_name(c)).next().unwrap_or_default())
}

/// Starts a cluster that does everything that is counted: it evaluates a rule, tells an Alertmanager, which cannot tell anybody, and
/// sends some samples on, to itself.
async fn start(dir: &Path) -> LocalCluster {
    let first = free_ports(24);
    let itself = format!("127.0.0.1:{first}");
    let prometheus = format!(
        "rule_files: [rules.yml]\nalerting: {{alertmanagers: [{{static_configs: [{{targets: ['{itself}']}}]}}]}}\n\
         remote_write:\n  - url: http://{itself}/api/v1/write\n    write_relabel_configs: [{{source_labels: [__name__], \
         regex: up, action: keep}}]\n"
    );
    let rules = "groups: [{name: all, interval: 1s, rules: [{alert: Always, expr: vector(1)}]}]";
    let alertmanager = format!(
        "route: {{receiver: nobody, group_wait: 1s}}\n\
         receivers: [{{name: nobody, webhook_configs: [{{url: 'http://{itself}/nobody'}}]}}]\n"
    );
    for (name, text) in
        [("prometheus.yml", prometheus.as_str()), ("rules.yml", rules), ("alertmanager.yml", &alertmanager)]
    {
        fs::write(dir.join(name), text).expect("a file");
    }
    let flag = |flag: &str, name: &str| format!("{flag}={}", dir.join(name).display());
    let files =
        [flag("--config.file", "prometheus.yml"), flag("--alertmanager.config-file", "alertmanager.yml")];
    LocalCluster::start_at(dir, first, &files).await
}

#[test]
fn each_alert_is_on_the_page_of_metrics() {
    let page = include_str!("../../docs/metrics.md");
    let missing: Vec<String> = alerts()
        .into_iter()
        .map(|alert| format!("(runbooks/{}.md)", alert.alert))
        .filter(|link| !page.contains(link))
        .collect();
    assert!(missing.is_empty(), "docs/metrics.md has no link to {missing:?}");
}

#[tokio::test]
async fn the_dashboard_asks_for_what_is_there() {
    let made = format!("{:#}\n", dashboard());
    for file in ["docs/grafana/dashboards/norn.json", "charts/norn/files/dashboard.json"] {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file);
        if fs::read_to_string(&file).ok().as_ref() != Some(&made) {
            fs::write(&file, &made).expect("a file of the checkout");
            panic!(
                "{} was not what is made here. Now it is: look at the difference, and commit it",
                file.display()
            );
        }
    }
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = start(dir.path()).await;
    let api = cluster.api();
    let queries = || ROWS.iter().flat_map(|(_, panels)| *panels).flat_map(|panel| panel.queries);
    let alerts = alerts();
    let page = include_str!("../../docs/metrics.md");
    let is_checked = |text: &&str| {
        let is_rare = RARE.contains(text) || LIMIT_METRICS.contains(text);
        PREFIXES.iter().any(|prefix| text.starts_with(prefix)) && !is_rare
    };
    let texts = alerts.iter().map(|alert| alert.expr.as_str()).chain([page]);
    let named = texts.flat_map(|text| text.split(|c| !is_of_name(c)).filter(is_checked));
    // People keep the dashboard of the last release, and changed copies of it.
    let earlier = promised("metrics.txt");
    let mut wanted: BTreeSet<&str> = queries().flat_map(|(expr, _)| metrics_of(expr)).chain(named).collect();
    wanted.extend(earlier.iter().map(String::as_str));
    until("each metric of the dashboard, of the alerts and of docs/metrics.md", async || {
        let known = api.data("/api/v1/label/__name__/values", &[]).await?;
        let known: BTreeSet<&str> =
            known.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let missing: Vec<&&str> = wanted.difference(&known).collect();
        if missing.is_empty() { Ok(()) } else { Err(format!("nobody has {missing:?}")) }
    })
    .await;
    for (expr, legend) in queries() {
        let expr = expr.replace("{}", "{job=~\".+\"}").replace("$__rate_interval", "1m");
        let expr =
            expr.replace("$__range", "1h").replace("$team_label", "namespace").replace("$team", "shop");
        let found = api.instant(&expr, None).await.unwrap_or_else(|error| panic!("{expr}: {error}"));
        let label = legend.strip_prefix("{{").and_then(|label| label.strip_suffix("}}"));
        // The series without a team have a line too.
        let named = |labels: &BTreeMap<String, String>| {
            label.is_none_or(|label| label == "team" || labels.contains_key(label))
        };
        assert!(found.iter().all(|(labels, _)| named(labels)), "{expr} has no label for {legend}");
    }
    for AlertingRule { expr, .. } in &alerts {
        api.instant(expr, None).await.unwrap_or_else(|error| panic!("{expr}: {error}"));
    }
}

#[test]
fn the_alerts_say_who_is_affected() {
    let tests = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/end_to_end/data/chart_alerts.yml");
    let output = norn_command().args(["test", "rules", tests]).output();
    let output = output.expect("it starts");
    let failures = String::from_utf8_lossy(&output.stderr);
    // A rule file that is not found is only a warning, but then the expected alerts are missing.
    assert!(output.status.success(), "{failures}");
}

/// Returns the alerts that the chart has.
fn alerts() -> Vec<AlertingRule> {
    let file =
        config::rules::parse(include_str!("../../charts/norn/files/alerts.yaml")).expect("a rule file");
    let rules = file.groups.into_iter().flat_map(|group| group.rules);
    let alerts = rules.filter_map(|rule| match rule {
        RuleConfig::Alerting(rule) => Some(rule),
        RuleConfig::Recording(_) => None,
    });
    alerts.collect()
}
