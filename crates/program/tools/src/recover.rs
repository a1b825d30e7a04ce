//! `norn recover`: manual recovery after a majority is lost for good. Nothing here happens automatically, and each command
//! first prints what is lost.

mod bucket;
mod disk;
mod from_blocks;
mod missing;

use server::fatal::FatalError;

use crate::cli::{RecoverCommand, RecoverFlags};
use crate::tools::print;

/// Runs `norn recover`.
///
/// # Errors
/// One line: there is nothing to recover, or it cannot be read or written.
pub(crate) fn run(flags: &RecoverFlags) -> Result<(), FatalError> {
    print(async |out| match &flags.command {
        RecoverCommand::Bucket(flags) => bucket::run(flags, out).await,
        RecoverCommand::Disk(flags) => disk::run(flags, out).await,
    })
}
