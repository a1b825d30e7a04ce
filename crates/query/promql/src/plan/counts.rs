//! Finds the selectors that need only counts and sums of native histograms: those below `histogram_count`,
//! `histogram_sum` or `histogram_avg`, or below a node that ignores values, if no node in between needs the buckets.

use crate::ast::{AggregateOp, BinaryOp, Expr, NodeKind};
use crate::function::FunctionKind as K;

#[derive(Clone, Copy, PartialEq, Eq)]
enum BucketNeed {
    /// Whole histograms, unless something below asks for less.
    Open,
    /// Counts and sums, unless something below needs more.
    Counts,
    /// Buckets, regardless of the nodes below.
    Buckets,
}

/// Marks these selectors, by node.
pub(super) fn mark(expr: &Expr) -> Vec<bool> {
    let mut needs = vec![BucketNeed::Open; expr.nodes.len()];
    // Parents come before their children here.
    for (id, node) in expr.nodes().rev() {
        let own = needs[id.index()];
        let below = match &node.kind {
            // A subquery loses the reset hints, and detects resets again from the buckets.
            NodeKind::Subquery(_) => BucketNeed::Buckets,
            NodeKind::Binary(binary) if binary.op.is_trim() => BucketNeed::Buckets,
            // Histograms with equal counts and sums may still differ.
            NodeKind::Binary(binary) if matches!(binary.op, BinaryOp::Equal | BinaryOp::NotEqual) => {
                BucketNeed::Buckets
            }
            NodeKind::Aggregate(aggregate) if aggregate.op == AggregateOp::CountValues => BucketNeed::Buckets,
            NodeKind::Call(function, _) => match function.kind {
                K::HistogramQuantile
                | K::HistogramQuantiles
                | K::HistogramFraction
                | K::HistogramStddev
                | K::HistogramStdvar
                | K::Changes => BucketNeed::Buckets,
                K::HistogramCount
                | K::HistogramSum
                | K::HistogramAvg
                | K::Timestamp
                | K::StartTimestamp
                | K::Absent
                    if own == BucketNeed::Open =>
                {
                    BucketNeed::Counts
                }
                _ => own,
            },
            _ => own,
        };
        node.for_each_child(|child| needs[child.index()] = below);
    }
    needs.into_iter().map(|need| need == BucketNeed::Counts).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marked(query: &str) -> usize {
        let expr = crate::parser::parse_with(query, crate::ParserOptions::everything()).expect("a query");
        let marks = mark(&expr);
        let selectors = expr.nodes().filter(|(_, node)| matches!(node.kind, NodeKind::Selector(_)));
        selectors.filter(|(id, _)| marks[id.index()]).count()
    }

    #[test]
    fn buckets_are_read_when_anything_needs_them() {
        assert_eq!(marked("h"), 0);
        assert_eq!(marked("histogram_count(sum(rate(h[5m])))"), 1);
        assert_eq!(marked("histogram_avg(h) + histogram_sum(h * 2) + h"), 2);
        assert_eq!(marked("histogram_count(histogram_sum(h))"), 1);
        assert_eq!(marked("histogram_count(rate(h[5m:1m]))"), 0);
        assert_eq!(marked("sum_over_time(histogram_count(h)[5m:1m])"), 0);
        assert_eq!(marked("histogram_count(h </ 2)"), 0);
        assert_eq!(marked("histogram_quantile(scalar(histogram_count(h)), h)"), 0);
        assert_eq!(marked("histogram_count(h == h)"), 0);
        assert_eq!(marked("histogram_count(changes(h[5m]))"), 0);
        assert_eq!(marked("histogram_sum(count_values(\"v\", h))"), 0);
        assert_eq!(marked("histogram_count(histogram_stddev(h))"), 0);
        assert_eq!(marked("timestamp(h) + absent(h)"), 2);
    }
}
