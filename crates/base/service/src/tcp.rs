//! Opens outgoing TCP connections, and says how long clients may use one.

use std::convert::Infallible;
use std::error::Error;
use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use hyper::{StatusCode, Uri};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpStream, ToSocketAddrs, lookup_host};
use tower::{ServiceExt as _, service_fn};

/// An older connection gets no new request, so that a name that has moved is looked up again. It is also less than the 350
/// seconds after which load balancers of AWS forget an idle connection.
pub const CONNECTION_AGE_MAX: Duration = Duration::from_secs(300);
/// How long one of several addresses is tried. It allows for a lost packet, which is sent again after a second.
pub const ADDRESS_TIMEOUT: Duration = Duration::from_secs(2);

/// Finds a peer that vanished within a minute, and keeps idle connections in the tables of NATs and load balancers.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(15))
    .with_interval(Duration::from_secs(15))
    .with_retries(3);

/// Returns whether a status ends the use of its connection: a new one may reach another server, or show another certificate.
pub fn ends_connection(status: StatusCode) -> bool {
    status.is_server_error() || matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
}

/// Connects to a server. As in Go, IPv6 and IPv4 are tried side by side, 300 ms apart, and the addresses of one family in turn.
/// The caller limits the whole time. Cancel-safe.
///
/// # Errors
/// When the name has no address, or none accepts the connection.
pub async fn connect(server: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let addresses: Vec<SocketAddr> = lookup_host(server).await?.collect();
    let ipv4_count = addresses.iter().filter(|address| address.is_ipv4()).count();
    let turns = ipv4_count.max(addresses.len() - ipv4_count) as u32;
    let resolver = service_fn(move |_: Name| ready(Ok::<_, Infallible>(addresses.clone().into_iter())));
    let mut connector = HttpConnector::new_with_resolver(resolver);
    connector.set_nodelay(true);
    // The library divides this time among the addresses of a family.
    connector.set_connect_timeout((turns > 1).then_some(ADDRESS_TIMEOUT * turns));
    // The resolver ignores this name, and its addresses have their ports.
    let connected = connector.oneshot(Uri::from_static("http://resolved")).await;
    let stream = connected.map_err(to_io_error)?.into_inner();
    // Without keep-alives a dead peer is found later, which is no reason to fail.
    let _ = SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE);
    Ok(stream)
}

/// Returns the system's error beneath the library's, because callers decide by its kind.
fn to_io_error(error: impl Error + Send + Sync + 'static) -> io::Error {
    match error.source().and_then(|cause| cause.downcast_ref::<io::Error>()) {
        Some(cause) => cause.raw_os_error().map_or_else(|| cause.kind().into(), io::Error::from_raw_os_error),
        None => io::Error::other(error),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    fn bind() -> TcpSocket {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        socket
    }

    #[tokio::test]
    async fn an_address_that_drops_packets_is_passed_over() {
        // Linux ignores further attempts while the queue of a listener is full.
        let silent = bind().listen(0).unwrap();
        let _queued = TcpStream::connect(silent.local_addr().unwrap()).await.unwrap();
        let working = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses = [&silent, &working].map(|listener| listener.local_addr().unwrap());
        assert_eq!(connect(&addresses[..]).await.unwrap().peer_addr().unwrap(), addresses[1]);
    }

    #[tokio::test]
    async fn a_refusal_keeps_its_kind() {
        let closed = bind();
        let error = connect(closed.local_addr().unwrap()).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }
}
