//! The log, as Raft uses it, with crashes and damage.

#![allow(clippy::unwrap_used, reason = "a test may panic, its helpers too")]

mod crashes;
mod damage;
mod engine;
mod model;
mod support;
