//! What follows an operand: ranges, subqueries, `offset`, `@`, `anchored`, `smoothed`.

use model::TimestampMs;

use super::QueryParser;
use super::duration::DurationContext;
use super::token::{Keyword, TokenKind};
use crate::ast::{
    AtModifier, BinaryOp, DurationSpec, NodeId, NodeKind, PositionRange, RangeMode, SubqueryExpr,
    VectorSelector,
};
use crate::error::ParseError;

/// Where an offset or a fixed time is kept: on a selector or a subquery.
enum ModifierTarget<'a> {
    Selector(&'a mut VectorSelector),
    Subquery(&'a mut SubqueryExpr),
}

impl ModifierTarget<'_> {
    fn offset(&mut self) -> &mut Option<DurationSpec> {
        match self {
            Self::Selector(selector) => &mut selector.offset,
            Self::Subquery(subquery) => &mut subquery.offset,
        }
    }

    fn at(&mut self) -> &mut Option<AtModifier> {
        match self {
            Self::Selector(selector) => &mut selector.at,
            Self::Subquery(subquery) => &mut subquery.at,
        }
    }
}

impl QueryParser<'_> {
    /// Parses all that follows an operand.
    pub(super) fn postfix(&mut self, mut operand: NodeId) -> Result<NodeId, ParseError> {
        loop {
            match self.token.kind {
                TokenKind::LeftBracket => operand = self.range(operand)?,
                TokenKind::Keyword(Keyword::Offset) => self.offset(operand)?,
                TokenKind::At => self.at(operand)?,
                TokenKind::Keyword(Keyword::Anchored) => self.mode(operand, RangeMode::Anchored)?,
                TokenKind::Keyword(Keyword::Smoothed) => self.mode(operand, RangeMode::Smoothed)?,
                _ => return Ok(operand),
            }
        }
    }

    fn range(&mut self, operand: NodeId) -> Result<NodeId, ParseError> {
        let bracket = self.advance().span;
        let range = self.bracket_duration(DurationContext::Range)?;
        let start = self.span(operand).start;
        if self.accept(TokenKind::Colon) {
            let step = match self.token.kind {
                TokenKind::RightBracket => None,
                _ => Some(self.bracket_duration(DurationContext::Step)?),
            };
            if !self.accept(TokenKind::RightBracket) {
                return self.unexpected("subquery selector", "\"]\"");
            }
            let subquery = SubqueryExpr { expr: operand, range, step, offset: None, at: None };
            let span = self.span_from(start);
            return Ok(self.push(NodeKind::Subquery(Box::new(subquery)), span));
        }
        if !self.accept(TokenKind::RightBracket) {
            return self.unexpected("subquery or range", "\":\" or \"]\"");
        }
        let problem = match &self.nodes[operand.index()].kind {
            NodeKind::Selector(selector) if selector.offset.is_some() => {
                "no offset modifiers allowed before range"
            }
            NodeKind::Selector(selector) if selector.at.is_some() => "no @ modifiers allowed before range",
            NodeKind::Selector(_) => {
                let span = self.span_from(start);
                return Ok(self.push(NodeKind::Range(operand, range), span));
            }
            _ => "ranges only allowed for vector selectors",
        };
        self.fail(bracket, problem)
    }

    /// Finds where the modifiers of an operand are kept.
    fn target(&mut self, operand: NodeId) -> Option<ModifierTarget<'_>> {
        let id = match self.nodes[operand.index()].kind {
            NodeKind::Range(selector, _) => selector,
            _ => operand,
        };
        match &mut self.nodes[id.index()].kind {
            NodeKind::Selector(selector) => Some(ModifierTarget::Selector(selector)),
            NodeKind::Subquery(subquery) => Some(ModifierTarget::Subquery(subquery)),
            _ => None,
        }
    }

    /// Lets an operand's span, and that of the selector inside it, end here.
    fn extend(&mut self, operand: NodeId) {
        self.nodes[operand.index()].span.end = self.last_end;
    }

    fn offset(&mut self, operand: NodeId) -> Result<(), ParseError> {
        self.advance();
        let offset = self.offset_duration()?;
        let span = self.span(operand);
        let Some(mut target) = self.target(operand) else {
            return self.misplaced("offset", span);
        };
        if target.offset().is_some() {
            return self.fail(span, "offset may not be set multiple times");
        }
        // A plain 0 is as good as none.
        *target.offset() = Some(offset).filter(|offset| *offset != DurationSpec::Constant(0));
        self.extend(operand);
        Ok(())
    }

    fn misplaced<T>(&self, modifier: &str, span: PositionRange) -> Result<T, ParseError> {
        let allowed = "an instant vector selector or range vector selector or a subquery";
        self.fail(span, format!("{modifier} modifier must be preceded by {allowed}"))
    }

    fn at(&mut self, operand: NodeId) -> Result<(), ParseError> {
        self.advance();
        let span = self.span(operand);
        let at = self.at_time(span)?;
        let Some(mut target) = self.target(operand) else {
            return self.misplaced("@", span);
        };
        if target.at().is_some() {
            return self.fail(span, "@ <timestamp> may not be set multiple times");
        }
        *target.at() = Some(at);
        self.extend(operand);
        Ok(())
    }

    fn at_time(&mut self, operand: PositionRange) -> Result<AtModifier, ParseError> {
        let token = self.token;
        let fixed = match token.kind {
            TokenKind::Keyword(Keyword::Start) => Some(AtModifier::Start),
            TokenKind::Keyword(Keyword::End) => Some(AtModifier::End),
            _ => None,
        };
        if let Some(fixed) = fixed {
            self.advance();
            if !self.accept(TokenKind::LeftParen) || !self.accept(TokenKind::RightParen) {
                return self.unexpected("@", "timestamp");
            }
            return Ok(fixed);
        }
        let negative = token.kind == TokenKind::Operator(BinaryOp::Sub);
        if negative || token.kind == TokenKind::Operator(BinaryOp::Add) {
            self.advance();
        }
        if !matches!(self.token.kind, TokenKind::Number | TokenKind::Duration) {
            return self.unexpected("@", "timestamp");
        }
        let seconds = self.number()? * if negative { -1.0 } else { 1.0 };
        // 2^63 itself does not fit any more; NaN fails as well.
        if !(seconds.abs() < i64::MAX as f64 && (seconds * 1000.0).abs() < i64::MAX as f64) {
            let displayed = match seconds {
                seconds if seconds.is_finite() => format!("{seconds:.6}"),
                seconds => model::float::format_plain(seconds),
            };
            return self.fail(operand, format!("timestamp out of bounds for @ modifier: {displayed}"));
        }
        Ok(AtModifier::Time(TimestampMs((seconds * 1000.0).round() as i64)))
    }

    fn mode(&mut self, operand: NodeId, mode: RangeMode) -> Result<(), ParseError> {
        let name = mode.as_str();
        self.advance();
        let span = self.span(operand);
        match self.target(operand) {
            Some(ModifierTarget::Selector(selector)) => match selector.mode {
                Some(present) if present != mode => {
                    let text = "anchored and smoothed modifiers cannot be used together";
                    return self.fail(span, text);
                }
                _ => selector.mode = Some(mode),
            },
            Some(ModifierTarget::Subquery(_)) => {
                return self.fail(span, format!("{name} modifier is not supported for subqueries"));
            }
            None => return self.fail(span, format!("{name} modifier not implemented")),
        }
        self.extend(operand);
        Ok(())
    }
}
