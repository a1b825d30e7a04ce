//! The routes against data in memory.

mod admin;
mod admission;
mod arrow;
mod cluster;
mod explain;
mod fleet;
mod incidents;
mod insight;
mod requests;
mod searches;
mod sharing;
mod support;
