//! The client, against real servers.

mod answers;
mod tls;
