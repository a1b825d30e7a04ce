//! The routes against data in memory.

mod admin;
mod cluster;
mod explain;
mod insight;
mod requests;
mod searches;
mod support;
mod turns;
mod writes;
