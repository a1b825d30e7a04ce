//! Heartbeats of a read that takes long. A proxy answers pings itself, so only the read's own stream can show that its server lives.
//!
//! A heartbeat also tells the caller at once when its query has turned out large, so that it frees the permit of a small one.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _};
use tokio::sync::Notify;
use tonic::Status;
use tracing::Instrument as _;

use super::ResponseStream;

/// Half of the silence after which a caller hedges.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

type ReadOutcome<T> = Result<ResponseStream<T>, Status>;

/// What is sent next.
enum ReadProgress<T> {
    Heartbeat { is_large: bool },
    Ended(ReadOutcome<T>),
}

/// Returns the parts of a response, after a heartbeat for each interval in which they were not ready, and one for each notice.
/// `heartbeat` makes an empty part, which says whether the query is large.
pub(super) async fn with_heartbeats<T: Send + 'static>(
    mut parts: BoxFuture<'static, ReadOutcome<T>>,
    large_notice: Arc<Notify>,
    heartbeat: fn(bool) -> T,
) -> ReadOutcome<T> {
    let first = match wait_for_progress(&mut parts, &large_notice).await {
        ReadProgress::Ended(outcome) => return outcome,
        ReadProgress::Heartbeat { is_large } => only(Ok(heartbeat(is_large))),
    };
    let later = stream::unfold(Some((parts.in_current_span(), large_notice)), move |read| async move {
        let (mut parts, large_notice) = read?;
        Some(match wait_for_progress(&mut parts, &large_notice).await {
            ReadProgress::Ended(Ok(parts)) => (parts, None),
            ReadProgress::Ended(Err(status)) => (only(Err(status)), None),
            ReadProgress::Heartbeat { is_large } => {
                (only(Ok(heartbeat(is_large))), Some((parts, large_notice)))
            }
        })
    });
    Ok(first.chain(later.flatten()).boxed())
}

async fn wait_for_progress<T>(
    parts: impl Future<Output = ReadOutcome<T>>,
    large_notice: &Notify,
) -> ReadProgress<T> {
    tokio::select! {
        biased;
        outcome = parts => ReadProgress::Ended(outcome),
        () = large_notice.notified() => ReadProgress::Heartbeat { is_large: true },
        () = tokio::time::sleep(HEARTBEAT_INTERVAL) => ReadProgress::Heartbeat { is_large: false },
    }
}

fn only<T: Send + 'static>(part: Result<T, Status>) -> ResponseStream<T> {
    stream::once(ready(part)).boxed()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_result_or_error_follows_its_heartbeats() {
        for (took_ms, is_large, outcome, expected) in [
            (500, false, Some(7), &[Some(7)][..]),
            (2500, false, Some(7), &[Some(0), Some(0), Some(7)]),
            (1500, false, None, &[Some(0), None]),
            (500, true, Some(7), &[Some(1), Some(7)]),
            (3000, true, Some(7), &[Some(0), Some(1), Some(0), Some(7)]),
        ] {
            let notice = Arc::new(Notify::new());
            let own_notice = Arc::clone(&notice);
            let parts = async move {
                tokio::time::sleep(Duration::from_millis(took_ms / 2)).await;
                if is_large {
                    own_notice.notify_one();
                }
                tokio::time::sleep(Duration::from_millis(took_ms / 2)).await;
                let part: u8 = outcome.ok_or_else(|| Status::internal("it failed"))?;
                Ok(only(Ok(part)))
            };
            let sent = with_heartbeats(parts.boxed(), notice, u8::from).await.expect("it begins");
            assert_eq!(sent.map(Result::ok).collect::<Vec<_>>().await, expected);
        }
    }
}
