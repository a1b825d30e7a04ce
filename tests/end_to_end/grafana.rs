//! What Grafana's Prometheus data source asks, call by call, of Norn and of a live Prometheus that hold the same samples.
//!
//! Methods, parameters and where they stand are Grafana's, oddities included. Status and JSON must be equal; where they are not,
//! the call says why they may differ.

use std::fs;

use serde_json::{Value, json};

use crate::differential::{data, prometheus};
use crate::harness::{NornProcess, free_ports, until};

const FORM: &str = "application/x-www-form-urlencoded";
/// Times within the data, as seconds.
const START: i64 = data::START_MS / 1000;
const END: i64 = START + data::LENGTH_MS / 1000;

/// What is compared.
#[derive(Clone, Copy, Debug)]
enum ComparedPart {
    /// Status and whole response.
    All,
    /// Status, and the names of the members of `data`: the values tell of the process.
    Members,
    /// Norn answers as its method `GET` does, where Prometheus refuses the method.
    MoreThanPrometheus,
}

/// A call, and what in the page makes it.
#[derive(Clone, Debug)]
pub(crate) struct GrafanaCall {
    who: &'static str,
    method: &'static str,
    path: String,
    form: String,
    same: ComparedPart,
}

impl GrafanaCall {
    /// Returns path and parameters, those of a form too.
    pub(crate) fn url(&self) -> String {
        format!("{}{}{}", self.path, if self.path.contains('?') { "&" } else { "?" }, self.form)
    }

    /// Returns whether Prometheus answers it as well.
    pub(crate) fn is_known_to_prometheus(&self) -> bool {
        !matches!(self.same, ComparedPart::MoreThanPrometheus)
    }
}

fn get(who: &'static str, path: impl Into<String>) -> GrafanaCall {
    GrafanaCall { who, method: "GET", path: path.into(), form: String::new(), same: ComparedPart::All }
}

fn post(who: &'static str, path: &str, form: impl Into<String>) -> GrafanaCall {
    GrafanaCall { who, method: "POST", path: path.to_owned(), form: form.into(), same: ComparedPart::All }
}

/// What it asks to know the server, and to help with writing a query.
fn editor_calls() -> Vec<GrafanaCall> {
    let time = format!("start={START}&end={END}");
    let everything = "match%5B%5D=%7B__name__%21%3D%22%22%7D";
    vec![
        post("save and test", "/api/v1/query", "query=1%2B1&time=4"),
        GrafanaCall { same: ComparedPart::Members, ..get("save and test", "/api/v1/status/buildinfo") },
        get("data source, hints for recording rules", "/api/v1/rules"),
        // Milliseconds where seconds belong.
        post(
            "data source, whether there are exemplars",
            "/api/v1/query_exemplars",
            format!("query=test&start={START}000&end={END}000"),
        ),
        get("editor, metrics", format!("/api/v1/label/__name__/values?limit=40000&{time}")),
        post("editor, labels", "/api/v1/labels", format!("limit=40000&{time}")),
        get("editor, types and help", "/api/v1/metadata?limit=40000"),
        get(
            "autocomplete, a part of a name",
            format!(
                "/api/v1/label/__name__/values?match%5B%5D=%7B__name__%3D~%22.*total.*%22%7D&limit=1000&{time}"
            ),
        ),
        get(
            "autocomplete, labels of a metric",
            format!("/api/v1/labels?match%5B%5D=requests_total&limit=1000&{time}"),
        ),
        get(
            "builder, names beside a label",
            format!(
                "/api/v1/label/__name__/values?match%5B%5D=%7B__name__%3D~%22.*total%22%2Cjob%3D%22api%22%7D&{time}"
            ),
        ),
        get(
            "metrics modal, in any case",
            format!(
                "/api/v1/label/__name__/values?match%5B%5D=%7B__name__%3D~%22%28%3Fi%29.*TOTAL%22%7D&{time}"
            ),
        ),
        get("metrics browser, values", format!("/api/v1/label/job/values?match%5B%5D=requests_total&{time}")),
        post("metrics browser, series", "/api/v1/series", format!("{everything}&limit=40000&{time}")),
        get(
            "drilldown, a comma too many",
            format!("/api/v1/labels?{time}&match%5B%5D=%7B__name__%3D~%22.%2B%22%2C%7D"),
        ),
    ]
}

/// What dashboards and the list of alerts ask.
fn dashboard_calls() -> Vec<GrafanaCall> {
    let time = format!("start={START}&end={END}");
    let now = format!("time={END}");
    vec![
        get(
            "variable of names",
            format!("/api/v1/label/__name__/values?match%5B%5D=%7B__name__%3D~%22latency.*%22%7D&{time}"),
        ),
        post(
            "variable of a query",
            "/api/v1/query",
            format!("query=count%20by%20%28job%29%20%28requests_total%29&{now}"),
        ),
        post("variable of series", "/api/v1/series", format!("match%5B%5D=temperature&{time}")),
        get("label in UTF-8", format!("/api/v1/label/U__gr_f6__df_e/values?{time}")),
        GrafanaCall {
            same: ComparedPart::MoreThanPrometheus,
            ..post(
                "suggestions",
                &format!(
                    "/api/v1/label/job/values?match%5B%5D=requests_total&match%5B%5D=temperature&{time}"
                ),
                "",
            )
        },
        post(
            "panel over a range",
            "/api/v1/query_range",
            format!(
                "query=sum%20by%20%28job%29%20%28rate%28requests_total%5B5m%5D%29%29&{time}&step=60&timeout=30s"
            ),
        ),
        post("panel at an instant", "/api/v1/query", format!("query=temperature&{now}&timeout=30s")),
        post("panel, exemplars", "/api/v1/query_exemplars", format!("query=latency_seconds_bucket&{time}")),
        // Parameters of its own stand in the address even where there is a form.
        post(
            "panel, custom parameters",
            "/api/v1/query?max_samples_processed_warning_threshold=1&team=a",
            format!("query=small&{now}"),
        ),
        post("panel, a mistake", "/api/v1/query_range", format!("query=sum%28&{time}&step=60")),
        post("panel, too fine", "/api/v1/query_range", format!("query=small&{time}&step=0.1")),
        get(
            "alert list",
            "/api/v1/rules?file=&rule_group=&rule_name=&exclude_alerts=&group_limit=&group_next_token=",
        ),
        get("alert list", "/api/v1/alerts"),
    ]
}

/// Returns all calls.
pub(crate) fn calls() -> Vec<GrafanaCall> {
    [editor_calls(), dashboard_calls()].concat()
}

/// Returns status and JSON; text that is none is a JSON text. The address may be a URL.
pub(crate) async fn ask(client: &reqwest::Client, address: &str, call: &GrafanaCall) -> (u16, Value) {
    let scheme = if address.contains("://") { "" } else { "http://" };
    let url = format!("{scheme}{address}{}", call.path);
    let request = match call.method {
        "GET" => client.get(url),
        _ => client.post(url).header("Content-Type", FORM).body(call.form.clone()),
    };
    let response = request.send().await.unwrap_or_else(|error| panic!("{}: {error:?}", call.who));
    let status = response.status().as_u16();
    let text = response.text().await.expect("a whole answer");
    (status, serde_json::from_str(&text).unwrap_or(Value::from(text)))
}

/// Series come in any order, and members of a result that are equal in all else must not differ by it.
pub(crate) fn sorted(mut response: Value) -> Value {
    let result = match &response["data"] {
        Value::Array(_) => response.get_mut("data"),
        _ => response.get_mut("data").and_then(|data| data.get_mut("result")),
    };
    if let Some(Value::Array(entries)) = result
        && entries.iter().all(Value::is_object)
    {
        entries.sort_by_key(Value::to_string);
    }
    response
}

/// Returns what is wrong with Norn's response.
async fn compare(client: &reqwest::Client, ours: &str, theirs: &str, call: &GrafanaCall) -> Option<String> {
    let our = ask(client, ours, call).await;
    let their = ask(client, theirs, call).await;
    let names = |response: &Value| -> Vec<String> {
        response["data"].as_object().into_iter().flatten().map(|(name, _)| name.clone()).collect()
    };
    let is_same = match call.same {
        ComparedPart::All => our.0 == their.0 && sorted(our.1.clone()) == sorted(their.1.clone()),
        ComparedPart::Members => {
            our.0 == their.0 && names(&their.1).iter().all(|name| names(&our.1).contains(name))
        }
        ComparedPart::MoreThanPrometheus => {
            let as_get = GrafanaCall { method: "GET", path: call.path.clone(), form: String::new(), ..*call };
            their.0 == 405 && our == ask(client, theirs, &as_get).await
        }
    };
    (!is_same).then(|| {
        format!(
            "{} ({} {} {})\n  norn       {our:?}\n  prometheus {their:?}",
            call.who, call.method, call.path, call.form
        )
    })
}

#[tokio::test]
#[ignore = "needs Prometheus 3"]
async fn every_call_of_its_data_source_is_answered_as_prometheus_does() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_guard, theirs) = prometheus(",exemplar-storage", dir.path()).await;
    fs::write(dir.path().join("norn.yml"), "global: {}\n").expect("a file");
    let flags = ["--config.file=norn.yml", "--storage.tsdb.retention.time=50y"];
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    data::send(&theirs).await;
    data::send(&norn.address).await;
    let client = reqwest::Client::new();
    let mut wrong = Vec::new();
    let calls = calls();
    for call in &calls {
        wrong.extend(compare(&client, &norn.address, &theirs, call).await);
    }
    assert!(wrong.is_empty(), "{} of {} calls differ:\n{}", wrong.len(), calls.len(), wrong.join("\n"));

    // Grafana takes whoever has `features` here for Mimir, and a page at this address for a rule group.
    let api = norn.api();
    let info = api.data("/api/v1/status/buildinfo", &[]).await.expect("it answers");
    assert_eq!(info.get("features"), None);
    let (status, _) = api.get("/rules/test/test").await.expect("it answers");
    assert_eq!(status, 404, "Cortex's rules are not here");
    let scalar =
        until("an answer", async || api.data("/api/v1/query", &[("query", "1+1"), ("time", "4")]).await)
            .await;
    assert_eq!(scalar, json!({"resultType": "scalar", "result": [4, "2"]}));
}
