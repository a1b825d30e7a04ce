//! The alerts of a rule, from its evaluations to the alert state.

mod commits;
mod evaluations;
mod generated_gaps;
mod holds;
mod support;
