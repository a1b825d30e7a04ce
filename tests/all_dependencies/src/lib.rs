//! Depends on every external crate that the workspace uses, and has no code.
//!
//! Cargo chooses a dependency's features from the crates that a command selects, so `cargo test -p ingester` would compile much of what
//! `cargo test --workspace` has built again, with fewer features. With this crate as a development dependency, both choose the same.
