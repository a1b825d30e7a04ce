//! Commands that inspect blocks: they read, and only `forget` changes the catalogue.
//!
//! Each is a function from flags to text on standard output, or an error in one line. They may list the bucket, which the
//! serving path never does.

mod dump;
mod forget;
mod inspect;
pub(crate) mod inventory;
mod ls;
pub(crate) mod ownership;
pub(crate) mod screen;
mod source;
pub(crate) mod table;
#[cfg(test)]
mod tests;
mod verify;

use std::io::{self, Write};

use server::fatal::FatalError;

use crate::cli::{BlockCommand, BlockFlags, BucketCommand, BucketFlags};
pub(crate) use source::open_objects;

/// Runs `norn bucket`.
///
/// # Errors
/// One line: what cannot be read, or that blocks are damaged.
pub(crate) fn bucket(flags: &BucketFlags) -> Result<(), FatalError> {
    print(async |out| match &flags.command {
        BucketCommand::Ls(flags) => ls::run(flags, out).await,
        BucketCommand::Inspect(flags) => inspect::run(flags, out).await,
        BucketCommand::Forget(flags) => forget::run(flags, out).await,
        BucketCommand::Verify(flags) => verify::run(flags, out).await,
    })
}

/// Runs `norn block`.
///
/// # Errors
/// One line that says what cannot be read.
pub(crate) fn block(flags: &BlockFlags) -> Result<(), FatalError> {
    print(async |out| match &flags.command {
        BlockCommand::Dump(flags) => dump::run(flags, out).await,
    })
}

/// Why a command ended early.
#[derive(Debug)]
pub(crate) enum EarlyStop {
    Fatal(FatalError),
    /// Standard output cannot be written.
    Output(io::Error),
}

impl From<FatalError> for EarlyStop {
    fn from(error: FatalError) -> Self {
        Self::Fatal(error)
    }
}

impl From<io::Error> for EarlyStop {
    fn from(error: io::Error) -> Self {
        Self::Output(error)
    }
}

impl From<block::BlockError> for EarlyStop {
    fn from(error: block::BlockError) -> Self {
        Self::Fatal(FatalError::failed(service::chain(&error)))
    }
}

impl From<sample_table::TableError> for EarlyStop {
    fn from(error: sample_table::TableError) -> Self {
        Self::Fatal(FatalError::failed(service::chain(&error)))
    }
}

/// Runs a command with standard output. It is not an error if the reader closes the pipe early, as `head` does.
pub(crate) fn print(
    command: impl AsyncFnOnce(&mut dyn Write) -> Result<(), EarlyStop>,
) -> Result<(), FatalError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime =
        runtime.map_err(|error| FatalError::failed(format!("cannot start the runtime: {error}")))?;
    let mut out = io::BufWriter::new(io::stdout().lock());
    let done = runtime.block_on(command(&mut out));
    let flushed = out.flush();
    match done.and_then(|()| Ok(flushed?)) {
        Err(EarlyStop::Fatal(failure)) => Err(failure),
        Err(EarlyStop::Output(error)) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(FatalError::failed(format!("standard output: {error}")))
        }
        _ => Ok(()),
    }
}

/// Prints a value as indented JSON.
pub(crate) fn print_json(out: &mut dyn Write, value: &impl serde::Serialize) -> Result<(), EarlyStop> {
    serde_json::to_writer_pretty(&mut *out, value).map_err(io::Error::from)?;
    Ok(writeln!(out)?)
}
