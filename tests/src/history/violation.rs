//! What a response can be wrong about.

use std::fmt::{self, Display};

use super::{ReaderSession, SampleStream};

/// A broken promise. Each names the first sample of a stream that shows it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum BrokenPromise {
    /// Acknowledged before the query began, or before as much as it may be stale, and not in the response.
    Lost {
        /// Stream of the sample.
        stream: SampleStream,
        /// Number of the sample in its stream.
        number: u64,
        /// How many samples of the stream are missing so.
        count: usize,
    },
    /// In the response, and nobody sent it, or it was refused for good.
    Phantom {
        /// Whose sample it would be.
        stream: SampleStream,
        /// Number of the sample in its stream.
        number: u64,
    },
    /// In the response with a time or value that the stream's writer never gives.
    Altered {
        /// Stream of the sample.
        stream: SampleStream,
        /// The sample's time.
        time_ms: i64,
        /// Value in the response.
        value: f64,
    },
    /// Twice in one response, or after a later one.
    Disordered {
        /// Stream of the sample.
        stream: SampleStream,
        /// The time that is not later than the one before it.
        time_ms: i64,
    },
    /// The response has a sample that was first sent after this one had been acknowledged: parts of it are older than others.
    BackInTime {
        /// Stream of the sample.
        stream: SampleStream,
        /// The missing number.
        missing: u64,
        /// The later number that is there.
        found: u64,
    },
    /// An earlier response to the same session had it.
    Forgotten {
        /// Who saw it.
        session: ReaderSession,
        /// Stream of the sample.
        stream: SampleStream,
        /// Number of the sample in its stream.
        number: u64,
    },
}

impl Display for BrokenPromise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lost { stream, number, count } => {
                write!(f, "{stream}: {count} acknowledged samples are missing, the first is number {number}")
            }
            Self::Phantom { stream, number } => write!(f, "{stream}: nobody wrote number {number}"),
            Self::Altered { stream, time_ms, value } => {
                write!(f, "{stream}: its writer never gives {value} at {time_ms} ms")
            }
            Self::Disordered { stream, time_ms } => {
                write!(f, "{stream}: {time_ms} ms is there twice, or too late")
            }
            Self::BackInTime { stream, missing, found } => {
                write!(
                    f,
                    "{stream}: number {found} is there, and {missing}, which was acknowledged before, is not"
                )
            }
            Self::Forgotten { session, stream, number } => {
                write!(f, "{stream}: number {number} is missing, and reader {} had seen it", session.0)
            }
        }
    }
}
