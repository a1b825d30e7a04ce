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

/// Go's words for failures of a running template that other labels or values might avoid.
const DEPENDS_ON_DATA: [&str; 2] = ["error calling ", "invalid value; expected "];
/// Among those, the failures that come from types and constants.
const CERTAIN: [&str; 2] = ["incompatible types for comparison", "unknown time zone"];

impl TemplateError {
    /// Returns whether the template might work with other data, so that its failure on a sample proves nothing.
    pub fn depends_on_data(&self) -> bool {
        let has_any = |words: &[&str]| words.iter().any(|words| self.cause.contains(words));
        has_any(&DEPENDS_ON_DATA) && !has_any(&CERTAIN)
    }
}
