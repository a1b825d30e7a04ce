//! Counts of what the server was asked for.

use std::sync::atomic::{AtomicU64, Ordering};

/// What was asked for since the server started.
///
/// Operations count when they reached the bucket, whether it said yes or no; a request that a fault or a wrong signature
/// turned away counts only as such.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestCounters {
    /// Reads of objects, whole or by range.
    pub get: u64,
    /// Looks at an object's size.
    pub head: u64,
    /// Writes of whole objects.
    pub put: u64,
    /// Pages of lists.
    pub list: u64,
    /// Keys that were to be deleted.
    pub delete: u64,
    /// Copies within the bucket.
    pub copy: u64,
    /// Parts of multipart uploads.
    pub part: u64,
    /// Multipart uploads that were completed.
    pub complete: u64,
    /// Requests turned away with 503.
    pub slowed: u64,
    /// Writes that were done and whose connection was dropped instead of a response.
    pub dropped: u64,
    /// Bytes of objects and parts that came in.
    pub bytes_in: u64,
    /// Bytes of objects that were read.
    pub bytes_out: u64,
}

/// One thing that is counted.
#[derive(Clone, Copy)]
pub(super) enum CountedRequest {
    Get,
    Head,
    Put,
    List,
    Delete,
    Copy,
    Part,
    Complete,
    Slowed,
    Dropped,
    BytesIn,
    BytesOut,
}

/// How many kinds of [`CountedRequest`] there are.
const COUNTS: usize = CountedRequest::BytesOut as usize + 1;

#[derive(Default)]
pub(super) struct CountingService([AtomicU64; COUNTS]);

impl CountingService {
    pub(super) fn add(&self, count: CountedRequest, amount: usize) {
        self.0[count as usize].fetch_add(amount as u64, Ordering::Relaxed);
    }

    pub(super) fn snapshot(&self) -> RequestCounters {
        let read = |count: CountedRequest| self.0[count as usize].load(Ordering::Relaxed);
        RequestCounters {
            get: read(CountedRequest::Get),
            head: read(CountedRequest::Head),
            put: read(CountedRequest::Put),
            list: read(CountedRequest::List),
            delete: read(CountedRequest::Delete),
            copy: read(CountedRequest::Copy),
            part: read(CountedRequest::Part),
            complete: read(CountedRequest::Complete),
            slowed: read(CountedRequest::Slowed),
            dropped: read(CountedRequest::Dropped),
            bytes_in: read(CountedRequest::BytesIn),
            bytes_out: read(CountedRequest::BytesOut),
        }
    }
}
