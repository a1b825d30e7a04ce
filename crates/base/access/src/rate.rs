//! Rates of samples: a bucket that admits writes, and how processes share a rate that holds for the cluster.
//!
//! 1. Each process measures how fast a tenant tries to write through it, and reports that to the others.
//! 2. Each admits its fair share: the rate, less what the others need, where none gets more than an equal part.
//!
//! A process that has not heard of others admits the whole rate.

use std::time::Duration;

use tokio::time::Instant;

/// Time in which the measured demand follows a change by about two thirds. Scrapes and rules write in bursts.
const SMOOTHING: Duration = Duration::from_secs(30);
/// A quiet tenant may write the samples of this many seconds at once: those of a usual scrape interval.
const CLUSTER_BURST_SECONDS: f64 = 60.0;

/// Samples that were written ahead of a rate.
#[derive(Debug)]
pub(crate) struct RateBucket {
    backlog: f64,
    updated: Instant,
}

impl RateBucket {
    pub(crate) fn new() -> Self {
        Self { backlog: 0.0, updated: Instant::now() }
    }

    /// A write is admitted whole while any of the burst is left, so that none is too large for ever.
    pub(crate) fn admits(&mut self, samples: u64, per_second: f64, burst_seconds: f64) -> bool {
        self.backlog = (self.backlog - self.updated.elapsed().as_secs_f64() * per_second).max(0.0);
        self.updated = Instant::now();
        let is_admitted = self.backlog < per_second * burst_seconds;
        if is_admitted {
            self.backlog += samples as f64;
        }
        is_admitted
    }
}

/// The part of this process in a tenant's rate for the cluster.
#[derive(Debug)]
pub(crate) struct SharedRate {
    bucket: RateBucket,
    /// Samples since the last measurement, refused ones included.
    offered: u64,
    demand_per_second: f64,
    /// What the other processes have reported, ascending.
    others: Vec<u64>,
}

impl SharedRate {
    pub(crate) fn new() -> Self {
        Self { bucket: RateBucket::new(), offered: 0, demand_per_second: 0.0, others: Vec::new() }
    }

    pub(crate) fn admits(&mut self, samples: u64, cluster_per_second: u64) -> bool {
        self.offered += samples;
        self.bucket.admits(samples, fair_share(cluster_per_second, &self.others), CLUSTER_BURST_SECONDS)
    }

    /// Returns the demand, up to the rate, given the time since the last call.
    pub(crate) fn measure(&mut self, elapsed: Duration, cluster_per_second: u64) -> u64 {
        let latest = std::mem::take(&mut self.offered) as f64 / elapsed.as_secs_f64().max(f64::EPSILON);
        let weight = elapsed.div_duration_f64(SMOOTHING).min(1.0);
        let smoothed = self.demand_per_second + weight * (latest - self.demand_per_second);
        self.demand_per_second = smoothed.min(cluster_per_second as f64);
        self.demand_per_second.round() as u64
    }

    pub(crate) fn set_others(&mut self, mut others: Vec<u64>) {
        others.sort_unstable();
        self.others = others;
    }
}

/// Returns the max-min fair share of a process that wants everything. `others` is ascending.
fn fair_share(per_second: u64, others: &[u64]) -> f64 {
    let mut left = per_second as f64;
    let mut sharing = others.len() as f64 + 1.0;
    for demand in others {
        left -= (*demand as f64).min(left / sharing);
        sharing -= 1.0;
    }
    left
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_gets_what_others_leave_and_at_least_an_equal_part() {
        for (others, expected) in
            [(&[][..], 120.0), (&[20], 100.0), (&[120], 60.0), (&[20, 120], 50.0), (&[90, 120], 40.0)]
        {
            assert_eq!(fair_share(120, others), expected, "{others:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn two_floods_share_what_a_modest_writer_leaves() {
        const RATE: u64 = 1000;
        let second = Duration::from_secs(1);
        let offered = [100, 5000, 2000];
        let mut processes = offered.map(|_| SharedRate::new());
        let mut admitted = [0; 3];
        for now in 0..1200 {
            tokio::time::advance(second).await;
            let mut reports = Vec::new();
            for (index, process) in processes.iter_mut().enumerate() {
                if process.admits(offered[index], RATE) && now >= 200 {
                    admitted[index] += offered[index];
                }
                reports.push(process.measure(second, RATE));
            }
            for (index, process) in processes.iter_mut().enumerate() {
                process.set_others([&reports[..index], &reports[index + 1..]].concat());
            }
        }
        assert_eq!(admitted[0], 100_000);
        assert!(admitted[1..].iter().all(|samples| samples.abs_diff(450_000) <= 10_000), "{admitted:?}");
    }
}
