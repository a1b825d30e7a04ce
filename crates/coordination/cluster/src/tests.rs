//! The control group's state, and the plans made from it.

mod deletes;
mod imports;
mod jobs;
mod planner;
mod rebuild;
mod selector_retention;
mod settings;
mod state;
mod unknown_fields;
