//! The command line: Prometheus's flags where Prometheus has one, and errors in one line.
//!
//! The crates `server` and `tools` define their commands; this module joins them, and formats usage errors.

mod prometheus;
#[cfg(test)]
mod reference;

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::process::ExitCode;

use clap::builder::styling::Styles;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{ArgMatches, Command, CommandFactory, FromArgMatches, Parser, Subcommand};
use server::cli::{IgnoredFlags, ServerCommand, is_foreign_flag};
use server::fatal::FatalError;
use tools::ToolCommand;

/// What `norn --help` says beyond the commands.
const EXAMPLES: &str = "\
Examples:
  norn standalone                                   scrape itself, store in ./data, listen on 0.0.0.0:9090
  norn standalone --config.file=prometheus.yml      use an existing Prometheus configuration unchanged
'norn <command> --help' lists a command's flags. Flags shared with Prometheus mean the same.";

#[derive(Parser)]
#[command(
    name = "norn",
    version,
    about = "Norn: a horizontally scalable, highly available, Prometheus-compatible time series database.",
    after_help = EXAMPLES,
    styles = Styles::plain(),
    disable_help_subcommand = true,
    arg_required_else_help = true
)]
struct RootCommand {
    #[command(subcommand)]
    command: CliCommand,
}

#[derive(Subcommand)]
pub(crate) enum CliCommand {
    #[command(flatten)]
    Server(Box<ServerCommand>),
    #[command(flatten)]
    Tool(Box<ToolCommand>),
}

/// Why there is no command to run: an error, or help that was asked for.
pub(crate) enum NoCommand {
    /// One line for standard error.
    Fatal(FatalError),
    /// Text for standard output.
    Text(clap::Error),
}

impl NoCommand {
    /// Prints the error or the help, and returns the exit code.
    pub(crate) fn print(&self) -> ExitCode {
        match self {
            Self::Fatal(error) => error.print(),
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
    pub(crate) flag_values: BTreeMap<String, String>,
    pub(crate) ignored: IgnoredFlags,
}

/// Returns the parser. Each role accepts the flags of the others, but does not list them.
fn parser() -> Command {
    RootCommand::command().mut_subcommands(|command| {
        let name = command.get_name().to_owned();
        command.mut_args(|flag| match flag.get_long() {
            Some(long) if is_foreign_flag(&name, long) => flag.hide(true),
            _ => flag,
        })
    })
}

const THANOS_QUERY_ADVICE: &str = "--endpoint and --store are flags of Thanos Query: run norn querier --config.file=FILE, \
                                   and list them there in norn.global.clusters or norn.global.thanos";

/// Reads a command line.
pub(crate) fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<CommandLine, NoCommand> {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let command = arguments.get(1).and_then(|command| command.to_str()).unwrap_or_default();
    if is_server_flag(command) {
        let advice = format!("missing command: to run like Prometheus, write norn standalone {command}");
        return Err(NoCommand::Fatal(FatalError::usage(advice)));
    }
    if matches!(command, "query" | "querier") && arguments.iter().any(is_thanos_endpoint_flag) {
        return Err(NoCommand::Fatal(FatalError::usage(THANOS_QUERY_ADVICE)));
    }
    let (arguments, of_prometheus) = if ServerCommand::has_subcommand(command) {
        prometheus::take(arguments)?
    } else {
        (arguments, Vec::new())
    };
    let matches = parser().try_get_matches_from(arguments).map_err(explain)?;
    let command = RootCommand::from_arg_matches(&matches).map_err(explain)?.command;
    let (name, given) = matches.subcommand().expect("the parser requires a command");
    let root = RootCommand::command();
    let definition = root.find_subcommand(name).expect("the parser knew it");
    let ignored = IgnoredFlags { of_prometheus, of_other_roles: foreign_flags(definition, given) };
    Ok(CommandLine { command, flag_values: flag_values(definition, given), ignored })
}

/// Returns whether an argument looks like a flag of Prometheus, which needs no command before it.
fn is_server_flag(argument: &str) -> bool {
    ["--config.", "--storage.", "--web."].iter().any(|prefix| argument.starts_with(prefix))
}

fn is_thanos_endpoint_flag(argument: impl AsRef<OsStr>) -> bool {
    matches!(argument.as_ref().to_string_lossy().split('=').next(), Some("--endpoint" | "--store"))
}

/// Returns the flags on the command line that only other roles use.
fn foreign_flags(command: &Command, given: &ArgMatches) -> Vec<String> {
    let flags = command.get_arguments();
    let flags =
        flags.filter(|flag| given.value_source(flag.get_id().as_str()) == Some(ValueSource::CommandLine));
    let names = flags.filter_map(clap::Arg::get_long);
    names.filter(|name| is_foreign_flag(command.get_name(), name)).map(str::to_owned).collect()
}

/// Returns a command's flags with their values, also under their former names.
fn flag_values(command: &Command, given: &ArgMatches) -> BTreeMap<String, String> {
    let mut flag_values = BTreeMap::new();
    for flag in command.get_arguments().filter(|flag| !flag.is_hide_set()) {
        let values = given.get_raw(flag.get_id().as_str()).into_iter().flatten();
        let value = values.map(|value| value.to_string_lossy()).collect::<Vec<_>>().join(",");
        let names = flag.get_long().into_iter().chain(flag.get_all_aliases().into_iter().flatten());
        flag_values.extend(names.map(|name| (name.to_owned(), value.clone())));
    }
    flag_values
}

fn explain(error: clap::Error) -> NoCommand {
    use ErrorKind::{DisplayHelp, DisplayHelpOnMissingArgumentOrSubcommand, DisplayVersion};
    if matches!(error.kind(), DisplayHelp | DisplayVersion | DisplayHelpOnMissingArgumentOrSubcommand) {
        return NoCommand::Text(error);
    }
    NoCommand::Fatal(FatalError::usage(line(&error)))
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
        ErrorKind::InvalidValue => {
            let advice = match context(error, ContextKind::ValidValue).as_slice() {
                [] => "see norn <command> --help".to_owned(),
                known => format!("one of {}", known.join(", ")),
            };
            match context(error, ContextKind::InvalidValue).concat().as_str() {
                "" => format!("{} needs a value: {advice}", argument.join(" ")),
                given => format!("{given:?} is not a valid value for {}: {advice}", argument.join(" ")),
            }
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

    fn error(text: &str) -> String {
        match parse_text(text) {
            Err(NoCommand::Fatal(error)) => error.to_string(),
            _ => panic!("{text} has no fault"),
        }
    }

    #[test]
    fn the_definition_is_consistent() {
        parser().debug_assert();
    }

    #[test]
    fn errors_are_one_line_that_says_what_to_do() {
        for (arguments, expected) in [
            (
                "norn standalone --web.listen-adress=:1",
                "unknown flag --web.listen-adress: did you mean --web.listen-address?",
            ),
            ("norn standalone --qqqq", "unknown flag --qqqq: see norn --help and norn <command> --help"),
            (
                "norn --config.file=a",
                "missing command: to run like Prometheus, write norn standalone --config.file=a",
            ),
            ("norn standalone now", "unexpected \"now\": see norn <command> --help"),
            ("norn ingester", "missing --config.file <FILE>: see norn <command> --help"),
            (
                "norn standalone --log.level=loud",
                "\"loud\" is not a valid value for --log.level <LEVEL>: one of debug, info, warn, error",
            ),
            ("norn standalone --data.dir", "--data.dir <DIR> needs a value: see norn <command> --help"),
            ("norn standalone --log.format", "--log.format <FORMAT> needs a value: one of logfmt, json"),
            ("norn query --endpoint=eu:10901", THANOS_QUERY_ADVICE),
            ("norn standalon", "unknown command \"standalon\": did you mean \"standalone\"?"),
            (
                "norn standalone --storage.block-duration=2x",
                "invalid value '2x' for '--storage.block-duration <DURATION>': not a valid duration string: \"2x\": see norn <command> --help",
            ),
        ] {
            assert_eq!(error(arguments), expected, "{arguments}");
        }
    }

    #[test]
    fn flags_are_prometheus_s() {
        let text = "norn standalone --storage.tsdb.path=/x --web.listen-address=:1 --storage.tsdb.retention.time=30d \
                    --enable-feature=a,b --enable-feature=c --web.enable-remote-write-receiver --query.timeout=1m \
                    --web.console.libraries=/etc/a --web.console.templates=/etc/b --no-storage.tsdb.wal-compression";
        let Ok(line) = parse(text.split_whitespace().map(OsString::from)) else { panic!("it parses") };
        assert_eq!(line.ignored.of_prometheus.len(), 3);
        for (flag, value) in [
            ("query.timeout", "1m"),
            ("log.level", "info"),
            ("data.dir", "/x"),
            ("web.listen-address", ":1"),
            ("storage.tsdb.retention.time", "30d"),
            ("enable-feature", "a,b,c"),
        ] {
            assert_eq!(line.flag_values[flag], value);
        }
    }

    #[test]
    fn a_role_lists_its_own_flags_and_accepts_the_others() {
        for (role, ignored) in [
            ("compactor", &["query.cluster-timeout"][..]),
            ("querier", &["downsampling.5m-after"]),
            ("gateway", &["downsampling.5m-after", "query.cluster-timeout"]),
            ("standalone", &[]),
        ] {
            let text =
                format!("norn {role} --config.file=a --downsampling.5m-after=1d --query.cluster-patience=1s");
            let Ok(line) = parse_text(&text) else { panic!("{text} is refused") };
            assert_eq!(line.ignored.of_other_roles, ignored, "{role}");
            assert_eq!(
                ["timeout", "patience"].map(|name| &line.flag_values[&format!("query.cluster-{name}")]),
                ["1s"; 2]
            );
            let Err(NoCommand::Text(help)) = parse_text(&format!("norn {role} --help")) else {
                panic!("no help")
            };
            for flag in ["downsampling.5m-after", "query.cluster-timeout", "log.level"] {
                assert_eq!(help.to_string().contains(flag), !ignored.contains(&flag), "{role} --{flag}");
            }
        }
    }

    #[test]
    fn help_fits_one_screen() {
        let help = RootCommand::command().render_help().to_string();
        assert!(help.lines().count() <= 40, "{help}");
        assert!(help.lines().all(|line| line.len() <= 120), "{help}");
    }
}
