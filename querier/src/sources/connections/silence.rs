//! Hedges a read each time that all its attempts have been silent for a while.
//!
//! Pings cannot find these servers: a proxy answers them itself, and a new connection through a balancer would need ten more seconds.
//! No attempt is given up, so a server that is only slow still answers.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use proto::connect::{Channel, observing};
use tokio::time::{Instant, sleep_until};

/// After which silence a read is hedged, and how often.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SilenceLimit {
    after: Duration,
    /// The same for later hedges: a server has been lost then, and each attempt may go to it.
    again_after: Duration,
    hedges_max: usize,
}

impl SilenceLimit {
    /// For a server that sends a heartbeat each second while it works.
    pub(crate) const HEARTBEATS: Self =
        Self { after: Duration::from_secs(2), again_after: Duration::from_millis(1250), hedges_max: 10 };
    /// For requests for changes, which have no heartbeats but cost so little that they are repeated as readily.
    pub(crate) const CHANGES: Self = Self::HEARTBEATS;
    /// For lists, which have no heartbeats and seldom take long.
    pub(crate) const LISTS: Self =
        Self { after: Duration::from_secs(4), again_after: Duration::from_secs(4), hedges_max: 2 };
    /// For a server whose silence may be long work.
    pub(crate) const NONE: Self = Self { after: Duration::ZERO, again_after: Duration::ZERO, hedges_max: 0 };
}

/// When any attempt of a read last received something.
pub(crate) struct LastHeard(Arc<Mutex<Instant>>);

impl LastHeard {
    pub(crate) fn now() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    pub(crate) fn get(&self) -> Instant {
        *self.0.lock()
    }

    /// Returns a channel whose responses count.
    pub(crate) fn observing(&self, channel: Channel) -> Channel {
        let heard_at = Arc::clone(&self.0);
        observing(channel, move || *heard_at.lock() = Instant::now())
    }

    /// Returns once nothing was received for this long, counted from now at the earliest.
    async fn silence(&self, length: Duration) {
        let mut due = Instant::now() + length;
        while due > Instant::now() {
            sleep_until(due).await;
            due = self.get() + length;
        }
    }
}

/// Returns the first success of the hedges, which are numbered from 1. It does not return without one. Cancel-safe.
pub(super) async fn hedge_silences<T, E, Fut: Future<Output = Result<T, E>>>(
    limit: SilenceLimit,
    heard: &LastHeard,
    hedge: impl Fn(usize) -> Fut,
) -> T {
    let mut running = FuturesUnordered::new();
    for number in 1..=limit.hedges_max {
        tokio::select! {
            biased;
            response = first_success(&mut running) => return response,
            () = heard.silence(if number == 1 { limit.after } else { limit.again_after }) => {}
        }
        running.push(hedge(number));
    }
    first_success(&mut running).await
}

async fn first_success<T, E>(running: &mut FuturesUnordered<impl Future<Output = Result<T, E>>>) -> T {
    while let Some(outcome) = running.next().await {
        // The read's first attempt reports the error, if it fails too.
        if let Ok(response) = outcome {
            return response;
        }
    }
    pending().await
}
