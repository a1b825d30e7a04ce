//! The commands of `norn`: command line, configuration file, which roles run in this process.
//!
//! 1. `cli` reads the flags, `settings` the files they name; every fault is one line on standard error and exit code 2.
//! 2. `process` makes the service context, binds the listeners, builds the roles, serves until SIGTERM or SIGINT, and
//!    stops gracefully within a deadline; a fault on the way is one line and exit code 1.
//! 3. `launcher` is `norn cluster`: it runs no role itself, it starts this executable once for each.
//! 4. `tools` are the commands that inspect blocks and exit.
//! 5. `import` brings the samples of other databases into a running cluster; it runs no role.
//! 6. `admin` shows the members, replicas and leaders of a running cluster, and changes them.
//! 7. `recover` rebuilds groups that lost their majority for good; it works on the data on disks and in buckets. `backup` copies a bucket.
//! 8. `export` writes a querier's samples as text or as blocks of Prometheus, and a bucket's as Parquet.
//! 9. `reload` applies changes of the configuration file while the process runs.
//! 10. `query` has a server evaluate an expression and prints the result.
//! 11. `check` validates files, and `test_rules` runs unit tests of rules.
//! 12. `access` reads the cluster key, which processes and commands present to one another; `key` makes one.
//! 13. `web_access` controls access over HTTP, and `guard` which pages may have a browser change something.
//!
//! Not here: what the roles do.

mod access;
mod admin;
mod agent;
mod backup;
mod bucket_watch;
mod check;
mod cli;
mod clusters_port;
mod contact;
mod data_dir;
mod doctor;
mod export;
mod fault;
mod features;
mod guard;
mod import;
mod key;
mod launcher;
mod listen;
mod memory;
mod process;
mod query;
mod recover;
mod reload;
mod request_pool;
mod roles;
mod runbooks;
mod self_watch;
mod server;
mod settings;
mod signals;
mod test_rules;
mod tools;
mod web_access;

use std::process::ExitCode;

use crate::cli::{CliCommand, CommandLine};
use crate::fault::FatalError;

/// Runs the command that the arguments of the process name.
pub fn main() -> ExitCode {
    let line = match cli::parse(std::env::args_os()) {
        Ok(line) => line,
        Err(exit) => return exit.print(),
    };
    match run(line) {
        Ok(()) => ExitCode::SUCCESS,
        Err(fault) => fault.print(),
    }
}

fn run(line: CommandLine) -> Result<(), FatalError> {
    match line.command {
        CliCommand::Cluster(flags) => {
            for flag in &line.without_effect {
                println!("--{flag} has no effect");
            }
            launcher::run(&flags)
        }
        CliCommand::Bucket(flags) => tools::bucket(&flags),
        CliCommand::Backup(flags) => backup::run(&flags),
        CliCommand::Block(flags) => tools::block(&flags),
        CliCommand::Admin(flags) => admin::run(&flags),
        CliCommand::Top(flags) => admin::top(&flags),
        CliCommand::Query(flags) => query::run(&flags),
        CliCommand::Drain(flags) => admin::drain(&flags),
        CliCommand::Recover(flags) => recover::run(&flags),
        CliCommand::Check(command) => check::run(&command),
        CliCommand::Doctor(flags) => doctor::run(&flags),
        CliCommand::Test(flags) => test_rules::run(&flags),
        CliCommand::Import(flags) => import::run(&flags),
        CliCommand::Key(flags) => key::run(&flags),
        CliCommand::ExportText(flags) => export::text(&flags),
        CliCommand::ExportBlocks(flags) => export::blocks(&flags),
        CliCommand::ExportTable(flags) => export::table(&flags),
        CliCommand::Standalone(flags) => {
            if let Some(parent) = flags.launcher_pid {
                launcher::die_with_parent(parent)?;
            }
            let settings = settings::standalone(&flags, line.shown)?;
            process::run(settings, &flags.process.logs, &line.without_effect)
        }
        CliCommand::Role(role, flags) => {
            if let Some(parent) = flags.launcher_pid {
                launcher::die_with_parent(parent)?;
            }
            let settings = settings::role(role, &flags, line.shown)?;
            process::run(settings, &flags.process.logs, &line.without_effect)
        }
    }
}
