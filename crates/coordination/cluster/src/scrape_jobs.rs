//! Which scrape jobs a scraper has discovered.
//!
//! Scrapers load their files and discover targets each by itself. A target that is hashed to a scraper that does not know it is scraped by
//! nobody, so a job is shared only among the scrapers that have discovered the most of it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The hash of a job's name. Every scraper gets the reports of all others with each change of the state, and names can be long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ScrapeJobKey(u64);

impl ScrapeJobKey {
    /// Returns the key of the job with this name.
    pub fn from_name(name: &str) -> Self {
        Self(xxh3_64(name.as_bytes()))
    }
}

/// The jobs of one scraper, each with the number of its discovery sources that have never answered in full.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct DiscoveredJobs(BTreeSet<(ScrapeJobKey, u32)>);

impl DiscoveredJobs {
    /// The most jobs in one report. A job that nobody reports is shared among all scrapers.
    pub const JOBS_MAX: usize = 10_000;

    /// Creates a report from the first [`Self::JOBS_MAX`] names of jobs, with their missing sources.
    pub fn new<'a>(jobs: impl IntoIterator<Item = (&'a str, u32)>) -> Self {
        let jobs = jobs.into_iter().take(Self::JOBS_MAX);
        Self(jobs.map(|(name, missing)| (ScrapeJobKey::from_name(name), missing)).collect())
    }

    /// Returns how many sources of a job are missing; `None` if the scraper does not have the job.
    pub fn missing_sources(&self, job: ScrapeJobKey) -> Option<u32> {
        self.0.range((job, 0)..=(job, u32::MAX)).next().map(|(_, missing)| *missing)
    }

    pub(crate) fn is_too_large(&self) -> bool {
        self.0.len() > Self::JOBS_MAX
    }
}
