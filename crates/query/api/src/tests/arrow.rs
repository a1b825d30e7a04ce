//! Answers in Arrow: they equal the responses in JSON, for every query of the engine's scripts.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{Float64Type, Int32Type, TimestampMillisecondType};
use arrow_array::{Array, RecordBatch, StructArray};
use arrow_ipc::reader::StreamReader;
use axum::Router;
use axum::body::Body;
use http::{HeaderMap, Request, header};
use model::TimestampMs;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use promql::notation::MemoryStorage;
use promql::{Engine, EngineConfig, ParserOptions};
use promql_script::{EvalKind, ScriptCommand};
use sample_table::{ARROW_MEDIA_TYPE, BATCH_BYTES};
use serde_json::{Value, json};
use storage::Queryable;

use crate::tests::support::{Counts, Memory, NOW_MS, limited_routes, routes, routes_of, send};
use crate::{Queries, QueryContext, QueryLimits, QueryPorts, ViewSource};

/// A sample with its labels. Floats are in Rust's notation, which tells all values apart and has one NaN.
type Row = (BTreeMap<String, String>, i64, String);

/// What both forms of a response say.
#[derive(Debug, PartialEq)]
struct Response {
    result_type: String,
    warnings: Value,
    infos: Value,
    rows: Vec<Row>,
}

impl Response {
    fn from_json(body: &[u8]) -> Self {
        let envelope: Value = serde_json::from_slice(body).expect("JSON");
        let result_type = envelope["data"]["resultType"].as_str().expect("a type").to_owned();
        let result = &envelope["data"]["result"];
        let rows = match result_type.as_str() {
            "scalar" => vec![(BTreeMap::new(), json_time(result), json_value(&result[1]))],
            "string" => {
                vec![(BTreeMap::new(), json_time(result), result[1].as_str().expect("text").to_owned())]
            }
            _ => result.as_array().expect("series").iter().flat_map(json_rows).collect(),
        };
        let notices = |key: &str| envelope.get(key).cloned().unwrap_or(json!([]));
        Self { result_type, warnings: notices("warnings"), infos: notices("infos"), rows }
    }

    fn from_arrow(body: &[u8]) -> Self {
        let reader = StreamReader::try_new(body, None).expect("a stream");
        let schema = reader.schema();
        let notices = |key: &str| serde_json::from_str(&schema.metadata[key]).expect("JSON");
        let rows = reader.flat_map(|batch| arrow_rows(&batch.expect("a batch"))).collect();
        let result_type = schema.metadata["resultType"].clone();
        Self { result_type, warnings: notices("warnings"), infos: notices("infos"), rows }
    }
}

fn json_rows(series: &Value) -> Vec<Row> {
    let labels: BTreeMap<String, String> = serde_json::from_value(series["metric"].clone()).expect("labels");
    let several = ["values", "histograms"].into_iter().filter_map(|key| series[key].as_array()).flatten();
    let one = ["value", "histogram"].into_iter().filter_map(|key| series.get(key));
    let mut rows: Vec<Row> =
        several.chain(one).map(|point| (labels.clone(), json_time(point), json_value(&point[1]))).collect();
    rows.sort_by_key(|(_, time_ms, _)| *time_ms);
    rows
}

fn json_time(point: &Value) -> i64 {
    (point[0].as_f64().expect("seconds") * 1000.0).round() as i64
}

fn json_value(value: &Value) -> String {
    let float = |text: &Value| text.as_str().expect("text").parse::<f64>().expect("a float");
    if value.is_string() {
        return format!("{:?}", float(value));
    }
    let mut buckets = Vec::new();
    for bucket in value["buckets"].as_array().into_iter().flatten() {
        let rule = bucket[0].as_i64().expect("a rule");
        let numbers = [1, 2, 3].map(|at| float(&bucket[at]));
        buckets.push((numbers, [matches!(rule, 1 | 3), matches!(rule, 0 | 3)]));
    }
    format!("{:?}", (float(&value["count"]), float(&value["sum"]), buckets))
}

fn arrow_rows(batch: &RecordBatch) -> Vec<Row> {
    let mut rows = Vec::new();
    for row in 0..batch.num_rows() {
        let mut labels = BTreeMap::new();
        for (field, column) in batch.schema_ref().fields().iter().zip(batch.columns()) {
            let Some(name) = field.metadata().get("label") else { continue };
            let column = column.as_dictionary::<Int32Type>();
            if let Some(key) = column.key(row) {
                labels.insert(name.clone(), column.values().as_string::<i32>().value(key).to_owned());
            }
        }
        let time_ms = batch["time"].as_primitive::<TimestampMillisecondType>().value(row);
        rows.push((labels, time_ms, arrow_value(batch, row)));
    }
    rows
}

fn arrow_value(batch: &RecordBatch, row: usize) -> String {
    let histogram = batch.column_by_name("histogram").filter(|column| column.is_valid(row));
    assert_ne!(batch["value"].is_valid(row), histogram.is_some(), "a row has a value or a histogram");
    let Some(histogram) = histogram.map(|column| column.as_struct()) else {
        return match batch["value"].as_string_opt::<i32>() {
            Some(texts) => texts.value(row).to_owned(),
            None => format!("{:?}", batch["value"].as_primitive::<Float64Type>().value(row)),
        };
    };
    let float = |structs: &StructArray, name: &str, at| structs[name].as_primitive::<Float64Type>().value(at);
    let list = histogram["buckets"].as_list::<i32>().value(row);
    let list = list.as_struct();
    let mut buckets = Vec::new();
    for at in 0..list.len() {
        let numbers = ["lower", "upper", "count"].map(|name| float(list, name, at));
        buckets.push((
            numbers,
            ["lower_inclusive", "upper_inclusive"].map(|name| list[name].as_boolean().value(at)),
        ));
    }
    format!("{:?}", (float(histogram, "count", row), float(histogram, "sum", row), buckets))
}

async fn get(router: &Router, path: &str, headers: &[(&str, &str)]) -> (u16, HeaderMap, Vec<u8>) {
    let mut request = Request::get(format!("/api/v1/{path}"));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    send(router, request.body(Body::empty()).expect("a sound request")).await
}

/// Asks for both forms, and returns the response that they share; `None` if they share an error.
async fn check(router: &Router, path: &str) -> Option<Response> {
    let (json_status, _, json) = get(router, path, &[]).await;
    let (status, headers, arrow) = get(router, path, &[("Accept", ARROW_MEDIA_TYPE)]).await;
    assert_eq!(status, json_status, "{path}");
    if status != 200 {
        assert_eq!(String::from_utf8_lossy(&arrow), String::from_utf8_lossy(&json), "{path}");
        return None;
    }
    assert_eq!(headers[header::CONTENT_TYPE], ARROW_MEDIA_TYPE);
    let response = Response::from_arrow(&arrow);
    assert_eq!(response, Response::from_json(&json), "{path}");
    Some(response)
}

struct ScriptView(Arc<dyn Queryable>);

impl ViewSource for ScriptView {
    fn view(&self, _: &QueryContext) -> Arc<dyn Queryable> {
        Arc::clone(&self.0)
    }
}

fn script_routes(memory: &MemoryStorage) -> Router {
    let engine = EngineConfig { parser: ParserOptions::everything(), ..EngineConfig::default() };
    let ports = QueryPorts {
        usage: None,
        engine: Arc::new(Engine::new(engine)),
        views: Arc::new(ScriptView(memory.snapshot())),
        observer: Arc::new(Counts::default()),
        limits: QueryLimits::default(),
        now_ms: || TimestampMs(NOW_MS),
    };
    routes_of(Arc::new(Queries::new(ports)), None)
}

/// Checks each query of a script, and returns the responses of those that have one.
async fn check_script(text: &str) -> Vec<Response> {
    let seconds = |time_ms: i64| time_ms as f64 / 1000.0;
    let mut memory = MemoryStorage::default();
    let mut router = None;
    let mut responses = Vec::new();
    for command in promql_script::parse(text).expect("the script is well formed") {
        let eval = match command {
            ScriptCommand::Eval(eval) => eval,
            ScriptCommand::Clear => {
                memory = MemoryStorage::default();
                router = None;
                continue;
            }
            ScriptCommand::Load(series) => {
                memory.load(TimestampMs(0), series);
                router = None;
                continue;
            }
        };
        let query = utf8_percent_encode(&eval.query, NON_ALPHANUMERIC);
        let path = match eval.kind {
            EvalKind::Instant { time_ms } => format!("query?query={query}&time={}", seconds(time_ms)),
            EvalKind::Range { start_ms, end_ms, step_ms } => {
                let [start, end, step] = [start_ms, end_ms, step_ms].map(seconds);
                format!("query_range?query={query}&start={start}&end={end}&step={step}")
            }
        };
        responses.extend(check(router.get_or_insert_with(|| script_routes(&memory)), &path).await);
    }
    responses
}

async fn check_scripts(folder: &Path, responses_min: usize) {
    let mut responses = Vec::new();
    for entry in std::fs::read_dir(folder).expect("a folder of scripts") {
        let path = entry.expect("an entry").path();
        if path.extension().is_some_and(|extension| extension == "test") {
            responses.extend(check_script(&std::fs::read_to_string(path).expect("a script")).await);
        }
    }
    println!("{} answers are equal", responses.len());
    assert!(responses.len() >= responses_min, "{} queries had an answer", responses.len());
    assert!(responses.iter().any(|response| response.warnings != json!([])));
    assert!(responses.iter().any(|response| response.infos != json!([])));
}

#[tokio::test]
async fn arrow_equals_json_in_our_own_scripts() {
    check_scripts(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../promql/tests/scripts/stock"), 500).await;
}

#[tokio::test]
#[ignore = "needs Prometheus's test scripts"]
async fn arrow_equals_json_in_the_conformance_scripts() {
    let folder = std::env::var("NORN_TEST_PROMQL_SCRIPTS").expect("NORN_TEST_PROMQL_SCRIPTS names a folder");
    check_scripts(Path::new(&folder), 2300).await;
}

#[tokio::test]
async fn every_type_of_result_is_a_table() {
    let script = "load 1m
        mixed{value=\"a\", time=\"b\"} 1 {{sum:1 count:1 buckets:[1]}} NaN -0 {{count:0}} Inf

        eval instant at 5m mixed[10m]

        eval instant at 5m \"text\"

        eval instant at 5m 1.5

        eval instant at 5m missing
    ";
    let responses = check_script(script).await;
    let found: Vec<_> =
        responses.iter().map(|response| (response.result_type.as_str(), response.rows.len())).collect();
    assert_eq!(found, [("matrix", 6), ("string", 1), ("scalar", 1), ("vector", 0)]);
}

#[tokio::test]
async fn the_accept_header_chooses_the_form() {
    let router = routes(Memory::new());
    let json = "application/json";
    for (accept, expected) in [
        (vec!["*/*"], json),
        (vec!["text/html"], json),
        (vec!["Application/Vnd.Apache.Arrow.Stream"], ARROW_MEDIA_TYPE),
        (vec!["application/json;q=0.9, application/vnd.apache.arrow.stream"], ARROW_MEDIA_TYPE),
        (vec!["*/*", ARROW_MEDIA_TYPE], ARROW_MEDIA_TYPE),
        (vec!["application/vnd.apache.arrow.stream; q=0.5, application/json"], json),
        (vec!["application/vnd.apache.arrow.stream;q=0"], json),
    ] {
        let sent: Vec<_> = accept.iter().map(|value| ("Accept", *value)).collect();
        let (_, headers, _) = get(&router, "query?query=up", &sent).await;
        assert_eq!(headers[header::CONTENT_TYPE], expected, "{accept:?}");
        assert_eq!(headers[header::VARY], "Accept, Accept-Encoding");
    }
}

#[tokio::test]
async fn statistics_and_the_warning_of_a_limit_are_in_the_metadata() {
    let router = routes(Memory::new());
    let path = "query?query=up&limit=1&stats=true&explain=true";
    let response = check(&router, path).await.expect("an answer");
    assert_eq!((response.rows.len(), response.warnings), (1, json!([crate::TRUNCATED])));
    let (_, headers, body) = get(&router, path, &[("Accept", ARROW_MEDIA_TYPE)]).await;
    assert_eq!(headers[header::CACHE_CONTROL], "no-store");
    let schema = StreamReader::try_new(&body[..], None).expect("a stream").schema();
    let part = |key: &str| serde_json::from_str::<Value>(&schema.metadata[key]).expect("JSON");
    assert_eq!(part("stats")["samples"]["seriesTouched"], 3);
    assert!(part("explain").is_object());
}

/// Three series of 40,000 points, with four label names.
const LARGE: &str = "query?query=up%5B400s:10ms%5D";

#[tokio::test]
async fn a_large_answer_comes_in_bounded_batches_and_in_gzip() {
    let router = routes(Memory::new());
    let (_, _, plain) = get(&router, LARGE, &[("Accept", ARROW_MEDIA_TYPE)]).await;
    let batches = StreamReader::try_new(&plain[..], None).expect("a stream");
    let rows: Vec<usize> = batches.map(|batch| batch.expect("a batch").num_rows()).collect();
    assert_eq!(rows.iter().sum::<usize>(), 120_000);
    assert!(rows.iter().all(|rows| *rows <= BATCH_BYTES / 32), "{rows:?}");

    let (_, headers, gzip) =
        get(&router, LARGE, &[("Accept", ARROW_MEDIA_TYPE), ("Accept-Encoding", "gzip")]).await;
    assert_eq!(headers[header::CONTENT_ENCODING], "gzip");
    let mut decompressed = Vec::new();
    flate2::read::GzDecoder::new(&gzip[..]).read_to_end(&mut decompressed).expect("one member");
    assert!(decompressed == plain);
}

#[tokio::test]
async fn an_answer_holds_its_memory_until_it_is_read() {
    use tower::ServiceExt as _;

    let (router, queries) =
        limited_routes(Memory::new(), Arc::default(), EngineConfig::default(), QueryLimits::default());
    let request = Request::get(format!("/api/v1/{LARGE}")).header("Accept", ARROW_MEDIA_TYPE);
    let response = router.oneshot(request.body(Body::empty()).expect("a request")).await.expect("a response");
    let used = || queries.engine().memory().used();
    assert!(used() > 120_000 * 16 + BATCH_BYTES as u64, "{}", used());
    axum::body::to_bytes(response.into_body(), usize::MAX).await.expect("the body");
    assert_eq!(used(), 0);
}

#[tokio::test]
async fn too_many_label_names_are_refused_before_the_answer_begins() {
    let lines: String = (0..4096).map(|number| format!("wide{{l{number}=\"a\"}} 1\n")).collect();
    let mut commands = promql_script::parse(&format!("load 1m\n{lines}")).expect("a script");
    let Some(ScriptCommand::Load(series)) = commands.pop() else { panic!("a load") };
    let mut memory = MemoryStorage::default();
    memory.load(TimestampMs(0), series);
    let accept = [("Accept", ARROW_MEDIA_TYPE)];
    let (status, _, body) = get(&script_routes(&memory), "query?query=wide&time=0", &accept).await;
    let body = String::from_utf8_lossy(&body);
    assert!(status == 422 && body.contains("the series have 4097 label names"), "{status} {body}");
}
