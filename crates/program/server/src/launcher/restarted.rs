//! The processes that the user restarted with the command that the launcher prints. They are not its children, but still belong
//! to the cluster: a stop ends them in the same order.
//!
//! These processes are recognized by their command line, which names the role and the node's own configuration file. A signal
//! goes through a handle of the process, so never to another process that reused its pid.

use std::ffi::OsStr;
use std::fs;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use cluster::MemberRole;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use crate::launcher::plan::PlannedProcess;
use crate::launcher::ready::PAUSE;
use crate::settings::STANDALONE;

const CONFIG_FILE: &str = "--config.file=";

/// The restarted processes that were running at the time of the search.
pub(crate) struct RestartedProcesses(Vec<(u32, OwnedFd)>);

impl RestartedProcesses {
    /// Finds those that run one of the nodes; `children` are left out.
    pub(crate) fn find<'a>(nodes: impl IntoIterator<Item = &'a PlannedProcess>, children: &[u32]) -> Self {
        let nodes: Vec<&PlannedProcess> = nodes.into_iter().collect();
        let is_node = |pid: u32| nodes.iter().any(|node| runs(pid, node));
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
        let found = pids.filter(|pid| !children.contains(pid) && is_node(*pid)).filter_map(|pid| {
            let handle = pidfd_open(Pid::from_raw(pid.try_into().ok()?)?, PidfdFlags::empty()).ok()?;
            // The pid may have been reused before the handle was opened.
            is_node(pid).then_some((pid, handle))
        });
        Self(found.collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        for (_, handle) in &self.0 {
            // A process that has ended needs no signal.
            let _ = pidfd_send_signal(handle, signal);
        }
    }

    /// Waits until all have ended. Cancel-safe.
    pub(crate) async fn ended(&self) {
        while self.0.iter().any(|(pid, _)| is_running(*pid)) {
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Returns whether a process runs; one that has ended and waits for its parent has no command line.
fn is_running(pid: u32) -> bool {
    fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| !line.is_empty())
}

/// Returns whether a process runs a node: by its role and by its own configuration file.
fn runs(pid: u32, node: &PlannedProcess) -> bool {
    let process = PathBuf::from(format!("/proc/{pid}"));
    let Ok(line) = fs::read(process.join("cmdline")) else { return false };
    let mut arguments = line.split(|byte| *byte == 0).skip(1);
    let has_role = arguments.next() == Some(node.role.map_or(STANDALONE, MemberRole::as_str).as_bytes());
    let file = arguments.find_map(|argument| argument.strip_prefix(CONFIG_FILE.as_bytes()));
    let (Some(file), true) = (file, has_role) else { return false };
    let given = Path::new(OsStr::from_bytes(file));
    // A relative path belongs to the directory that the process was started in.
    let file = fs::read_link(process.join("cwd")).map(|directory| directory.join(given));
    file.is_ok_and(|file| file == node.directory.join("norn.yml"))
}
