//! `/api/v1/query_joins`: for each operator between two vectors, which labels keep their series from matching.

mod external;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use model::LabelSet;
use model::labels::{METRIC_NAME, is_legacy_label_name, quote};
use promql::ast::{BinaryExpr, BinaryOp, MatchCardinality, NodeId, NodeKind, ValueType, VectorMatching};
use promql::{Expr, QueryError, QueryValue};
use storage::WorkPool;

use self::external::ExternalMismatch;
use crate::ApiError;
use crate::query_api::QueryApi;
use crate::reads::query::{options, read_scope};
use crate::request::endpoint::ApiResponse;
use crate::request::params::Params;
use crate::sources::{QueryRequest, Steps};

/// Maximum number of operators checked per query; each takes two queries.
const JOINS_MAX: usize = 8;
const SIDES: [&str; 2] = ["left", "right"];

/// One operator between two vectors, at one time.
pub(crate) struct Join {
    node: NodeId,
    pub(crate) left: NodeId,
    /// How many series the left and the right side have.
    series: [usize; 2],
    /// How many of them have no partner.
    unmatched: [usize; 2],
    /// What is in the way, as a sentence; `None` when nothing is.
    pub(crate) problem: Option<String>,
    /// The whole query with a matching that works, if one is evident.
    pub(crate) suggestion: Option<String>,
    /// Set if only external labels are in the way.
    mismatch: Option<ExternalMismatch>,
}

impl Join {
    /// Returns whether both sides have series, and none has a partner.
    pub(crate) fn matches_nothing(&self) -> bool {
        self.series == self.unmatched && !self.series.contains(&0)
    }
}

/// `query`, and optional `time` and the options of `query`.
pub(crate) async fn joins(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let expr = api.parsed_query(&params).await?.map_err(QueryError::Parse)?;
    let found = examine(&api, &params, &expr).await?;
    Ok(ApiResponse::new(found.len() * 8, move |json| {
        json.array(&found, |json, join| {
            json.object(|json| {
                json.text("query", &expr.text_of(join.node));
                for (side, name) in SIDES.into_iter().enumerate() {
                    json.member(name).object(|json| {
                        json.count("series", join.series[side]);
                        json.count("unmatched", join.unmatched[side]);
                    });
                }
                for (name, text) in [("problem", &join.problem), ("suggestion", &join.suggestion)] {
                    if let Some(text) = text {
                        json.text(name, text);
                    }
                }
            });
        });
    }))
}

/// Examines the joins of the request's query, inner ones first, up to the first that makes the query fail.
pub(crate) async fn examine(api: &QueryApi, params: &Params, expr: &Expr) -> Result<Vec<Join>, ApiError> {
    let is_vector = |id| expr.type_of(id) == ValueType::Vector;
    let operators = expr.nodes().filter_map(|(id, node)| match &node.kind {
        // `or` and `unless` are there for the series that do not match.
        NodeKind::Binary(binary) if !matches!(binary.op, BinaryOp::Or | BinaryOp::Unless) => {
            (is_vector(binary.lhs) && is_vector(binary.rhs)).then_some((id, &**binary))
        }
        _ => None,
    });
    let operators: Vec<_> = operators.take(JOINS_MAX).collect();
    let implied =
        api.queries.planning_options(&read_scope(params), promql::QueryOptions::default()).implied_labels;
    let implied = implied.filtered(|name| promql::compares_across_label(expr, name));
    let mut found = Vec::new();
    for (node, binary) in operators {
        let left = labels_of(api, params, &expr.text_of(binary.lhs)).await?;
        let right = labels_of(api, params, &expr.text_of(binary.rhs)).await?;
        let sides =
            [left, right].map(|side| side.iter().map(|labels| labels.with_defaults(&implied)).collect());
        let operands = Operands { binary: binary.clone(), sides };
        let query = params.get("query").to_owned();
        let rhs_start = expr.node(binary.rhs).span.start as usize;
        let external = api.queries.external_names();
        let work = WorkPool::People.run(move || operands.compare(node, &query, rhs_start, &external));
        let (mut join, fails) = work
            .await
            .map_err(|error| ApiError::Internal(format!("the series were not compared: {error}")))?;
        if let Some(mismatch) = join.mismatch.take() {
            join.problem = Some(mismatch.problem());
            let repaired = mismatch.repair(api, params, expr, binary).await?;
            // A match that ignores the labels pairs the series of one cluster with the sum of all.
            join.suggestion = repaired.or(join.suggestion.filter(|_| mismatch.is_of_one_cluster));
        }
        found.push(join);
        if fails {
            break;
        }
    }
    Ok(found)
}

async fn labels_of(api: &QueryApi, params: &Params, query: &str) -> Result<Vec<LabelSet>, ApiError> {
    let queries = &api.queries;
    let time_ms = params.time_or("time", queries.now_ms())?;
    let requested = QueryRequest { text: query, steps: Steps::instant(time_ms) };
    let (result, _) = queries.run(requested, read_scope(params), options(params, queries.engine())?).await?;
    let QueryValue::Vector(samples) = result.value else { return Ok(Vec::new()) };
    Ok(samples.into_iter().map(|sample| sample.labels.without(&[METRIC_NAME])).collect())
}

/// The series on the left and on the right of an operator, without their names.
struct Operands {
    binary: BinaryExpr,
    sides: [Vec<LabelSet>; 2],
}

/// The values of each label name.
type LabelValues<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

impl Operands {
    /// Returns the findings, and whether the operator makes the query fail. `rhs_start` is a position in `query`.
    fn compare(&self, node: NodeId, query: &str, rhs_start: usize, external: &[String]) -> (Join, bool) {
        let keys = self.sides.each_ref().map(|side| keys(side, &self.binary.matching));
        let sets = keys.each_ref().map(|keys| keys.iter().collect::<HashSet<_>>());
        let lonely = [0, 1]
            .map(|side| keys[side].iter().filter(|key| !sets[1 - side].contains(key)).collect::<Vec<_>>());
        let series = keys.each_ref().map(Vec::len);
        let unmatched = lonely.each_ref().map(Vec::len);
        let duplicates = self.duplicates(&keys, &sets);
        let fails = duplicates.is_some();
        let problem = match (series, unmatched) {
            ([0, _], _) => Some("The left side has no series.".to_owned()),
            ([_, 0], _) => Some("The right side has no series.".to_owned()),
            _ if fails => duplicates,
            (_, [0, 0]) => None,
            _ if unmatched == series => {
                Some(format!("No match: {}.", differences(&lonely[0], &lonely[1], 0)))
            }
            _ => {
                let side = usize::from(unmatched[0] == 0);
                let reasons = differences(&lonely[side], &keys[1 - side].iter().collect::<Vec<_>>(), side);
                Some(format!(
                    "No match for {} of {} series on the {}: {reasons}.",
                    unmatched[side], series[side], SIDES[side]
                ))
            }
        };
        let mut join = Join {
            node,
            left: self.binary.lhs,
            series,
            unmatched,
            problem,
            suggestion: None,
            mismatch: None,
        };
        if join.matches_nothing() {
            join.mismatch = ExternalMismatch::find(&keys, external);
        }
        if join.matches_nothing() || fails {
            let before = query.get(..self.binary.op_span.end as usize);
            let parts = before.zip(self.better_matching(&keys)).zip(query.get(rhs_start..));
            join.suggestion = parts.map(|((before, matching), after)| format!("{before} {matching} {after}"));
        }
        (join, fails)
    }

    /// Names the labels in which series differ that must be unique on their side.
    fn duplicates(&self, keys: &[Vec<LabelSet>; 2], sets: &[HashSet<&LabelSet>; 2]) -> Option<String> {
        // The engine indexes one side whole; on the other, only series with a partner count.
        let checked: &[(usize, bool)] = match self.binary.matching.cardinality {
            _ if self.binary.op.is_set() || keys.iter().any(Vec::is_empty) => &[],
            MatchCardinality::OneToOne => &[(1, true), (0, false)],
            MatchCardinality::ManyToOne => &[(1, true)],
            MatchCardinality::OneToMany => &[(0, true)],
            MatchCardinality::ManyToMany => &[],
        };
        checked.iter().find_map(|&(side, is_whole)| {
            let mut groups: HashMap<&LabelSet, Vec<&LabelSet>> = HashMap::new();
            for (key, labels) in keys[side].iter().zip(&self.sides[side]) {
                if is_whole || sets[1 - side].contains(key) {
                    groups.entry(key).or_default().push(labels);
                }
            }
            let crowded: Vec<_> = groups.into_values().filter(|group| group.len() > 1).collect();
            let values = crowded.iter().flat_map(|group| values_of(group));
            let names: BTreeSet<&str> =
                values.filter(|(_, values)| values.len() > 1).map(|(name, _)| name).collect();
            let names = if names.is_empty() { "their name".to_owned() } else { list(names) };
            let text = format!(
                "Several series on the {} have the same matching labels: they differ in {names}.",
                SIDES[side]
            );
            (!crowded.is_empty()).then_some(text)
        })
    }

    /// Returns modifiers that match on the labels whose values both sides share, if one side is unique by them.
    fn better_matching(&self, keys: &[Vec<LabelSet>; 2]) -> Option<String> {
        let [left, right] = keys.each_ref().map(|keys| values_of(&keys.iter().collect::<Vec<_>>()));
        let agrees = |name: &&str| right.get(name).is_some_and(|values| !values.is_disjoint(&left[name]));
        let shared: Vec<&str> = left.keys().copied().filter(agrees).collect();
        let sets = self
            .sides
            .each_ref()
            .map(|side| side.iter().map(|labels| labels.only(&shared)).collect::<HashSet<_>>());
        if sets[0].is_disjoint(&sets[1]) {
            return None;
        }
        let group = match [0, 1].map(|side| sets[side].len() == self.sides[side].len()) {
            _ if self.binary.op.is_set() => "",
            [true, true] => "",
            [false, true] => " group_left ()",
            [true, false] => " group_right ()",
            [false, false] => return None,
        };
        let modifier = if self.binary.return_bool { "bool " } else { "" };
        Some(format!("{modifier}on ({}){group}", list(shared)))
    }
}

/// Returns the labels by which each series is matched.
fn keys(series: &[LabelSet], matching: &VectorMatching) -> Vec<LabelSet> {
    let counts = |name: &str| matching.labels.iter().any(|label| label == name) == matching.on;
    series.iter().map(|labels| labels.filtered(counts)).collect()
}

fn values_of<'a>(series: &[&'a LabelSet]) -> LabelValues<'a> {
    let mut values = LabelValues::new();
    for (name, value) in series.iter().flat_map(|labels| labels.iter()) {
        values.entry(name).or_default().insert(value);
    }
    values
}

/// Says how the `lonely` series of one side differ from all `others`.
fn differences(lonely: &[&LabelSet], others: &[&LabelSet], side: usize) -> String {
    let here = values_of(lonely);
    let there = values_of(others);
    let mut reasons = Vec::new();
    for (has, lacks, name) in [(&here, &there, SIDES[side]), (&there, &here, SIDES[1 - side])] {
        let only: Vec<&str> = has.keys().copied().filter(|label| !lacks.contains_key(label)).collect();
        if !only.is_empty() {
            reasons.push(format!("only the {name} side has {}", list(only)));
        }
    }
    for (name, values) in &here {
        let Some(others) = there.get(name).filter(|others| others.is_disjoint(values)) else { continue };
        let [value, other] =
            [values, others].map(|values| quote(values.first().expect("a label has a value")));
        reasons.push(format!(
            "{name} differs, such as {value} on the {} and {other} on the {}",
            SIDES[side],
            SIDES[1 - side]
        ));
    }
    match lonely.first() {
        Some(first) if reasons.is_empty() => {
            format!("the {} side has no series with {first}", SIDES[1 - side])
        }
        _ => reasons.join("; "),
    }
}

/// Writes label names as PromQL takes them.
fn list<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let written = |name: &str| if is_legacy_label_name(name) { name.to_owned() } else { quote(name) };
    names.into_iter().map(written).collect::<Vec<_>>().join(", ")
}
