//! Clients and servers of several crates, over real connections.

mod cluster_tls;
mod foreign_tls;
mod large_state;
mod s3;
mod stores;
