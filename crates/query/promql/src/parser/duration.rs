//! Durations: constants, and arithmetic inside brackets and after `offset`.

use model::ErrorReason;

use super::QueryParser;
use super::token::{Keyword, TokenKind};
use crate::ast::{BinaryOp, DurationError, DurationExpr, DurationOp, DurationSpec, UnaryOp, is_in_range};
use crate::error::ParseError;

/// How tightly the operand of a sign binds in a duration: only `^` binds tighter.
const SIGN_OPERAND: u8 = 7;

/// The context of a duration, for error texts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DurationContext {
    Range,
    Step,
    Offset,
}

impl DurationContext {
    fn expected(self) -> &'static str {
        match self {
            Self::Step => "number, duration, step(), range(), or \"]\"",
            _ => "number, duration, step(), or range()",
        }
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Range => "subquery or range selector",
            Self::Step => "subquery selector",
            Self::Offset => "offset",
        }
    }
}

impl QueryParser<'_> {
    /// Parses the duration of a range or of a subquery's step: it must be positive.
    pub(super) fn bracket_duration(&mut self, context: DurationContext) -> Result<DurationSpec, ParseError> {
        let start = self.token.span;
        let mut expr = DurationExpr::default();
        self.duration(&mut expr, 0, context)?;
        self.readable()?;
        let spec = expr.into_spec().or_else(|error| self.fail(start, ErrorReason::from_cause(error)))?;
        match spec {
            DurationSpec::Constant(ms) if ms <= 0 => {
                self.fail(start, ErrorReason::from_cause(DurationError::NotPositive))
            }
            spec => Ok(spec),
        }
    }

    /// Parses one operand with at most one sign. A parenthesis without a sign, or two signs, begin an expression that
    /// extends as far as it can: in Prometheus, `x offset (1m) * 2` is offset by two minutes, `x offset 1m * 2` by one.
    pub(super) fn offset_duration(&mut self) -> Result<DurationSpec, ParseError> {
        let start = self.token.span;
        let mut expr = DurationExpr::default();
        let sign = self.duration_sign();
        if sign.is_none() && self.token.kind == TokenKind::LeftParen {
            self.duration(&mut expr, 0, DurationContext::Offset)?;
        } else if sign.is_some()
            && matches!(self.token.kind, TokenKind::Operator(BinaryOp::Add | BinaryOp::Sub))
        {
            self.duration(&mut expr, SIGN_OPERAND, DurationContext::Offset)?;
            expr.sign(sign);
            self.duration_operators(&mut expr, 0, DurationContext::Offset)?;
        } else {
            self.duration_operand(&mut expr, DurationContext::Offset)?;
            expr.sign(sign);
        }
        expr.into_spec().or_else(|error| self.fail(start, ErrorReason::from_cause(error)))
    }

    fn duration_sign(&mut self) -> Option<UnaryOp> {
        let sign = match self.token.kind {
            TokenKind::Operator(BinaryOp::Add) => Some(UnaryOp::Plus),
            TokenKind::Operator(BinaryOp::Sub) => Some(UnaryOp::Minus),
            _ => None,
        };
        if sign.is_some() {
            self.advance();
        }
        sign
    }

    fn duration(
        &mut self,
        expr: &mut DurationExpr,
        precedence_min: u8,
        context: DurationContext,
    ) -> Result<(), ParseError> {
        self.enter()?;
        match self.duration_sign() {
            Some(sign) => {
                self.duration(expr, SIGN_OPERAND, context)?;
                expr.sign(Some(sign));
            }
            None => self.duration_operand(expr, context)?,
        }
        self.duration_operators(expr, precedence_min, context)?;
        self.depth -= 1;
        Ok(())
    }

    /// Parses the operators after an operand, as far as they bind tightly enough.
    fn duration_operators(
        &mut self,
        expr: &mut DurationExpr,
        precedence_min: u8,
        context: DurationContext,
    ) -> Result<(), ParseError> {
        while let TokenKind::Operator(op) = self.token.kind {
            let Some(duration_op) = duration_op(op).filter(|_| op.precedence() >= precedence_min) else {
                break;
            };
            let span = self.advance().span;
            let before = expr.ops.len();
            self.duration(expr, op.precedence() + u8::from(!op.is_right_associative()), context)?;
            self.readable()?;
            if let [DurationOp::Number(0.0) | DurationOp::Duration(0.0), signs @ ..] = &expr.ops[before..]
                && signs.iter().all(|op| *op == DurationOp::Minus)
            {
                match duration_op {
                    DurationOp::Div => {
                        return self.fail(span, ErrorReason::from_cause(DurationError::DivisionByZero));
                    }
                    DurationOp::Mod => {
                        return self.fail(span, ErrorReason::from_cause(DurationError::ModuloByZero));
                    }
                    _ => {}
                }
            }
            expr.ops.push(duration_op);
        }
        Ok(())
    }

    fn duration_operand(
        &mut self,
        expr: &mut DurationExpr,
        context: DurationContext,
    ) -> Result<(), ParseError> {
        match self.token.kind {
            kind @ (TokenKind::Number | TokenKind::Duration) => {
                let span = self.token.span;
                let seconds = self.number()?;
                if !is_in_range(seconds) {
                    return self.fail(span, ErrorReason::from_cause(DurationError::OutOfRange));
                }
                let is_number = kind == TokenKind::Number;
                expr.ops.push(if is_number {
                    DurationOp::Number(seconds)
                } else {
                    DurationOp::Duration(seconds)
                });
            }
            TokenKind::Keyword(word @ (Keyword::Step | Keyword::Range)) => {
                self.advance();
                self.open_paren(context)?;
                self.close_paren(context)?;
                expr.ops.push(if word == Keyword::Step { DurationOp::Step } else { DurationOp::Range });
            }
            TokenKind::Keyword(word @ (Keyword::MinOf | Keyword::MaxOf)) => {
                self.advance();
                self.open_paren(context)?;
                self.duration(expr, 0, context)?;
                if !self.accept(TokenKind::Comma) {
                    return self.unexpected(context.as_str(), context.expected());
                }
                self.duration(expr, 0, context)?;
                self.close_paren(context)?;
                expr.ops.push(if word == Keyword::MinOf { DurationOp::Min } else { DurationOp::Max });
            }
            TokenKind::LeftParen => {
                self.advance();
                self.duration(expr, 0, context)?;
                self.close_paren(context)?;
                // Keep only one of several pairs of parentheses around one operand.
                if expr.ops.last() != Some(&DurationOp::Paren) {
                    expr.ops.push(DurationOp::Paren);
                }
            }
            _ => return self.unexpected(context.as_str(), context.expected()),
        }
        Ok(())
    }

    fn open_paren(&mut self, context: DurationContext) -> Result<(), ParseError> {
        if self.accept(TokenKind::LeftParen) {
            Ok(())
        } else {
            self.unexpected(context.as_str(), context.expected())
        }
    }

    fn close_paren(&mut self, context: DurationContext) -> Result<(), ParseError> {
        if self.accept(TokenKind::RightParen) {
            Ok(())
        } else {
            self.unexpected(context.as_str(), context.expected())
        }
    }
}

fn duration_op(op: BinaryOp) -> Option<DurationOp> {
    Some(match op {
        BinaryOp::Add => DurationOp::Add,
        BinaryOp::Sub => DurationOp::Sub,
        BinaryOp::Mul => DurationOp::Mul,
        BinaryOp::Div => DurationOp::Div,
        BinaryOp::Mod => DurationOp::Mod,
        BinaryOp::Pow => DurationOp::Pow,
        _ => return None,
    })
}
