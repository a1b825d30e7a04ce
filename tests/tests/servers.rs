//! Clients and servers of several crates, over real connections.

mod azure_refusals;
mod bucket_contract;
mod cluster_tls;
mod foreign_tls;
mod large_state;
mod s3;
mod store_habits;
mod stores;
