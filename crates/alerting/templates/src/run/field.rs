//! Commands and operands: constants, variables, and chains of fields.

use super::location::ErrorLocation;
use super::{RunStop, TemplateRunner, text_steps};
use crate::functions::ArgumentKind;
use crate::syntax::{CommandOperand, OperandTerm, PipelineCommand};
use crate::time::GoDuration;
use crate::value::TemplateValue;

impl<'t> TemplateRunner<'t> {
    /// Returns the value of a command, which gets that of the command before as its last argument.
    pub(super) fn command(
        &mut self,
        dot: &TemplateValue,
        command: &'t PipelineCommand,
        last: Option<TemplateValue>,
    ) -> Result<TemplateValue, RunStop> {
        let (first, args) = command.words.split_first().expect("a command has a word");
        if !matches!(first.term, OperandTerm::Pipeline(_)) {
            self.at = ErrorLocation::Operand(first);
        }
        match &first.term {
            OperandTerm::Fields(names) => self.chain(dot, dot.clone(), first, names, args, last),
            OperandTerm::Variable(name, names) if !names.is_empty() => {
                let value = self.variable(name)?;
                self.chain(dot, value, first, names, args, last)
            }
            OperandTerm::Chain(of, names) => {
                let value = self.start_of_chain(dot, first, of)?;
                self.chain(dot, value, first, names, args, last)
            }
            OperandTerm::Function(name) => {
                self.function(dot, name, ErrorLocation::Command(command), args, last)
            }
            _ if !args.is_empty() || last.is_some() => {
                let displayed = first.to_string();
                let bare = displayed
                    .strip_prefix('(')
                    .and_then(|inner| inner.strip_suffix(')'))
                    .unwrap_or(&displayed);
                self.fail(format!("can't give argument to non-function {bare}"))
            }
            OperandTerm::Nil => self.fail("nil is not a command"),
            _ => self.argument(dot, ArgumentKind::Any, first),
        }
    }

    fn variable(&self, name: &str) -> Result<TemplateValue, RunStop> {
        match self.variables.iter().rev().find(|(known, _)| *known == name) {
            Some((_, value)) => Ok(value.clone()),
            None => self.fail(format!("undefined variable: {name}")),
        }
    }

    fn start_of_chain(
        &mut self,
        dot: &TemplateValue,
        chain: &'t CommandOperand,
        of: &'t CommandOperand,
    ) -> Result<TemplateValue, RunStop> {
        if matches!(of.term, OperandTerm::Nil) {
            return self.fail(format!("indirection through explicit nil in {chain}"));
        }
        self.argument(dot, ArgumentKind::Any, of)
    }

    /// Returns the value of an argument, which must be of a kind.
    pub(super) fn argument(
        &mut self,
        dot: &TemplateValue,
        kind: ArgumentKind,
        operand: &'t CommandOperand,
    ) -> Result<TemplateValue, RunStop> {
        self.at = ErrorLocation::Operand(operand);
        let value = match &operand.term {
            OperandTerm::Nil if kind.takes_nil() => return Ok(TemplateValue::Nil),
            OperandTerm::Nil => return self.fail(format!("cannot assign nil to {}", kind.name())),
            OperandTerm::Bool(_) | OperandTerm::Number(_) | OperandTerm::String(..) => {
                let value = self.constant(kind, operand)?;
                self.count(text_steps(&value))?;
                return Ok(value);
            }
            OperandTerm::Dot => dot.clone(),
            OperandTerm::Fields(names) => self.chain(dot, dot.clone(), operand, names, &[], None)?,
            OperandTerm::Variable(name, names) => {
                let value = self.variable(name)?;
                self.chain(dot, value, operand, names, &[], None)?
            }
            OperandTerm::Chain(of, names) => {
                let value = self.start_of_chain(dot, operand, of)?;
                self.chain(dot, value, operand, names, &[], None)?
            }
            OperandTerm::Pipeline(pipeline) => self.deeper(|runner| runner.pipeline(dot, pipeline))?,
            OperandTerm::Function(name) => {
                self.function(dot, name, ErrorLocation::Operand(operand), &[], None)?
            }
        };
        self.checked(kind, value)
    }

    /// Returns a constant as the requested kind: `1` is an integer, a float or a duration.
    fn constant(&self, kind: ArgumentKind, operand: &'t CommandOperand) -> Result<TemplateValue, RunStop> {
        let expected = |what: &str| self.fail(format!("expected {what}; found {operand}"));
        match (kind, &operand.term) {
            (ArgumentKind::Any, OperandTerm::Bool(value)) => Ok((*value).into()),
            (ArgumentKind::Any | ArgumentKind::String, OperandTerm::String(_, value)) => {
                Ok(value.as_str().into())
            }
            (ArgumentKind::Any, OperandTerm::Number(number)) => match (number.float, number.int) {
                (Some(float), _) if number.looks_like_float => Ok(float.into()),
                (_, Some(int)) => Ok(int.into()),
                _ => self.fail(format!("{} overflows int", number.text)),
            },
            (ArgumentKind::Int | ArgumentKind::Duration, OperandTerm::Number(number)) => match number.int {
                Some(int) if kind == ArgumentKind::Int => Ok(int.into()),
                Some(int) => Ok(TemplateValue::Duration(GoDuration(int))),
                None => expected("integer"),
            },
            (ArgumentKind::String, _) => expected("string"),
            (ArgumentKind::Int | ArgumentKind::Duration, _) => expected("integer"),
            _ => self.fail(format!("can't handle {operand} for arg of type {}", kind.name())),
        }
    }

    /// Returns a value, if it is of a kind.
    pub(super) fn checked(&self, kind: ArgumentKind, value: TemplateValue) -> Result<TemplateValue, RunStop> {
        if kind.takes(&value) {
            return Ok(value);
        }
        if matches!(value, TemplateValue::Nil) {
            return self.fail(format!("invalid value; expected {}", kind.name()));
        }
        self.fail(format!("wrong type for value; expected {}; got {}", kind.name(), value.type_name()))
    }

    /// Walks from a value along its fields; the last may be a method with arguments.
    fn chain(
        &mut self,
        dot: &TemplateValue,
        value: TemplateValue,
        operand: &'t CommandOperand,
        names: &'t [String],
        args: &'t [CommandOperand],
        last: Option<TemplateValue>,
    ) -> Result<TemplateValue, RunStop> {
        let Some((end, names)) = names.split_last() else { return Ok(value) };
        self.count(names.len())?;
        let mut value = value;
        for name in names {
            value = self.field(dot, value, operand, name, &[], None)?;
        }
        self.field(dot, value, operand, end, args, last)
    }

    fn field(
        &mut self,
        dot: &TemplateValue,
        value: TemplateValue,
        operand: &'t CommandOperand,
        name: &'t str,
        args: &'t [CommandOperand],
        last: Option<TemplateValue>,
    ) -> Result<TemplateValue, RunStop> {
        if matches!(value, TemplateValue::Nil) {
            return Ok(TemplateValue::Nil);
        }
        if let Some(method) = value.methods().iter().find(|method| method.name == name) {
            return self.call(dot, method, Some(value), ErrorLocation::Operand(operand), args, last);
        }
        let has_args = !args.is_empty() || last.is_some();
        match &value {
            TemplateValue::Record(record) => {
                if let Some((_, field)) = record.iter().find(|(known, _)| *known == name) {
                    if has_args {
                        return self.fail(format!("{name} has arguments but cannot be invoked as function"));
                    }
                    return Ok(field.clone());
                }
            }
            TemplateValue::Map(_) if has_args => {
                return self.fail(format!("{name} is not a method but has arguments"));
            }
            TemplateValue::Map(map) => {
                return Ok(map.get(name).cloned().unwrap_or_else(|| map.kind().missing()));
            }
            _ => {}
        }
        self.fail(format!("can't evaluate field {name} in type {}", value.type_name()))
    }
}
