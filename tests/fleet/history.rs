//! Some hours of samples before the run, whose first two windows are read from the bucket alone.

use crate::fault::Site;
use crate::harness::{ApiClient, ResultLabels, ResultSample, series, until, writer_to};
use crate::ledger::WriteLedger;

pub(crate) const MINUTE_MS: i64 = 60_000;
/// The default length of a block.
const WINDOW_MS: i64 = 120 * MINUTE_MS;
/// Enough for every shard to have some.
pub(crate) const SERIES: usize = 8;

/// A sample each minute. Its value is the minutes since the start, times the cluster's weight.
#[derive(Clone, Copy)]
pub(crate) struct History {
    pub(crate) start_ms: i64,
    end_ms: i64,
}

impl History {
    pub(crate) fn until(end_ms: i64) -> Self {
        Self { start_ms: (end_ms / WINDOW_MS - 3) * WINDOW_MS, end_ms }
    }

    /// Returns the part that is in published blocks once [`Self::wait_until_published`] has returned.
    pub(crate) fn published(self) -> Self {
        Self { end_ms: self.start_ms + 2 * WINDOW_MS, ..self }
    }

    /// Writes the samples, each `shift_ms` after its minute. Only unshifted ones show in [`Self::sums`].
    pub(crate) async fn write(self, site: Site, ledger: &WriteLedger, shift_ms: i64) {
        self.write_to(site, &ledger.address, shift_ms).await;
    }

    /// As [`Self::write`], to any address.
    pub(crate) async fn write_to(self, site: Site, address: &str, shift_ms: i64) {
        let writer = writer_to(address);
        let minutes = 0..(self.end_ms - self.start_ms) / MINUTE_MS;
        let shifted =
            |(time_ms, value): ResultSample| (time_ms + shift_ms, value + shift_ms as f64 / MINUTE_MS as f64);
        let samples: Vec<ResultSample> =
            minutes.map(|minute| shifted(self.sample(minute, site.weight()))).collect();
        // Less than the out-of-order window at a time, so that a retry is accepted.
        for samples in samples.chunks(20) {
            let one = |id: usize| series("fleet_history", &[("id", &id.to_string())], samples.to_vec());
            let request: Vec<_> = (0..SERIES).map(one).collect();
            until("a write of history", async || writer.write(&request).await).await;
        }
    }

    pub(crate) async fn wait_until_published(self, querier: &ApiClient) {
        until("history in the bucket", async || {
            let status = querier.json("/api/v1/status/cluster").await?;
            let shards = status["data"]["shards"].as_array().ok_or("no shards")?;
            let is_published = |shard: &serde_json::Value| {
                shard["publishedUntil"].as_i64().is_some_and(|until_ms| until_ms > self.start_ms + WINDOW_MS)
            };
            if shards.iter().all(is_published) { Ok(()) } else { Err(format!("{shards:?}")) }
        })
        .await;
    }

    /// Returns `sum(fleet_history)` over these clusters, at some evenly spaced times that no head keeps.
    pub(crate) fn sums(self, sites: &[Site]) -> Vec<ResultSample> {
        (1..=4).map(|step| self.sum_at(step * 10, sites)).collect()
    }

    /// Returns `sum(fleet_history)` over these clusters in the last minute, which only heads have.
    pub(crate) fn last_sum(self, sites: &[Site]) -> ResultSample {
        self.sum_at((self.end_ms - self.start_ms) / MINUTE_MS - 1, sites)
    }

    /// Returns that sum early in the first or the second window, which only the bucket has.
    pub(crate) fn published_sum(self, window: i64, sites: &[Site]) -> ResultSample {
        self.sum_at(window * WINDOW_MS / MINUTE_MS + 10, sites)
    }

    fn sum_at(self, minute: i64, sites: &[Site]) -> ResultSample {
        self.sample(minute, sites.iter().map(|site| site.weight() * SERIES as f64).sum())
    }

    /// Evaluates a query at the times of [`Self::sums`].
    pub(crate) async fn ask(
        self,
        querier: &ApiClient,
        query: &str,
    ) -> Result<Vec<(ResultLabels, Vec<ResultSample>)>, String> {
        let step_ms = 10 * MINUTE_MS;
        querier.range(query, self.start_ms + step_ms, self.start_ms + 4 * step_ms, step_ms).await
    }

    fn sample(self, minute: i64, weight: f64) -> ResultSample {
        (self.start_ms + minute * MINUTE_MS, minute as f64 * weight)
    }
}
