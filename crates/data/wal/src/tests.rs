//! The log, as Raft uses it, with crashes and damage.

mod crashes;
mod damage;
mod engine;
mod model;
mod support;
