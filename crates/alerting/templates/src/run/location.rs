//! The part of a template that is being computed, for error messages.

use crate::error::TemplateError;
use crate::format::quote;
use crate::syntax::{CommandOperand, Pipeline, PipelineCommand, Template, TemplateCall};

/// The part of a template that a message names.
#[derive(Clone, Copy)]
pub(super) enum ErrorLocation<'t> {
    /// Nothing was computed yet.
    Start,
    Pipeline(&'t Pipeline),
    Command(&'t PipelineCommand),
    Operand(&'t CommandOperand),
    Call(&'t TemplateCall),
}

impl ErrorLocation<'_> {
    /// Returns an error at this position.
    pub(super) fn error(self, template: &Template, cause: String) -> TemplateError {
        let (at, text) = match self {
            Self::Start => return template.source.error(0, cause),
            Self::Pipeline(pipeline) => (pipeline.at, pipeline.to_string()),
            Self::Command(command) => (command.at, command.to_string()),
            Self::Operand(operand) => (operand.at, operand.to_string()),
            Self::Call(call) => (call.at, call.to_string()),
        };
        let cause = format!("executing {} at <{text}>: {cause}", quote(&template.name));
        template.source.error(at, cause)
    }
}
