//! Hedges the body of an object that stops or trickles after its response has begun.
//!
//! The request is signed with its range, so a hedge cannot ask for the rest alone. It reads the body from the start, discards what
//! the caller already has, and takes over once it is ahead. So nothing is buffered, and the caller's own reservation covers the read.
//!
//! 1. A body that brings less than [`PROGRESS_BYTES_MIN`] in [`HEDGE_AFTER`] is hedged, up to [`HEDGES_PER_READ_MAX`] times. Only
//!    the time in which the caller waits counts.
//! 2. The first attempt goes on, and its hedges end when it makes that progress again.
//! 3. A hedge that flows at no more than twice the first attempt's rate ends too, so that a slow link does not carry a body twice.

use std::future::poll_fn;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use object_store::client::HttpError;
use tokio::time::{Instant, timeout};

use super::transport::{HEDGE_AFTER, HEDGES_PER_READ_MAX};

/// The least progress in each [`HEDGE_AFTER`]. At this rate, a query's largest read of 8 MiB takes at most ten seconds.
const PROGRESS_BYTES_MIN: usize = 2 << 20;

/// The pieces of a body. It ends without an error only if it is complete.
pub(super) type BodyPieces = BoxStream<'static, Result<Bytes, HttpError>>;

/// One body, and the attempts that race to deliver it.
pub(super) struct HedgedBody {
    /// The first attempt is the one that delivered the latest bytes. The others are hedges that have not overtaken it.
    attempts: Vec<BodyAttempt>,
    send_hedge: Box<dyn FnMut() -> BodyPieces + Send>,
    on_takeover: Box<dyn FnMut() + Send>,
    hedges_sent: u32,
    /// How long the caller has waited in the current interval.
    waited: Duration,
}

struct BodyAttempt {
    pieces: BodyPieces,
    received_bytes: usize,
    /// How many bytes this attempt had received when the current interval began.
    earlier_bytes: usize,
}

impl BodyAttempt {
    fn new(pieces: BodyPieces) -> Self {
        Self { pieces, received_bytes: 0, earlier_bytes: 0 }
    }

    fn progress_bytes(&self) -> usize {
        self.received_bytes - self.earlier_bytes
    }
}

impl HedgedBody {
    /// `send_hedge` returns the same bytes as `first`, from their start, or an error.
    pub(super) fn new(
        first: BodyPieces,
        send_hedge: impl FnMut() -> BodyPieces + Send + 'static,
        on_takeover: impl FnMut() + Send + 'static,
    ) -> Self {
        Self {
            attempts: vec![BodyAttempt::new(first)],
            send_hedge: Box::new(send_hedge),
            on_takeover: Box::new(on_takeover),
            hedges_sent: 0,
            waited: Duration::ZERO,
        }
    }

    /// Returns each byte once, in order.
    pub(super) fn into_pieces(self) -> BodyPieces {
        stream::try_unfold(self, Self::next_piece).boxed()
    }

    async fn next_piece(mut self) -> Result<Option<(Bytes, Self)>, HttpError> {
        loop {
            self.check_progress();
            let began = Instant::now();
            let left = HEDGE_AFTER.saturating_sub(self.waited);
            let polled = timeout(left, poll_fn(|context| self.poll_attempts(context))).await;
            self.waited += began.elapsed();
            let Ok((at, outcome)) = polled else { continue };
            match outcome {
                Some(Ok(piece)) => {
                    if let Some(new) = self.receive(at, piece) {
                        return Ok(Some((new, self)));
                    }
                }
                None if self.attempts[at].received_bytes == self.attempts[0].received_bytes => {
                    return Ok(None);
                }
                // The bucket's library then asks for the rest.
                Some(Err(error)) if at == 0 => return Err(error),
                None | Some(Err(_)) => drop(self.attempts.remove(at)),
            }
        }
    }

    fn poll_attempts(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<(usize, Option<Result<Bytes, HttpError>>)> {
        for (at, attempt) in self.attempts.iter_mut().enumerate() {
            if let Poll::Ready(outcome) = attempt.pieces.poll_next_unpin(context) {
                return Poll::Ready((at, outcome));
            }
        }
        Poll::Pending
    }

    /// Returns the part of a piece that the caller does not have yet.
    fn receive(&mut self, at: usize, piece: Bytes) -> Option<Bytes> {
        let delivered_bytes = self.attempts[0].received_bytes;
        self.attempts[at].received_bytes += piece.len();
        let new_bytes = self.attempts[at].received_bytes.saturating_sub(delivered_bytes);
        if new_bytes == 0 {
            return None;
        }
        if at > 0 {
            let winner = self.attempts.remove(at);
            self.attempts[0] = winner;
            (self.on_takeover)();
        }
        Some(piece.slice(piece.len() - new_bytes..))
    }

    /// Ends the current interval if the first attempt has made enough progress, or the time is up. Drops the hedges
    /// that do not help, and sends a new one if no attempt is fast enough.
    fn check_progress(&mut self) {
        let progress_bytes = self.attempts[0].progress_bytes();
        if progress_bytes >= PROGRESS_BYTES_MIN {
            self.attempts.truncate(1);
        } else if self.waited >= HEDGE_AFTER {
            let hedges = self.attempts.split_off(1).into_iter();
            // One that has only just begun cannot be judged yet.
            let useful = hedges
                .filter(|hedge| hedge.earlier_bytes == 0 || hedge.progress_bytes() > 2 * progress_bytes);
            self.attempts.extend(useful);
            let is_catching_up =
                self.attempts.iter().any(|hedge| hedge.progress_bytes() >= PROGRESS_BYTES_MIN);
            if !is_catching_up && self.hedges_sent < HEDGES_PER_READ_MAX {
                self.attempts.push(BodyAttempt::new((self.send_hedge)()));
                self.hedges_sent += 1;
            }
        } else {
            return;
        }
        self.waited = Duration::ZERO;
        for attempt in &mut self.attempts {
            attempt.earlier_bytes = attempt.received_bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::TryStreamExt as _;
    use object_store::client::HttpErrorKind;
    use tokio::time::sleep;

    use super::*;

    const MIB: usize = 1 << 20;
    const TICK: Duration = Duration::from_millis(100);

    /// How a server sends a body.
    #[derive(Clone, Copy, Debug)]
    enum Sending {
        /// This many bytes in each [`TICK`].
        Steady(usize),
        /// This many bytes, and then nothing.
        Stops(usize),
        Fails,
    }

    fn send(body: &Bytes, sending: Sending, sent_bytes: &Arc<AtomicUsize>) -> BodyPieces {
        let pieces = match sending {
            Sending::Steady(bytes) => {
                let pieces: Vec<Bytes> = body.chunks(bytes).map(|piece| body.slice_ref(piece)).collect();
                let delayed = stream::iter(pieces).then(|piece| async move {
                    sleep(TICK).await;
                    Ok::<_, HttpError>(piece)
                });
                delayed.boxed()
            }
            Sending::Stops(bytes) => stream::iter([Ok(body.slice(..bytes))]).chain(stream::pending()).boxed(),
            Sending::Fails => {
                stream::iter([Err(HttpError::new_boxed(HttpErrorKind::Interrupted, "cut".into()))]).boxed()
            }
        };
        let sent_bytes = Arc::clone(sent_bytes);
        let counted = pieces.inspect_ok(move |piece: &Bytes| {
            sent_bytes.fetch_add(piece.len(), Ordering::Relaxed);
        });
        counted.boxed()
    }

    /// Reads a body, for which each attempt meets the next server. Returns the whole seconds, and the MiB that all servers sent.
    async fn read(mib: usize, servers: &[Sending], caller_pause: Duration) -> (u64, usize) {
        let pattern: Vec<u8> = (0..251).collect();
        let body = Bytes::from(pattern.repeat(mib * MIB / pattern.len() + 1)).slice(..mib * MIB);
        let sent_bytes = Arc::new(AtomicUsize::new(0));
        let mut attempts: Vec<_> =
            servers.iter().rev().map(|sending| send(&body, *sending, &sent_bytes)).collect();
        let first = attempts.pop().unwrap();
        let hedged =
            HedgedBody::new(first, move || attempts.pop().expect("no further hedge is needed"), || ());
        let mut pieces = hedged.into_pieces();
        let began = Instant::now();
        let mut received = Vec::new();
        while let Some(piece) = pieces.try_next().await.unwrap() {
            received.extend_from_slice(&piece);
            sleep(caller_pause).await;
        }
        assert!(received == body, "{servers:?}");
        (began.elapsed().as_secs(), sent_bytes.load(Ordering::Relaxed) / MIB)
    }

    #[tokio::test(start_paused = true)]
    async fn a_hedge_completes_a_body_that_stops_or_trickles() {
        let healthy = Sending::Steady(3 * MIB);
        for (servers, seconds) in [
            (&[Sending::Stops(4 * MIB + 7), healthy][..], 2),
            (&[Sending::Steady(1000), healthy], 2),
            (&[Sending::Stops(10), Sending::Fails, healthy], 4),
            (&[Sending::Stops(10), Sending::Steady(1000), healthy], 4),
            (&[Sending::Steady(1000), Sending::Stops(0), Sending::Stops(10), healthy], 6),
        ] {
            assert_eq!(read(8, servers, Duration::ZERO).await.0, seconds, "{servers:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_healthy_body_is_sent_once_however_long_it_takes() {
        assert_eq!(read(32, &[Sending::Steady(MIB / 8)], Duration::ZERO).await, (25, 32));
        assert_eq!(read(4, &[Sending::Steady(MIB)], 5 * HEDGE_AFTER).await, (40, 4));
    }

    #[tokio::test(start_paused = true)]
    async fn hedges_end_on_a_link_that_is_slow_for_all() {
        let (seconds, sent_mib) = read(32, &[Sending::Steady(MIB / 32); 4], Duration::ZERO).await;
        assert_eq!(seconds, 102);
        assert!(sent_mib <= 36, "{sent_mib}");
    }
}
