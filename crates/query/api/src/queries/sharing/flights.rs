//! The running queries for which equal ones may wait. Each is a *flight*, and holds a permit or waits for one, which limits their number.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use storage::MemoryReservation;
use tokio::sync::watch;

use super::SharedCall;
use super::answers::SharedAnswer;
use super::key::SharingKey;
use crate::{QueryAdmission, Steps, ViewSource};

/// How long a flight goes on without a caller. A dashboard's refresh sends its requests again well within that.
const LINGER: Duration = Duration::from_secs(1);
/// A range query waits for an equal one whose range is earlier by at most an eighth of its steps.
const SHIFT_SHARE: i64 = 8;

#[derive(Default)]
pub(super) struct Flights {
    begun: AtomicU64,
    running: Mutex<HashMap<Arc<SharingKey>, Vec<Arc<Flight>>>>,
}

pub(super) struct Flight {
    /// How many flights began before it. It reads nothing before it has its number.
    number: u64,
    steps: Steps,
    admission: QueryAdmission,
    /// Each waiter has a receiver.
    has_ended: watch::Sender<bool>,
    answer: Mutex<Option<(Arc<SharedAnswer>, MemoryReservation)>>,
    has_takers: AtomicBool,
    was_joined: AtomicBool,
}

/// What a caller is still ready to wait for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WaitFor {
    CacheOrAnswer,
    Answer,
    Nothing,
}

/// What a caller does next.
pub(super) enum FlightRole<'a> {
    Lead(FlightLead<'a>),
    AwaitCache(FlightWaiter),
    AwaitAnswer(FlightWaiter),
}

/// Ends its flight when it is dropped.
pub(super) struct FlightLead<'a> {
    flights: &'a Flights,
    key: Arc<SharingKey>,
    flight: Arc<Flight>,
}

/// Keeps a flight going.
pub(super) struct FlightWaiter {
    flight: Arc<Flight>,
    has_ended: watch::Receiver<bool>,
}

impl Flights {
    pub(super) fn count_begun(&self) -> u64 {
        self.begun.load(Ordering::SeqCst)
    }

    /// Finds a flight that helps a call and has fewer than `waiters_max` waiters, or begins one.
    pub(super) fn join(
        &self,
        call: &SharedCall,
        wanted: WaitFor,
        admission: QueryAdmission,
        waiters_max: usize,
    ) -> FlightRole<'_> {
        let mut running = self.running.lock();
        let equal = running.entry(Arc::clone(&call.key)).or_default();
        let mut open = equal.iter().filter(|flight| flight.has_ended.receiver_count() < waiters_max);
        if wanted != WaitFor::Nothing
            && let Some(flight) = open.clone().find(|flight| flight.answers(call))
        {
            flight.has_takers.store(true, Ordering::SeqCst);
            return FlightRole::AwaitAnswer(flight.add_waiter());
        }
        if wanted == WaitFor::CacheOrAnswer
            && let Some(flight) = open.find(|flight| flight.fills_cache_for(call.steps))
        {
            return FlightRole::AwaitCache(flight.add_waiter());
        }
        let flight = call.own_flight.get_or_init(|| {
            Arc::new(Flight {
                number: self.begun.fetch_add(1, Ordering::SeqCst),
                steps: call.steps,
                admission,
                has_ended: watch::Sender::new(false),
                answer: Mutex::default(),
                has_takers: AtomicBool::new(false),
                was_joined: AtomicBool::new(false),
            })
        });
        equal.push(Arc::clone(flight));
        FlightRole::Lead(FlightLead { flights: self, key: Arc::clone(&call.key), flight: Arc::clone(flight) })
    }
}

impl Flight {
    fn answers(&self, call: &SharedCall) -> bool {
        self.steps == call.steps && (call.steps.is_instant() || self.began_after(call))
    }

    fn began_after(&self, call: &SharedCall) -> bool {
        self.number >= call.flights_before
    }

    fn fills_cache_for(&self, steps: Steps) -> bool {
        let shifts_ms = 0..=(steps.end_ms.ms_since(steps.start_ms) / SHIFT_SHARE).max(steps.step_ms);
        let start_shift_ms = steps.start_ms.ms_since(self.steps.start_ms);
        shifts_ms.contains(&start_shift_ms)
            && shifts_ms.contains(&steps.end_ms.ms_since(self.steps.end_ms))
            && start_shift_ms.checked_rem(steps.step_ms) == Some(0)
            && !self.bypasses_cache()
    }

    fn bypasses_cache(&self) -> bool {
        self.admission.wait_for_cache_bypass().now_or_never().is_some()
    }

    fn add_waiter(self: &Arc<Self>) -> FlightWaiter {
        let waiter = FlightWaiter { flight: Arc::clone(self), has_ended: self.has_ended.subscribe() };
        self.was_joined.store(true, Ordering::SeqCst);
        waiter
    }

    /// Returns whether somebody waits for it, or a later caller could use its result.
    pub(super) fn may_be_wanted(&self) -> bool {
        !self.has_ended.is_closed() || !self.bypasses_cache()
    }

    /// Returns once nobody has waited for it for [`LINGER`].
    pub(super) async fn wait_until_abandoned(&self) {
        loop {
            self.has_ended.closed().await;
            self.was_joined.store(false, Ordering::SeqCst);
            tokio::time::sleep(LINGER).await;
            if self.has_ended.is_closed() && !self.was_joined.load(Ordering::SeqCst) {
                return;
            }
        }
    }
}

impl FlightLead<'_> {
    pub(super) fn has_takers(&self) -> bool {
        self.flight.has_takers.load(Ordering::SeqCst)
    }

    /// Ends the flight with an answer, whose memory stays reserved until the last waiter has its copy.
    pub(super) fn finish(self, answer: Arc<SharedAnswer>, memory: MemoryReservation) {
        *self.flight.answer.lock() = Some((answer, memory));
    }
}

impl Drop for FlightLead<'_> {
    fn drop(&mut self) {
        let mut running = self.flights.running.lock();
        let equal = running.get_mut(&self.key).expect("a flight is listed until it ends");
        equal.retain(|flight| flight.number != self.flight.number);
        if equal.is_empty() {
            running.remove(&self.key);
        }
        drop(running);
        self.flight.has_ended.send_replace(true);
    }
}

impl FlightWaiter {
    /// Waits until the flight has ended, or has found that its result will not be cached.
    pub(super) async fn wait_for_cache(mut self) {
        tokio::select! {
            _ = self.has_ended.changed() => {}
            () = self.flight.admission.wait_for_cache_bypass() => {}
        }
    }

    /// Returns `None` if the flight ends without an answer for this call.
    pub(super) async fn wait_for_answer(
        &mut self,
        call: &SharedCall,
        views: &dyn ViewSource,
    ) -> Option<Arc<SharedAnswer>> {
        self.has_ended.changed().await.ok()?;
        let answer = self.flight.answer.lock().as_ref().map(|(answer, _)| Arc::clone(answer));
        // What an earlier query lacked may have been back when this one arrived.
        answer.filter(|answer| self.flight.began_after(call) || answer.is_valid(views))
    }
}
