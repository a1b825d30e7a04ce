//! The order and the pace of one integration's attempts, in made-up time.

use std::ops::Range;

use alertmanager::NotificationReason;
use alertmanager_state::{LogEntry, LogKey};

use super::*;
use crate::response::DeliveryResponse;

/// An integration whose groups are numbers.
struct TestedIntegration {
    attempts: DeliveryAttempts,
    planned: Vec<DueNotification>,
    began: Instant,
    step: TimestampMs,
    expired: Vec<FailureKind>,
}

impl TestedIntegration {
    fn new() -> Self {
        Self {
            attempts: Default::default(),
            planned: Vec::new(),
            began: Instant::now(),
            step: TimestampMs(0),
            expired: Vec::new(),
        }
    }

    fn at(&self, second: u64) -> Instant {
        self.began + Duration::from_secs(second)
    }

    /// Takes up a plan, and returns the groups that start.
    fn plan(&mut self, groups: Range<usize>, second: u64) -> Vec<usize> {
        let due = |group: usize| DueNotification {
            group,
            receiver: 0,
            integration: 0,
            reason: NotificationReason::First,
            alerts: Vec::new(),
            key: LogKey {
                group: group.to_string(),
                receiver: "r".into(),
                integration: "slack".into(),
                index: 0,
            },
            entry: LogEntry {
                firing: Vec::new(),
                resolved: Vec::new(),
                flushed_at: self.step,
                expires_at: self.step,
            },
            idempotency_key: String::new(),
        };
        self.planned = groups.map(due).collect();
        let expired = self.attempts.fill(self.planned.iter().enumerate(), self.at(second));
        self.expired.extend(expired);
        self.start(second)
    }

    fn start(&mut self, second: u64) -> Vec<usize> {
        let started = self.attempts.start(&self.planned, self.at(second));
        started.into_iter().map(|index| self.planned[index].group).collect()
    }

    /// Ends an attempt, and returns the groups that start.
    fn end(&mut self, group: usize, response: impl Into<DeliveryResponse>, second: u64) -> Vec<usize> {
        self.attempts.ended(&group.to_string(), &DeliveryOutcome::Answered(response.into()), self.at(second));
        self.start(second)
    }

    fn failure(&self, second: u64) -> Option<(String, Option<TimestampMs>)> {
        let status = self.attempts.status(self.at(second), TimestampMs(0));
        status.failure.map(|failure| (failure.reason, failure.again_at))
    }
}

const NONE: [usize; 0] = [];

fn busy() -> DeliveryVerdict {
    DeliveryVerdict::Busy("down".to_owned())
}

#[test]
fn the_oldest_goes_first_and_a_failed_one_goes_behind() {
    let mut tested = TestedIntegration::new();
    let last = 1 + PERMITS;
    assert_eq!(tested.plan(1..last + 1, 0), Vec::from_iter(1..last));
    assert_eq!(tested.plan(0..last + 1, 1), NONE);
    assert_eq!(tested.end(1, DeliveryVerdict::Taken, 1), [last], "group 0 sorts first, but is younger");
    assert_eq!(tested.end(2, busy(), 1), NONE, "a failure keeps its place until the next plan");
    assert_eq!(tested.plan(0..last + 1, 5), [0]);
    assert_eq!(tested.end(3, DeliveryVerdict::Taken, 5), [2]);
}

#[test]
fn what_does_not_fit_into_the_queue_comes_with_a_later_plan() {
    let mut tested = TestedIntegration::new();
    let mut under_way = tested.plan(0..QUEUED_MAX + 1, 0);
    let mut sent = 0;
    while let Some(group) = under_way.pop() {
        under_way.extend(tested.end(group, DeliveryVerdict::Taken, 0));
        sent += 1;
    }
    assert_eq!(sent, QUEUED_MAX);
    assert_eq!(tested.plan(QUEUED_MAX..QUEUED_MAX + 1, 1), [QUEUED_MAX]);
}

#[test]
fn retry_after_pauses_all_groups_which_then_go_one_by_one() {
    let mut tested = TestedIntegration::new();
    assert_eq!(tested.plan(0..1, 0), [0]);
    tested.end(0, DeliveryResponse { retry_after: Some(Duration::from_secs(30)), ..busy().into() }, 0);
    assert_eq!(tested.plan(0..3, 29), NONE);
    assert_eq!(tested.attempts.next(), Some(tested.at(30)));
    assert_eq!(tested.failure(29), Some(("down".to_owned(), Some(TimestampMs(1000)))));
    assert_eq!(tested.plan(0..3, 30), [0]);
    assert_eq!(tested.end(0, DeliveryVerdict::Taken, 30), [1]);
    assert_eq!(tested.end(1, DeliveryVerdict::Taken, 30), [2]);
    assert_eq!(tested.end(2, DeliveryVerdict::Taken, 30), NONE);
    assert_eq!(tested.plan(0..0, 31), NONE);
    assert_eq!(tested.plan(3..5, 32), [3, 4]);
}

#[test]
fn failures_say_why_and_when_it_is_tried_again() {
    let mut tested = TestedIntegration::new();
    tested.plan(0..3, 0);
    assert_eq!(tested.failure(1), None);
    assert_eq!(tested.failure(7), Some(("no answer for 7 s".to_owned(), Some(TimestampMs(0)))));
    tested.end(0, busy(), 7);
    tested.end(1, DeliveryVerdict::Refused("not like this".to_owned()), 7);
    let failures: HashMap<_, _> = tested.attempts.failures(tested.at(7), TimestampMs(500)).collect();
    let display = |group| failures.get(group).map(|failure| (failure.reason.as_str(), failure.again_at));
    assert_eq!(display("0"), Some(("down", Some(TimestampMs(1500)))));
    assert_eq!(display("1"), Some(("not like this", None)));
    assert_eq!(display("2"), None);
    assert_eq!(tested.plan(0..3, 8), [0]);
    tested.step = TimestampMs(1);
    assert_eq!(tested.plan(0..3, 9), [1], "a refused one is tried at its next step");
    let status = tested.attempts.status(tested.at(9), TimestampMs(0));
    assert_eq!((status.undelivered, status.delay), (3, Duration::from_secs(9)));
}

#[test]
fn a_notification_expires_once_however_often_it_was_retried() {
    let mut tested = TestedIntegration::new();
    let server_error = || DeliveryResponse { kind: FailureKind::Server, ..busy().into() };
    assert_eq!(tested.plan(0..4, 0), [0, 1, 2, 3]);
    tested.end(0, server_error(), 0);
    tested.end(1, server_error(), 0);
    tested.end(2, DeliveryVerdict::Refused("counted at once".to_owned()), 0);
    assert_eq!(tested.plan(0..4, 1), [0, 1]);
    tested.end(0, server_error(), 1);
    tested.end(1, DeliveryVerdict::Taken, 1);
    assert_eq!(tested.expired, []);
    tested.step = TimestampMs(1);
    assert_eq!(tested.plan(0..4, 9), [0, 1, 2]);
    assert_eq!(tested.expired, [FailureKind::Server], "group 0; group 3 is still in flight");
    tested.end(3, DeliveryResponse { kind: FailureKind::Timeout, ..busy().into() }, 9);
    tested.plan(0..3, 9);
    assert_eq!(tested.expired, [FailureKind::Server, FailureKind::Timeout], "group 3 is no longer due");
}

#[test]
fn a_notification_that_was_never_tried_fails_only_if_its_integration_does() {
    let mut tested = TestedIntegration::new();
    tested.plan(0..PERMITS + 1, 0);
    tested.step = TimestampMs(1);
    tested.plan(0..PERMITS + 1, 1);
    assert_eq!(tested.expired, []);
    tested.end(0, busy(), 1);
    tested.step = TimestampMs(2);
    tested.plan(0..PERMITS + 1, 2);
    assert_eq!(tested.expired, [FailureKind::Other; 2]);
}
