//! How long a query that accepts a partial result waits for another cluster. Other queries wait until their own timeout.
//!
//! A cluster is left out when it is silent, or just before the query's timeout. With `--query.cluster-timeout`, and for rules, a fixed
//! time takes the place of the silence.

use std::time::Duration;

use api::QueryAdmission;
use storage::ReaderClass;
use tokio::time::{Instant, sleep, sleep_until};

use super::watch::SILENCE_MAX;

/// The fixed time for rules, which must keep their interval, and for stores of Thanos, which send no heartbeats.
pub(crate) const FIXED_TIMEOUT: Duration = Duration::from_secs(10);
/// One in this many parts of a query's remaining time is kept for answering without a slow cluster.
const MARGIN_SHARE: u32 = 5;
/// The most time that is kept for that.
const MARGIN_MAX: Duration = Duration::from_secs(2);

/// When the requests of one query give up a cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterTimeout {
    /// The time for each request, whether the cluster sends heartbeats or not.
    fixed: Option<Duration>,
    /// When the query times out, or the querier that has sent it stops waiting.
    deadline: Option<Instant>,
}

impl ClusterTimeout {
    /// `configured` is the value of `--query.cluster-timeout`, if it is set.
    pub(crate) fn new(configured: Option<Duration>, admission: &QueryAdmission) -> Self {
        let deadline = admission.deadline();
        let is_fixed = deadline.is_none() || admission.reader() == ReaderClass::Rule;
        Self { fixed: configured.or(is_fixed.then_some(FIXED_TIMEOUT)), deadline }
    }

    /// Returns how long a request that begins now waits at most. The margin is of the time that is left, so that the healthy clusters
    /// are still asked after a slow one has used up most of it.
    pub(super) fn limit(&self) -> Duration {
        let Some(deadline) = self.deadline else { return self.fixed.unwrap_or(FIXED_TIMEOUT) };
        let left = deadline.saturating_duration_since(Instant::now());
        (left - (left / MARGIN_SHARE).min(MARGIN_MAX)).min(self.fixed.unwrap_or(Duration::MAX))
    }

    /// Returns the reason once a request that begins now gives up its cluster. `heard_at` says when that last sent anything.
    pub(super) async fn expire(&self, heard_at: impl Fn() -> Instant) -> String {
        let began = Instant::now();
        let limit = self.limit();
        let silence = async {
            while heard_at() + SILENCE_MAX > Instant::now() {
                sleep_until(heard_at() + SILENCE_MAX).await;
            }
        };
        tokio::select! {
            biased;
            () = silence, if self.fixed.is_none() => format!("silent for {} s", SILENCE_MAX.as_secs()),
            () = sleep(limit) => {
                let cause = if heard_at() > began { ": it is slow" } else { "" };
                format!("no answer within {:?}{cause}", Duration::from_millis(limit.as_millis() as u64))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_cluster_is_given_up_when_it_is_silent_or_the_time_is_almost_over() {
        for (fixed, left, heard_for, seconds, reason) in [
            (None, 120, 500, 118, "no answer within 118s: it is slow"),
            (None, 5, 500, 4, "no answer within 4s: it is slow"),
            (None, 120, 0, 8, "silent for 8 s"),
            (None, 120, 30, 38, "silent for 8 s"),
            (None, 5, 0, 4, "no answer within 4s"),
            (Some(10), 120, 500, 10, "no answer within 10s: it is slow"),
            (Some(60), 120, 0, 60, "no answer within 60s"),
            (Some(60), 30, 500, 28, "no answer within 28s: it is slow"),
        ] {
            let began = Instant::now();
            let deadline = Some(began + Duration::from_secs(left));
            let timeout = ClusterTimeout { fixed: fixed.map(Duration::from_secs), deadline };
            let found = timeout.expire(|| Instant::now().min(began + Duration::from_secs(heard_for))).await;
            assert_eq!((began.elapsed().as_secs(), found.as_str()), (seconds, reason));
        }
    }
}
