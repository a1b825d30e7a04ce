//! Why a template was refused, or failed while it ran.

/// An error in a template, with its position.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("template: {name}:{line}:{column}: {cause}")]
pub struct TemplateError {
    /// The template's name.
    pub name: String,
    /// The line, counted from 1.
    pub line: usize,
    /// Bytes before the position on its line, as Go counts.
    pub column: usize,
    /// The message, without the position.
    pub cause: String,
}
