//! Listening sockets, with errors that say which flag to change.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket};
use tokio::time::Instant;

use crate::fatal::FatalError;

/// How long a port may stay in use before that is an error. The processes of a launcher that was killed end a moment after it.
const BIND_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between two attempts to bind such a port.
const FREE_PAUSE: Duration = Duration::from_millis(20);
/// How many connections may wait in the kernel until they are accepted. This is Linux's default maximum.
///
/// Beyond it, the kernel drops packets. A request may then arrive so long after its connection that this is evicted as idle.
const BACKLOG: u16 = 4096;

/// Checks that `address` can be bound, at the latest after [`BIND_TIMEOUT`].
///
/// # Errors
/// Those of [`bind`].
pub(crate) async fn wait_until_free(address: &str, setting: &str) -> Result<(), FatalError> {
    let deadline = Instant::now() + BIND_TIMEOUT;
    loop {
        match bind(address, setting).await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(FREE_PAUSE).await,
            bound => return bound.map(drop),
        }
    }
}

/// Binds `address` (`host:port`, or `:port` for all interfaces).
///
/// # Errors
/// One line that names the address and `setting`, the flag or key to change.
pub(crate) async fn bind(address: &str, setting: &str) -> Result<TcpListener, FatalError> {
    open(address).await.and_then(raise_backlog).map_err(|error| {
        let advice = match error.kind() {
            ErrorKind::AddrInUse => {
                format!("address already in use: stop the other process or choose another {setting}")
            }
            ErrorKind::PermissionDenied => {
                format!("permission denied: choose a port of 1024 or above as {setting}")
            }
            ErrorKind::AddrNotAvailable => {
                format!("this machine does not have that address: choose another {setting}")
            }
            ErrorKind::InvalidInput => format!("not an address of the form host:port: correct {setting}"),
            _ => format!("{error}: choose another {setting}"),
        };
        FatalError::usage(format!("listen tcp {address}: {advice}"))
    })
}

/// Returns the port of an address that means all interfaces. As in Go, each spelling means both IPv6 and IPv4.
pub(crate) fn wildcard_port(address: &str) -> Option<u16> {
    let (host, port) = address.rsplit_once(':')?;
    port.parse().ok().filter(|_| matches!(host, "" | "0.0.0.0" | "[::]"))
}

async fn open(address: &str) -> io::Result<TcpListener> {
    let Some(port) = wildcard_port(address) else { return TcpListener::bind(address).await };
    match open_dual_stack(port) {
        // The machine may have no IPv6.
        Err(error) if error.kind() != ErrorKind::AddrInUse => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await
        }
        opened => opened,
    }
}

fn open_dual_stack(port: u16) -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v6()?;
    // The default depends on `net.ipv6.bindv6only`.
    socket2::SockRef::from(&socket).set_only_v6(false)?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv6Addr::UNSPECIFIED, port).into())?;
    socket.listen(BACKLOG.into())
}

/// [`TcpListener::bind`] leaves room for only 128 connections.
fn raise_backlog(listener: TcpListener) -> io::Result<TcpListener> {
    socket2::SockRef::from(&listener).listen(BACKLOG.into())?;
    Ok(listener)
}

/// Returns how the process that listens on `address` is reached from this machine.
pub(crate) fn reachable(address: &str) -> String {
    wildcard_port(address).map_or_else(|| address.to_owned(), |port| format!("127.0.0.1:{port}"))
}

/// Says who can reach an HTTP port, unless only this machine can.
pub(crate) fn exposure(bound: std::net::SocketAddr, web_config: Option<&std::path::Path>) -> Option<String> {
    let port = bound.port();
    (!bound.ip().is_loopback()).then(|| match web_config {
        Some(file) => {
            format!("listening on {bound}: other machines have access as {} allows", file.display())
        }
        None => format!(
            "listening on {bound}: other machines can read and write without a login. Restrict that with \
             --web.listen-address=127.0.0.1:{port} or --web.config.file"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_error_is_one_line_that_names_the_flag() {
        let held = bind("127.0.0.1:0", "--web.listen-address").await.expect("a free port");
        let address = held.local_addr().expect("bound").to_string();
        let error = bind(&address, "--web.listen-address").await.expect_err("the port is taken").to_string();
        let expected = format!(
            "listen tcp {address}: address already in use: stop the other process or choose another --web.listen-address"
        );
        assert_eq!(error, expected);
        let error = bind("nonsense", "--web.listen-address").await.expect_err("not an address").to_string();
        assert_eq!(
            error,
            "listen tcp nonsense: not an address of the form host:port: correct --web.listen-address"
        );
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_burst_of_connections_waits_to_be_accepted() {
        let listener = bind("127.0.0.1:0", "--flag").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let kernel_max = std::fs::read_to_string("/proc/sys/net/core/somaxconn").expect("Linux has it");
        for _ in 0..kernel_max.trim().parse::<u32>().expect("a number").min(500) {
            // A connection keeps its place in the queue after the client has closed it.
            std::net::TcpStream::connect_timeout(&address, Duration::from_secs(60)).expect("there is room");
        }
    }

    #[test]
    fn addresses_without_host_are_all_interfaces() {
        assert_eq!([":9090", "0.0.0.0:9090", "[::]:9090"].map(reachable), ["127.0.0.1:9090"; 3]);
        assert_eq!(["10.0.0.0:80", "[fd00::7]:80"].map(reachable), ["10.0.0.0:80", "[fd00::7]:80"]);
    }

    #[tokio::test]
    #[ignore = "needs IPv6"]
    async fn all_interfaces_are_those_of_both_families() {
        for address in [":0", "0.0.0.0:0", "[::]:0"] {
            let listener = bind(address, "--flag").await.expect("a free port");
            let port = listener.local_addr().expect("bound").port();
            for host in ["127.0.0.1", "::1"] {
                tokio::net::TcpStream::connect((host, port)).await.expect(host);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_port_may_become_free_within_the_timeout() {
        let taken = bind("127.0.0.1:0", "--flag").await.expect("a free port");
        let address = taken.local_addr().expect("it is bound").to_string();
        wait_until_free(&address, "--flag").await.expect_err("it stays in use");
        let free = async {
            tokio::time::sleep(BIND_TIMEOUT / 2).await;
            drop(taken);
        };
        let (checked, ()) = tokio::join!(wait_until_free(&address, "--flag"), free);
        checked.expect("it became free");
    }

    #[test]
    fn a_port_that_other_machines_reach_is_announced() {
        let note = |address: &str| exposure(address.parse().expect("an address"), None);
        assert_eq!([note("127.0.0.1:9090"), note("[::1]:9090")], [None, None]);
        let open = note("0.0.0.0:9090").expect("a note");
        assert!(open.starts_with("listening on 0.0.0.0:9090: other machines can read and write"), "{open}");
    }
}
