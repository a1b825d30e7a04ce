//! The limit of open files.
//!
//! Shells, systemd and some container runtimes start a process with a soft limit of 1,024, for programs that use `select`. A scraper
//! keeps a connection to each target, and an ingester has files for each shard. Go programs raise the limit by themselves, so
//! operators of Prometheus do not expect to set it.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// macOS reports no hard limit, yet may refuse a soft one above this.
const FILES_WITHOUT_HARD_LIMIT: u64 = 10_240;

/// Raises the soft limit to the hard one.
///
/// # Errors
/// When the system refuses that; the limit then stays as it was.
pub fn raise_limit() -> std::io::Result<()> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.unwrap_or(FILES_WITHOUT_HARD_LIMIT);
    if current.is_some_and(|current| current < wanted) {
        setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum })?;
    }
    Ok(())
}

/// Returns how many files and connections the process may open.
pub(crate) fn limit() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}
