//! Detects whether a silent peer is slow or unreachable.
//!
//! A dead connection is detected only after nine seconds, and the peer's membership ends no sooner; a query cannot wait that
//! long. A machine that lost power or network accepts no new connection either, and that shows at once.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::sync::Notify;

/// How long a peer may take to begin its response before its machine is probed, and the time between probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(750);
/// How long a connection may take. A lost packet is sent again only after a second, so one is not proof of death.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(400);
/// How many connections in a row must fail.
const ATTEMPTS: usize = 2;

/// Returns once a peer that has not begun to answer stops accepting connections. Never returns if the response has begun, or if
/// the peer is not reached by IP and port, as within one process.
pub(crate) async fn detect_unreachable(address: &str, begun: &Notify) {
    let Ok(address) = address.parse::<SocketAddr>() else { return std::future::pending().await };
    while tokio::time::timeout(PROBE_INTERVAL, begun.notified()).await.is_err() {
        let mut failures = 0;
        while failures < ATTEMPTS && !accepts_connections(address).await {
            failures += 1;
        }
        if failures == ATTEMPTS {
            return;
        }
    }
    std::future::pending().await
}

pub(crate) async fn accepts_connections(address: SocketAddr) -> bool {
    matches!(tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_peer_is_unreachable_only_if_it_accepts_no_connections() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        let begun = Notify::new();
        let slow = tokio::time::timeout(PROBE_INTERVAL * 3, detect_unreachable(&address, &begun)).await;
        assert!(slow.is_err(), "it is there, and takes its time");
        drop(listener);
        detect_unreachable(&address, &begun).await;
        begun.notify_one();
        assert!(
            tokio::time::timeout(PROBE_INTERVAL * 3, detect_unreachable(&address, &begun)).await.is_err(),
            "it has begun"
        );
        assert!(
            tokio::time::timeout(PROBE_INTERVAL * 3, detect_unreachable("standalone", &begun)).await.is_err()
        );
    }
}
