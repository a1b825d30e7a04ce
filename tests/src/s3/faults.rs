//! Faults that a test switches on and off while the server runs.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

/// The switches. All are off at first.
#[derive(Default)]
pub struct FaultSwitches {
    slow_next: AtomicU64,
    slow_all: AtomicBool,
    delay_micros: AtomicU64,
    drop_next: AtomicU64,
    conditions: AtomicU64,
    refuse_deletes: AtomicBool,
    required_header: Mutex<Option<&'static str>>,
    is_full: AtomicBool,
    /// The paths of archived objects.
    archived: Mutex<BTreeSet<String>>,
    next_responses: Mutex<VecDeque<ResponseFault>>,
}

/// What goes wrong with one response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseFault {
    /// The connection closes after half of the body.
    Cut,
    /// Nothing follows half of the body.
    Stall,
    /// The second half of the body comes at one byte a second.
    Trickle,
    /// The request is not carried out, and is answered with status 400 and this error code.
    BadRequest(&'static str),
}

/// How a server treats the conditions of a PUT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PutConditions {
    /// As S3 does.
    Kept,
    /// It overwrites whatever is there.
    Ignored,
    /// It answers 501.
    Refused,
    /// The next PUT with a condition meets another writer, which fails: it is answered with 409, and nothing is written.
    ConflictOnce,
}

impl FaultSwitches {
    /// Answers the next `count` requests with 503 `SlowDown`, and does not carry them out.
    pub fn slow_down_next(&self, count: u64) {
        self.slow_next.store(count, Ordering::SeqCst);
    }

    /// Answers every request with 503 `SlowDown` until [`FaultSwitches::clear`].
    pub fn slow_down(&self) {
        self.slow_all.store(true, Ordering::SeqCst);
    }

    /// Waits so long before each request is looked at.
    pub fn delay(&self, delay: Duration) {
        self.delay_micros.store(delay.as_micros() as u64, Ordering::SeqCst);
    }

    /// Carries out the next `count` successful PUT requests and closes their connections instead of answering, so that
    /// the writer cannot know what became of them.
    pub fn drop_after_put_next(&self, count: u64) {
        self.drop_next.store(count, Ordering::SeqCst);
    }

    /// Sets how the conditions of a PUT are treated, as other stores than S3 do.
    pub fn set_put_conditions(&self, conditions: PutConditions) {
        self.conditions.store(conditions as u64, Ordering::SeqCst);
    }

    /// Sets whether DELETE is answered with 403.
    pub fn refuse_deletes(&self, refused: bool) {
        self.refuse_deletes.store(refused, Ordering::SeqCst);
    }

    /// Answers 403 to each PUT without this header, as a bucket's policy may.
    pub fn require_put_header(&self, name: &'static str) {
        *self.required_header.lock() = Some(name);
    }

    /// Answers each PUT with 507 until [`FaultSwitches::clear`], as MinIO does on a full disk.
    pub fn fill(&self) {
        self.is_full.store(true, Ordering::SeqCst);
    }

    /// Answers each GET of an object with `InvalidObjectState` until it is written again, as after a lifecycle rule.
    pub fn archive(&self, key: &str) {
        self.archived.lock().insert(format!("/{}/{key}", super::BUCKET));
    }

    /// Returns how many objects are still archived.
    pub fn archived_count(&self) -> usize {
        self.archived.lock().len()
    }

    /// Gives each of the next responses one of these faults, in order.
    pub fn spoil_next(&self, faults: &[ResponseFault]) {
        self.next_responses.lock().extend(faults);
    }

    /// Returns how many faults of [`FaultSwitches::spoil_next`] no request has met yet.
    pub fn spoiled_left(&self) -> usize {
        self.next_responses.lock().len()
    }

    /// Switches everything off.
    pub fn clear(&self) {
        self.next_responses.lock().clear();
        self.is_full.store(false, Ordering::SeqCst);
        self.archived.lock().clear();
        self.slow_next.store(0, Ordering::SeqCst);
        self.slow_all.store(false, Ordering::SeqCst);
        self.delay_micros.store(0, Ordering::SeqCst);
        self.drop_next.store(0, Ordering::SeqCst);
        self.set_put_conditions(PutConditions::Kept);
        self.refuse_deletes(false);
        *self.required_header.lock() = None;
    }

    /// Refuses a request if the store is full or the object is archived. A PUT takes its object out of the archive.
    pub(super) fn check_storage(&self, method: &http::Method, path: &str) -> s3s::S3Result {
        if method == http::Method::PUT {
            if self.is_full.load(Ordering::SeqCst) {
                let mut error = s3s::s3_error!(InternalError);
                error.set_status_code(http::StatusCode::INSUFFICIENT_STORAGE);
                return Err(error);
            }
            self.archived.lock().remove(path);
        } else if method == http::Method::GET && self.archived.lock().contains(path) {
            return Err(s3s::s3_error!(InvalidObjectState));
        }
        Ok(())
    }

    pub(super) fn refuses_put(&self, headers: &http::HeaderMap) -> bool {
        self.required_header.lock().is_some_and(|name| !headers.contains_key(name))
    }

    pub(super) fn put_conditions(&self) -> PutConditions {
        let all = [PutConditions::Kept, PutConditions::Ignored, PutConditions::Refused];
        let conflict = PutConditions::ConflictOnce as u64;
        let kept = PutConditions::Kept as u64;
        match self.conditions.compare_exchange(conflict, kept, Ordering::SeqCst, Ordering::SeqCst) {
            Ok(_) => PutConditions::ConflictOnce,
            Err(code) => all[code as usize],
        }
    }

    pub(super) fn refuses_deletes(&self) -> bool {
        self.refuse_deletes.load(Ordering::SeqCst)
    }

    pub(super) fn take_slow_down(&self) -> bool {
        self.slow_all.load(Ordering::SeqCst) || take(&self.slow_next)
    }

    pub(super) fn take_response_fault(&self) -> Option<ResponseFault> {
        self.next_responses.lock().pop_front()
    }

    pub(super) fn take_drop(&self) -> bool {
        take(&self.drop_next)
    }

    pub(super) fn current_delay(&self) -> Duration {
        Duration::from_micros(self.delay_micros.load(Ordering::SeqCst))
    }
}

/// Takes one of what is left.
fn take(left: &AtomicU64) -> bool {
    left.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok()
}
