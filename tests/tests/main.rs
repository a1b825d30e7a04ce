//! Checks that belong to no single crate: of the source tree, of the manual, and of clients with their servers.

mod layering;
mod manual;
mod servers;
