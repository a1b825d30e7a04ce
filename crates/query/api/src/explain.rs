//! How a query is or was evaluated, as JSON; and `/api/v1/query_explain`.

use std::sync::Arc;

use promql::{
    Engine, EvaluatedBy, ExplainedNode, ExplainedSelect, NodeStats, PushdownRun, QueryExplanation,
    QueryOptions,
};
use storage::ClusterRead;

use crate::ApiError;
use crate::endpoint::ApiResponse;
use crate::json_writer::{JsonWriter, Members};
use crate::params::Params;
use crate::query::{options, read_scope, steps};
use crate::query_api::QueryApi;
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
    json.object(|json| {
        json.text("query", query);
        if reused_steps > 0 {
            // The rest of the explanation covers the steps that were not cached.
            json.count("cachedSteps", reused_steps);
        }
        json.count("root", explanation.nodes.len().saturating_sub(1));
        let nodes = explanation.nodes.iter().enumerate();
        json.member("nodes")
            .array(nodes, |json, (id, node)| json.object(|json| write_node(json, query, id, node)));
        let selects = explanation.selects.iter().enumerate();
        json.member("selects")
            .array(selects, |json, (id, select)| json.object(|json| write_select(json, id, select)));
        json.member("pushed").array(pushed, |json, run| json.object(|json| write_run(json, run)));
        if !explanation.clusters.is_empty() {
            json.member("clusters")
                .array(&explanation.clusters, |json, read| json.object(|json| write_cluster(json, read)));
        }
    });
}

fn write_node(json: &mut Members<'_>, query: &str, id: usize, node: &ExplainedNode) {
    let (from, to) = node.span;
    let text = query.get(from..to).unwrap_or_default();
    json.count("id", id);
    json.text("kind", node.kind);
    json.text("name", &node.name);
    json.text("text", &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]);
    json.count("from", from);
    json.count("to", to);
    json.member("children").array(&node.children, |json, child| json.integer(*child as i64));
    json.member("start").timestamp(node.start_ms);
    json.member("step").span(node.step_ms);
    json.count("steps", node.steps);
    json.member("stepInvariant").boolean(node.is_step_invariant);
    json.text("evaluatedBy", evaluated_by(node.by));
    if let Some(select) = node.select {
        json.count("select", select);
    }
    if let Some(first) = node.same_as {
        json.count("sameAs", first);
    }
    if let Some(stats) = &node.stats {
        json.member("stats").object(|json| write_stats(json, stats));
    }
}

fn write_stats(json: &mut Members<'_>, stats: &NodeStats) {
    json.count("series", stats.series);
    json.count("samples", stats.samples);
    json.count("samplesRead", stats.samples_read);
    json.count("memoryBytes", stats.memory_bytes);
    json.count("resultBytes", stats.result_bytes);
    json.seconds("wallSeconds", stats.wall);
    json.seconds("busySeconds", stats.busy);
}

fn write_select(json: &mut Members<'_>, id: usize, select: &ExplainedSelect) {
    json.count("id", id);
    json.text("selector", &select.selector);
    json.member("start").timestamp(select.start_ms);
    json.member("end").timestamp(select.end_ms);
    json.member("nodes").array(&select.nodes, |json, node| json.integer(*node as i64));
    if let Some(series) = select.series {
        json.count("series", series);
    }
}

fn write_run(json: &mut Members<'_>, run: &PushdownRun) {
    json.text("owner", &run.owner);
    json.member("nodes").array(&run.nodes, |json, (node, first, steps)| {
        json.object(|json| {
            json.count("node", *node);
            json.count("firstStep", *first);
            json.count("steps", *steps);
        });
    });
    json.count("series", run.series);
    json.count("samplesRead", run.samples_read);
    json.count("rows", run.rows);
    json.count("bytes", run.bytes);
    json.member("seconds").number(run.seconds);
}

fn write_cluster(json: &mut Members<'_>, read: &ClusterRead) {
    json.text("name", &read.name);
    if let Some(reason) = &read.left_out {
        json.text("leftOut", reason);
        return;
    }
    json.text("owner", &read.evaluator);
    if let Some(missing) = &read.missing {
        json.text("missing", missing);
    }
    json.member("bytes").integer(i64::try_from(read.bytes).unwrap_or(i64::MAX));
    json.seconds("seconds", read.took);
}

fn evaluated_by(by: EvaluatedBy) -> &'static str {
    match by {
        EvaluatedBy::Engine => "engine",
        EvaluatedBy::Parent => "parent",
        EvaluatedBy::Storage => "storage",
        EvaluatedBy::StorageWithin => "storage, within a node above",
    }
}
