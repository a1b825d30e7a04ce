//! Ports for processes of this run, below the range from which the system takes ports of outgoing connections.

use std::net::TcpListener;
use std::sync::atomic::{AtomicU32, Ordering};

use super::PORTS;

const FIRST: u16 = PORTS.start;
const COUNT: u16 = PORTS.end - PORTS.start;
/// Test runners may run each test in a process of its own: each begins somewhere else.
const A_PROCESS: u32 = 128;

static TAKEN: AtomicU32 = AtomicU32::new(0);

/// Returns the first of `count` consecutive ports that nobody listens on; no two calls return the same.
pub(crate) fn free_ports(count: u16) -> u16 {
    let start = std::process::id() * A_PROCESS;
    for _attempt in 0..COUNT / count {
        let taken = TAKEN.fetch_add(count.into(), Ordering::Relaxed);
        let first = FIRST + ((start + taken) % u32::from(COUNT)) as u16;
        let is_free = |port| PORTS.contains(&port) && TcpListener::bind(("127.0.0.1", port)).is_ok();
        if (first..first + count).all(is_free) {
            return first;
        }
    }
    panic!("no {count} consecutive free ports");
}
