//! The server: turns flags and files into a process that runs one role or all of them.
//!
//! 1. `cli` defines the flags, `settings` reads the files they name; every error is one line on standard error and exit code 2.
//! 2. `process` makes the service context, binds the listeners, builds the `roles`, serves until SIGTERM or SIGINT, and
//!    stops gracefully within a deadline; an error on the way is one line and exit code 1.
//! 3. `reload` applies changes of the configuration file while the process runs.
//! 4. `access` reads the cluster key, which processes and commands present to one another.
//! 5. `web_access` controls access over HTTP, and `guard` which pages may have a browser change something.
//! 6. `launcher` is `norn cluster`: it runs no role itself, it starts this executable once for each.
//!
//! The public modules let the crate `tools` read files and keys exactly as a server does. Not here: what the roles do.

pub mod access;
mod admission;
mod agent;
mod bucket_watch;
pub mod cli;
pub mod client;
mod clusters_port;
mod data_dir;
pub mod fatal;
pub mod features;
pub mod first_contact;
mod guard;
mod launcher;
mod listen;
pub mod manual;
mod memory;
mod memory_account;
mod mimir_prefix;
pub mod open_files;
pub mod other_ports;
mod own_metrics;
mod process;
mod reload;
mod request_pool;
mod roles;
mod self_watch;
pub mod settings;
pub mod signals;
mod sole_tenant;
mod tenant_label;
mod tenant_rates;
pub mod web_access;

use std::collections::BTreeMap;

use cluster::MemberRole;

use crate::cli::{IgnoredFlags, ServerCommand};
use crate::fatal::FatalError;
use crate::manual::Manual;

/// Runs a command until a signal stops it. `flag_values` holds the flags and values that the API reports.
///
/// # Errors
/// One line, when the process cannot start or continue.
pub fn run(
    command: &ServerCommand,
    flag_values: BTreeMap<String, String>,
    ignored: &IgnoredFlags,
    manual: Manual,
) -> Result<(), FatalError> {
    let (role, flags) = match command {
        ServerCommand::Cluster(flags) => {
            for flag in &ignored.of_prometheus {
                println!("--{flag} has no effect");
            }
            return launcher::run(flags);
        }
        ServerCommand::Standalone(flags) => {
            flags.launcher_pid.map(launcher::die_with_parent).transpose()?;
            return process::run(
                settings::standalone(flags, flag_values)?,
                &flags.process.logs,
                ignored,
                manual,
            );
        }
        ServerCommand::Scraper(flags) => (MemberRole::Scraper, flags),
        ServerCommand::Ingester(flags) => (MemberRole::Ingester, flags),
        ServerCommand::Gateway(flags) => (MemberRole::Gateway, flags),
        ServerCommand::Querier(flags) => (MemberRole::Querier, flags),
        ServerCommand::Compactor(flags) => (MemberRole::Compactor, flags),
        ServerCommand::Ruler(flags) => (MemberRole::Ruler, flags),
        ServerCommand::Alertmanager(flags) => (MemberRole::Alertmanager, flags),
    };
    flags.launcher_pid.map(launcher::die_with_parent).transpose()?;
    process::run(settings::role(role, flags, flag_values)?, &flags.process.logs, ignored, manual)
}
