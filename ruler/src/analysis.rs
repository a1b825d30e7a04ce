//! What the expressions of rules show without evaluating them: what they read, and what is likely to be a mistake. Pure.

pub(crate) mod inputs;
pub(crate) mod joins;
pub(crate) mod lints;
pub(crate) mod needed_metrics;
