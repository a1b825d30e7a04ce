//! The syntax tree of a template, and how its parts are printed in messages.

mod lexer;
mod literal;
mod parser;

use std::fmt;
use std::sync::Arc;

pub(crate) use self::literal::{NumberLiteral, read_float};
pub(crate) use self::parser::{ParsedText, parse};
use crate::error::TemplateError;
use crate::format::quote;

/// A text that was parsed, for messages.
#[derive(Debug)]
pub(crate) struct TemplateSource {
    pub(crate) name: String,
    pub(crate) text: String,
}

impl TemplateSource {
    /// Returns an error at a byte of the text.
    pub(crate) fn error(&self, at: usize, cause: String) -> TemplateError {
        let before = &self.text.as_bytes()[..at.min(self.text.len())];
        let line_start = before.iter().rposition(|byte| *byte == b'\n').map_or(0, |newline| newline + 1);
        let newlines = before.iter().filter(|byte| **byte == b'\n').count();
        TemplateError {
            name: self.name.clone(),
            line: newlines + 1,
            column: before.len() - line_start,
            cause,
        }
    }
}

/// One template: a whole text, or the part between `define` and `end`.
#[derive(Debug)]
pub(crate) struct Template {
    pub(crate) name: String,
    pub(crate) source: Arc<TemplateSource>,
    pub(crate) body: Vec<TemplateNode>,
}

impl Template {
    /// Returns whether nothing but space is in it, so that it replaces no other.
    pub(crate) fn is_empty(&self) -> bool {
        let is_space = |text: &str| text.chars().all(char::is_whitespace);
        self.body.iter().all(|node| matches!(node, TemplateNode::Text(_, text) if is_space(text)))
    }
}

/// A piece of a template.
#[derive(Debug)]
pub(crate) enum TemplateNode {
    /// Literal text: its position and its content.
    Text(usize, String),
    Action(Pipeline),
    If(IfBranches),
    With(IfBranches),
    Range(Pipeline, Vec<TemplateNode>, Vec<TemplateNode>),
    Call(TemplateCall),
    Break,
    Continue,
}

/// `if` or `with` and all its `else if`s.
#[derive(Debug)]
pub(crate) struct IfBranches {
    pub(crate) arms: Vec<(Pipeline, Vec<TemplateNode>)>,
    pub(crate) otherwise: Vec<TemplateNode>,
}

/// A call of another template: `{{template "name" pipeline}}`.
#[derive(Debug)]
pub(crate) struct TemplateCall {
    pub(crate) at: usize,
    pub(crate) name: String,
    pub(crate) argument: Option<Pipeline>,
}

/// Commands, each of which gets the value of the one before.
#[derive(Debug)]
pub(crate) struct Pipeline {
    pub(crate) at: usize,
    /// The variables that take the value, with their dollar sign.
    pub(crate) variables: Vec<String>,
    /// Whether the variables exist already (`=`) or are made here (`:=`).
    pub(crate) assigns: bool,
    pub(crate) commands: Vec<PipelineCommand>,
}

/// A value, or a function or method with its arguments.
#[derive(Debug)]
pub(crate) struct PipelineCommand {
    pub(crate) at: usize,
    /// At least one.
    pub(crate) words: Vec<CommandOperand>,
}

/// A part of a command, and its position.
#[derive(Debug)]
pub(crate) struct CommandOperand {
    pub(crate) at: usize,
    pub(crate) term: OperandTerm,
}

/// The kind and content of an operand.
#[derive(Debug)]
pub(crate) enum OperandTerm {
    Dot,
    Nil,
    Bool(bool),
    Number(NumberLiteral),
    /// A string: as written, and its value.
    String(String, String),
    /// Fields of the current data, as in `.a.b`.
    Fields(Vec<String>),
    /// `$x.a.b`: the name with its dollar sign, and the fields.
    Variable(String, Vec<String>),
    Function(String),
    /// `(pipeline).a.b` and `function.a.b`
    Chain(Box<CommandOperand>, Vec<String>),
    Pipeline(Pipeline),
}

impl fmt::Display for Pipeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.variables.is_empty() {
            write!(f, "{} {} ", self.variables.join(", "), if self.assigns { "=" } else { ":=" })?;
        }
        for (number, command) in self.commands.iter().enumerate() {
            if number > 0 {
                f.write_str(" | ")?;
            }
            command.fmt(f)?;
        }
        Ok(())
    }
}

impl fmt::Display for PipelineCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, word) in self.words.iter().enumerate() {
            if number > 0 {
                f.write_str(" ")?;
            }
            word.fmt(f)?;
        }
        Ok(())
    }
}

impl fmt::Display for CommandOperand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fields = |f: &mut fmt::Formatter<'_>, names: &[String]| {
            names.iter().try_for_each(|name| write!(f, ".{name}"))
        };
        match &self.term {
            OperandTerm::Dot => f.write_str("."),
            OperandTerm::Nil => f.write_str("nil"),
            OperandTerm::Bool(value) => value.fmt(f),
            OperandTerm::Number(number) => f.write_str(&number.text),
            OperandTerm::String(written, _) => f.write_str(written),
            OperandTerm::Fields(names) => fields(f, names),
            OperandTerm::Variable(name, names) => {
                f.write_str(name)?;
                fields(f, names)
            }
            OperandTerm::Function(name) => f.write_str(name),
            OperandTerm::Chain(of, names) => {
                of.fmt(f)?;
                fields(f, names)
            }
            OperandTerm::Pipeline(pipeline) => write!(f, "({pipeline})"),
        }
    }
}

impl fmt::Display for TemplateCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{{{template {}", quote(&self.name))?;
        if let Some(argument) = &self.argument {
            write!(f, " {argument}")?;
        }
        f.write_str("}}")
    }
}
