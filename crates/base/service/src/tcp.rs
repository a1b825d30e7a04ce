//! Opens outgoing TCP connections, and says how long clients may use one.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use hyper::StatusCode;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpStream, ToSocketAddrs, lookup_host};

/// An older connection gets no new request, so that a name that has moved is looked up again. It is also less than the 350
/// seconds after which load balancers of AWS forget an idle connection.
pub const CONNECTION_AGE_MAX: Duration = Duration::from_secs(300);
/// The time for each address in a library that tries them in turn. It allows for a lost packet, which is sent again after a second.
pub const ADDRESS_TIMEOUT: Duration = Duration::from_secs(2);
/// The head start of an address before the next one, as RFC 8305 recommends.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// The maximum number of open attempts for one connection. Each takes a file descriptor.
const ATTEMPTS_MAX: usize = 8;

/// Finds a peer that vanished within a minute, and keeps idle connections in the tables of NATs and load balancers.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(15))
    .with_interval(Duration::from_secs(15))
    .with_retries(3);

/// Returns whether a status ends the use of its connection: a new one may reach another server, or show another certificate.
pub fn ends_connection(status: StatusCode) -> bool {
    status.is_server_error() || matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
}

/// Connects to a server. Its addresses are tried side by side, each with a head start, and the first connection wins.
/// The caller limits the whole time. Cancel-safe.
///
/// # Errors
/// When the name has no address, or none accepts the connection.
pub async fn connect(server: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let stream = race(alternate_families(lookup_host(server).await?.collect())).await?;
    stream.set_nodelay(true)?;
    // Without keep-alives a dead peer is found later, which is no reason to fail.
    let _ = SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE);
    Ok(stream)
}

/// Lets IPv6 and IPv4 take turns, since a whole family may be unreachable. The resolver's favourite stays first.
fn alternate_families(mut addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    for next in 1..addresses.len() {
        let was_ipv4 = addresses[next - 1].is_ipv4();
        let Some(offset) = addresses[next..].iter().position(|address| address.is_ipv4() != was_ipv4) else {
            break;
        };
        addresses[next..=next + offset].rotate_right(1);
    }
    addresses
}

/// Starts the next attempt when one has failed, or after [`ATTEMPT_DELAY`]. If all fail, returns the first error.
async fn race(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut waiting = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut first_error = None;
    loop {
        attempts.extend(waiting.next().map(TcpStream::connect));
        let may_start_another = waiting.len() > 0 && attempts.len() < ATTEMPTS_MAX;
        tokio::select! {
            biased;
            outcome = attempts.next() => match outcome {
                Some(Ok(stream)) => return Ok(stream),
                Some(Err(error)) => first_error = first_error.or(Some(error)),
                None => return Err(first_error.unwrap_or_else(|| io::Error::other("the name has no address"))),
            },
            () = tokio::time::sleep(ATTEMPT_DELAY), if may_start_another => {}
        }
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
    async fn a_slow_address_is_still_tried_beside_the_next() {
        let slow = bind().listen(0).unwrap();
        let _queued = TcpStream::connect(slow.local_addr().unwrap()).await.unwrap();
        let closed = bind();
        let addresses = [slow.local_addr().unwrap(), closed.local_addr().unwrap()];
        let mut connecting = std::pin::pin!(connect(&addresses[..]));
        tokio::time::pause();
        assert!(tokio::time::timeout(ADDRESS_TIMEOUT * 10, &mut connecting).await.is_err());
        tokio::time::resume();
        slow.accept().await.unwrap();
        assert_eq!(connecting.await.unwrap().peer_addr().unwrap(), addresses[0]);
    }

    #[test]
    fn families_take_turns() {
        let addresses = ["[::1]:1", "[::1]:2", "[::1]:3", "[::1]:4", "127.0.0.1:5", "127.0.0.1:6"];
        let ordered = alternate_families(addresses.map(|address| address.parse().unwrap()).to_vec());
        assert_eq!(ordered.iter().map(SocketAddr::port).collect::<Vec<_>>(), [1, 5, 2, 6, 3, 4]);
    }

    #[tokio::test]
    async fn a_refusal_keeps_its_kind() {
        let closed = bind();
        let error = connect(closed.local_addr().unwrap()).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }
}
