//! Simulated hosts: a network namespace for each process, one for the test, and a switch between them.
//!
//! The namespaces have no names: each exists as long as a process that holds it, which ends with the test, however that
//! ends. Everything a host receives passes its own packet filter, which can block single directions of single pairs.
//!
//! Needs root and the programs `unshare`, `nsenter`, `ip` and `nft`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::harness::ProcessHost;
use crate::harness::cluster::PROCESSES;

/// First three parts of all addresses, which are only visible inside.
const NETWORK: &str = "10.77.0";

/// A network of hosts, initially all connected.
pub(crate) struct NetworkLab {
    _switch: HostNamespace,
    /// One host per process of a cluster, and finally that of the test itself.
    hosts: Vec<HostNamespace>,
    /// Packets that each host drops, as conditions of its packet filter.
    dropped: BTreeMap<usize, Vec<String>>,
}

impl NetworkLab {
    /// Index of the host on which the test runs.
    pub(crate) const CLIENT: usize = PROCESSES as usize;

    /// Runs a test within a new lab.
    pub(crate) fn run(test: impl AsyncFnOnce(&mut Self) + Send + 'static) {
        let here = std::thread::current();
        let name = here.name().unwrap_or("a test").to_owned();
        let mut lab = Self::new().expect("network namespaces, which need root, ip and nft");
        // All threads of the runtime are children of this one, so they run on the same host.
        let thread = std::thread::Builder::new().name(name).spawn(move || {
            lab.hosts[Self::CLIENT].enter();
            let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
            runtime.expect("a runtime").block_on(test(&mut lab));
        });
        if let Err(panic) = thread.expect("a thread").join() {
            std::panic::resume_unwind(panic);
        }
    }

    /// Gives a host a disk of its own, in memory, as the directory `path`.
    pub(crate) fn mount_disk(&self, host: usize, path: &Path, mebibytes: u64) {
        std::fs::create_dir_all(path).expect("a directory");
        let arguments = format!("-t tmpfs -o size={mebibytes}m tmpfs {}", path.display());
        self.hosts[host].run("mount", &arguments).expect("root may");
    }

    fn new() -> Result<Self, String> {
        let switch = HostNamespace::new()?;
        switch.run("ip", "link add name switch type bridge")?;
        switch.run("ip", "link set switch up")?;
        let mut hosts = Vec::new();
        for index in 0..=Self::CLIENT {
            let host = HostNamespace::new()?;
            let pid = host.holder.id();
            switch.run("ip", &format!("link add port{index} type veth peer name eth0 netns {pid}"))?;
            switch.run("ip", &format!("link set port{index} master switch up"))?;
            host.run("ip", &format!("address add {}/24 dev eth0", address(index)))?;
            host.run("ip", "link set eth0 up")?;
            host.run("ip", "link set lo up")?;
            host.filter(&[])?;
            hosts.push(host);
        }
        Ok(Self { _switch: switch, hosts, dropped: BTreeMap::new() })
    }

    /// Returns the hosts for the processes of a cluster.
    pub(crate) fn hosts(&self) -> Vec<ProcessHost> {
        let host = |(index, namespace): (usize, &HostNamespace)| ProcessHost {
            grpc: format!("{}:9095", address(index)),
            http: format!("{}:9090", address(index)),
            entry: namespace.entry(),
        };
        self.hosts[..Self::CLIENT].iter().enumerate().map(host).collect()
    }

    /// Returns the address of the host of the test itself.
    pub(crate) fn client_ip() -> String {
        address(Self::CLIENT)
    }

    /// Blocks all packets from one host to another; the other direction still works.
    pub(crate) fn cut(&mut self, from: usize, to: usize) {
        self.drop_at(to, format!("ip saddr {}", address(from)));
    }

    /// Cuts both directions between a host and all others.
    pub(crate) fn isolate(&mut self, host: usize) {
        for other in (0..=Self::CLIENT).filter(|other| *other != host) {
            self.cut(host, other);
            self.cut(other, host);
        }
    }

    /// Drops this percentage of the packets to a host.
    pub(crate) fn lose(&mut self, host: usize, percent: u32) {
        self.drop_at(host, format!("numgen random mod 100 < {percent}"));
    }

    /// Removes all blocks and losses.
    pub(crate) fn heal(&mut self) {
        for host in std::mem::take(&mut self.dropped).into_keys() {
            self.hosts[host].filter(&[]).expect("the filter was there");
        }
    }

    /// Limits the rate at which a host sends, in kbit/s; [`NetworkLab::unthrottle`] removes the limit.
    pub(crate) fn throttle(&self, host: usize, kbit: u32) {
        let command = format!("qdisc replace dev eth0 root tbf rate {kbit}kbit burst 16kb latency 200ms");
        self.hosts[host].run("tc", &command).expect("tc limits");
    }

    /// Removes the limit set by [`NetworkLab::throttle`].
    pub(crate) fn unthrottle(&self, host: usize) {
        self.hosts[host].run("tc", "qdisc delete dev eth0 root").expect("it was limited");
    }

    fn drop_at(&mut self, host: usize, condition: String) {
        let dropped = self.dropped.entry(host).or_default();
        dropped.push(condition);
        self.hosts[host].filter(dropped).expect("the filter was there");
    }
}

fn address(host: usize) -> String {
    format!("{NETWORK}.{}", host + 1)
}

/// Network and mount namespaces of one host.
struct HostNamespace {
    /// Runs as long as its input is open, and keeps the namespaces alive.
    holder: Child,
}

impl HostNamespace {
    fn new() -> Result<Self, String> {
        let failed = |error: std::io::Error| format!("unshare: {error}");
        let mut holder = Command::new("unshare")
            .args(["--net", "--mount", "cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .map_err(failed)?;
        // An echo proves that the process holds the namespaces.
        let input = holder.stdin.as_mut().expect("piped");
        let output = holder.stdout.as_mut().expect("piped");
        let echo = input.write_all(b"?").and_then(|()| output.read_exact(&mut [0]));
        let namespace = Self { holder };
        echo.map_err(failed)?;
        Ok(namespace)
    }

    /// Returns the prefix that runs a command in these namespaces.
    fn entry(&self) -> Vec<String> {
        let pid = self.holder.id().to_string();
        ["nsenter", "--target", &pid, "--net", "--mount"].map(str::to_owned).into()
    }

    /// Moves the calling thread into the namespaces; threads that it starts inherit them.
    fn enter(&self) {
        let file = File::open(format!("/proc/{}/ns/net", self.holder.id())).expect("the holder lives");
        move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network)).expect("root may");
    }

    fn run(&self, program: &str, arguments: &str) -> Result<(), String> {
        self.feed(program, arguments, "")
    }

    fn feed(&self, program: &str, arguments: &str, input: &str) -> Result<(), String> {
        let failed = |error: std::io::Error| format!("{program}: {error}");
        let entry = self.entry();
        let mut command = Command::new(&entry[0]);
        command.args(&entry[1..]).arg(program).args(arguments.split_whitespace());
        let piped = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = piped.spawn().map_err(failed)?;
        // Dropped at once, which closes the input. A program that does not read it reports the reason on standard
        // error.
        let _ = child.stdin.take().expect("piped").write_all(input.as_bytes());
        let output = child.wait_with_output().map_err(failed)?;
        let text = String::from_utf8_lossy(&output.stderr);
        if output.status.success() { Ok(()) } else { Err(format!("{program} {arguments}: {}", text.trim())) }
    }

    /// Replaces the packet filter with one that drops packets that match any condition.
    fn filter(&self, conditions: &[String]) -> Result<(), String> {
        let rules: String = conditions.iter().map(|condition| format!("    {condition} drop\n")).collect();
        let table = format!(
            "table inet faults\ndelete table inet faults\ntable inet faults {{\n  chain input {{\n    \
             type filter hook input priority 0\n{rules}  }}\n}}\n"
        );
        self.feed("nft", "-f -", &table)
    }
}

impl Drop for HostNamespace {
    fn drop(&mut self) {
        // Closing its input ends the process.
        drop(self.holder.stdin.take());
        let _ = self.holder.wait();
    }
}
