//! `norn check`: validates files, with promtool's exit codes and, where it has them, its messages.
//!
//! Exit codes: 0 for no findings, 1 for invalid input, 2 for a wrong command line, 3 for valid input with problems of style.

mod dropped_series;
mod files;
mod round_trip;
mod route;
mod samples;
pub(crate) mod tenants;

use std::collections::BTreeMap;
use std::io::{Read, Write};

use config::secrets::hide_in_label;
use scrape::lint::LintedExposition;
use serde_json::{Value, json};
use server::client::ServerAddress;
use server::fatal::FatalError;
use server::settings;

use crate::cli::{CheckCommand, CheckMetricsFlags, CheckSdFlags, CheckServerFlags};

/// Exit code for problems of style.
const PROBLEMS: u8 = 3;
/// The largest text that is read from standard input.
const INPUT_BYTES_MAX: u64 = 1 << 30;

/// Runs `norn check`.
///
/// # Errors
/// The first fatal error. Problems of style are printed before it, one per line.
pub(crate) fn run(command: &CheckCommand) -> Result<(), FatalError> {
    match command {
        CheckCommand::Config(flags) => files::config(flags),
        CheckCommand::Rules(flags) => files::rules(flags),
        CheckCommand::WebConfig(flags) => files::web_config(flags),
        CheckCommand::AlertmanagerConfig(flags) => files::alertmanager_config(flags),
        CheckCommand::DroppedSeries(flags) => dropped_series::run(flags),
        CheckCommand::Route(flags) => route::run(flags),
        CheckCommand::Metrics(flags) => metrics(flags),
        CheckCommand::Sd(flags) => discovery(flags),
        CheckCommand::RoundTrip(flags) => round_trip::run(flags),
        CheckCommand::Healthy(flags) => server(flags, "/-/healthy"),
        CheckCommand::Ready(flags) => server(flags, "/-/ready"),
    }
}

/// Requests a server's status, and prints the response.
fn server(flags: &CheckServerFlags, path: &str) -> Result<(), FatalError> {
    let server = ServerAddress::new(&flags.url, &flags.http)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime =
        runtime.map_err(|error| FatalError::failed(format!("cannot start the runtime: {error}")))?;
    let response = runtime.block_on(server.get(path, &[]))?;
    // The reader may have closed the pipe.
    let _ = std::io::stdout().lock().write_all(&response);
    Ok(())
}

/// Reads an exposition from standard input.
fn metrics(flags: &CheckMetricsFlags) -> Result<(), FatalError> {
    let mut body = Vec::new();
    let read = std::io::stdin().lock().take(INPUT_BYTES_MAX).read_to_end(&mut body);
    read.map_err(|error| FatalError::failed(format!("standard input: {error}")))?;
    let exposition = LintedExposition::read(&body)
        .map_err(|error| FatalError::failed(format!("error while linting: {error}")))?;
    let problems = exposition.problems();
    for (metric, problem) in &problems {
        eprintln!("{metric} {problem}");
    }
    if !problems.is_empty() {
        return Err(FatalError::reported(PROBLEMS));
    }
    if flags.extended {
        // The reader may have closed the pipe.
        let _ = std::io::stdout().lock().write_all(exposition.cardinality().as_bytes());
    }
    Ok(())
}

/// Prints the targets discovered for a job, as JSON.
fn discovery(flags: &CheckSdFlags) -> Result<(), FatalError> {
    // The log says why nothing is found.
    service::logs::init("warn", "logfmt").map_err(FatalError::usage)?;
    let mut jobs = settings::read(&flags.config_file)
        .map_err(|failure| FatalError::failed(failure.to_string()))?
        .scrape_configs;
    let Some(job) = jobs.iter().position(|job| job.job_name == flags.job) else {
        let names: Vec<&str> = jobs.iter().map(|job| job.job_name.as_str()).collect();
        return Err(FatalError::failed(format!(
            "Job {} not found. Specify one of: {}",
            flags.job,
            names.join(", ")
        )));
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime =
        runtime.map_err(|error| FatalError::failed(format!("cannot start the runtime: {error}")))?;
    let (found, failed) = runtime.block_on(scraper::check_discovery(jobs.swap_remove(job), flags.timeout));
    let print = |target: &scraper::CheckedTarget| {
        let discovered: BTreeMap<_, _> =
            target.discovered.iter().map(|(name, value)| (name, hide_in_label(name, value))).collect();
        let mut object = json!({"discoveredLabels": discovered, "labels": target.labels});
        if let Some(error) = &target.error {
            object["error"] = json!(error);
        }
        object
    };
    let found: Vec<Value> = found.iter().map(print).collect();
    // The reader may have closed the pipe.
    let _ = writeln!(std::io::stdout().lock(), "{:#}", Value::Array(found));
    if failed > 0 {
        let text =
            format!("targets may be missing: {failed} of the job's discoveries failed or exceeded --timeout");
        return Err(FatalError::failed(text));
    }
    Ok(())
}
