//! Which URLs of a receiver have reported counts of written samples, and so must keep reporting them.
//!
//! A log of cluster level 8 says only that some URL has. That binds every URL, since waiting loses no samples, until a sender names
//! the one that is configured.

use std::io::{self, Read, Write};

use config::HttpUrl;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{PositionChange, SendPosition, SendPositions};
use crate::shard::unsent::{read_numbers, write_numbers};

/// How many URLs a position remembers. Only an edit of the configuration adds one.
const URLS_MAX: usize = 16;

/// Identifies a URL without its user, password and query. Those may be secrets, and a new secret makes no other receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UrlHash(u64);

impl UrlHash {
    pub(crate) fn from_url(url: &HttpUrl) -> Self {
        // The printed URL has no user or password.
        let text = url.to_string();
        Self(xxh3_64(text.split('?').next().unwrap_or_default().as_bytes()))
    }
}

impl SendPosition {
    /// Returns whether samples must wait if this URL reports no counts.
    pub(crate) fn expects_counts_from(&self, url: UrlHash) -> bool {
        self.expects_counts || self.urls_with_counts.contains(&url)
    }

    /// Returns the entry which stores that a URL has reported counts; `None` if the position knows that.
    pub(crate) fn plan_counts_entry(&self, url: UrlHash) -> Option<PositionChange> {
        (!self.urls_with_counts.contains(&url)).then_some(PositionChange::ExpectCountsFrom(url))
    }

    pub(super) fn add_url_with_counts(&mut self, url: UrlHash) {
        self.expects_counts = false;
        if !self.urls_with_counts.contains(&url) {
            self.urls_with_counts.push(url);
        }
        if self.urls_with_counts.len() > URLS_MAX {
            self.urls_with_counts.remove(0);
        }
    }
}

impl SendPositions {
    /// Writes the URLs that have reported counts, for a snapshot.
    pub(crate) fn write_urls(&self, out: &mut dyn Write) -> io::Result<()> {
        for position in self.0.values() {
            write_numbers(out, [position.urls_with_counts.len() as i64])?;
            position.urls_with_counts.iter().try_for_each(|url| write_numbers(out, [url.0 as i64]))?;
        }
        Ok(())
    }

    /// Reads what [`Self::write_urls`] wrote.
    pub(crate) fn read_urls(&mut self, input: &mut dyn Read) -> io::Result<()> {
        for position in self.0.values_mut() {
            let [count] = read_numbers(input)?;
            for _ in 0..count as u64 {
                let [hash] = read_numbers(input)?;
                position.urls_with_counts.push(UrlHash(hash as u64));
            }
        }
        Ok(())
    }
}
