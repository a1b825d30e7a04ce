//! How a query is or was evaluated, as JSON; and `/api/v1/query_explain`.

use std::sync::Arc;

use model::TimestampMs;
use promql::{
    Engine, EvaluatedBy, ExplainedNode, ExplainedSelect, NodeStats, PushdownRun, QueryExplanation,
    QueryOptions,
};
use serde::Serialize;
use storage::ClusterRead;

use crate::ApiError;
use crate::encoding::as_json;
use crate::encoding::json_writer::JsonWriter;
use crate::query_api::QueryApi;
use crate::reads::query::{options, read_scope, steps};
use crate::request::endpoint::ApiResponse;
use crate::request::params::Params;
use crate::sources::{QueryRequest, Steps};

/// Maximum length of a node's text in the output; its position is always reported in full.
const TEXT_BYTES_MAX: usize = 80;
/// About how many JSON elements a node has.
const ELEMENTS_PER_NODE: usize = 10;

/// Explains `query` at `time`, or from `start` to `end` in steps of `step`; runs it unless `analyze=false`.
pub(crate) async fn explain(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let query = params.get("query").to_owned();
    // An explanation needs the cost of the whole query.
    let options = QueryOptions { explain: true, use_cache: false, ..options(&params, api.queries.engine())? };
    let is_range = !params.get("step").is_empty();
    let range = if is_range { Some(steps(&params, api.queries.limits().points_max)?) } else { None };
    let time_ms = params.time_or("time", api.queries.now_ms())?;
    let requested = QueryRequest { text: &query, steps: range.unwrap_or(Steps::instant(time_ms)) };
    let (explanation, pushed) = if params.get("analyze") == "false" {
        let options = api.queries.planning_options(&read_scope(&params), options);
        (explain_only(api.queries.engine(), requested, &options).await?, Vec::new())
    } else {
        let (result, _) = api.queries.run(requested, read_scope(&params), options).await?;
        (result.explanation.map(|one| *one).unwrap_or_default(), result.pushdown.runs)
    };
    let weight = explanation.nodes.len() * ELEMENTS_PER_NODE;
    Ok(ApiResponse::new(weight, move |json| write(json, &query, &explanation, &pushed, 0)))
}

async fn explain_only(
    engine: &Engine,
    requested: QueryRequest<'_>,
    options: &QueryOptions,
) -> Result<QueryExplanation, ApiError> {
    let Steps { start_ms, end_ms, step_ms } = requested.steps;
    if requested.steps.is_instant() {
        return Ok(engine.explain_instant(requested.text, start_ms, options).await?);
    }
    Ok(engine.explain_range(requested.text, start_ms, end_ms, step_ms, options).await?)
}

/// Writes an explanation.
pub(crate) fn write(
    json: &mut JsonWriter,
    query: &str,
    explanation: &QueryExplanation,
    pushed: &[PushdownRun],
    reused_steps: usize,
) {
    let nodes = explanation.nodes.iter().enumerate();
    let selects = explanation.selects.iter().enumerate();
    json.serialize(&ExplanationJson {
        query,
        cached_steps: reused_steps,
        root: explanation.nodes.len().saturating_sub(1),
        nodes: nodes.map(|(id, node)| NodeJson::new(query, id, node)).collect(),
        selects: selects.map(|(id, select)| SelectJson::new(id, select)).collect(),
        pushed: pushed.iter().map(RunJson::new).collect(),
        clusters: explanation.clusters.iter().map(ClusterJson::new).collect(),
    });
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ExplanationJson<'a> {
    query: &'a str,
    /// The rest of the explanation covers the steps that were not cached.
    #[serde(skip_serializing_if = "as_json::is_default")]
    cached_steps: usize,
    root: usize,
    nodes: Vec<NodeJson<'a>>,
    selects: Vec<SelectJson<'a>>,
    pushed: Vec<RunJson<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    clusters: Vec<ClusterJson<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct NodeJson<'a> {
    id: usize,
    kind: &'static str,
    name: &'a str,
    text: &'a str,
    from: usize,
    to: usize,
    children: &'a [usize],
    #[serde(serialize_with = "as_json::timestamp")]
    start: TimestampMs,
    #[serde(serialize_with = "as_json::span")]
    step: i64,
    steps: usize,
    step_invariant: bool,
    evaluated_by: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    select: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    same_as: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stats: Option<StatsJson>,
}

impl<'a> NodeJson<'a> {
    fn new(query: &'a str, id: usize, node: &'a ExplainedNode) -> Self {
        let (from, to) = node.span;
        let text = query.get(from..to).unwrap_or_default();
        Self {
            id,
            kind: node.kind,
            name: &node.name,
            text: &text[..text.floor_char_boundary(TEXT_BYTES_MAX)],
            from,
            to,
            children: &node.children,
            start: node.start_ms,
            step: node.step_ms,
            steps: node.steps,
            step_invariant: node.is_step_invariant,
            evaluated_by: evaluated_by(node.by),
            select: node.select,
            same_as: node.same_as,
            stats: node.stats.as_ref().map(StatsJson::new),
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct StatsJson {
    series: u64,
    samples: u64,
    samples_read: u64,
    memory_bytes: u64,
    result_bytes: u64,
    wall_seconds: f64,
    busy_seconds: f64,
}

impl StatsJson {
    fn new(stats: &NodeStats) -> Self {
        Self {
            series: stats.series,
            samples: stats.samples,
            samples_read: stats.samples_read,
            memory_bytes: stats.memory_bytes,
            result_bytes: stats.result_bytes,
            wall_seconds: stats.wall.as_secs_f64(),
            busy_seconds: stats.busy.as_secs_f64(),
        }
    }
}

#[derive(Serialize)]
struct SelectJson<'a> {
    id: usize,
    selector: &'a str,
    #[serde(serialize_with = "as_json::timestamp")]
    start: TimestampMs,
    #[serde(serialize_with = "as_json::timestamp")]
    end: TimestampMs,
    nodes: &'a [usize],
    #[serde(skip_serializing_if = "Option::is_none")]
    series: Option<u64>,
}

impl<'a> SelectJson<'a> {
    fn new(id: usize, select: &'a ExplainedSelect) -> Self {
        Self {
            id,
            selector: &select.selector,
            start: select.start_ms,
            end: select.end_ms,
            nodes: &select.nodes,
            series: select.series,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RunJson<'a> {
    owner: &'a str,
    nodes: Vec<RunNodeJson>,
    series: u64,
    samples_read: u64,
    rows: u64,
    bytes: u64,
    #[serde(serialize_with = "as_json::finite")]
    seconds: f64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RunNodeJson {
    node: usize,
    first_step: usize,
    steps: usize,
}

impl<'a> RunJson<'a> {
    fn new(run: &'a PushdownRun) -> Self {
        let nodes =
            run.nodes.iter().map(|&(node, first_step, steps)| RunNodeJson { node, first_step, steps });
        Self {
            owner: &run.owner,
            nodes: nodes.collect(),
            series: run.series,
            samples_read: run.samples_read,
            rows: run.rows,
            bytes: run.bytes,
            seconds: run.seconds,
        }
    }
}

#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
enum ClusterJson<'a> {
    LeftOut {
        name: &'a str,
        left_out: &'a str,
    },
    Read {
        name: &'a str,
        owner: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        missing: Option<&'a str>,
        bytes: u64,
        seconds: f64,
    },
}

impl<'a> ClusterJson<'a> {
    fn new(read: &'a ClusterRead) -> Self {
        match &read.left_out {
            Some(reason) => Self::LeftOut { name: &read.name, left_out: reason },
            None => Self::Read {
                name: &read.name,
                owner: &read.evaluator,
                missing: read.missing.as_deref(),
                bytes: read.bytes,
                seconds: read.took.as_secs_f64(),
            },
        }
    }
}

fn evaluated_by(by: EvaluatedBy) -> &'static str {
    match by {
        EvaluatedBy::Engine => "engine",
        EvaluatedBy::Parent => "parent",
        EvaluatedBy::Storage => "storage",
        EvaluatedBy::StorageWithin => "storage, within a node above",
    }
}
