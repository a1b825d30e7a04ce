//! The functions and methods that templates call, and the rules for their arguments.

pub(crate) mod alerts;
mod builtin;
mod compare;
mod elements;
mod escape;
mod grafana;
mod hosts;
mod humanize;
mod json;
pub(crate) mod notifications;
pub(crate) mod patterns;
mod text;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::error::Error;

use self::patterns::PatternWork;
use crate::alert::QueryResults;
use crate::time::ZonedTime;
use crate::value::{ElementKind, TemplateValue};

/// Why a function returned no value.
#[derive(Debug)]
pub(crate) enum FunctionError {
    Cause(Box<dyn Error>),
    /// The template needs the result of this query first.
    Asks(String),
}

impl<E: Into<Box<dyn Error>>> From<E> for FunctionError {
    fn from(cause: E) -> Self {
        Self::Cause(cause.into())
    }
}

/// The data that functions can use besides their arguments.
#[derive(Debug)]
pub(crate) struct FunctionContext<'a> {
    pub(crate) now: ZonedTime,
    pub(crate) external_url: &'a str,
    pub(crate) results: &'a QueryResults,
    /// The queries of this run; `results` also has those of other templates and alerts.
    pub(crate) requested: RefCell<BTreeSet<String>>,
    /// The labels that `routeLabels` looks up.
    pub(crate) route_labels: TemplateValue,
}

/// Which values an argument may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ArgumentKind {
    Any,
    String,
    Int,
    Time,
    Duration,
    Location,
    Bytes,
    /// A list of strings.
    Strings,
    /// A list that `list` made.
    List,
    /// A series of the result of a query.
    Sample,
    /// The result of a query.
    Samples,
}

impl ArgumentKind {
    /// Returns the type's name in Go, for messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Any => "interface {}",
            Self::String => "string",
            Self::Int => "int",
            Self::Time => "time.Time",
            Self::Duration => "time.Duration",
            Self::Location => crate::time::LOCATION.name,
            Self::Bytes => "[]uint8",
            Self::Strings => "[]string",
            Self::List => "[]interface {}",
            Self::Sample => alerts::SAMPLE.name,
            Self::Samples => alerts::SAMPLES.name,
        }
    }

    /// Returns whether `nil` may stand for a value of this kind.
    pub(crate) fn takes_nil(self) -> bool {
        matches!(self, Self::Any | Self::Bytes | Self::Strings | Self::List | Self::Sample | Self::Samples)
    }

    pub(crate) fn takes(self, value: &TemplateValue) -> bool {
        match (self, value) {
            (Self::Any, _)
            | (Self::String, TemplateValue::String(_))
            | (Self::Int, TemplateValue::Int(_))
            | (Self::Time, TemplateValue::Time(_))
            | (Self::Duration, TemplateValue::Duration(_)) => true,
            (Self::Strings, TemplateValue::List(list)) => list.kind().holds == ElementKind::Strings,
            (Self::List | Self::Bytes, TemplateValue::List(list)) => list.kind().name == self.name(),
            (Self::Sample | Self::Location, TemplateValue::Record(record)) => {
                record.kind().name == self.name()
            }
            (Self::Samples, TemplateValue::List(list)) => list.kind().name == self.name(),
            (_, TemplateValue::Nil) => self.takes_nil(),
            _ => false,
        }
    }
}

type CallResult = Result<TemplateValue, FunctionError>;

/// The implementation of a function.
#[derive(Debug)]
pub(crate) enum FunctionBody {
    /// Computes a value from the arguments alone.
    Pure(fn(&FunctionArguments<'_>) -> CallResult),
    Within(fn(&FunctionContext<'_>, &FunctionArguments<'_>) -> CallResult),
    /// Uses a regular expression, and counts the steps for it.
    Search(fn(&mut PatternWork<'_>, &FunctionArguments<'_>) -> CallResult),
    /// `and`: looks at its arguments one by one, and stops at the first that is false.
    And,
    /// `or`: stops at the first that is true.
    Or,
}

/// A function, or a method, whose first argument is then the value that has it.
#[derive(Debug)]
pub(crate) struct TemplateFunction {
    pub(crate) name: &'static str,
    /// The argument kinds, without the method's receiver.
    pub(crate) takes: &'static [ArgumentKind],
    /// The kind of all further arguments, if any are allowed.
    pub(crate) rest: Option<ArgumentKind>,
    pub(crate) run: FunctionBody,
}

impl TemplateFunction {
    pub(crate) const fn pure(
        name: &'static str,
        takes: &'static [ArgumentKind],
        rest: Option<ArgumentKind>,
        run: fn(&FunctionArguments<'_>) -> CallResult,
    ) -> Self {
        Self { name, takes, rest, run: FunctionBody::Pure(run) }
    }

    pub(crate) const fn within(
        name: &'static str,
        takes: &'static [ArgumentKind],
        run: fn(&FunctionContext<'_>, &FunctionArguments<'_>) -> CallResult,
    ) -> Self {
        Self { name, takes, rest: None, run: FunctionBody::Within(run) }
    }

    const fn search(
        name: &'static str,
        takes: &'static [ArgumentKind],
        run: fn(&mut PatternWork<'_>, &FunctionArguments<'_>) -> CallResult,
    ) -> Self {
        Self { name, takes, rest: None, run: FunctionBody::Search(run) }
    }

    /// Returns the kind of the argument with this number.
    pub(crate) fn kind_of(&self, number: usize) -> ArgumentKind {
        self.takes.get(number).copied().or(self.rest).unwrap_or(ArgumentKind::Any)
    }
}

/// The functions of one kind of templates, besides Go's own.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FunctionLibrary(pub(crate) &'static [TemplateFunction]);

impl FunctionLibrary {
    pub(crate) fn find(self, name: &str) -> Option<&'static TemplateFunction> {
        self.0.iter().chain(builtin::FUNCTIONS).find(|function| function.name == name)
    }
}

/// Arguments that were checked against the function's signature.
pub(crate) struct FunctionArguments<'a>(pub(crate) &'a [TemplateValue]);

impl FunctionArguments<'_> {
    pub(crate) fn value(&self, number: usize) -> &TemplateValue {
        self.0.get(number).unwrap_or(&TemplateValue::Nil)
    }

    pub(crate) fn text(&self, number: usize) -> &str {
        self.value(number).as_text().expect("the argument is a string")
    }

    /// Returns an integer, or the nanoseconds of a duration.
    pub(crate) fn int(&self, number: usize) -> i64 {
        match self.value(number) {
            TemplateValue::Int(value) | TemplateValue::Named(value, _) => *value,
            TemplateValue::Duration(duration) => duration.0,
            _ => unreachable!("the argument is a whole number"),
        }
    }

    pub(crate) fn time(&self, number: usize) -> &ZonedTime {
        match self.value(number) {
            TemplateValue::Time(time) => time,
            _ => unreachable!("the argument is a time"),
        }
    }

    /// Returns the items of a list; `nil` has none.
    pub(crate) fn items(&self, number: usize) -> &[TemplateValue] {
        match self.value(number) {
            TemplateValue::List(list) => list,
            _ => &[],
        }
    }
}

/// Returns a value, unless it is nested too deeply.
fn not_too_deep(value: TemplateValue) -> CallResult {
    if value.nested() > crate::value::NESTED_MAX {
        return Err(format!("more than {} values in one another", crate::value::NESTED_MAX).into());
    }
    Ok(value)
}
