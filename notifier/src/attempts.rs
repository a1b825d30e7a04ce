//! The notifications of one integration: which wait, which are in flight, and when failed ones are retried.
//!
//! The one that has been ready the longest goes first. A failed one is ready again after its pause, behind the others, so that
//! groups which always fail cannot starve the rest.
//!
//! A notification belongs to one step of its group. It *expires* when it is still undelivered at the next step, or is no longer
//! due: only then, or when it is refused, does it count as failed, as in Alertmanager.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use alertmanager::DueNotification;
use alertmanager::receivers::DeliveryVerdict;
use model::TimestampMs;
use service::Backoff;
use tokio::time::Instant;

use crate::delivery::DeliveryOutcome;
use crate::response::FailureKind;

/// How many notifications one integration is sent at the same time.
const PERMITS: usize = 32;
/// How many notifications of one plan are queued for an integration. The others stay due, for a later plan.
const QUEUED_MAX: usize = 1024;
/// The pauses after failed attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// An attempt that takes this long is reported before it times out.
const SLOW: Duration = Duration::from_secs(5);

/// The undelivered notifications of one integration.
#[derive(Debug, Default)]
pub(crate) struct DeliveryAttempts {
    /// By the group's key.
    groups: HashMap<String, DeliveryAttempt>,
    /// Indexes into the last plan's notifications, oldest first.
    queue: VecDeque<usize>,
    /// Attempts in flight, and those that failed since the last plan: keeping their permits limits the rate of failures.
    permits_taken: usize,
    /// Why the last attempt failed, unless it succeeded.
    last_failure: Option<FailureCause>,
    /// The end of the last `Retry-After`. From then on there is one permit, until the queue is empty.
    paused_until: Option<Instant>,
    /// The end of the first pause that lasted beyond the last plan.
    next: Option<Instant>,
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
    /// Queues the notifications of a new plan, each with its index there, and forgets those that are no longer due.
    /// Returns why each notification failed that has expired.
    pub(crate) fn fill<'a>(
        &mut self,
        due: impl Iterator<Item = (usize, &'a DueNotification)>,
        now: Instant,
    ) -> Vec<FailureKind> {
        let mut expired = Vec::new();
        let mut earlier = std::mem::take(&mut self.groups);
        let mut ready = Vec::new();
        self.next = self.paused_until.filter(|until| *until > now);
        for (index, due) in due {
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
            match attempt.state {
                AttemptState::Ready(at) if at <= now => ready.push((at, step, index)),
                AttemptState::Ready(at) => self.next = Some(self.next.map_or(at, |next| next.min(at))),
                AttemptState::UnderWay(_) | AttemptState::Refused => {}
            }
            self.groups.insert(group, attempt);
        }
        expired.extend(earlier.values().filter_map(|attempt| self.held_back_by(attempt)));
        self.groups.extend(earlier.into_iter().filter(|(_, attempt)| attempt.started_at().is_some()));
        self.permits_taken = self.groups.values().filter_map(DeliveryAttempt::started_at).count();
        ready.sort();
        self.queue = ready.into_iter().take(QUEUED_MAX).map(|(_, _, index)| index).collect();
        if self.queue.is_empty() {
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
        let permits = self.paused_until.map_or(PERMITS, |until| usize::from(until <= now));
        let count = permits.saturating_sub(self.permits_taken).min(self.queue.len());
        let started: Vec<usize> = self.queue.drain(..count).collect();
        for due in started.iter().map(|index| &planned[*index]) {
            let attempt = self.groups.get_mut(&due.key.group).expect("what is queued has not been sent");
            attempt.state = AttemptState::UnderWay(now);
        }
        self.permits_taken += count;
        started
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
                self.permits_taken -= 1;
                self.last_failure.take_if(|_| self.paused_until.is_none_or(|until| until <= now));
                return;
            }
            DeliveryVerdict::Busy(reason) => {
                attempt.state = AttemptState::Ready(now + attempt.backoff.next_pause());
                self.paused_until = self.paused_until.max(response.retry_after.map(|pause| now + pause));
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

#[cfg(test)]
mod tests;
