//! The commands that do one job and exit. None of them runs a role.
//!
//! - `tools` inspects blocks and buckets, and has the tables and output that all commands share.
//! - `admin` shows and changes a running cluster, which it reaches through `contact`; `key` generates its key.
//! - `backup` copies a bucket; `recover` rebuilds groups that lost their quorum, from disks or buckets.
//! - `import` and `export` move samples between Norn and other databases; `compare` shows whether a move is complete.
//!   `import` also backfills recording rules.
//! - `query` prints the result of an expression; `check` validates files, and `doctor` an installation; `test_rules` runs unit tests of rules.
//! - `rules` lists and syncs the groups of the ruler API.

mod admin;
mod backup;
mod bucket_block;
mod check;
mod cli;
mod compare;
mod contact;
mod doctor;
mod export;
mod import;
mod key;
mod progress;
mod query;
mod recover;
mod rules;
mod test_rules;
mod tools;

use server::fatal::FatalError;

pub use crate::cli::ToolCommand;
use crate::cli::{ExportCommand, ImportCommand};

/// Runs a command.
///
/// # Errors
/// One line with the cause and the remedy.
pub fn run(command: &ToolCommand) -> Result<(), FatalError> {
    match command {
        ToolCommand::Bucket(flags) => tools::bucket(flags),
        ToolCommand::Backup(flags) => backup::run(flags),
        ToolCommand::Block(flags) => tools::block(flags),
        ToolCommand::Admin(flags) => admin::run(flags),
        ToolCommand::Top(flags) => admin::top(flags),
        ToolCommand::Query(flags) => query::run(flags),
        ToolCommand::Compare(flags) => compare::run(flags),
        ToolCommand::Drain(flags) => admin::drain(flags),
        ToolCommand::Recover(flags) => recover::run(flags),
        ToolCommand::Key(flags) => key::run(flags),
        ToolCommand::Check(command) => check::run(command),
        ToolCommand::Doctor(flags) => doctor::run(flags),
        ToolCommand::Rules(command) => rules::run(command),
        ToolCommand::Test(flags) => test_rules::run(flags),
        ToolCommand::Import(ImportCommand::Tsdb(flags)) => import::run(flags),
        ToolCommand::Backfill(flags) => import::backfill::run(flags),
        ToolCommand::Export(ExportCommand::Openmetrics(flags)) => export::text(flags),
        ToolCommand::Export(ExportCommand::Tsdb(flags)) => export::blocks(flags),
        ToolCommand::Export(ExportCommand::Parquet(flags)) => export::table(flags),
    }
}
