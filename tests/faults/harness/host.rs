//! The host of a process, and its addresses.

use std::process::Command;

use crate::harness::free_ports;

/// Host and addresses for one process.
#[derive(Clone, Debug)]
pub(crate) struct ProcessHost {
    /// Address of the gRPC server.
    pub(crate) grpc: String,
    /// Address of the HTTP server.
    pub(crate) http: String,
    /// Prefix that runs a command on this host; empty for this machine.
    pub(crate) entry: Vec<String>,
}

impl ProcessHost {
    /// Returns hosts on the loopback interface.
    pub(crate) fn local(count: u16) -> Vec<Self> {
        let first = free_ports(2 * count);
        let at = |port: u16| format!("127.0.0.1:{port}");
        let host =
            |index| Self { grpc: at(first + 2 * index), http: at(first + 2 * index + 1), entry: Vec::new() };
        (0..count).map(host).collect()
    }

    /// Returns a command that runs on this host; `program` must be an absolute path.
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut words = self.entry.iter().map(String::as_str).chain([program]);
        let mut command = Command::new(words.next().expect("the program is one"));
        command.args(words);
        command
    }
}
