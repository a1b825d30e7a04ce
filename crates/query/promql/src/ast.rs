//! The syntax tree: an arena of nodes, children before parents, the root last.
//!
//! A tree is one vector, so it is dropped, cloned and walked without recursion however deep the query is: a pass over
//! the tree is a loop over the vector, upwards in order and downwards in reverse. Every node has exactly one parent,
//! except the root, and a span of bytes in the query's text.
//!
//! Not here: what nodes mean (see [`crate::function`] and the engine) and how text becomes nodes (see [`crate::parse`]).

mod duration;
mod operator;

pub use duration::{DurationError, DurationExpr, DurationOp, DurationSpec};
pub(crate) use duration::{format_seconds, is_in_range};
use model::{Matcher, TimestampMs};
pub use operator::{AggregateOp, BinaryOp, UnaryOp};

use crate::function::FunctionSpec;
use crate::parser::FeatureGate;

/// A half-open range of bytes in the query's text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PositionRange {
    /// The first byte of the range.
    pub start: u32,
    /// One past the last byte.
    pub end: u32,
}

impl PositionRange {
    pub(crate) fn to(self, other: Self) -> Self {
        Self { start: self.start.min(other.start), end: self.end.max(other.end) }
    }
}

/// The position of a node in its [`Expr`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct NodeId(pub(crate) u32);

impl NodeId {
    /// Returns the position as an index.
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// The four types of PromQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ValueType {
    /// One float per step.
    Scalar,
    /// A set of series with at most one sample per series and step.
    Vector,
    /// A set of series with a range of samples per series and step.
    Matrix,
    /// A string literal.
    String,
}

impl ValueType {
    /// Returns the name used in error texts.
    pub fn documented(self) -> &'static str {
        match self {
            Self::Scalar => "scalar",
            Self::Vector => "instant vector",
            Self::Matrix => "range vector",
            Self::String => "string",
        }
    }

    /// Returns the short name, as in the API's `resultType`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Scalar => "scalar",
            Self::Vector => "vector",
            Self::Matrix => "matrix",
            Self::String => "string",
        }
    }
}

/// A fixed evaluation time: `@ 1609746000`, `@ start()`, `@ end()`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtModifier {
    /// Milliseconds since the epoch.
    Time(TimestampMs),
    /// The start of the query.
    Start,
    /// The end of the query.
    End,
}

/// The experimental modifiers for the boundaries of a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RangeMode {
    /// The last sample at or before the start is placed at the start.
    Anchored,
    /// The borders are interpolated.
    Smoothed,
}

impl RangeMode {
    /// Returns the modifier as written.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Anchored => "anchored",
            Self::Smoothed => "smoothed",
        }
    }
}

/// `metric{label="value"} offset 5m @ 0`; also the selector inside a range selector.
#[derive(Clone, Debug, PartialEq)]
pub struct VectorSelector {
    /// The name before the braces, if there is one; `matchers` then holds it as well, first.
    pub name: Option<Box<str>>,
    /// All conditions, the name's included.
    pub matchers: Vec<Matcher>,
    /// The offset as written.
    pub offset: Option<DurationSpec>,
    /// The fixed time.
    pub at: Option<AtModifier>,
    /// `anchored` or `smoothed`.
    pub mode: Option<RangeMode>,
}

/// A subquery: `expr[5m:1m] offset 5m @ 0`.
#[derive(Clone, Debug, PartialEq)]
pub struct SubqueryExpr {
    /// The expression that is evaluated at each step.
    pub expr: NodeId,
    /// The range to look back over.
    pub range: DurationSpec,
    /// The step; the engine's default when absent.
    pub step: Option<DurationSpec>,
    /// The offset as written.
    pub offset: Option<DurationSpec>,
    /// The fixed time.
    pub at: Option<AtModifier>,
}

/// How many series of each side may share one match group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MatchCardinality {
    /// One series on each side.
    OneToOne,
    /// Many on the left, written as `group_left`.
    ManyToOne,
    /// Many on the right, written as `group_right`.
    OneToMany,
    /// Many on both sides, as `and`, `or` and `unless` match.
    ManyToMany,
}

/// How a binary operator matches the series of two vectors.
#[derive(Clone, Debug, PartialEq)]
pub struct VectorMatching {
    /// How many series each side may have per match group.
    pub cardinality: MatchCardinality,
    /// `on` (true) or `ignoring` and nothing (false).
    pub on: bool,
    /// The labels of `on` or `ignoring`.
    pub labels: Vec<String>,
    /// The labels of `group_left` or `group_right`.
    pub include: Vec<String>,
    /// The fill value for a missing left side.
    pub fill_left: Option<f64>,
    /// The fill value for a missing right side.
    pub fill_right: Option<f64>,
}

impl Default for VectorMatching {
    fn default() -> Self {
        Self {
            cardinality: MatchCardinality::OneToOne,
            on: false,
            labels: Vec::new(),
            include: Vec::new(),
            fill_left: None,
            fill_right: None,
        }
    }
}

/// A binary expression: `lhs op rhs`.
#[derive(Clone, Debug, PartialEq)]
pub struct BinaryExpr {
    /// The operator, which may also compare or combine sets.
    pub op: BinaryOp,
    /// The position of the operator.
    pub op_span: PositionRange,
    /// The left side.
    pub lhs: NodeId,
    /// The right side.
    pub rhs: NodeId,
    /// Whether `bool` was written.
    pub return_bool: bool,
    /// How vectors match; the default between other types.
    pub matching: VectorMatching,
}

/// An aggregation: `op by (labels) (param, expr)`.
#[derive(Clone, Debug, PartialEq)]
pub struct AggregateExpr {
    /// The aggregation, such as `sum`.
    pub op: AggregateOp,
    /// Operand of the aggregation.
    pub expr: NodeId,
    /// The first argument of operators that take two.
    pub param: Option<NodeId>,
    /// The labels of `by` or `without`, in the order written.
    pub grouping: Vec<String>,
    /// `without` (true) or `by` and nothing (false).
    pub without: bool,
}

/// The kind of a node, with its operands.
#[derive(Clone, Debug, PartialEq)]
pub enum NodeKind {
    /// A number literal.
    Number(f64),
    /// A number written as a duration, in seconds.
    Duration(f64),
    /// A text: any bytes, since escapes may write any.
    String(Box<[u8]>),
    /// An expression in parentheses.
    Paren(NodeId),
    /// A sign in front of an expression.
    Unary(UnaryOp, NodeId),
    /// An operator between two expressions.
    Binary(Box<BinaryExpr>),
    /// An aggregation over a vector.
    Aggregate(Box<AggregateExpr>),
    /// A function call.
    Call(&'static FunctionSpec, Vec<NodeId>),
    /// A selector of series, instant or with a range.
    Selector(Box<VectorSelector>),
    /// `selector[range]`; offset and time are stored on the selector.
    Range(NodeId, DurationSpec),
    /// An expression that is evaluated at steps of its own.
    Subquery(Box<SubqueryExpr>),
}

/// A node of the syntax tree.
#[derive(Clone, Debug, PartialEq)]
pub struct ExprNode {
    /// Kind and operands of the node.
    pub kind: NodeKind,
    /// Position in the query text.
    pub span: PositionRange,
}

impl ExprNode {
    /// Calls `visit` for each child, in the order they are written.
    pub fn for_each_child(&self, mut visit: impl FnMut(NodeId)) {
        match &self.kind {
            NodeKind::Number(_) | NodeKind::Duration(_) | NodeKind::String(_) | NodeKind::Selector(_) => {}
            NodeKind::Paren(child) | NodeKind::Unary(_, child) | NodeKind::Range(child, _) => visit(*child),
            NodeKind::Binary(binary) => {
                visit(binary.lhs);
                visit(binary.rhs);
            }
            NodeKind::Aggregate(aggregate) => {
                aggregate.param.into_iter().for_each(&mut visit);
                visit(aggregate.expr);
            }
            NodeKind::Call(_, args) => args.iter().copied().for_each(visit),
            NodeKind::Subquery(subquery) => visit(subquery.expr),
        }
    }
}

/// A parsed and type-checked query.
#[derive(Clone, Debug, PartialEq)]
pub struct Expr {
    pub(crate) nodes: Vec<ExprNode>,
    /// The type of each node, from the type check. A rewrite must not change any.
    pub(crate) types: Vec<ValueType>,
    /// Whether UTF-8 names are printed without quotes.
    pub(crate) unquoted_utf8_names: FeatureGate,
}

impl Expr {
    /// Returns the id of the root.
    pub fn root(&self) -> NodeId {
        NodeId((self.nodes.len() - 1) as u32)
    }

    /// Returns a node.
    ///
    /// # Panics
    /// When the id is of another, larger tree.
    pub fn node(&self, id: NodeId) -> &ExprNode {
        &self.nodes[id.index()]
    }

    /// Returns all nodes with their ids, children before parents.
    pub fn nodes(&self) -> impl DoubleEndedIterator<Item = (NodeId, &ExprNode)> {
        self.nodes.iter().enumerate().map(|(index, node)| (NodeId(index as u32), node))
    }

    /// Returns the conditions of each selector.
    pub fn selectors(&self) -> impl Iterator<Item = &[Matcher]> {
        self.nodes.iter().filter_map(|node| match &node.kind {
            NodeKind::Selector(selector) => Some(selector.matchers.as_slice()),
            _ => None,
        })
    }

    /// Returns the type of the whole.
    pub fn value_type(&self) -> ValueType {
        self.type_of(self.root())
    }

    /// Returns the type of a node.
    pub fn type_of(&self, id: NodeId) -> ValueType {
        self.types[id.index()]
    }

    /// Returns the first node under a node that is not a parenthesis.
    pub fn unwrap_parens(&self, mut id: NodeId) -> NodeId {
        while let NodeKind::Paren(child) = self.node(id).kind {
            id = child;
        }
        id
    }
}
