//! Heartbeats of a read that takes long. A proxy answers pings itself, so only the read's own stream can show that its server lives.

use std::future::ready;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _};
use tokio::time::timeout;
use tonic::Status;
use tracing::Instrument as _;

use super::ResponseStream;

/// Half of the silence after which a caller hedges.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the parts of a response, after an empty part for each interval in which they were not ready.
pub(super) async fn with_heartbeats<T: Default + Send + 'static>(
    mut parts: BoxFuture<'static, Result<ResponseStream<T>, Status>>,
) -> Result<ResponseStream<T>, Status> {
    if let Ok(parts) = timeout(HEARTBEAT_INTERVAL, &mut parts).await {
        return parts;
    }
    let later = stream::unfold(Some(parts.in_current_span()), async |parts| {
        let mut parts = parts?;
        Some(match timeout(HEARTBEAT_INTERVAL, &mut parts).await {
            Ok(Ok(parts)) => (parts, None),
            Ok(Err(status)) => (stream::once(ready(Err(status))).boxed(), None),
            Err(_) => (heartbeat(), Some(parts)),
        })
    });
    Ok(heartbeat().chain(later.flatten()).boxed())
}

fn heartbeat<T: Default + Send + 'static>() -> ResponseStream<T> {
    stream::once(ready(Ok(T::default()))).boxed()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_result_or_error_follows_its_heartbeats() {
        for (took_ms, outcome, expected) in [
            (500, Some(7), &[Some(7)][..]),
            (2500, Some(7), &[Some(0), Some(0), Some(7)]),
            (1500, None, &[Some(0), None]),
        ] {
            let parts = async move {
                tokio::time::sleep(Duration::from_millis(took_ms)).await;
                let part: u8 = outcome.ok_or_else(|| Status::internal("it failed"))?;
                Ok(stream::once(ready(Ok(part))).boxed())
            };
            let sent = with_heartbeats(parts.boxed()).await.expect("it begins");
            assert_eq!(sent.map(Result::ok).collect::<Vec<_>>().await, expected);
        }
    }
}
