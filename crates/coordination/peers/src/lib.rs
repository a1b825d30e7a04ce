//! Sends Raft's messages between nodes over gRPC: [`GrpcTransport`] sends, [`RaftService`] receives, and [`PeerAddresses`]
//! knows the addresses.
//!
//! Does not interpret the messages; `proto/norn/raft.proto` defines their envelope.

mod addresses;
mod heartbeats;
mod service;
mod transport;
mod wrong_node;

pub use addresses::PeerAddresses;
pub use service::RaftService;
pub use transport::GrpcTransport;
