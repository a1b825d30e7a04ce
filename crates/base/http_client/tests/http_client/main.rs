//! The client, against real servers.

mod responses;
mod tls;
