//! The options of every outgoing TCP connection.

use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

/// Finds a peer that vanished within a minute, and keeps idle connections in the tables of NATs and load balancers.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(15))
    .with_interval(Duration::from_secs(15))
    .with_retries(3);

/// Makes a connection send small writes at once, and probe its peer while it is idle.
pub fn tune(stream: &TcpStream) {
    // An option that the system refuses makes requests slower, not wrong.
    let _ = stream.set_nodelay(true);
    let _ = SockRef::from(stream).set_tcp_keepalive(&KEEPALIVE);
}
