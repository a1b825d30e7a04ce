//! The command line: Prometheus's flags where Prometheus has one, and faults in one line.
//!
//! The structs of flags are in [`flags`]; this module assigns them to commands, and formats usage errors.

mod admin;
mod doctor;
mod flags;
mod history;
mod prometheus;
mod query;
mod recover;
mod test_rules;
mod tools;
mod transfer;
mod web;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::process::ExitCode;

use clap::builder::styling::Styles;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use cluster::MemberRole;

use crate::fault::FatalError;
pub(crate) use admin::{
    AdminCommand, AdminFlags, ClusterPlace, DrainFlags, DrainNode, KeyFlags, LeadFlags, LevelAction,
    NodeFlags, VerifyReplicasFlags,
};
pub(crate) use doctor::{DoctorCheck, DoctorFlags, RoundTripFlags};
pub(crate) use flags::{
    AlertFlags, BucketUseFlags, ClusterFlags, DownsamplingFlags, LogFlags, LogLevel, QueryFlags,
    RetentionFlags, RoleFlags, StandaloneFlags,
};
pub(crate) use history::{BackupFlags, DeletesCommand, DeletesFlags, ForgetFlags, PreviewFlags};
pub(crate) use query::{EvaluateFlags, QueryOutput, TopFlags};
pub(crate) use recover::{RecoverBucketFlags, RecoverCommand, RecoverDiskFlags, RecoverFlags};
pub(crate) use test_rules::{TestCommand, TestFlags, TestRulesFlags};
pub(crate) use tools::{
    BlockCommand, BlockFlags, BucketCommand, BucketFlags, CheckAlertmanagerConfigFlags, CheckCommand,
    CheckConfigFlags, CheckMetricsFlags, CheckRulesFlags, CheckSdFlags, CheckServerFlags,
    CheckWebConfigFlags, DumpFlags, InspectFlags, LintScope, LsFlags, OutputFormat, PlaceFlags, VerifyFlags,
};
pub(crate) use transfer::{ExportBlocksFlags, ExportFlags, ExportTableFlags, ExportTextFlags, ImportFlags};
pub(crate) use web::{AccessFlags, HttpFlags};

/// What `norn --help` says beyond the commands.
const EXAMPLES: &str = "\
Examples:
  norn standalone                                   scrape itself, store in ./data, answer on http://127.0.0.1:9090
  norn standalone --config.file=prometheus.yml      take an existing Prometheus configuration as it is
  norn cluster                                      nine processes on this machine, to try what happens when one dies
  norn query 'sum by (job) (up)'                    ask it

'norn <command> --help' lists a command's flags. Flags that Prometheus has are Prometheus's.";

#[derive(Parser)]
#[command(
    name = "norn",
    version,
    about = "Norn: a horizontally scalable, highly available time series database that speaks Prometheus.",
    after_help = EXAMPLES,
    styles = Styles::plain(),
    disable_help_subcommand = true,
    arg_required_else_help = true
)]
struct RootCommand {
    #[command(subcommand)]
    command: RawCommand,
}

#[derive(Subcommand)]
enum RawCommand {
    /// Run all roles in one process: one replica, a local directory as disk and object store
    Standalone(StandaloneFlags),
    /// Start a local cluster: three ingesters, two scrapers, querier, gateway, compactor and ruler as processes
    Cluster(ClusterFlags),
    /// Discover targets, scrape those that fall to this process, append what they say
    Scraper(RoleFlags),
    /// Hold replicas of shards; take remote write; cut blocks
    Ingester(RoleFlags),
    /// Serve blocks from object storage
    Gateway(RoleFlags),
    /// Answer PromQL and the Prometheus HTTP API over everything
    Querier(RoleFlags),
    /// Merge blocks, enforce retention, collect garbage
    Compactor(RoleFlags),
    /// Evaluate recording and alerting rules, tell Alertmanagers
    Ruler(RoleFlags),
    /// Tell people of alerts: Alertmanager's configuration, API and silences
    Alertmanager(RoleFlags),
    /// List, inspect and verify the blocks in an object store, and give up lost ones
    Bucket(BucketFlags),
    /// Copy a cluster's blocks and manifest to a directory or another bucket; only what is missing there
    Backup(BackupFlags),
    /// Look into one block
    Block(BlockFlags),
    /// Show members, shards and leaders of a running cluster, and change them
    Admin(AdminFlags),
    /// Show a running cluster in the terminal, again and again
    Top(TopFlags),
    /// Evaluate a PromQL expression and print or draw the result
    Query(EvaluateFlags),
    /// Have others take over all replicas of an ingester, so that it can go
    Drain(DrainFlags),
    /// Rebuild what lost its majority for good: from a surviving disk, or from the bucket alone
    Recover(RecoverFlags),
    /// Make a key by which the processes of a cluster know one another
    Key(KeyFlags),
    /// Check files like promtool does
    #[command(subcommand)]
    Check(CheckCommand),
    /// Check an installation before it starts: configuration, bucket, Kubernetes, remote clusters
    Doctor(DoctorFlags),
    /// Run unit tests of rules like promtool does
    Test(TestFlags),
    /// Bring blocks of another database into a running cluster
    #[command(subcommand)]
    Import(RawImport),
    /// Write samples of a querier, of any server with remote read, or of a bucket to files
    #[command(subcommand)]
    Export(RawExport),
}

#[derive(Subcommand)]
enum RawExport {
    /// As OpenMetrics text, which promtool tsdb create-blocks-from reads
    Openmetrics(ExportTextFlags),
    /// As blocks of Prometheus
    Tsdb(ExportBlocksFlags),
    /// As a Parquet file with a row for each sample, from the bucket alone
    Parquet(ExportTableFlags),
}

#[derive(Subcommand)]
enum RawImport {
    /// Blocks of Prometheus or Thanos: a directory of blocks, one block, or a bucket
    Tsdb(ImportFlags),
}

/// The command to run.
#[derive(Debug)]
pub(crate) enum CliCommand {
    /// All roles in one process.
    Standalone(StandaloneFlags),
    /// A cluster on this machine.
    Cluster(ClusterFlags),
    /// Shows or changes a running cluster.
    Admin(AdminFlags),
    /// Shows a running cluster, refreshed continuously.
    Top(TopFlags),
    /// Evaluates an expression.
    Query(EvaluateFlags),
    /// Moves all replicas off an ingester.
    Drain(DrainFlags),
    /// Rebuilds groups that lost their majority.
    Recover(RecoverFlags),
    /// Checks files or a server.
    Check(CheckCommand),
    /// Checks an installation.
    Doctor(DoctorFlags),
    /// Runs unit tests of rules.
    Test(TestFlags),
    /// Imports blocks: `norn import tsdb`.
    Import(ImportFlags),
    /// Makes a cluster key.
    Key(KeyFlags),
    /// Exports text: `norn export openmetrics`.
    ExportText(ExportTextFlags),
    /// Exports blocks: `norn export tsdb`.
    ExportBlocks(ExportBlocksFlags),
    /// Exports a table: `norn export parquet`.
    ExportTable(ExportTableFlags),
    /// Runs one role in this process.
    Role(MemberRole, RoleFlags),
    /// Lists or verifies blocks in an object store.
    Bucket(BucketFlags),
    /// Backs up a bucket.
    Backup(BackupFlags),
    /// Inspects one block.
    Block(BlockFlags),
}

/// Why there is no command to run: a fault, or help that was asked for.
pub(crate) enum NoCommand {
    /// One line for standard error.
    Fault(FatalError),
    /// Text for standard output.
    Text(clap::Error),
}

impl NoCommand {
    /// Prints the fault or the help, and returns the exit code.
    pub(crate) fn print(&self) -> ExitCode {
        match self {
            Self::Fault(fault) => fault.print(),
            Self::Text(text) => {
                // If standard output is closed, the error cannot be reported either.
                let _ = text.print();
                ExitCode::SUCCESS
            }
        }
    }
}

/// A command with the flags as Prometheus shows them: names with values, defaults included.
pub(crate) struct CommandLine {
    pub(crate) command: CliCommand,
    pub(crate) shown: BTreeMap<String, String>,
    /// Flags of Prometheus that mean nothing here.
    pub(crate) without_effect: Vec<String>,
}

/// Commands that run a process, as Prometheus does.
const PROCESSES: [&str; 2] = ["standalone", "cluster"];

/// Reads a command line.
pub(crate) fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<CommandLine, NoCommand> {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let command = arguments.get(1).and_then(|command| command.to_str()).unwrap_or_default();
    let runs_process =
        PROCESSES.contains(&command) || MemberRole::ALL.iter().any(|role| role.as_str() == command);
    let (arguments, without_effect) =
        if runs_process { prometheus::take(arguments)? } else { (arguments, Vec::new()) };
    let matches = RootCommand::command().try_get_matches_from(arguments).map_err(explain)?;
    let cli = RootCommand::from_arg_matches(&matches).map_err(explain)?;
    let shown = matches.subcommand().map(|(name, given)| shown(name, given)).unwrap_or_default();
    let command = match cli.command {
        RawCommand::Standalone(flags) => CliCommand::Standalone(flags),
        RawCommand::Cluster(flags) => CliCommand::Cluster(flags),
        RawCommand::Scraper(flags) => CliCommand::Role(MemberRole::Scraper, flags),
        RawCommand::Ingester(flags) => CliCommand::Role(MemberRole::Ingester, flags),
        RawCommand::Gateway(flags) => CliCommand::Role(MemberRole::Gateway, flags),
        RawCommand::Querier(flags) => CliCommand::Role(MemberRole::Querier, flags),
        RawCommand::Compactor(flags) => CliCommand::Role(MemberRole::Compactor, flags),
        RawCommand::Ruler(flags) => CliCommand::Role(MemberRole::Ruler, flags),
        RawCommand::Alertmanager(flags) => CliCommand::Role(MemberRole::Alertmanager, flags),
        RawCommand::Bucket(flags) => CliCommand::Bucket(flags),
        RawCommand::Backup(flags) => CliCommand::Backup(flags),
        RawCommand::Block(flags) => CliCommand::Block(flags),
        RawCommand::Admin(flags) => CliCommand::Admin(flags),
        RawCommand::Top(flags) => CliCommand::Top(flags),
        RawCommand::Query(flags) => CliCommand::Query(flags),
        RawCommand::Drain(flags) => CliCommand::Drain(flags),
        RawCommand::Recover(flags) => CliCommand::Recover(flags),
        RawCommand::Key(flags) => CliCommand::Key(flags),
        RawCommand::Check(command) => CliCommand::Check(command),
        RawCommand::Doctor(flags) => CliCommand::Doctor(flags),
        RawCommand::Test(flags) => CliCommand::Test(flags),
        RawCommand::Import(RawImport::Tsdb(flags)) => CliCommand::Import(flags),
        RawCommand::Export(RawExport::Openmetrics(flags)) => CliCommand::ExportText(flags),
        RawCommand::Export(RawExport::Tsdb(flags)) => CliCommand::ExportBlocks(flags),
        RawCommand::Export(RawExport::Parquet(flags)) => CliCommand::ExportTable(flags),
    };
    Ok(CommandLine { command, shown, without_effect })
}

/// Returns a command's flags with their values.
fn shown(command: &str, given: &ArgMatches) -> BTreeMap<String, String> {
    let definition = RootCommand::command();
    let flags = definition.find_subcommand(command).into_iter().flat_map(|command| command.get_arguments());
    let value = |flag: &clap::Arg| {
        let values = given.get_raw(flag.get_id().as_str()).into_iter().flatten();
        let values: Vec<_> = values.map(|value| value.to_string_lossy()).collect();
        Some((flag.get_long()?.to_owned(), values.join(",")))
    };
    flags.filter(|flag| !flag.is_hide_set()).filter_map(value).collect()
}

fn explain(error: clap::Error) -> NoCommand {
    use ErrorKind::{DisplayHelp, DisplayHelpOnMissingArgumentOrSubcommand, DisplayVersion};
    if matches!(error.kind(), DisplayHelp | DisplayVersion | DisplayHelpOnMissingArgumentOrSubcommand) {
        return NoCommand::Text(error);
    }
    NoCommand::Fault(FatalError::usage(line(&error)))
}

/// Says in one line what is wrong with a command line and what to do.
fn line(error: &clap::Error) -> String {
    let argument = context(error, ContextKind::InvalidArg);
    match error.kind() {
        ErrorKind::UnknownArgument if !argument.iter().all(|given| given.starts_with('-')) => {
            format!("unexpected {:?}: see norn <command> --help", argument.join(" "))
        }
        ErrorKind::MissingRequiredArgument => {
            format!("missing {}: see norn <command> --help", argument.join(" "))
        }
        ErrorKind::InvalidValue if error.get(ContextKind::ValidValue).is_some() => {
            let given = context(error, ContextKind::InvalidValue).join(" ");
            let known = context(error, ContextKind::ValidValue).join(", ");
            format!("{given:?} is not a valid value for {}: one of {known}", argument.join(" "))
        }
        ErrorKind::UnknownArgument => {
            let advice = match context(error, ContextKind::SuggestedArg).first() {
                Some(known) => format!("did you mean {known}?"),
                None => "see norn --help and norn <command> --help".to_owned(),
            };
            format!("unknown flag {}: {advice}", argument.join(" "))
        }
        ErrorKind::InvalidSubcommand => {
            let given = context(error, ContextKind::InvalidSubcommand).join(" ");
            let advice = match context(error, ContextKind::SuggestedSubcommand).first() {
                Some(known) => format!("did you mean {known:?}?"),
                None => "see norn --help".to_owned(),
            };
            format!("unknown command {given:?}: {advice}")
        }
        _ => {
            // The library's first line is a sentence; what follows is usage and advice to ask for help.
            let text = error.to_string();
            let first = text.lines().next().unwrap_or_default();
            format!(
                "{}: see norn <command> --help",
                first.trim_start_matches("error: ").trim_end_matches(':')
            )
        }
    }
}

/// Returns the texts that the library attached to an error under `kind`.
fn context(error: &clap::Error, kind: ContextKind) -> Vec<String> {
    match error.get(kind) {
        Some(ContextValue::String(text)) => vec![text.clone()],
        Some(ContextValue::Strings(texts)) => texts.clone(),
        Some(other) => vec![other.to_string()],
        None => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_text(text: &str) -> Result<CommandLine, NoCommand> {
        parse(text.split(' ').map(OsString::from))
    }

    fn fault(text: &str) -> String {
        match parse_text(text) {
            Err(NoCommand::Fault(fault)) => fault.to_string(),
            _ => panic!("{text} has no fault"),
        }
    }

    #[test]
    fn the_definition_is_consistent() {
        RootCommand::command().debug_assert();
    }

    #[test]
    fn faults_are_one_line_that_says_what_to_do() {
        for (arguments, expected) in [
            (
                "norn standalone --web.listen-adress=:1",
                "unknown flag --web.listen-adress: did you mean --web.listen-address?",
            ),
            ("norn standalone --qqqq", "unknown flag --qqqq: see norn --help and norn <command> --help"),
            ("norn standalone now", "unexpected \"now\": see norn <command> --help"),
            ("norn ingester", "missing --config.file <FILE>: see norn <command> --help"),
            (
                "norn standalone --log.level=loud",
                "\"loud\" is not a valid value for --log.level <LEVEL>: one of debug, info, warn, error",
            ),
            ("norn standalon", "unknown command \"standalon\": did you mean \"standalone\"?"),
            (
                "norn standalone --storage.block-duration=2x",
                "invalid value '2x' for '--storage.block-duration <DURATION>': not a valid duration string: \"2x\": see norn <command> --help",
            ),
        ] {
            assert_eq!(fault(arguments), expected, "{arguments}");
        }
    }

    #[test]
    fn flags_are_prometheus_s() {
        let text = "norn standalone --storage.tsdb.path=/x --web.listen-address=:1 --storage.tsdb.retention.time=30d \
                    --enable-feature=a,b --enable-feature=c --web.enable-remote-write-receiver --query.timeout=1m \
                    --web.console.libraries=/etc/a --web.console.templates=/etc/b --no-storage.tsdb.wal-compression";
        let Ok(line) = parse(text.split_whitespace().map(OsString::from)) else { panic!("it parses") };
        let CliCommand::Standalone(flags) = line.command else { panic!("it is standalone") };
        assert_eq!(line.without_effect.len(), 3);
        assert_eq!(line.shown["query.timeout"], "1m");
        assert_eq!(line.shown["log.level"], "info");
        assert_eq!(flags.storage.data_dir, std::path::PathBuf::from("/x"));
        assert_eq!(flags.listen_address, ":1");
        assert_eq!(flags.storage.retention.time, Some(std::time::Duration::from_secs(30 * 86_400)));
        assert_eq!(flags.process.features, ["a,b", "c"]);
        assert_eq!(flags.process.query.timeout, std::time::Duration::from_secs(60));
    }

    #[test]
    fn help_fits_one_screen() {
        let help = RootCommand::command().render_help().to_string();
        assert!(help.lines().count() <= 40, "{help}");
        assert!(help.lines().all(|line| line.len() <= 120), "{help}");
    }
}
