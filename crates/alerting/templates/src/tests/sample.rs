//! The alert and the notifications that templates in tests see; `go/main.go` has the same.

use crate::{
    AlertData, AlertTemplate, ExpandOutcome, Labels, NotificationData, NotifiedAlert, QueryResults,
    QuerySample, TemplateError, ZonedTime,
};

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn labels(labels: &[(&str, &str)]) -> Labels {
    pairs(labels).into_iter().collect()
}

/// Answers a query of a template.
fn run_query(query: &str) -> Result<Vec<QuerySample>, String> {
    let series = |value: f64, labels: &[(&str, &str)]| QuerySample { labels: pairs(labels), value };
    match query {
        "up" => Ok(vec![
            series(1.0, &[("__name__", "up"), ("instance", "b:1")]),
            series(0.0, &[("__name__", "up"), ("instance", "a:1"), ("zone", "x")]),
            series(2.5, &[("__name__", "up"), ("instance", "c:1")]),
        ]),
        "one" => Ok(vec![series(1e6, &[("__value__", "text")])]),
        "none" => Ok(Vec::new()),
        _ => Err("no such metric".to_owned()),
    }
}

/// Expands a template of a rule, as often as it asks something.
pub(crate) fn alert(text: &str) -> Result<String, TemplateError> {
    let own = pairs(&[
        ("__name__", "up"),
        ("instance", "db1.example.org:9100"),
        ("job", "node"),
        ("severity", "page"),
    ]);
    let external = pairs(&[("cluster", "eu"), ("replica", "a")]);
    let data = AlertData {
        labels: &own,
        external_labels: &external,
        external_url: "https://norn.example.org/prom",
        value: 12.5,
        now_ms: 1_700_000_000_123,
    };
    let template = AlertTemplate::parse("t", text)?;
    let mut results = QueryResults::new();
    loop {
        match template.expand(&data, &results)? {
            ExpandOutcome::Text(text) => return Ok(text),
            ExpandOutcome::Asks(query) => {
                let result = run_query(&query);
                assert!(results.insert(query, result).is_none(), "nothing is asked twice");
            }
        }
    }
}

/// Returns a notification of three alerts, or of a single one that is `firing` or `resolved`.
pub(crate) fn notification(group: &str) -> NotificationData {
    let started_ms = 1_709_247_907_120;
    let alert = |instance: &str, severity: &str, summary: &str, fingerprint: &str| NotifiedAlert {
        is_firing: true,
        labels: model::LabelSet::from_pairs([
            ("alertname", "Down"),
            ("instance", instance),
            ("severity", severity),
            ("team", "r&d"),
        ]),
        annotations: labels(&[("summary", summary), ("runbook", "https://wiki.example.org/Down?x=1&y=2")])
            .into(),
        starts_at: ZonedTime::from_unix_ms(started_ms),
        ends_at: ZonedTime::default(),
        generator_url: "https://norn.example.org/graph?g0.expr=up+%3D%3D+0&g0.tab=1".into(),
        fingerprint: fingerprint.to_owned(),
    };
    let mut alerts = vec![
        alert("a:1", "critical", "a is <down>", "2ac057ad50f60980"),
        alert("b:1", "warning", "b is <down>", "8e13da238c8a5970"),
        NotifiedAlert {
            is_firing: false,
            ends_at: ZonedTime::from_unix_ms(started_ms + 90_000),
            ..alert("c:1", "critical", "c was 'down'", "976c113144923646")
        },
    ];
    match group {
        "firing" => alerts = vec![alerts.remove(1)],
        "resolved" => alerts = vec![alerts.remove(2)],
        _ => {}
    }
    NotificationData {
        receiver: "team.x".to_owned(),
        alerts: alerts.into_iter().map(std::sync::Arc::new).collect(),
        reason: "first notification".to_owned(),
        group_labels: labels(&[("alertname", "Down"), ("team", "r&d")]),
        route_labels: labels(&[("channel", "ops")]),
        external_url: "https://alerts.example.org/am".to_owned(),
    }
}
