//! The prettifier: a tree as PromQL on several lines, split where one line would be too long (Prometheus `prettier.go`).
//!
//! A node whose one-line text is longer than [`COLUMNS_MAX`] is split, its parts one level deeper; any other node is
//! printed as that text. All lengths are known first, from the leaves up. The result is bounded: indentation grows with the
//! square of the depth.

use super::{PrintItem, aggregator_text, left_side, operator_text, print_node, subquery_text};
use crate::ast::{Expr, NodeId, NodeKind, UnaryOp};

/// The longest text that stays on one line, in bytes.
const COLUMNS_MAX: usize = 100;
/// The indentation of one level.
const INDENT: &str = "  ";
/// The longest result, in bytes.
const RESULT_BYTES_MAX: usize = 16 << 20;

/// Output that is still to be printed.
enum PrettyItem {
    Text(String),
    Literal(&'static str),
    Indent(usize),
    /// A node on one line.
    Line(NodeId),
    /// A node that is split when it is long, at a level.
    Node(NodeId, usize, LeadingIndent),
}

/// Whether a node begins with its indentation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LeadingIndent {
    Indented,
    /// The node follows other text on its line.
    Bare,
}

impl Expr {
    /// Returns the query as Prometheus formats it; `None` when the result would be longer than 16 MiB.
    pub fn prettify(&self) -> Option<String> {
        let lengths = lengths(self);
        let mut text = String::new();
        let mut parts = Vec::new();
        let mut stack = vec![PrettyItem::Node(self.root(), 0, LeadingIndent::Indented)];
        while let Some(step) = stack.pop() {
            match step {
                PrettyItem::Text(part) => text.push_str(&part),
                PrettyItem::Literal(part) => text.push_str(part),
                PrettyItem::Indent(level) => (0..level).for_each(|_| text.push_str(INDENT)),
                PrettyItem::Line(id) => {
                    let mut line = Vec::new();
                    print_node(&self.node(id).kind, self, &mut line);
                    stack.extend(line.into_iter().rev().map(on_one_line));
                }
                PrettyItem::Node(id, level, lead) => {
                    split(self, id, level, lead, lengths[id.index()] > COLUMNS_MAX, &mut parts);
                    stack.extend(parts.drain(..).rev());
                }
            }
            if text.len() > RESULT_BYTES_MAX {
                return None;
            }
        }
        Some(text)
    }
}

fn on_one_line(work: PrintItem) -> PrettyItem {
    match work {
        PrintItem::Text(text) => PrettyItem::Text(text),
        PrintItem::Literal(text) => PrettyItem::Literal(text),
        PrintItem::Node(id) => PrettyItem::Line(id),
    }
}

/// Returns how long each node's text is on one line.
fn lengths(expr: &Expr) -> Vec<usize> {
    let mut lengths: Vec<usize> = Vec::with_capacity(expr.nodes.len());
    let mut parts = Vec::new();
    for (_, node) in expr.nodes() {
        print_node(&node.kind, expr, &mut parts);
        let length = |part: PrintItem| match part {
            PrintItem::Text(text) => text.len(),
            PrintItem::Literal(text) => text.len(),
            PrintItem::Node(id) => lengths[id.index()],
        };
        let whole = parts.drain(..).map(length).sum();
        lengths.push(whole);
    }
    lengths
}

/// Appends the parts of a node, in order.
fn split(
    expr: &Expr,
    id: NodeId,
    level: usize,
    lead: LeadingIndent,
    is_long: bool,
    parts: &mut Vec<PrettyItem>,
) {
    let kind = &expr.node(id).kind;
    let inner = |child: NodeId| PrettyItem::Node(child, level + 1, LeadingIndent::Indented);
    // Binary operators and subqueries begin with another node, which has the indentation.
    let begins_itself = match kind {
        NodeKind::Binary(_) => !is_long,
        NodeKind::Subquery(_) => false,
        _ => true,
    };
    if begins_itself && lead == LeadingIndent::Indented {
        parts.push(PrettyItem::Indent(level));
    }
    match kind {
        NodeKind::Unary(op, child) => {
            let sign = if *op == UnaryOp::Minus { "-" } else { "+" };
            parts.extend([PrettyItem::Literal(sign), PrettyItem::Node(*child, level, LeadingIndent::Bare)]);
        }
        NodeKind::Paren(child) if is_long => {
            parts.extend([PrettyItem::Literal("(\n"), inner(*child), PrettyItem::Literal("\n")]);
            parts.extend([PrettyItem::Indent(level), PrettyItem::Literal(")")]);
        }
        NodeKind::Binary(binary) if is_long => {
            match left_side(binary, expr) {
                PrintItem::Node(lhs) => parts.push(PrettyItem::Node(lhs, level + 1, lead)),
                text => {
                    let indent = if lead == LeadingIndent::Indented { level + 1 } else { 0 };
                    parts.extend([PrettyItem::Indent(indent), on_one_line(text)]);
                }
            }
            let op = PrettyItem::Text(operator_text(binary, expr.unquoted_utf8_names));
            parts.extend([
                PrettyItem::Literal("\n"),
                PrettyItem::Indent(level),
                op,
                PrettyItem::Literal("\n"),
            ]);
            parts.push(inner(binary.rhs));
        }
        NodeKind::Aggregate(aggregate) if is_long => {
            parts.extend([
                PrettyItem::Text(aggregator_text(aggregate, expr.unquoted_utf8_names)),
                PrettyItem::Literal("(\n"),
            ]);
            if let Some(param) = aggregate.param {
                parts.extend([inner(param), PrettyItem::Literal(",\n")]);
            }
            parts.extend([
                inner(aggregate.expr),
                PrettyItem::Literal("\n"),
                PrettyItem::Indent(level),
                PrettyItem::Literal(")"),
            ]);
        }
        NodeKind::Call(function, args) if is_long => {
            parts.extend([PrettyItem::Literal(function.name), PrettyItem::Literal("(\n")]);
            for (index, arg) in args.iter().enumerate() {
                if index > 0 {
                    parts.push(PrettyItem::Literal(",\n"));
                }
                parts.push(inner(*arg));
            }
            parts.extend([PrettyItem::Literal("\n"), PrettyItem::Indent(level), PrettyItem::Literal(")")]);
        }
        NodeKind::Subquery(subquery) if is_long => {
            parts.push(PrettyItem::Node(subquery.expr, level, lead));
            parts.push(PrettyItem::Text(subquery_text(subquery)));
        }
        _ => parts.push(PrettyItem::Line(id)),
    }
}
