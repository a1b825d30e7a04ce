//! The processes that the user restarted with the command that the launcher prints. They are not its children, but still belong
//! to the cluster: a stop ends them in the same order.
//!
//! These processes are recognized by their command line, which names the role and the node's own configuration file. A signal
//! goes through a handle of the process, so never to another process that reused its pid.

use std::os::fd::OwnedFd;

use cluster::MemberRole;
use procfs::process::{Process, all_processes};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use crate::launcher::plan::PlannedProcess;
use crate::launcher::ready::PAUSE;
use crate::settings::STANDALONE;

const CONFIG_FILE: &str = "--config.file=";

/// The restarted processes that were running at the time of the search.
pub(crate) struct RestartedProcesses(Vec<(Process, OwnedFd)>);

impl RestartedProcesses {
    /// Finds those that run one of the nodes; `children` are left out.
    pub(crate) fn find<'a>(nodes: impl IntoIterator<Item = &'a PlannedProcess>, children: &[u32]) -> Self {
        let nodes: Vec<&PlannedProcess> = nodes.into_iter().collect();
        let is_child = |process: &Process| children.contains(&process.pid.unsigned_abs());
        let is_node = |process: &Process| nodes.iter().any(|node| runs(process, node));
        let processes = all_processes().into_iter().flatten().flatten();
        let restarted = processes.filter(|process| !is_child(process) && is_node(process));
        let found = restarted.filter_map(|process| {
            let handle = pidfd_open(Pid::from_raw(process.pid)?, PidfdFlags::empty()).ok()?;
            // Had the process ended before the handle was opened, another one could have its pid.
            is_running(&process).then_some((process, handle))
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
        while self.0.iter().any(|(process, _)| is_running(process)) {
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Returns whether a process runs; one that has ended and waits for its parent has no command line.
fn is_running(process: &Process) -> bool {
    process.cmdline().is_ok_and(|line| !line.is_empty())
}

/// Returns whether a process runs a node: by its role and by its own configuration file.
fn runs(process: &Process, node: &PlannedProcess) -> bool {
    let Ok(line) = process.cmdline() else { return false };
    let mut arguments = line.iter().map(String::as_str).skip(1);
    let has_role = arguments.next() == Some(node.role.map_or(STANDALONE, MemberRole::as_str));
    let file = arguments.find_map(|argument| argument.strip_prefix(CONFIG_FILE));
    let (Some(file), true) = (file, has_role) else { return false };
    // A relative path belongs to the directory that the process was started in.
    process.cwd().is_ok_and(|directory| directory.join(file) == node.directory.join("norn.yml"))
}
