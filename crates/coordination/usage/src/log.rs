//! The reads of one querier that the control group does not know yet.

use std::collections::HashSet;
use std::hash::{Hash, Hasher};

use model::{Matcher, TimestampMs};
use parking_lot::Mutex;
use xxhash_rust::xxh3::Xxh3Default;

use crate::{DAY_MS, ENTRIES_MAX, NotedRead, ReadSubject, UsageNotes, cut};

/// The maximum size of one entry of the control group's log.
const NOTES_BYTES_MAX: usize = 128 << 10;

/// Collects reads. Each reader's read of a metric is passed on once a day.
#[derive(Default)]
pub struct UsageLog(Mutex<LogState>);

#[derive(Default)]
struct LogState {
    day: i64,
    /// Hashes of the tenants, subjects and readers that were noted on `day`.
    seen: HashSet<u64>,
    waiting: Vec<NotedRead>,
    has_lost: bool,
    /// The last day on which the control group heard from this querier.
    reported_day: Option<i64>,
}

impl UsageLog {
    /// Notes that a tenant reads a selector.
    pub fn note(&self, now_ms: TimestampMs, tenant: &str, selector: &[Matcher], reader: &str) {
        let subjects = ReadSubject::from_selector(selector);
        let day = now_ms.0.div_euclid(DAY_MS);
        let mut state = self.0.lock();
        if state.day != day || state.seen.len() >= ENTRIES_MAX {
            state.day = day;
            state.seen.clear();
        }
        for subject in subjects {
            let mut hasher = Xxh3Default::new();
            (tenant, &subject, reader).hash(&mut hasher);
            if state.waiting.len() >= ENTRIES_MAX {
                state.has_lost = true;
            } else if state.seen.insert(hasher.finish()) {
                let reader = cut(reader).to_owned();
                state.waiting.push(NotedRead { tenant: cut(tenant).to_owned(), subject, reader });
            }
        }
    }

    /// Returns the oldest waiting reads, which stay until [`UsageLog::confirm`]. Without any, it returns empty notes once a day:
    /// they tell the state that reads are still counted.
    pub fn next(&self, now_ms: TimestampMs) -> Option<UsageNotes> {
        let state = self.0.lock();
        let is_due = !state.waiting.is_empty() || state.reported_day != Some(now_ms.0.div_euclid(DAY_MS));
        let mut bytes = 0;
        let fits = |read: &&NotedRead| {
            bytes += read.encoded_bytes_max();
            bytes <= NOTES_BYTES_MAX
        };
        let reads = state.waiting.iter().take_while(fits).cloned();
        is_due.then(|| UsageNotes {
            at_ms: now_ms,
            reads: reads.collect(),
            has_lost: state.has_lost,
            keeps_readers: false,
        })
    }

    /// Forgets what [`UsageLog::next`] last returned, now that the control group has it.
    pub fn confirm(&self, notes: &UsageNotes) {
        let mut state = self.0.lock();
        state.waiting.drain(..notes.reads.len());
        state.has_lost &= !notes.has_lost;
        state.reported_day = Some(notes.at_ms.0.div_euclid(DAY_MS));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(log: &UsageLog, day: i64, tenant: &str, name: &str) {
        log.note(TimestampMs(day * DAY_MS), tenant, &[Matcher::equal("__name__", name)], "rule");
    }

    fn pass_on(log: &UsageLog, day: i64) -> Option<usize> {
        log.next(TimestampMs(day * DAY_MS)).inspect(|notes| log.confirm(notes)).map(|notes| notes.reads.len())
    }

    #[test]
    fn a_read_is_passed_on_once_a_day_and_kept_until_confirmed() {
        let log = UsageLog::default();
        assert_eq!((pass_on(&log, 1), pass_on(&log, 1)), (Some(0), None));
        for tenant in ["a", "a", "b"] {
            note(&log, 1, tenant, "up");
        }
        assert!(log.next(TimestampMs(DAY_MS)).is_some());
        assert_eq!(pass_on(&log, 1), Some(2));
        note(&log, 1, "a", "up");
        assert_eq!(pass_on(&log, 1), None);
        note(&log, 2, "a", "up");
        assert_eq!((pass_on(&log, 2), pass_on(&log, 3)), (Some(1), Some(0)));
    }

    #[test]
    fn a_full_log_says_that_it_lost_reads() {
        let log = UsageLog::default();
        (0..=ENTRIES_MAX).for_each(|number| note(&log, 1, "a", &number.to_string()));
        let notes = log.next(TimestampMs(DAY_MS)).expect("reads wait");
        assert!(notes.has_lost);
        log.confirm(&notes);
        assert!(!log.next(TimestampMs(DAY_MS)).expect("more wait").has_lost);
    }
}
