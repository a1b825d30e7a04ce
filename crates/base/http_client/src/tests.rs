//! The client, against real servers.

mod pool;
mod responses;
mod tls;
