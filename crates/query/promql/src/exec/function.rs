//! Functions of instant vectors and scalars; [`super::call`] gives them their arguments. Those of range vectors are in
//! [`super::range`], those of histograms in [`super::histogram`].

pub(super) mod date;
pub(super) mod info;
pub(super) mod label;
pub(super) mod math;
pub(super) mod native;
pub(super) mod sort;

pub(super) use self::sort::nan_last;

use model::{LabelSet, MatchOp, Matcher};

use super::vector::{ABSENT, NAME_LABELS, SeriesMeta, VectorRows};
use crate::ast::{Expr, NodeId, NodeKind};
use crate::error::QueryError;
use crate::function::FunctionKind as K;

/// Returns whether the results of a function lose their metric name.
pub(super) fn drops_name(kind: K) -> bool {
    !matches!(
        kind,
        K::Absent
            | K::AbsentOverTime
            | K::FirstOverTime
            | K::Info
            | K::LabelJoin
            | K::LabelReplace
            | K::LastOverTime
            | K::Sort
            | K::SortByLabel
            | K::SortByLabelDesc
            | K::SortDesc
            | K::Vector
    )
}

/// Evaluates a function that maps each float by itself; `scalars` are its further arguments, at each step.
pub(super) fn map_samples(kind: K, vector: &mut VectorRows, scalars: &[Vec<f64>]) -> Result<(), QueryError> {
    vector.remove_histograms();
    match kind {
        K::Clamp | K::ClampMin | K::ClampMax => clamp(kind, vector, scalars),
        K::Round => round(vector, scalars.first()),
        kind => match math::function(kind).or_else(|| date::function(kind)) {
            Some(change) => vector.map(change),
            None => return Err(QueryError::Internal(format!("{kind:?} is not a function of samples"))),
        },
    }
    Ok(())
}

/// Returns a series for the steps at which nothing is present, if there are any.
pub(super) fn absent(labels: LabelSet, is_present: &[bool]) -> VectorRows {
    let row: Vec<f64> = is_present.iter().map(|present| if *present { ABSENT } else { 1.0 }).collect();
    let mut vector = VectorRows::new(row.len());
    vector.push_floats(SeriesMeta::new(labels), &row);
    vector
}

/// Returns the labels of something absent: those that a selector asks for by `=`, and only once.
pub(super) fn absent_labels(expr: &Expr, id: NodeId) -> LabelSet {
    let NodeKind::Selector(selector) = &expr.node(id).kind else {
        return LabelSet::empty();
    };
    let mut builder = LabelSet::empty().to_builder();
    let mut seen: Vec<&str> = Vec::new();
    // Prometheus sorts the conditions while it reads: those that only take series away come last.
    let required = |name: &str| selector.matchers.iter().any(|m| &*m.name == name && !m.matches(""));
    let subtracts = |m: &&Matcher| {
        !required(&m.name) || matches!(m.op, MatchOp::NotEqual | MatchOp::NotRegex) && m.matches("")
    };
    let (last, first): (Vec<_>, Vec<_>) = selector.matchers.iter().partition(subtracts);
    for matcher in first.into_iter().chain(last) {
        if NAME_LABELS.contains(&&*matcher.name) {
            continue;
        }
        if matcher.op == MatchOp::Equal && !seen.contains(&&*matcher.name) {
            builder.set(&*matcher.name, &*matcher.value);
            seen.push(&matcher.name);
        } else {
            builder.remove(&matcher.name);
        }
    }
    builder.build()
}

/// Returns a vector of one series without labels.
pub(super) fn single(values: &[f64]) -> VectorRows {
    let mut vector = VectorRows::new(values.len());
    vector.push_floats(SeriesMeta::new(LabelSet::empty()), values);
    vector
}

/// Returns the sample of each step that has exactly one, else NaN.
pub(super) fn only_samples(vector: &VectorRows) -> Vec<f64> {
    let mut values = vec![f64::NAN; vector.steps];
    let mut counts = vec![0u32; vector.steps];
    for (step, value) in vector.rows.iter().flat_map(|row| row.floats.iter()) {
        counts[step] += 1;
        values[step] = if counts[step] == 1 { *value } else { f64::NAN };
    }
    values
}

fn clamp(kind: K, vector: &mut VectorRows, scalars: &[Vec<f64>]) {
    match kind {
        K::ClampMin => vector.map_steps(|step, value| math::go_max(value, scalars[0][step])),
        K::ClampMax => vector.map_steps(|step, value| math::go_min(value, scalars[0][step])),
        _ => vector.map_steps(|step, value| {
            let least = scalars[0][step];
            let most = scalars[1][step];
            if most < least { ABSENT } else { math::go_max(least, math::go_min(most, value)) }
        }),
    }
    vector.remove_empty_rows();
}

/// Rounds to the nearest multiple, ties up.
fn round(vector: &mut VectorRows, to: Option<&Vec<f64>>) {
    vector.map_steps(|step, value| {
        let inverse = 1.0 / to.map_or(1.0, |to| to[step]);
        (value * inverse + 0.5).floor() / inverse
    });
}
