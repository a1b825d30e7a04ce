//! Sorting: the order of an instant query's result.

use std::cmp::Ordering;
use std::collections::HashSet;

use model::LabelSet;

use crate::exec::vector::VectorRows;
use crate::function::FunctionKind as K;

/// Puts the rows of an instant query into order: by their values, or by the labels that are named.
pub(in super::super) fn evaluate(kind: K, vector: &mut VectorRows, labels: &[Box<[u8]>]) {
    let labels = deciding(vector.series.iter().map(|series| &series.labels), labels);
    let mut order: Vec<usize> = (0..vector.series.len()).collect();
    let by_label = |a: &usize, b: &usize| {
        let a = &vector.series[*a].labels;
        let b = &vector.series[*b].labels;
        let mut by_chosen = labels.iter().map(|name| natural(a.get(name), b.get(name)));
        by_chosen.find(|order| order.is_ne()).unwrap_or_else(|| a.cmp(b))
    };
    let value = |row: &usize| vector.rows[*row].floats.get(0).copied().unwrap_or(f64::NAN);
    match kind {
        K::Sort => order.sort_by(|a, b| nan_last(value(a), value(b))),
        K::SortDesc => order.sort_by(|a, b| {
            let a = value(a);
            let b = value(b);
            if a.is_nan() || b.is_nan() { nan_last(a, b) } else { nan_last(b, a) }
        }),
        K::SortByLabel => order.sort_by(by_label),
        _ => order.sort_by(|a, b| by_label(b, a)),
    }
    vector.choose(&order);
}

/// Returns the names that can decide a comparison: each once, and only if a series has it.
fn deciding<'a>(series: impl Iterator<Item = &'a LabelSet>, names: &[Box<[u8]>]) -> Vec<&'a str> {
    if names.is_empty() {
        return Vec::new();
    }
    let mut present: HashSet<&str> = series.flat_map(|labels| labels.iter().map(|(name, _)| name)).collect();
    names.iter().filter_map(|name| present.take(&*String::from_utf8_lossy(name))).collect()
}

/// Orders floats with NaN above everything.
pub(in super::super) fn nan_last(a: f64, b: f64) -> Ordering {
    a.partial_cmp(&b).unwrap_or_else(|| a.is_nan().cmp(&b.is_nan()))
}

/// Orders texts with runs of digits compared as numbers.
fn natural(a: &str, b: &str) -> Ordering {
    let mut a = a;
    let mut b = b;
    loop {
        if a.is_empty() || b.is_empty() {
            return a.len().cmp(&b.len());
        }
        let (head_a, rest_a) = chunk(a);
        let (head_b, rest_b) = chunk(b);
        let digits = |text: &str| text.as_bytes()[0].is_ascii_digit();
        let order = if digits(head_a) && digits(head_b) {
            let value_a = head_a.trim_start_matches('0');
            let value_b = head_b.trim_start_matches('0');
            value_a.len().cmp(&value_b.len()).then_with(|| value_a.cmp(value_b))
        } else {
            head_a.cmp(head_b)
        };
        if order != Ordering::Equal {
            return order;
        }
        (a, b) = (rest_a, rest_b);
    }
}

/// Splits off the leading run of digits, or of anything else.
fn chunk(text: &str) -> (&str, &str) {
    let digit = text.as_bytes()[0].is_ascii_digit();
    let end = text.bytes().position(|byte| byte.is_ascii_digit() != digit).unwrap_or(text.len());
    text.split_at(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn natural_order_reads_numbers() {
        let mut names = ["pod-10", "pod-9", "pod", "pod-09b", "node"];
        names.sort_by(|a, b| natural(a, b));
        assert_eq!(names, ["node", "pod", "pod-9", "pod-09b", "pod-10"]);
    }

    #[test]
    fn repeated_and_absent_names_are_not_compared() {
        let series = [LabelSet::from_pairs([("a", "1")]), LabelSet::from_pairs([("b", "1")])];
        let names = ["b", "none", "b", "a"].map(|name| Box::<[u8]>::from(name.as_bytes()));
        assert_eq!(deciding(series.iter(), &names), ["b", "a"]);
    }
}
