//! Flags that Prometheus has and Norn does not. Common ones that mean nothing here are removed from the command line with a
//! warning; those whose effect users rely on are refused, with advice on what to do instead.
//!
//! Source: Prometheus `cmd/prometheus/main.go`, versions 2.0 to 3.16.

use std::ffi::{OsStr, OsString};

use server::fatal::FatalError;

use super::NoCommand;

/// Flags with a value that have no effect. A name that ends in `*` matches all flags with that prefix.
const VALUES: [&str; 34] = [
    "alertmanager.notification-batch-size",
    "alertmanager.timeout",
    "auto-gomemlimit.ratio",
    "auto-gomemlimit.refresh-interval",
    "query.max-cost",
    "rules.max-concurrent-evals",
    "scrape.discovery-reload-interval",
    "scrape.name-escaping-scheme",
    "scrape.timestamp-tolerance",
    "storage.remote.flush-deadline",
    "storage.remote.read-concurrent-limit",
    "storage.remote.read-max-bytes-in-frame",
    "storage.remote.read-sample-limit",
    "storage.tsdb.block-reload-interval",
    "storage.tsdb.delay-compact-file.path",
    "storage.tsdb.delayed-compaction.max-percent",
    "storage.tsdb.head-chunks-write-queue-size",
    "storage.tsdb.max-block-chunk-segment-size",
    "storage.tsdb.max-block-duration",
    "storage.tsdb.min-block-duration",
    "storage.tsdb.samples-per-chunk",
    "storage.tsdb.wal-compression-type",
    "storage.tsdb.wal-segment-size",
    "web.console.libraries",
    "web.console.templates",
    "web.local-assets",
    "web.max-notifications-subscribers",
    "web.page-title",
    "web.read-timeout",
    "web.remote-write-receiver.accepted-protobuf-messages",
    "web.search.max-limit",
    "web.telemetry-path",
    "web.ui-path",
    "web.user-assets",
];

/// Flags without a value that have no effect; they may have the prefix `--no-`.
const SWITCHES: [&str; 9] = [
    "alertmanager.drain-notification-queue-on-shutdown",
    "auto-gomaxprocs",
    "auto-gomemlimit",
    "scrape.adjust-timestamps",
    "storage.tsdb.allow-overlapping-blocks",
    "storage.tsdb.allow-overlapping-compaction",
    "storage.tsdb.no-lockfile",
    "storage.tsdb.wal-compression",
    "web.enable-remote-shutdown",
];

/// Flags that change what is promised to others, with what to do instead.
const REFUSED: [(&str, &str); 1] =
    [("storage.agent.*", "an agent has no write-ahead log: remove the flag, and give it memory for outages")];

/// Removes the flags without effect from the command line of a command that runs a process, and returns their names.
///
/// # Errors
/// When a flag is refused.
pub(super) fn take(arguments: Vec<OsString>) -> Result<(Vec<OsString>, Vec<String>), NoCommand> {
    let mut kept = Vec::with_capacity(arguments.len());
    let mut taken = Vec::new();
    let mut arguments = arguments.into_iter();
    while let Some(argument) = arguments.next() {
        let Some((name, has_value)) = flag(&argument) else {
            kept.push(argument);
            continue;
        };
        if let Some((_, advice)) = REFUSED.iter().find(|(refused, _)| is(refused, name)) {
            return Err(NoCommand::Fatal(FatalError::usage(format!("--{name}: {advice}"))));
        }
        if VALUES.contains(&name) {
            taken.push(name.to_owned());
            if !has_value {
                arguments.next();
            }
        } else if SWITCHES.contains(&name.strip_prefix("no-").unwrap_or(name)) {
            taken.push(name.to_owned());
        } else {
            kept.push(argument);
        }
    }
    Ok((kept, taken))
}

/// Returns the name of a long flag, and whether its value is in the same argument.
fn flag(argument: &OsStr) -> Option<(&str, bool)> {
    let flag = argument.to_str()?.strip_prefix("--")?;
    Some(flag.split_once('=').map_or((flag, false), |(name, _)| (name, true)))
}

fn is(listed: &str, name: &str) -> bool {
    listed.strip_suffix('*').map_or(listed == name, |beginning| name.starts_with(beginning))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(line: &str) -> Result<(String, String), String> {
        let taken = take(line.split(' ').map(OsString::from).collect());
        match taken {
            Ok((kept, taken)) => {
                Ok((kept.join(OsStr::new(" ")).into_string().expect("text"), taken.join(" ")))
            }
            Err(NoCommand::Fatal(error)) => Err(error.to_string()),
            Err(NoCommand::Text(_)) => panic!("{line} asks for no help"),
        }
    }

    #[test]
    fn flags_without_effect_are_taken_out() {
        for (line, kept, names) in [
            (
                "--config.file=a --web.console.libraries=/b --web.console.templates /c --log.level=info",
                "--config.file=a --log.level=info",
                "web.console.libraries web.console.templates",
            ),
            ("--storage.tsdb.wal-compression --x", "--x", "storage.tsdb.wal-compression"),
            ("--no-storage.tsdb.wal-compression", "", "no-storage.tsdb.wal-compression"),
            (
                "--storage.tsdb.min-block-duration=2h --storage.tsdb.max-block-duration=2h",
                "",
                "storage.tsdb.min-block-duration storage.tsdb.max-block-duration",
            ),
            ("--web.console.librarie=a -h", "--web.console.librarie=a -h", ""),
        ] {
            assert_eq!(taken(line), Ok((kept.to_owned(), names.to_owned())), "{line}");
        }
    }

    #[test]
    fn flags_that_somebody_relies_on_are_refused() {
        for (line, expected) in [
            (
                "--storage.agent.path a",
                "--storage.agent.path: an agent has no write-ahead log: remove the flag, and give it memory for outages",
            ),
            (
                "--storage.agent.no-lockfile",
                "--storage.agent.no-lockfile: an agent has no write-ahead log: remove the flag, and give it memory for outages",
            ),
        ] {
            assert_eq!(taken(line), Err(expected.to_owned()));
        }
    }
}
