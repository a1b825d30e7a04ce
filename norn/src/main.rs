//! The `norn` binary: its allocator, its command line and its manual. The commands are in the crates `server` and `tools`.

mod cli;
mod manual;

use std::process::ExitCode;

use crate::cli::CliCommand;

/// Fragmentation over weeks is what makes a time series database large; jemalloc keeps it low.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// jemalloc's settings, which it reads at the start. Threads of three pools allocate and free a query's memory: with the
/// default of four arenas per CPU, each arena keeps pages that no query uses any more. With few arenas the threads share them,
/// and pages that stay unused for five seconds go back to the system. Sooner, the buffers of writes would be faulted in again and again.
/// A thread trims its cache after each MiB that it allocates; with the default of 64 KiB it would do so for each HTTP request.
/// Transparent huge pages would keep memory resident that the allocator counts as free, and so the memory account would miss it.
#[unsafe(export_name = "_rjem_malloc_conf")]
pub(crate) static MALLOC_CONF: &[u8; 86] =
    b"narenas:4,dirty_decay_ms:5000,muzzy_decay_ms:0,tcache_gc_incr_bytes:1048576,thp:never\0";

fn main() -> ExitCode {
    let line = match cli::parse(std::env::args_os()) {
        Ok(line) => line,
        Err(exit) => return exit.print(),
    };
    if let Err(error) = server::open_files::raise_limit() {
        eprintln!("warning: cannot raise the limit of open files: {error}; set it with `ulimit -n`");
    }
    let done = match line.command {
        CliCommand::Server(command) => server::run(&command, line.flag_values, &line.ignored, manual::MANUAL),
        CliCommand::Tool(command) => tools::run(&command),
    };
    done.map_or_else(|error| error.print(), |()| ExitCode::SUCCESS)
}
