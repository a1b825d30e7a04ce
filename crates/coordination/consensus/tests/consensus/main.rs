//! Raft groups, with real logs and in simulations.
//!
//! This is a program of its own because `simulation` replaces `getrandom` for the whole process.

#![allow(clippy::unwrap_used, reason = "a test may panic, its helpers too")]

mod cluster;
mod old_disks;
mod recreated;
mod simulation;
mod slow;
mod support;
mod transfers;
