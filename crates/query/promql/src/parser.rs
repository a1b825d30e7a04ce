//! Text to [`Expr`]: a hand-written lexer and a Pratt parser.
//!
//! Linear in the length of the text; recursion only for nested constructs, at most [`NESTING_MAX`] deep; no input makes
//! it panic. Errors carry the position and Prometheus's wording (`promql/parser` of Prometheus 3 is the reference).
//!
//! 1. [`lexer`] reads tokens on demand.
//! 2. `expr`, `selector`, `postfix`, `duration` and `aggregate` build nodes, children first.
//! 3. [`check`] goes over all nodes once and checks their types.

mod aggregate;
mod check;
mod duration;
mod expr;
mod lexer;
mod postfix;
mod selector;
pub(crate) mod text;
mod token;

use lexer::QueryLexer;
use model::{ErrorReason, Matcher};
use token::{QueryToken, TokenKind};

use crate::ast::{Expr, ExprNode, NodeId, NodeKind, PositionRange, VectorMatching};
use crate::error::ParseError;

/// The longest query: more than a URL may have. One that lists thousands of names takes a tenth of that.
pub const QUERY_BYTES_MAX: usize = 2 << 20;
/// Maximum number of nodes of one query: each takes some hundred bytes, and some work at each step.
const NODES_MAX: usize = 250_000;
/// How deep expressions may nest. Each level costs a few stack frames here; real queries stay below twenty.
pub const NESTING_MAX: usize = 200;

/// How much memory the compiled regular expressions of one query may take. A single one is bounded by the dialect; a long
/// query may hold thousands.
pub const PATTERN_BYTES_MAX: usize = 64 << 20;

/// Maximum number of label names in one list, and matchers in one selector: as many labels as a series may
/// have. Each is checked for each series.
const LIST_MAX: usize = 1024;

/// Experimental parts of the language, which a stock Prometheus keeps behind feature flags.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ParserOptions {
    /// `promql-experimental-functions`: 18 functions, `limitk`, `limit_ratio`.
    pub experimental_functions: FeatureGate,
    /// `promql-binop-fill-modifiers`: `fill`, `fill_left`, `fill_right`.
    pub fill_modifiers: FeatureGate,
    /// `promql-unquoted-utf8-names`: letters of all scripts, and dots after the first character, in names without quotes.
    pub unquoted_utf8_names: FeatureGate,
}

/// Whether a feature may be used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FeatureGate {
    /// It is refused with an error that names it.
    #[default]
    Closed,
    /// It is allowed.
    Open,
}

impl ParserOptions {
    /// Returns options with all gates open.
    pub fn everything() -> Self {
        Self {
            experimental_functions: FeatureGate::Open,
            fill_modifiers: FeatureGate::Open,
            unquoted_utf8_names: FeatureGate::Open,
        }
    }
}

/// Parses and type-checks a query as a stock Prometheus does.
///
/// # Errors
/// [`ParseError`] with the first error.
pub fn parse(query: &str) -> Result<Expr, ParseError> {
    parse_with(query, ParserOptions::default())
}

/// Parses and type-checks a query, with chosen gates.
///
/// # Errors
/// [`ParseError`] with the first error.
pub fn parse_with(query: &str, options: ParserOptions) -> Result<Expr, ParseError> {
    let mut parser = QueryParser::new(query, options)?;
    if parser.token.kind == TokenKind::End {
        return parser.fail(PositionRange::default(), "no expression found in input");
    }
    parser.expression(0)?;
    parser.expect_end()?;
    let mut expr =
        Expr { nodes: parser.nodes, types: Vec::new(), unquoted_utf8_names: options.unquoted_utf8_names };
    for id in check::check(query, &mut expr)? {
        if let NodeKind::Binary(binary) = &mut expr.nodes[id.index()].kind {
            binary.matching = VectorMatching::default();
        }
    }
    Ok(expr)
}

/// Parses a series selector, as in `match[]`: a metric name, matchers in braces, or both.
///
/// # Errors
/// [`ParseError`] when the text is anything else, or every matcher accepts the empty text.
pub fn parse_selector(text: &str) -> Result<Vec<Matcher>, ParseError> {
    parse_selector_with(text, ParserOptions::default())
}

/// Parses a series selector, with chosen gates.
///
/// # Errors
/// Fails like [`parse_selector`].
pub fn parse_selector_with(text: &str, options: ParserOptions) -> Result<Vec<Matcher>, ParseError> {
    let (matchers, start) = lone_matchers(text, options)?;
    if matchers.iter().all(Matcher::matches_empty) {
        let message = "match[] must contain at least one non-empty matcher";
        return Err(ParseError::at(text, start, message));
    }
    Ok(matchers)
}

/// Parses a series selector that may select everything, such as `{}`, with chosen gates.
///
/// # Errors
/// [`ParseError`] when the text is anything else.
pub fn parse_matchers(text: &str, options: ParserOptions) -> Result<Vec<Matcher>, ParseError> {
    lone_matchers(text, options).map(|(matchers, _)| matchers)
}

/// Parses a selector; returns its matchers and where it begins.
fn lone_matchers(text: &str, options: ParserOptions) -> Result<(Vec<Matcher>, u32), ParseError> {
    let mut parser = QueryParser::new(text, options)?;
    let id = parser.lone_selector()?;
    parser.expect_end()?;
    let ExprNode { kind: NodeKind::Selector(selector), span } = parser.nodes.swap_remove(id.index()) else {
        unreachable!("a selector was parsed");
    };
    Ok((selector.matchers, span.start))
}

/// The state of one parse: one token of look-ahead and the nodes so far.
struct QueryParser<'a> {
    query: &'a str,
    lexer: QueryLexer<'a>,
    token: QueryToken,
    /// Why the current token is unreadable.
    error: Option<ParseError>,
    /// Where the last consumed token ended.
    last_end: u32,
    nodes: Vec<ExprNode>,
    depth: usize,
    /// The memory of the patterns compiled so far.
    pattern_bytes: usize,
    /// How many aggregations are open around the current token: errors say that they are in one.
    aggregations: usize,
    options: ParserOptions,
}

impl<'a> QueryParser<'a> {
    fn new(query: &'a str, options: ParserOptions) -> Result<Self, ParseError> {
        if query.len() > QUERY_BYTES_MAX {
            let message = format!("query has {} bytes, more than the {QUERY_BYTES_MAX} allowed", query.len());
            return Err(ParseError::at("", 0, message));
        }
        let start = QueryToken { kind: TokenKind::End, span: PositionRange::default() };
        let mut parser = Self {
            query,
            lexer: QueryLexer::new(query, options.unquoted_utf8_names),
            token: start,
            error: None,
            last_end: 0,
            nodes: Vec::new(),
            depth: 0,
            pattern_bytes: 0,
            aggregations: 0,
            options,
        };
        parser.advance();
        Ok(parser)
    }

    /// Returns the current token and reads the next one. An error in that one is reported when it is needed,
    /// after the errors of the text before it.
    fn advance(&mut self) -> QueryToken {
        let token = self.token;
        self.last_end = token.span.end;
        self.token = self.lexer.next().unwrap_or_else(|error| {
            self.error = Some(error);
            QueryToken {
                kind: TokenKind::Unreadable,
                span: PositionRange { start: token.span.end, end: token.span.end },
            }
        });
        token
    }

    /// Consumes the current token when it is of a kind.
    fn accept(&mut self, kind: TokenKind) -> bool {
        let found = self.token.kind == kind;
        if found {
            self.advance();
        }
        found
    }

    fn text(&self, span: PositionRange) -> &'a str {
        &self.query[span.start as usize..span.end as usize]
    }

    fn fail<T>(&self, span: PositionRange, message: impl Into<ErrorReason>) -> Result<T, ParseError> {
        Err(ParseError::at(self.query, span.start, message))
    }

    /// Fails on the current token: `unexpected X in CONTEXT, expected Y`.
    fn unexpected<T>(&self, context: &str, expected: &str) -> Result<T, ParseError> {
        self.readable()?;
        let found = self.token.kind.describe(self.text(self.token.span));
        let context = if context.is_empty() && self.aggregations > 0 { "aggregation" } else { context };
        let context = if context.is_empty() { String::new() } else { format!(" in {context}") };
        let expected = if expected.is_empty() { String::new() } else { format!(", expected {expected}") };
        self.fail(self.token.span, format!("unexpected {found}{context}{expected}"))
    }

    /// Fails when the current token is unreadable: used where Prometheus looks ahead before it checks what it has read.
    fn readable(&self) -> Result<(), ParseError> {
        self.error.clone().map_or(Ok(()), Err)
    }

    fn expect_end(&self) -> Result<(), ParseError> {
        if self.token.kind == TokenKind::End { Ok(()) } else { self.unexpected("", "") }
    }

    fn push(&mut self, kind: NodeKind, span: PositionRange) -> NodeId {
        self.nodes.push(ExprNode { kind, span });
        if self.nodes.len() > NODES_MAX && self.error.is_none() {
            let message = format!("query has more than {NODES_MAX} operators and operands");
            self.error = Some(ParseError::at(self.query, span.start, message));
            self.token = QueryToken { kind: TokenKind::Unreadable, span };
        }
        NodeId((self.nodes.len() - 1) as u32)
    }

    fn span(&self, id: NodeId) -> PositionRange {
        self.nodes[id.index()].span
    }

    /// Returns the span from a start to the end of the last consumed token.
    fn span_from(&self, start: u32) -> PositionRange {
        PositionRange { start, end: self.last_end }
    }

    fn enter(&mut self) -> Result<(), ParseError> {
        self.depth += 1;
        if self.depth > NESTING_MAX {
            return self
                .fail(self.token.span, format!("expression is nested more than {NESTING_MAX} levels deep"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
