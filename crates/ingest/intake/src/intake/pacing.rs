//! Decides whether a push may wait for the next [`WRITE_TICK`], where it shares batches and log entries with others.
//!
//! Waiting costs nothing to a sender that has time between its requests, or does not wait for their answers. But it would hold a client
//! that sends one request after another to five a second. So each sender is judged by when its requests come:
//!
//! - After a pause of a whole tick, a request waits.
//! - A request that comes while another is open, and long after the last answer, shows that its sender does not wait for answers.
//!   All its requests then wait for a while.
//! - A sender with many requests shows that only while they wait. So if its requests overlap, one tick is tried now and then.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;
use std::time::Duration;

use axum::extract::ConnectInfo;
use http::{Extensions, HeaderMap, HeaderName, header};
use model::TimestampMs;
use parking_lot::Mutex;
use storage::{WRITE_TICK, WriteRequest};
use tokio::time::Instant;

/// The header in which proxies and queriers name the sender's address first.
pub const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// A sender whose samples are older than this has a backlog, and never waits.
const CURRENT_AGE_MS_MAX: i64 = 15_000;
/// A request that comes within this time after an answer may have waited for it.
const REACTION_TIME: Duration = Duration::from_millis(100);
/// How long a sender's requests wait after it has shown that they are independent.
const INDEPENDENT_FOR: Duration = Duration::from_secs(2);
/// The pause between trials. One costs a sender that waits for its answers up to two ticks.
const TRIAL_PAUSE: Duration = Duration::from_secs(10);
/// A client that a load balancer sends to each ingester in turn seems to pause while it waits at the others. So in one of this many
/// ticks no ingester trusts a pause, and such a client regains its rate. A prime, so that no periodic sender always meets that tick.
const DISTRUST_TICKS: i64 = 23;
/// Beyond this many senders, those without an open request are forgotten.
const SENDERS_MAX: usize = 16_384;

/// Returns the address of a request's sender. A client that forges the header chooses no more than where and when its samples are stored.
pub fn sender_address(headers: &HeaderMap, extensions: &Extensions) -> Option<Vec<u8>> {
    if let Some(list) = headers.get(FORWARDED_FOR) {
        return list.as_bytes().split(|byte| *byte == b',').next().map(<[u8]>::to_vec);
    }
    let http_peer = extensions.get::<ConnectInfo<SocketAddr>>().map(|peer| peer.0);
    let peer = http_peer.or_else(|| proto::peer_address(extensions))?;
    Some(peer.ip().to_string().into_bytes())
}

/// Tells a sender from others by its address and its program. Its connection would not do, since Prometheus shares those among its queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SenderId(u64);

impl SenderId {
    /// Identifies the sender of a request; `None` if its address is unknown.
    pub fn from_request(headers: &HeaderMap, extensions: &Extensions) -> Option<Self> {
        let mut hasher = DefaultHasher::new();
        (sender_address(headers, extensions)?, headers.get(header::USER_AGENT)).hash(&mut hasher);
        Some(Self(hasher.finish()))
    }
}

/// Returns whether a request has only samples of the last seconds.
pub(super) fn is_current(request: &WriteRequest, now_ms: TimestampMs) -> bool {
    let oldest_ms = now_ms.saturating_sub(CURRENT_AGE_MS_MAX);
    request.series.iter().all(|series| {
        series.samples.first().is_none_or(|(time_ms, _)| *time_ms >= oldest_ms)
            && series.histograms.first().is_none_or(|(time_ms, _)| *time_ms >= oldest_ms)
    })
}

/// The recent requests of all senders.
#[derive(Default)]
pub(super) struct SenderPacing(Mutex<HashMap<SenderId, SenderHistory>>);

struct SenderHistory {
    open_requests: usize,
    /// The time of its last answer, or else of its first request.
    answered_at: Instant,
    /// Until when all its requests wait.
    waits_until: Option<Instant>,
}

/// A push that is being stored. Dropping it records its answer.
pub(super) struct OpenPush<'a> {
    pacing: &'a SenderPacing,
    sender: SenderId,
    pub(super) may_wait: bool,
}

impl SenderPacing {
    /// Records a request, and decides whether it may wait.
    pub(super) fn begin(&self, sender: SenderId, now_ms: TimestampMs) -> OpenPush<'_> {
        let now = Instant::now();
        let mut senders = self.0.lock();
        if senders.len() >= SENDERS_MAX {
            senders.retain(|_, history| history.open_requests > 0);
        }
        let history = senders.entry(sender).or_insert(SenderHistory {
            open_requests: 0,
            answered_at: now,
            waits_until: None,
        });
        let pause = now.saturating_duration_since(history.answered_at);
        let is_overlapping = history.open_requests > 0;
        if is_overlapping && pause >= REACTION_TIME {
            history.waits_until = Some(now + INDEPENDENT_FOR);
        } else if is_overlapping && history.waits_until.is_none_or(|until| now >= until + TRIAL_PAUSE) {
            history.waits_until = Some(now + WRITE_TICK);
        }
        history.open_requests += 1;
        let trusts_pauses = now_ms.0 / WRITE_TICK.as_millis() as i64 % DISTRUST_TICKS != 0;
        let may_wait = history.waits_until > Some(now) || (pause >= WRITE_TICK && trusts_pauses);
        OpenPush { pacing: self, sender, may_wait }
    }
}

impl Drop for OpenPush<'_> {
    fn drop(&mut self) {
        if let Some(history) = self.pacing.0.lock().get_mut(&self.sender) {
            history.open_requests -= 1;
            history.answered_at = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use model::LabelSet;
    use storage::{SeriesWrite, time_to_write_tick};
    use tokio::time::sleep;

    use super::*;

    const RUN: Duration = Duration::from_secs(60);

    /// Stores a push in 4 ms, after the tick if it may wait. Returns whether it waited.
    async fn push(pacing: &SenderPacing, sender: u64, began: Instant) -> bool {
        let now_ms = TimestampMs(began.elapsed().as_millis() as i64);
        let push = pacing.begin(SenderId(sender), now_ms);
        if push.may_wait {
            sleep(time_to_write_tick(now_ms) + Duration::from_millis(20)).await;
        }
        sleep(Duration::from_millis(4)).await;
        push.may_wait
    }

    /// Sends one request after another to each ingester in turn, and returns their number: 12,000 if none waits.
    async fn push_in_turn(ingesters: &[SenderPacing], began: Instant) -> usize {
        let end = Instant::now() + RUN;
        let mut requests = 0;
        while Instant::now() < end {
            push(&ingesters[requests % ingesters.len()], 0, began).await;
            sleep(Duration::from_millis(1)).await;
            requests += 1;
        }
        requests
    }

    /// Sends requests at scattered times, whatever the answers. Returns the percentage that waited.
    async fn push_independently(pacing: &SenderPacing, senders: u64, requests: u64, began: Instant) -> u64 {
        let pushes = (0..requests).map(|number| async move {
            let mut hasher = DefaultHasher::new();
            number.hash(&mut hasher);
            sleep(Duration::from_millis(hasher.finish() % RUN.as_millis() as u64)).await;
            u64::from(push(pacing, 1 + number % senders, began).await)
        });
        join_all(pushes).await.iter().sum::<u64>() * 100 / requests
    }

    #[tokio::test(start_paused = true)]
    async fn independent_requests_wait_and_a_sequential_client_beside_them_does_not() {
        for (senders, requests) in [(1, 600), (1, 1800), (1, 12_000), (20, 600)] {
            let ingesters = [SenderPacing::default()];
            let began = Instant::now();
            let (sequential, percent) = tokio::join!(
                push_in_turn(&ingesters, began),
                push_independently(&ingesters[0], senders, requests, began)
            );
            assert_eq!(sequential, 12_000);
            assert!(percent >= 80, "{percent} % of {requests} requests of {senders} senders");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn several_sequential_threads_of_a_client_keep_their_rate() {
        let ingesters = [SenderPacing::default()];
        let began = Instant::now();
        let requests = join_all((0..4).map(|_| push_in_turn(&ingesters, began))).await;
        assert!(requests.iter().all(|requests| *requests > 11_400), "{requests:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_sequential_client_behind_a_load_balancer_regains_its_rate_after_a_pause() {
        let ingesters: [SenderPacing; 6] = Default::default();
        let began = Instant::now();
        assert_eq!(push_in_turn(&ingesters, began).await, 12_000);
        sleep(Duration::from_secs(1)).await;
        let requests = push_in_turn(&ingesters, began).await;
        assert!(requests > 11_000, "{requests} requests");
    }

    #[test]
    fn one_old_sample_shows_a_backlog() {
        let mut request = WriteRequest::default();
        for (time_ms, expected) in [(100_000, true), (85_000, true), (84_999, false)] {
            let series = SeriesWrite::new(LabelSet::from_pairs([("__name__", "m")]));
            request.series.push(SeriesWrite { samples: vec![(TimestampMs(time_ms), 1.0)], ..series });
            assert_eq!(is_current(&request, TimestampMs(100_000)), expected);
        }
    }
}
