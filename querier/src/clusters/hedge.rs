//! Asks a second querier of a cluster when the first one is silent for longer than usual, or seems to be gone. The first answer
//! counts.

use std::collections::VecDeque;
use std::future::{Future, pending};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// Nobody is asked again before this time.
const SILENCE_MIN: Duration = Duration::from_millis(200);
/// Of this many calls one may be made twice.
const CALLS_PER_HEDGE: u64 = 20;
/// How many calls are remembered.
const RECENT_MAX: usize = 100;

/// Whether a call may be made twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HedgePolicy {
    /// Its answer is large, so only when the first querier seems to be gone.
    WhenLost,
    /// Also when the first querier takes longer than usual.
    WhenSilent,
}

/// How long the calls to an entry take.
#[derive(Default)]
pub(crate) struct CallPace(Mutex<RecentCalls>);

#[derive(Default)]
struct RecentCalls {
    made: u64,
    made_twice: u64,
    /// What the last ones took.
    recent: VecDeque<Duration>,
}

impl CallPace {
    /// Counts a call; returns after which silence it may be made again.
    fn begin(&self) -> Duration {
        let mut calls = self.0.lock();
        calls.made += 1;
        let mut recent: Vec<Duration> = calls.recent.iter().copied().collect();
        recent.sort_unstable();
        // 95 of 100 take no longer.
        let usual = recent.get(recent.len() * 95 / 100).copied().unwrap_or_default();
        usual.max(SILENCE_MIN)
    }

    fn answered(&self, took: Duration) {
        let mut calls = self.0.lock();
        calls.recent.push_back(took);
        if calls.recent.len() > RECENT_MAX {
            calls.recent.pop_front();
        }
    }

    /// Returns whether one more call may be made twice, and counts it.
    fn may_repeat(&self) -> bool {
        let mut calls = self.0.lock();
        let may_repeat = (calls.made_twice + 1) * CALLS_PER_HEDGE <= calls.made;
        calls.made_twice += u64::from(may_repeat);
        may_repeat
    }
}

/// Returns the first answer of two calls. The second one is made when nothing has begun to come of the first for a while, or once
/// `lost` says that the first querier seems to be gone.
pub(super) async fn hedged<T, E>(
    (pace, policy): (&CallPace, HedgePolicy),
    begun: &Notify,
    lost: impl Future<Output = ()>,
    first: impl Future<Output = Result<T, E>>,
    second: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let asked_at = Instant::now();
    let is_slow = async {
        if policy == HedgePolicy::WhenLost {
            return pending().await;
        }
        sleep(pace.begin()).await;
        if !pace.may_repeat() {
            pending::<()>().await;
        }
    };
    let silence = async {
        tokio::select! {
            biased;
            () = begun.notified() => pending().await,
            () = is_slow => {}
            () = lost => {}
        }
    };
    tokio::pin!(first);
    tokio::select! {
        biased;
        answer = &mut first => {
            if answer.is_ok() && policy == HedgePolicy::WhenSilent {
                pace.answered(asked_at.elapsed());
            }
            return answer;
        }
        () = silence => {}
    }
    tokio::select! {
        answer = &mut first => answer,
        answer = second => match answer {
            Ok(answer) => Ok(answer),
            Err(_) => first.await,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn after(ms: u64, answer: Result<u8, ()>) -> Result<u8, ()> {
        tokio::time::sleep(Duration::from_millis(ms)).await;
        answer
    }

    /// Makes a call to a cluster of which nothing says that it is gone.
    async fn slow(
        pace: &CallPace,
        begun: &Notify,
        first: impl Future<Output = Result<u8, ()>>,
        second: impl Future<Output = Result<u8, ()>>,
    ) -> Result<u8, ()> {
        hedged((pace, HedgePolicy::WhenSilent), begun, pending(), first, second).await
    }

    /// Makes as many calls as allow for one that is made twice.
    async fn warmed_up(took_ms: u64) -> CallPace {
        let pace = CallPace::default();
        for _ in 1..CALLS_PER_HEDGE {
            let answer = slow(&pace, &Notify::new(), after(took_ms, Ok(1)), after(0, Ok(2))).await;
            assert_eq!(answer, Ok(1));
        }
        pace
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_querier_costs_the_usual_time_and_a_round_trip() {
        for (usual_ms, patience_ms) in [(30, 200), (700, 700)] {
            // Such calls are too few yet for one to be made twice.
            let pace = warmed_up(usual_ms).await;
            let asked_at = Instant::now();
            let answer = slow(&pace, &Notify::new(), pending(), after(30, Ok(2))).await;
            assert_eq!(answer, Ok(2));
            let took_ms = asked_at.elapsed().as_millis();
            // Timers may be a millisecond late.
            assert!((patience_ms + 30..patience_ms + 35).contains(&took_ms), "{took_ms} ms");
            // One of twenty.
            let answer = slow(&pace, &Notify::new(), after(5000, Ok(1)), after(0, Ok(2))).await;
            assert_eq!(answer, Ok(1));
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
            // No call of these may be made twice for being slow.
            let pace = CallPace::default();
            let gone = || tokio::time::sleep(Duration::from_secs(3));
            let begun = Notify::new();
            let answer = hedged((&pace, policy), &begun, gone(), pending(), after(30, Ok(2))).await;
            assert_eq!(answer, Ok(2));
            begun.notify_one();
            let answer = hedged((&pace, policy), &begun, gone(), after(5000, Ok(1)), after(0, Ok(2))).await;
            assert_eq!(answer, Ok(1), "what has begun to come is waited for");
        }
    }
}
