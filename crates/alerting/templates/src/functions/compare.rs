//! `eq`, `lt` and their relatives. Only values of one kind compare: never an integer with a float.

use std::cmp::Ordering;

use super::{CallResult, FunctionArguments, FunctionError};
use crate::value::TemplateValue;

/// The kind of a value in a comparison.
enum BasicValue<'v> {
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(&'v str),
}

impl<'v> BasicValue<'v> {
    fn from_value(value: &'v TemplateValue) -> Option<Self> {
        Some(match value {
            TemplateValue::Bool(value) => Self::Bool(*value),
            TemplateValue::Int(value) | TemplateValue::Named(value, _) => Self::Int(*value),
            TemplateValue::Duration(duration) => Self::Int(duration.0),
            TemplateValue::Float(value) => Self::Float(*value),
            TemplateValue::String(text) | TemplateValue::Safe(_, text) => Self::Text(text),
            _ => return None,
        })
    }
}

fn incompatible(one: &TemplateValue, other: &TemplateValue) -> FunctionError {
    format!("incompatible types for comparison: {} and {}", one.type_name(), other.type_name()).into()
}

/// Returns whether the first argument equals any of the others.
pub(super) fn equal(args: &FunctionArguments<'_>) -> CallResult {
    if args.0.len() < 2 {
        return Err("missing argument for comparison".into());
    }
    for other in &args.0[1..] {
        if are_equal(&args.0[0], other)? {
            return Ok(true.into());
        }
    }
    Ok(false.into())
}

pub(super) fn not_equal(args: &FunctionArguments<'_>) -> CallResult {
    Ok((!are_equal(args.value(0), args.value(1))?).into())
}

fn are_equal(one: &TemplateValue, other: &TemplateValue) -> Result<bool, FunctionError> {
    match (BasicValue::from_value(one), BasicValue::from_value(other)) {
        (Some(BasicValue::Bool(one)), Some(BasicValue::Bool(other))) => Ok(one == other),
        (Some(BasicValue::Int(one)), Some(BasicValue::Int(other))) => Ok(one == other),
        (Some(BasicValue::Float(one)), Some(BasicValue::Float(other))) => Ok(one == other),
        (Some(BasicValue::Text(one)), Some(BasicValue::Text(other))) => Ok(one == other),
        (None, None) => match (one, other) {
            (TemplateValue::Nil, other) | (other, TemplateValue::Nil) => {
                Ok(matches!(other, TemplateValue::Nil))
            }
            (TemplateValue::Time(one), TemplateValue::Time(other)) => Ok(one == other),
            _ => {
                let displayed = crate::format::print(std::slice::from_ref(other))?;
                Err(format!("non-comparable type {displayed}: {}", other.type_name()).into())
            }
        },
        _ if matches!(one, TemplateValue::Nil) || matches!(other, TemplateValue::Nil) => Ok(false),
        _ => Err(incompatible(one, other)),
    }
}

/// How two values are ordered; nothing is ordered with NaN.
pub(super) struct ValueOrder(Option<Ordering>);

impl ValueOrder {
    pub(super) fn is_lt(&self) -> bool {
        self.0 == Some(Ordering::Less)
    }

    pub(super) fn is_le(&self) -> bool {
        matches!(self.0, Some(Ordering::Less | Ordering::Equal))
    }

    /// Go has `a > b` where `a <= b` is wrong: so with NaN too.
    pub(super) fn is_gt(&self) -> bool {
        !self.is_le()
    }

    pub(super) fn is_ge(&self) -> bool {
        !self.is_lt()
    }
}

pub(super) fn order(args: &FunctionArguments<'_>) -> Result<ValueOrder, FunctionError> {
    let one = args.value(0);
    let other = args.value(1);
    Ok(ValueOrder(match (BasicValue::from_value(one), BasicValue::from_value(other)) {
        (Some(BasicValue::Int(one)), Some(BasicValue::Int(other))) => Some(one.cmp(&other)),
        (Some(BasicValue::Float(one)), Some(BasicValue::Float(other))) => one.partial_cmp(&other),
        (Some(BasicValue::Text(one)), Some(BasicValue::Text(other))) => Some(one.cmp(other)),
        (None, _) | (_, None) | (Some(BasicValue::Bool(_)), Some(BasicValue::Bool(_))) => {
            return Err("invalid type for comparison".into());
        }
        _ => return Err(incompatible(one, other)),
    }))
}
