//! openraft's runtime: tokio with seeded random numbers and aligned timers.
//!
//! Each group has timers for its heartbeats and elections. Without alignment those of a node's groups would end one
//! after the other, and each time wake a thread, a connection and another node for one small message. Here they all
//! wait for the next common tick, so that their messages are sent together.

use std::future::Future;
use std::sync::OnceLock;
use std::time::Duration;

use futures::FutureExt as _;
use openraft::rt::deterministic_rng::DeterministicRng;
use openraft::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::{TokioInstant, TokioRuntime};

/// Interval between common ticks: a fifth of a heartbeat, so that each delays a timer little and serves many groups.
const GRID: Duration = Duration::from_millis(75);

/// The runtime of all groups. Code that starts openraft tasks must run within [`RaftRuntime::scope`].
pub(crate) type RaftRuntime = DeterministicRng<AlignedTimers>;

/// tokio, except that sleeps until a given time end at a common tick.
#[derive(Debug)]
pub(crate) struct AlignedTimers(TokioRuntime);

/// Returns the first common tick at or after this time.
fn next_tick(time: TokioInstant) -> TokioInstant {
    static FIRST: OnceLock<TokioInstant> = OnceLock::new();
    let nanos = (time - *FIRST.get_or_init(|| time)).as_nanos();
    let late = nanos.next_multiple_of(GRID.as_nanos()) - nanos;
    time + Duration::from_nanos(u64::try_from(late).expect("it is less than the grid"))
}

/// Sleeps for this long, and then until the next common tick. For the periodic work of each group, which then wakes no thread of its own.
pub async fn sleep_to_tick(duration: Duration) {
    AlignedTimers::sleep_until(<TokioInstant as openraft::Instant>::now() + duration).await;
}

impl AsyncRuntime for AlignedTimers {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = TokioInstant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        // Boxed, so that tokio's code for a task is compiled once for each type of output.
        TokioRuntime::spawn(future.boxed())
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(next_tick(deadline))
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use openraft::Instant as _;

    use super::*;

    #[test]
    fn times_within_one_step_end_together() {
        let first = next_tick(TokioInstant::now());
        assert_eq!(next_tick(first), first);
        let next = next_tick(first + Duration::from_nanos(1));
        assert_eq!(next - first, GRID);
        assert_eq!(next_tick(first + GRID), next);
    }
}
