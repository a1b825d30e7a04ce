//! Heartbeats of a read that takes long. A proxy answers pings itself, so only the read's own stream can show that its server lives.
//!
//! A heartbeat also tells the caller at once when its query's class has changed, so that it frees the permit of the former one.

use std::future::ready;
use std::time::Duration;

use api::QueryClass;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _};
use tokio::sync::watch;
use tonic::Status;
use tracing::Instrument as _;

use super::ResponseStream;

/// Half of the silence after which a caller hedges.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

type ReadOutcome<T> = Result<ResponseStream<T>, Status>;

/// What is sent next.
enum ReadProgress<T> {
    Heartbeat(QueryClass),
    Ended(ReadOutcome<T>),
}

/// Returns the parts of a response, after a heartbeat for each interval in which they were not ready, and one for each new class.
/// `heartbeat` makes an empty part that has a class.
pub(super) async fn with_heartbeats<T: Send + 'static>(
    mut parts: BoxFuture<'static, ReadOutcome<T>>,
    mut classes: watch::Receiver<QueryClass>,
    heartbeat: fn(QueryClass) -> T,
) -> ReadOutcome<T> {
    let first = match wait_for_progress(&mut parts, &mut classes).await {
        ReadProgress::Ended(outcome) => return outcome,
        ReadProgress::Heartbeat(class) => only(Ok(heartbeat(class))),
    };
    let later = stream::unfold(Some((parts.in_current_span(), classes)), move |read| async move {
        let (mut parts, mut classes) = read?;
        Some(match wait_for_progress(&mut parts, &mut classes).await {
            ReadProgress::Ended(Ok(parts)) => (parts, None),
            ReadProgress::Ended(Err(status)) => (only(Err(status)), None),
            ReadProgress::Heartbeat(class) => (only(Ok(heartbeat(class))), Some((parts, classes))),
        })
    });
    Ok(first.chain(later.flatten()).boxed())
}

async fn wait_for_progress<T>(
    parts: impl Future<Output = ReadOutcome<T>>,
    classes: &mut watch::Receiver<QueryClass>,
) -> ReadProgress<T> {
    tokio::select! {
        biased;
        outcome = parts => return ReadProgress::Ended(outcome),
        Ok(()) = classes.changed() => {}
        () = tokio::time::sleep(HEARTBEAT_INTERVAL) => {}
    }
    ReadProgress::Heartbeat(*classes.borrow_and_update())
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
            (3000, true, Some(7), &[Some(0), Some(1), Some(1), Some(7)]),
        ] {
            let (class, classes) = watch::channel(QueryClass::default());
            let parts = async move {
                tokio::time::sleep(Duration::from_millis(took_ms / 2)).await;
                if is_large {
                    class.send_modify(|class| class.is_large = true);
                }
                tokio::time::sleep(Duration::from_millis(took_ms / 2)).await;
                let part: u8 = outcome.ok_or_else(|| Status::internal("it failed"))?;
                Ok(only(Ok(part)))
            };
            let sent = with_heartbeats(parts.boxed(), classes, |class| u8::from(class.is_large))
                .await
                .expect("it begins");
            assert_eq!(sent.map(Result::ok).collect::<Vec<_>>().await, expected);
        }
    }
}
