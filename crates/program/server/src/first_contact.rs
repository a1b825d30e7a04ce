//! Retries a command's first call to a server: in a new pod, DNS and network policies take some seconds to work.

use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use backon::{ConstantBuilder, Retryable as _};
use tokio::time::Instant;

/// No retry begins later than this after the first failure.
const RETRY_TIME_MAX: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Remembers whether a server was called before.
#[derive(Debug, Default)]
pub struct FirstContact(AtomicBool);

impl FirstContact {
    /// Makes a call. The first one is repeated while the server is unreachable, with a note on standard error.
    ///
    /// # Errors
    /// That of the last attempt.
    pub async fn call<T, E: Display, F: Future<Output = Result<T, E>>>(
        &self,
        call: impl FnMut() -> F,
        is_unreachable: fn(&E) -> bool,
    ) -> Result<T, E> {
        let is_first = !self.0.swap(true, Ordering::Relaxed);
        let mut failed_at = None;
        let should_retry = |error: &E| {
            if !is_first || !is_unreachable(error) {
                return false;
            }
            if failed_at.is_none() {
                eprintln!("retrying for up to {RETRY_TIME_MAX:?}: {error}");
            }
            failed_at.get_or_insert_with(Instant::now).elapsed() < RETRY_TIME_MAX
        };
        call.retry(ConstantBuilder::new().with_delay(RETRY_PAUSE).without_max_times())
            .when(should_retry)
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_first_call_is_retried_and_not_for_ever() {
        let used = FirstContact::default();
        for (contact, error, failures, expected) in [
            (&used, "unreachable", 3, (true, 4)),
            (&used, "unreachable", 3, (false, 1)),
            (&FirstContact::default(), "wrong key", 3, (false, 1)),
            (&FirstContact::default(), "unreachable", u32::MAX, (false, 31)),
        ] {
            let mut calls = 0;
            let call = || {
                calls += 1;
                std::future::ready(if calls > failures { Ok(()) } else { Err(error) })
            };
            let done = contact.call(call, |error| *error == "unreachable").await;
            assert_eq!((done.is_ok(), calls), expected, "{error}");
        }
    }
}
