//! promload: a neutral load, query, verification and scrape-target tool for Prometheus-compatible
//! systems. It knows its peers only through their public HTTP APIs. Results go to stdout as JSON.
mod error;
mod farm;
mod ingest;
mod measure;
mod query;
mod verify;
mod workload;

use clap::{Parser, Subcommand};
use std::process::ExitCode;

#[derive(Parser)]
#[command(version, about, max_term_width = 110)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Send a deterministic workload by remote write 1.0; exit 1 unless every sample was acknowledged
    Ingest(ingest::Ingest),
    /// Time a set of PromQL queries and fingerprint their results; exit 1 if any failed
    Query(query::Query),
    /// Read acknowledged samples back and compare them exactly; exit 1 on lost, wrong or extra samples
    Verify(verify::Verify),
    /// Serve many scrape targets with changing values; JSON statistics on SIGTERM
    ScrapeFarm(farm::Farm),
}

#[tokio::main]
async fn main() -> ExitCode {
    let result = match Cli::parse().command {
        Command::Ingest(a) => ingest::run(a).await,
        Command::Query(a) => query::run(a).await,
        Command::Verify(a) => verify::run(a).await,
        Command::ScrapeFarm(a) => farm::run(a).await,
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(e) => {
            eprintln!("promload: {e}");
            ExitCode::from(2)
        }
    }
}
