//! Hedged calls: asks a second server when the first is slower than usual or seems unreachable. The first response wins.
//!
//! A hedge doubles the work of a call. If every slow call were hedged, an overloaded cluster would get twice its load, so hedges
//! have a budget: [`CALLS_PER_HEDGE`] calls earn one. Hedges for a server that seems unreachable are free.
//!
//! Each peer has its own usual time and its own budget, so a slow one neither delays nor uses up the hedges of the others.

use std::collections::{HashMap, VecDeque};
use std::future::{Future, pending};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// The minimum delay before a slow call to another cluster is hedged.
const SILENCE_MIN: Duration = Duration::from_millis(200);
/// One in this many calls may be hedged.
const CALLS_PER_HEDGE: u64 = 20;
/// How long an unused hedge is saved, so that quiet days allow no storm. The newest one is always kept.
const SAVED_FOR: Duration = Duration::from_secs(60);
/// How many unused hedges are saved.
const SAVED_MAX: usize = 100;
/// How long a peer is remembered after the last call to it.
const PEER_IDLE_MAX: Duration = Duration::from_secs(3600);
/// How many call durations are kept.
const RECENT_MAX: usize = 100;

/// When a call may be hedged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HedgePolicy {
    /// Only when the first server seems unreachable. For calls whose time is not comparable, such as those with large responses.
    WhenLost,
    /// Also when the first server takes longer than usual.
    WhenSilent,
}

/// The pace of each peer, by address.
pub(crate) struct PeerPaces {
    silence_min: Duration,
    /// With the time of the last call.
    peers: Mutex<HashMap<String, (Arc<CallPace>, Instant)>>,
}

impl PeerPaces {
    pub(crate) fn new(silence_min: Duration) -> Self {
        Self { silence_min, peers: Mutex::default() }
    }

    pub(crate) fn get(&self, address: &str) -> Arc<CallPace> {
        let mut peers = self.peers.lock();
        if let Some((pace, called_at)) = peers.get_mut(address) {
            *called_at = Instant::now();
            return Arc::clone(pace);
        }
        peers.retain(|_, (_, called_at)| called_at.elapsed() < PEER_IDLE_MAX);
        let pace = Arc::new(CallPace::new(self.silence_min));
        peers.insert(address.to_owned(), (Arc::clone(&pace), Instant::now()));
        pace
    }
}

/// How long the calls to one peer take, and how many may be hedged.
pub(crate) struct CallPace {
    /// The minimum delay before a call is hedged.
    silence_min: Duration,
    calls: Mutex<RecentCalls>,
}

impl Default for CallPace {
    fn default() -> Self {
        Self::new(SILENCE_MIN)
    }
}

#[derive(Default)]
struct RecentCalls {
    count: u64,
    /// When each unused hedge was earned, the oldest first.
    saved_hedges: VecDeque<Instant>,
    /// The durations of the latest calls.
    durations: VecDeque<Duration>,
}

impl CallPace {
    fn new(silence_min: Duration) -> Self {
        Self { silence_min, calls: Mutex::default() }
    }

    /// Returns the 95th percentile of the latest calls.
    fn usual_duration(&self) -> Duration {
        let mut durations: Vec<Duration> = self.calls.lock().durations.iter().copied().collect();
        durations.sort_unstable();
        durations.get(durations.len() * 95 / 100).copied().unwrap_or_default()
    }

    /// Counts a call towards the next hedge.
    fn count_call(&self) {
        let mut calls = self.calls.lock();
        calls.count += 1;
        if calls.count.is_multiple_of(CALLS_PER_HEDGE) {
            if calls.saved_hedges.len() == SAVED_MAX {
                calls.saved_hedges.pop_front();
            }
            calls.saved_hedges.push_back(Instant::now());
        }
    }

    fn record_duration(&self, duration: Duration) {
        let mut calls = self.calls.lock();
        calls.durations.push_back(duration);
        if calls.durations.len() > RECENT_MAX {
            calls.durations.pop_front();
        }
    }

    /// Takes one hedge from the budget; `false` if none is left.
    fn try_spend_hedge(&self) -> bool {
        let saved_hedges = &mut self.calls.lock().saved_hedges;
        while saved_hedges.len() > 1 && saved_hedges[0].elapsed() >= SAVED_FOR {
            saved_hedges.pop_front();
        }
        saved_hedges.pop_front().is_some()
    }
}

/// Says when one call may be hedged for being slow.
pub(super) struct HedgeTimer<'a> {
    /// `None` if the policy allows no such hedge, or it has been sent.
    pace: Option<&'a CallPace>,
    requested_at: Instant,
    has_expired: bool,
}

impl<'a> HedgeTimer<'a> {
    pub(super) fn start(pace: &'a CallPace, policy: HedgePolicy) -> Self {
        let pace = (policy == HedgePolicy::WhenSilent).then_some(pace);
        if let Some(pace) = pace {
            pace.count_call();
        }
        Self { pace, requested_at: Instant::now(), has_expired: false }
    }

    /// Completes once, when the call has taken longer than usual. Cancel-safe.
    pub(super) async fn expire(&mut self) {
        let Some(pace) = self.pace.filter(|_| !self.has_expired) else { return pending().await };
        // Most calls end within the minimum, and never pay for computing the percentile.
        sleep_until(self.requested_at + pace.silence_min).await;
        sleep_until(self.requested_at + pace.usual_duration()).await;
        self.has_expired = true;
    }

    /// Takes the hedge from the budget; `false` if none is left.
    pub(super) fn try_spend_hedge(&mut self) -> bool {
        self.pace.take_if(|pace| pace.try_spend_hedge()).is_some()
    }

    /// Counts the call towards the usual duration, unless it was hedged. Errors do not count, since they may be quick.
    pub(super) fn record_success(&self) {
        if let Some(pace) = self.pace {
            pace.record_duration(self.requested_at.elapsed());
        }
    }
}

/// Returns the first response of two calls. The second call is made when the first has not begun to answer for a while, or once
/// `lost` signals that the first server seems unreachable.
pub(crate) async fn call_with_hedge<T, E>(
    pace: &CallPace,
    policy: HedgePolicy,
    begun: &Notify,
    lost: impl Future<Output = ()>,
    first: impl Future<Output = Result<T, E>>,
    second: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let mut timer = HedgeTimer::start(pace, policy);
    let overdue = async {
        timer.expire().await;
        if !timer.try_spend_hedge() {
            pending::<()>().await;
        }
    };
    let hedge_trigger = async {
        tokio::select! {
            biased;
            // The server is working on the call, and a second one would have to start from the beginning.
            () = begun.notified() => pending().await,
            () = overdue => {}
            () = lost => {}
        }
    };
    tokio::pin!(first);
    tokio::select! {
        biased;
        response = &mut first => {
            if response.is_ok() {
                timer.record_success();
            }
            return response;
        }
        () = hedge_trigger => {}
    }
    tokio::select! {
        // The first call stays open, and its outcome counts even if it is an error.
        response = &mut first => response,
        response = second => match response {
            Ok(response) => Ok(response),
            // A hedge must not fail a call that would have succeeded without it.
            Err(_) => first.await,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn after(ms: u64, response: Result<u8, ()>) -> Result<u8, ()> {
        tokio::time::sleep(Duration::from_millis(ms)).await;
        response
    }

    /// Calls a cluster that is never reported as unreachable.
    async fn slow(
        pace: &CallPace,
        begun: &Notify,
        first: impl Future<Output = Result<u8, ()>>,
        second: impl Future<Output = Result<u8, ()>>,
    ) -> Result<u8, ()> {
        call_with_hedge(pace, HedgePolicy::WhenSilent, begun, pending(), first, second).await
    }

    /// Makes enough calls to allow one hedged call.
    async fn warmed_up(took_ms: u64) -> CallPace {
        let pace = CallPace::default();
        for _ in 1..CALLS_PER_HEDGE {
            let response = slow(&pace, &Notify::new(), after(took_ms, Ok(1)), after(0, Ok(2))).await;
            assert_eq!(response, Ok(1));
        }
        pace
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_querier_costs_the_usual_time_and_a_round_trip() {
        for (usual_ms, timeout_ms) in [(30, 200), (700, 700)] {
            // There are too few calls so far to allow a hedge.
            let pace = warmed_up(usual_ms).await;
            let requested_at = Instant::now();
            let response = slow(&pace, &Notify::new(), pending(), after(30, Ok(2))).await;
            assert_eq!(response, Ok(2));
            let took_ms = requested_at.elapsed().as_millis();
            // Timers may be a millisecond late.
            assert!((timeout_ms + 30..timeout_ms + 35).contains(&took_ms), "{took_ms} ms");
            // One call in twenty may be hedged.
            let response = slow(&pace, &Notify::new(), after(5000, Ok(1)), after(0, Ok(2))).await;
            assert_eq!(response, Ok(1));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn unused_hedges_expire() {
        for (pause, expected) in [(Duration::ZERO, 10), (SAVED_FOR, 1)] {
            let pace = CallPace::default();
            (0..10 * CALLS_PER_HEDGE).for_each(|_| pace.count_call());
            tokio::time::advance(pause).await;
            assert_eq!((0..100).filter(|_| pace.try_spend_hedge()).count(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_peer_does_not_delay_the_hedges_of_another() {
        let paces = PeerPaces::new(SILENCE_MIN);
        for _ in 1..CALLS_PER_HEDGE {
            for (peer, took_ms) in [("slow:1", 5000), ("quick:1", 10)] {
                let response = slow(&paces.get(peer), &Notify::new(), after(took_ms, Ok(1)), pending()).await;
                assert_eq!(response, Ok(1));
            }
        }
        for (peer, expected) in [("slow:1", Ok(1)), ("quick:1", Ok(2))] {
            let response = slow(&paces.get(peer), &Notify::new(), after(1000, Ok(1)), after(0, Ok(2))).await;
            assert_eq!(response, expected, "{peer}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_has_begun_is_waited_for() {
        let pace = warmed_up(10).await;
        let begun = Notify::new();
        begun.notify_one();
        assert_eq!(slow(&pace, &begun, after(5000, Ok(1)), after(0, Ok(2))).await, Ok(1));
        // A second querier that fails changes nothing.
        assert_eq!(slow(&pace, &Notify::new(), after(5000, Ok(1)), after(0, Err(()))).await, Ok(1));
    }
    #[tokio::test(start_paused = true)]
    async fn a_querier_that_is_gone_is_not_waited_for() {
        for policy in [HedgePolicy::WhenLost, HedgePolicy::WhenSilent] {
            // None of these calls may be hedged for being slow.
            let pace = CallPace::default();
            let gone = || tokio::time::sleep(Duration::from_secs(3));
            let begun = Notify::new();
            let response = call_with_hedge(&pace, policy, &begun, gone(), pending(), after(30, Ok(2))).await;
            assert_eq!(response, Ok(2));
            begun.notify_one();
            let response =
                call_with_hedge(&pace, policy, &begun, gone(), after(5000, Ok(1)), after(0, Ok(2))).await;
            assert_eq!(response, Ok(1), "what has begun to come is waited for");
        }
    }
}
