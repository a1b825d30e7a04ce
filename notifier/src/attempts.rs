//! The notifications of one integration: which wait, which are in flight, and when failed ones are retried.
//!
//! A failed one is ready again after a pause, behind the others, so that groups which always fail cannot starve the rest. The
//! pauses differ by group, or all would return at once to a service that takes only a few. A delivery shows that the service
//! accepts messages, so it ends the pause of another notification: a storm is sent at the rate that the service allows.
//!
//! A notification belongs to one step of its group. It *expires* when it is still undelivered at the next step, or is no longer
//! due: only then, or when it is refused, does it count as failed, as in Alertmanager.

mod order;

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use alertmanager::DueNotification;
use alertmanager::receivers::DeliveryVerdict;
use model::TimestampMs;
use service::Backoff;
use tokio::time::Instant;

use self::order::{SendOrder, WaitingNotification};
use crate::delivery::DeliveryOutcome;
use crate::response::FailureKind;

/// How many notifications one integration is sent at the same time.
const PERMITS: usize = 32;
/// The longest pauses after failed attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// An attempt that takes this long is reported before it times out.
const SLOW: Duration = Duration::from_secs(5);

/// The undelivered notifications of one integration.
#[derive(Debug, Default)]
pub(crate) struct DeliveryAttempts {
    /// By the group's key.
    groups: HashMap<String, DeliveryAttempt>,
    queue: SendOrder,
    /// How many notifications were delivered.
    delivered: usize,
    /// Set by a delivery, while other notifications wait.
    early_retries: Option<EarlyRetries>,
    /// Attempts in flight, and those that failed since the last plan: keeping their permits limits the rate of failures.
    permits_taken: usize,
    /// Why the last attempt failed, unless it succeeded.
    last_failure: Option<FailureCause>,
    /// The end of the last `Retry-After`. From then on there is one permit, and another for each delivery, until no
    /// notification is ready.
    paused_until: Option<Instant>,
    delivered_since_pause: usize,
    /// The end of the first pause that lasted beyond the last plan.
    next: Option<Instant>,
}

/// A notification of a plan.
pub(crate) struct QueuedNotification<'a> {
    /// Its index in the plan.
    pub(crate) index: usize,
    pub(crate) due: &'a DueNotification,
    /// How many notifications of the integration have its route and alert name.
    pub(crate) similar: usize,
}

/// The retries that may start before their own pause is over.
#[derive(Debug)]
struct EarlyRetries {
    /// One for each delivery.
    earned: usize,
    /// When to try one more, since the service may refuse the earned ones for being too soon.
    probe_at: Instant,
    backoff: Backoff,
}

/// Why a notification has not been delivered yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DeliveryFailure {
    pub(crate) reason: String,
    /// When it is retried; `None` for the group's next step.
    pub(crate) again_at: Option<TimestampMs>,
}

/// How far behind an integration is.
#[derive(Debug)]
pub(crate) struct IntegrationStatus {
    pub(crate) undelivered: usize,
    /// How long the oldest undelivered notification has been due.
    pub(crate) delay: Duration,
    /// Why notifications wait, if the integration fails or hangs.
    pub(crate) failure: Option<DeliveryFailure>,
}

#[derive(Debug)]
struct DeliveryAttempt {
    /// Stays across steps, until a notification of the group is delivered.
    due_since: Instant,
    /// The group's step that the notification belongs to.
    step: TimestampMs,
    backoff: Backoff,
    /// Why the last attempt failed, if one has.
    cause: Option<FailureCause>,
    state: AttemptState,
}

#[derive(Clone, Debug)]
struct FailureCause {
    reason: String,
    kind: FailureKind,
}

#[derive(Clone, Copy, Debug)]
enum AttemptState {
    /// It may be sent from this time on.
    Ready(Instant),
    /// It is in flight since this time.
    UnderWay(Instant),
    /// It would be refused again, so it waits for the group's next step.
    Refused,
}

impl DeliveryAttempts {
    /// Queues the notifications of a new plan, and forgets those that are no longer due.
    /// Returns why each notification failed that has expired.
    pub(crate) fn fill(&mut self, due: Vec<QueuedNotification<'_>>, now: Instant) -> Vec<FailureKind> {
        let mut expired = Vec::new();
        let mut earlier = std::mem::take(&mut self.groups);
        let mut waiting = Vec::new();
        for QueuedNotification { index, due, similar } in due {
            let step = due.entry.flushed_at;
            let (group, mut attempt) = earlier.remove_entry(&due.key.group).unwrap_or_else(|| {
                let state = AttemptState::Ready(now);
                (
                    due.key.group.clone(),
                    DeliveryAttempt { due_since: now, step, backoff: BACKOFF, cause: None, state },
                )
            });
            if attempt.step != step && attempt.started_at().is_none() {
                expired.extend(self.held_back_by(&attempt));
                attempt.step = step;
                if matches!(attempt.state, AttemptState::Refused) {
                    attempt.state = AttemptState::Ready(now);
                }
            }
            if let AttemptState::Ready(ready_at) = attempt.state {
                waiting.push(WaitingNotification {
                    ready_at,
                    step,
                    index,
                    similar,
                    due_since: attempt.due_since,
                });
            }
            self.groups.insert(group, attempt);
        }
        expired.extend(earlier.values().filter_map(|attempt| self.held_back_by(attempt)));
        self.groups.extend(earlier.into_iter().filter(|(_, attempt)| attempt.started_at().is_some()));
        self.permits_taken = self.groups.values().filter_map(DeliveryAttempt::started_at).count();
        self.early_retries.take_if(|_| self.groups.is_empty());
        let probe_at =
            self.early_retries.as_ref().filter(|_| !waiting.is_empty()).map(|early| early.probe_at);
        let times = waiting.iter().map(|waiting| waiting.ready_at).chain(self.paused_until).chain(probe_at);
        self.next = times.filter(|at| *at > now).min();
        self.queue = SendOrder::new(waiting, now);
        if !self.queue.has_ready() {
            self.paused_until.take_if(|until| *until <= now);
        }
        if self.groups.is_empty() && self.paused_until.is_none() {
            self.last_failure = None;
        }
        expired
    }

    /// Returns the failure that a notification waits because of: its own, or else the integration's.
    fn held_back_by(&self, attempt: &DeliveryAttempt) -> Option<FailureKind> {
        let cause = attempt.cause.as_ref().or(self.last_failure.as_ref())?;
        matches!(attempt.state, AttemptState::Ready(_)).then_some(cause.kind)
    }

    /// Takes from the queue as many as there are free permits. `planned` are the notifications of the last plan.
    pub(crate) fn start(&mut self, planned: &[DueNotification], now: Instant) -> Vec<usize> {
        let permits = match self.paused_until {
            None => PERMITS,
            Some(until) if until <= now => PERMITS.min(1 + self.delivered_since_pause),
            Some(_) => 0,
        };
        let mut started = Vec::new();
        while self.permits_taken < permits
            && let Some(index) = self.take_next(now)
        {
            let attempt =
                self.groups.get_mut(&planned[index].key.group).expect("what is queued has not been sent");
            attempt.state = AttemptState::UnderWay(now);
            self.permits_taken += 1;
            started.push(index);
        }
        started
    }

    fn take_next(&mut self, now: Instant) -> Option<usize> {
        if self.queue.has_ready() {
            // Turns go by deliveries. If they went by attempts, a service that refuses every second one could starve one side.
            let is_oldest_next = (self.delivered + self.permits_taken).is_multiple_of(2);
            return if is_oldest_next { self.queue.take_oldest() } else { self.queue.take_rarest() };
        }
        let is_allowed = self.queue.has_paused() && self.early_retries.as_mut()?.take(now);
        if is_allowed { self.queue.take_paused() } else { None }
    }

    /// Records the end of a group's attempt.
    pub(crate) fn ended(&mut self, group: &str, outcome: &DeliveryOutcome, now: Instant) {
        let Some(attempt) = self.groups.get_mut(group).filter(|attempt| attempt.started_at().is_some())
        else {
            return;
        };
        let DeliveryOutcome::Answered(response) = outcome else {
            attempt.state = AttemptState::Ready(attempt.due_since);
            return;
        };
        let reason = match &response.verdict {
            DeliveryVerdict::Taken => {
                self.groups.remove(group);
                self.note_delivery(now);
                return;
            }
            DeliveryVerdict::Busy(reason) => {
                attempt.state = AttemptState::Ready(now + shorten(attempt.backoff.next_pause(), group));
                if let Some(pause) = response.retry_after {
                    self.paused_until = self.paused_until.max(Some(now + pause));
                    self.delivered_since_pause = 0;
                }
                reason
            }
            DeliveryVerdict::Refused(reason) => {
                attempt.state = AttemptState::Refused;
                reason
            }
        };
        attempt.cause = Some(FailureCause { reason: reason.clone(), kind: response.kind });
        self.last_failure.clone_from(&attempt.cause);
    }

    fn note_delivery(&mut self, now: Instant) {
        self.permits_taken -= 1;
        self.delivered += 1;
        // An attempt that began before a `Retry-After` says nothing about the time after it.
        if self.paused_until.is_none_or(|until| until <= now) {
            self.last_failure = None;
            self.delivered_since_pause += 1;
        }
        // A delivery whose permit goes to a ready notification has no other to pass on.
        let earned = self.early_retries.as_ref().map_or(0, |early| early.earned)
            + usize::from(!self.queue.has_ready());
        let mut backoff = BACKOFF;
        self.early_retries =
            Some(EarlyRetries { earned: earned.min(PERMITS), probe_at: now + backoff.next_pause(), backoff });
    }

    /// Returns the groups that have an attempt under way.
    pub(crate) fn under_way(&self) -> impl Iterator<Item = &str> {
        self.groups
            .iter()
            .filter(|(_, attempt)| attempt.started_at().is_some())
            .map(|(group, _)| group.as_str())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Returns when a notification that the last plan had to skip may be sent.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.next
    }

    /// Returns the groups whose last attempt failed. `now` and `time` are the same moment.
    pub(crate) fn failures(
        &self,
        now: Instant,
        time: TimestampMs,
    ) -> impl Iterator<Item = (&str, DeliveryFailure)> {
        self.groups.iter().filter_map(move |(group, attempt)| {
            let reason = attempt.cause.as_ref()?.reason.clone();
            let again_at = match attempt.state {
                AttemptState::Ready(at) => Some(self.earliest(at, now, time)),
                AttemptState::UnderWay(_) => Some(time),
                AttemptState::Refused => None,
            };
            Some((group.as_str(), DeliveryFailure { reason, again_at }))
        })
    }

    /// `now` and `time` are the same moment.
    pub(crate) fn status(&self, now: Instant, time: TimestampMs) -> IntegrationStatus {
        let longest = |since: Option<Instant>| since.map_or(Duration::ZERO, |since| now - since);
        let unanswered = longest(self.groups.values().filter_map(DeliveryAttempt::started_at).min());
        let hangs = || (unanswered >= SLOW).then(|| format!("no answer for {} s", unanswered.as_secs()));
        let reason = self.last_failure.as_ref().map(|cause| cause.reason.clone()).or_else(hangs);
        IntegrationStatus {
            undelivered: self.groups.len(),
            delay: longest(self.groups.values().map(|attempt| attempt.due_since).min()),
            failure: reason
                .map(|reason| DeliveryFailure { reason, again_at: Some(self.earliest(now, now, time)) }),
        }
    }

    /// Returns the first time at which a notification that is ready at `at` may be sent.
    fn earliest(&self, at: Instant, now: Instant, time: TimestampMs) -> TimestampMs {
        let left = self.paused_until.map_or(at, |until| until.max(at)).saturating_duration_since(now);
        time + i64::try_from(left.as_millis()).unwrap_or_default()
    }
}

impl DeliveryAttempt {
    fn started_at(&self) -> Option<Instant> {
        if let AttemptState::UnderWay(since) = self.state { Some(since) } else { None }
    }
}

impl EarlyRetries {
    /// Uses up a retry, if one is allowed.
    fn take(&mut self, now: Instant) -> bool {
        if self.earned > 0 {
            self.earned -= 1;
            return true;
        }
        let is_time = self.probe_at <= now;
        if is_time {
            self.probe_at = now + self.backoff.next_pause();
        }
        is_time
    }
}

/// Returns between half and all of a pause. The share comes from a hash with fixed keys, so that a simulation repeats.
fn shorten(pause: Duration, group: &str) -> Duration {
    let mut hasher = DefaultHasher::new();
    (group, pause).hash(&mut hasher);
    pause.mul_f64(0.5 + f64::from(hasher.finish() as u16) / f64::from(u16::MAX) / 2.0)
}

#[cfg(test)]
mod tests;
