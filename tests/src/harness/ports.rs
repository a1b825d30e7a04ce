//! Hands out ports that no other test gets, in this run or in another one on the same machine.
//!
//! A port is unbound before its process starts and whenever a test has killed that, so probing cannot tell whose it is. Instead, a run
//! claims whole blocks of ports, by keeping a UDP socket on the first port of each. That works between users and checkouts, and the
//! system ends the claim with the run, however that ends.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// These lie below the range from which the system takes the ports of outgoing connections.
const PORTS: Range<u16> = 10_000..32_000;
const BLOCK_PORTS: u16 = 250;

static POOL: Mutex<PortPool> = Mutex::new(PortPool::new());

/// Returns the first of `count` consecutive ports that nobody listens on; no two calls return the same.
pub fn free_ports(count: u16) -> u16 {
    POOL.lock().unwrap_or_else(PoisonError::into_inner).take_ports(count)
}

/// The blocks of one run.
struct PortPool {
    claims: Vec<UdpSocket>,
    /// What is left of the newest block.
    unused: Range<u16>,
}

impl PortPool {
    const fn new() -> Self {
        Self { claims: Vec::new(), unused: 0..0 }
    }

    fn take_ports(&mut self, count: u16) -> u16 {
        assert!(count < BLOCK_PORTS, "{count} ports do not fit into a block: take them in several calls");
        loop {
            if self.unused.len() < usize::from(count) {
                self.claim_block();
            }
            let first = self.unused.start;
            self.unused.start += count;
            // Other programs know nothing of claims.
            if (first..first + count).all(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()) {
                return first;
            }
        }
    }

    fn claim_block(&mut self) {
        let blocks = PORTS.step_by(BLOCK_PORTS.into());
        let count = blocks.len();
        // Each run begins somewhere else, since processes of an interrupted run may still call their old peers.
        for first in blocks.cycle().skip(std::process::id() as usize % count).take(count) {
            if let Ok(claim) = UdpSocket::bind((Ipv4Addr::LOCALHOST, first)) {
                self.claims.push(claim);
                self.unused = first + 1..first + BLOCK_PORTS;
                return;
            }
        }
        panic!("all ports of {PORTS:?} are claimed: wait until another run of the tests has ended");
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn two_runs_get_different_ports_though_nobody_listens() {
        let mut runs = [PortPool::new(), PortPool::new()];
        let mut ports = BTreeSet::new();
        for turn in 0..50 {
            let first = runs[turn % 2].take_ports(24);
            for port in first..first + 24 {
                assert!(ports.insert(port), "{port} was handed out twice");
            }
        }
    }

    #[test]
    fn the_port_of_another_program_is_left_out() {
        let mut pool = PortPool::new();
        let first = pool.take_ports(2);
        let _listener = TcpListener::bind((Ipv4Addr::LOCALHOST, first + 1)).expect("a free port");
        pool.unused.start = first;
        assert_ne!(pool.take_ports(2), first);
    }
}
