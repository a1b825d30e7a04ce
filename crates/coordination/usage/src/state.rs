//! The replicated state: for each tenant and subject, the last read.

use std::collections::{BTreeMap, BTreeSet};

use model::{KnownFields, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::{ALL_TENANTS, DAY_MS, ENTRIES_MAX, ReadSubject};

/// How long a read is remembered: longer than the time between two yearly reports.
const KEPT_MS: i64 = 400 * DAY_MS;
/// The maximum number of entries of one tenant.
const TENANT_ENTRIES_MAX: usize = ENTRIES_MAX / 10;
/// How many readers of a subject are kept besides the last one. All subjects together have at most [`ENTRIES_MAX`] of them.
const EARLIER_READERS_MAX: usize = 50;
/// Queriers report daily. After a longer silence nobody was counting, so counting starts again.
const SILENCE_MS_MAX: i64 = 2 * DAY_MS;

/// A read that a querier saw.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotedRead {
    /// The tenant, or [`ALL_TENANTS`].
    pub tenant: String,
    /// What was read.
    pub subject: ReadSubject,
    /// Who read it, for people.
    pub reader: String,
}

impl NotedRead {
    pub(crate) fn encoded_bytes_max(&self) -> usize {
        const KEYS_BYTES: usize = 64;
        const ESCAPE_BYTES_MAX: usize = 6;
        KEYS_BYTES + ESCAPE_BYTES_MAX * (self.tenant.len() + self.subject.text().len() + self.reader.len())
    }
}

/// The command that adds reads to the state. It is safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageNotes {
    /// The time that the reads count for.
    pub at_ms: TimestampMs,
    /// What the querier saw for the first time that day; empty if it only reports that it still counts.
    pub reads: Vec<NotedRead>,
    /// Whether the querier saw reads that it had no room for.
    pub has_lost: bool,
    /// Whether a read leaves the subject's other readers in the state. The leader sets it from the cluster's level.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_readers: bool,
}

/// The last read of a subject. A reader's later reads on the same day are not noted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastRead {
    /// When the control group heard of it, by its leader's clock.
    pub at_ms: TimestampMs,
    /// Who read it, for people.
    pub reader: String,
    /// The other readers, each with the time of its last read, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<(TimestampMs, String)>,
    /// The time of the newest read whose reader was left out for lack of room.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unnamed_ms: Option<TimestampMs>,
}

impl LastRead {
    /// Takes over the other readers from the read before it. `room` is how many more of them the state may have.
    fn follow(&mut self, before: Self, room: &mut usize) {
        *room += before.earlier.len();
        self.unnamed_ms = before.unnamed_ms;
        self.earlier = before.earlier;
        self.earlier.push((before.at_ms, before.reader));
        self.earlier.retain(|(_, reader)| *reader != self.reader);
        if self.earlier.len() > EARLIER_READERS_MAX.min(*room) {
            self.unnamed_ms = Some(self.earlier.remove(0).0);
        }
        *room -= self.earlier.len();
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "StoredReads", from = "StoredReads")]
pub(crate) struct TenantReads {
    pub(crate) reads: BTreeMap<ReadSubject, LastRead>,
    /// When a read of this tenant last found no room.
    pub(crate) lost_ms: Option<TimestampMs>,
}

/// JSON's objects have only texts as keys.
#[derive(Serialize, Deserialize)]
struct StoredReads {
    reads: Vec<(ReadSubject, LastRead)>,
    lost_ms: Option<TimestampMs>,
}

impl From<TenantReads> for StoredReads {
    fn from(tenant: TenantReads) -> Self {
        Self { reads: tenant.reads.into_iter().collect(), lost_ms: tenant.lost_ms }
    }
}

impl From<StoredReads> for TenantReads {
    fn from(stored: StoredReads) -> Self {
        Self { reads: stored.reads.into_iter().collect(), lost_ms: stored.lost_ms }
    }
}

/// All reads of a cluster since some time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageState {
    /// From when on every read is known, and when a querier last reported.
    counted_ms: Option<(TimestampMs, TimestampMs)>,
    pub(crate) tenants: BTreeMap<String, TenantReads>,
}

impl UsageState {
    /// Returns since when reads are counted; `None` if they never were.
    pub fn since_ms(&self) -> Option<TimestampMs> {
        self.counted_ms.map(|(since_ms, _)| since_ms)
    }

    /// Returns the selectors without a metric name that were read from a time on, each once.
    pub fn list_selectors(&self, from_ms: TimestampMs) -> BTreeSet<String> {
        let reads = self.tenants.values().flat_map(|tenant| &tenant.reads);
        let selectors = reads
            .filter(|(subject, read)| matches!(subject, ReadSubject::Selector(_)) && read.at_ms >= from_ms);
        selectors.map(|(subject, _)| subject.text().to_owned()).collect()
    }

    /// Adds reads, and returns how many found no room.
    pub fn apply(&mut self, notes: UsageNotes) -> usize {
        let at_ms = self.advance(notes.at_ms);
        let mut entries: usize = self.tenants.values().map(|tenant| tenant.reads.len()).sum();
        let all_reads = self.tenants.values().flat_map(|tenant| tenant.reads.values());
        let mut readers_room = ENTRIES_MAX.saturating_sub(all_reads.map(|read| read.earlier.len()).sum());
        let mut is_incomplete = notes.has_lost;
        let mut lost = 0;
        for NotedRead { tenant, subject, reader } in notes.reads {
            let is_new = self.tenants.get(&tenant).is_none_or(|known| !known.reads.contains_key(&subject));
            if is_new && entries >= ENTRIES_MAX {
                is_incomplete = true;
                lost += 1;
                continue;
            }
            let has_share = tenant != ALL_TENANTS;
            let known = self.tenants.entry(tenant).or_default();
            if is_new && has_share && known.reads.len() >= TENANT_ENTRIES_MAX {
                known.lost_ms = Some(at_ms);
                lost += 1;
                continue;
            }
            entries += usize::from(is_new);
            let mut read = LastRead { at_ms, reader, earlier: Vec::new(), unnamed_ms: None };
            if let Some(before) = known.reads.remove(&subject).filter(|_| notes.keeps_readers) {
                read.follow(before, &mut readers_room);
            }
            known.reads.insert(subject, read);
        }
        if is_incomplete {
            self.tenants.entry(ALL_TENANTS.to_owned()).or_default().lost_ms = Some(at_ms);
        }
        lost
    }

    /// Moves the state's time on, never back, and returns it. Old entries go once a day.
    fn advance(&mut self, at_ms: TimestampMs) -> TimestampMs {
        let (since_ms, last_ms) = self.counted_ms.unwrap_or((at_ms, at_ms));
        let now_ms = at_ms.max(last_ms);
        let oldest_ms = now_ms.saturating_sub(KEPT_MS);
        let since_ms =
            if now_ms.ms_since(last_ms) > SILENCE_MS_MAX { now_ms } else { since_ms.max(oldest_ms) };
        self.counted_ms = Some((since_ms, now_ms));
        if now_ms.0.div_euclid(DAY_MS) != last_ms.0.div_euclid(DAY_MS) {
            self.tenants.retain(|_, tenant| {
                tenant.reads.retain(|_, read| read.at_ms >= oldest_ms);
                for read in tenant.reads.values_mut() {
                    read.earlier.retain(|(at_ms, _)| *at_ms >= oldest_ms);
                    read.unnamed_ms.take_if(|at_ms| *at_ms < oldest_ms);
                }
                tenant.lost_ms = tenant.lost_ms.filter(|lost_ms| *lost_ms >= since_ms);
                !tenant.reads.is_empty() || tenant.lost_ms.is_some()
            });
        }
        now_ms
    }

    /// Returns the part with the reads of some tenants and of [`ALL_TENANTS`].
    pub fn for_tenants(&self, tenants: &[String]) -> Self {
        let names = tenants.iter().map(String::as_str).chain([ALL_TENANTS]);
        let found = names.filter_map(|name| Some((name.to_owned(), self.tenants.get(name)?.clone())));
        Self { counted_ms: self.counted_ms, tenants: found.collect() }
    }

    /// Returns the state as JSON.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys are texts")
    }

    /// Reads what [`UsageState::encode`] wrote.
    ///
    /// # Errors
    /// If it is something else.
    pub fn decode(bytes: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(bytes)
    }
}

impl UsageNotes {
    /// Returns the command as JSON.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("it has no maps")
    }

    /// Reads what [`UsageNotes::encode`] wrote.
    ///
    /// # Errors
    /// If it is something else, or has an unknown field.
    pub fn decode(bytes: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(bytes).map(|KnownFields(notes)| notes)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    #[test]
    fn notes_with_an_unknown_field_are_not_read() {
        let read = NotedRead {
            tenant: "a".to_owned(),
            subject: ReadSubject::Name("up".to_owned()),
            reader: "b".to_owned(),
        };
        let notes =
            UsageNotes { at_ms: TimestampMs(1), reads: vec![read], has_lost: false, keeps_readers: true };
        let text = String::from_utf8(notes.encode()).expect("JSON");
        assert_eq!(UsageNotes::decode(text.as_bytes()).expect("known"), notes);
        for key in [r#""at_ms""#, r#""reader""#] {
            let newer = text.replace(key, &format!(r#""count":2,{key}"#));
            assert!(UsageNotes::decode(newer.as_bytes()).is_err(), "{newer}");
        }
    }

    pub(crate) fn notes(
        day: i64,
        tenant: &str,
        subjects: impl IntoIterator<Item = ReadSubject>,
    ) -> UsageNotes {
        let read = |subject| NotedRead { tenant: tenant.to_owned(), subject, reader: "rule".to_owned() };
        UsageNotes {
            at_ms: TimestampMs(day * DAY_MS),
            reads: subjects.into_iter().map(read).collect(),
            has_lost: false,
            keeps_readers: false,
        }
    }

    fn names(count: usize) -> impl Iterator<Item = ReadSubject> {
        (0..count).map(|number| ReadSubject::Name(number.to_string()))
    }

    #[test]
    fn notes_and_state_have_their_golden_bytes() {
        let command = br#"{"at_ms":86400000,"reads":[{"tenant":"a","subject":{"name":"0"},"reader":"rule"}],"has_lost":false}"#;
        let stored = br#"{"counted_ms":[86400000,86400000],"tenants":{"a":{"reads":[[{"name":"0"},{"at_ms":86400000,"reader":"rule"}]],"lost_ms":null}}}"#;
        assert_eq!(notes(1, "a", names(1)).encode(), command);
        let mut state = UsageState::default();
        state.apply(UsageNotes::decode(command).expect("golden"));
        assert_eq!(state.encode(), stored);
        assert_eq!(UsageState::decode(stored).expect("golden"), state);
    }

    fn read_by(day: i64, reader: &str) -> UsageNotes {
        let mut notes = UsageNotes { keeps_readers: true, ..notes(day, "a", names(1)) };
        reader.clone_into(&mut notes.reads[0].reader);
        notes
    }

    #[test]
    fn several_readers_have_their_golden_bytes() {
        let command = br#"{"at_ms":86400000,"reads":[{"tenant":"a","subject":{"name":"0"},"reader":"rule"}],"has_lost":false,"keeps_readers":true}"#;
        let stored = br#"{"counted_ms":[0,86400000],"tenants":{"a":{"reads":[[{"name":"0"},{"at_ms":86400000,"reader":"rule","earlier":[[0,"dashboard d"]]}]],"lost_ms":null}}}"#;
        assert_eq!(read_by(1, "rule").encode(), command);
        let mut state = UsageState::default();
        for notes in
            [read_by(0, "rule"), read_by(0, "dashboard d"), UsageNotes::decode(command).expect("golden")]
        {
            state.apply(notes);
        }
        assert_eq!(state.encode(), stored);
        assert_eq!(UsageState::decode(stored).expect("golden"), state);
    }

    #[test]
    fn the_oldest_readers_give_way_and_leave_their_time() {
        let mut state = UsageState::default();
        for day in 0..=EARLIER_READERS_MAX as i64 + 2 {
            state.apply(read_by(day, &day.to_string()));
        }
        let read = state.tenants["a"].reads.values().next().expect("one subject");
        assert_eq!((read.earlier.len(), read.unnamed_ms), (EARLIER_READERS_MAX, Some(TimestampMs(DAY_MS))));
    }

    #[test]
    fn a_tenant_fills_only_its_share() {
        let mut state = UsageState::default();
        assert_eq!(state.apply(notes(1, "a", names(TENANT_ENTRIES_MAX + 3))), 3);
        assert_eq!(state.apply(notes(1, "a", names(5))) + state.apply(notes(1, "b", names(5))), 0);
        let lost = |state: &UsageState, tenant| {
            state.tenants.get(tenant).is_some_and(|known: &TenantReads| known.lost_ms.is_some())
        };
        assert_eq!([lost(&state, "a"), lost(&state, "b"), lost(&state, ALL_TENANTS)], [true, false, false]);
        assert_eq!(state.apply(notes(1, ALL_TENANTS, names(ENTRIES_MAX))), TENANT_ENTRIES_MAX + 5);
        assert!(lost(&state, ALL_TENANTS));
    }

    #[test]
    fn counting_starts_again_after_a_silence_and_old_reads_go() {
        let mut state = UsageState::default();
        for (day, since) in [(10, 10), (11, 10), (5, 10), (13, 10), (16, 16)] {
            state.apply(notes(day, "a", names(1)));
            assert_eq!(state.since_ms(), Some(TimestampMs(since * DAY_MS)), "day {day}");
        }
        for day in 17..=420 {
            state.apply(notes(day, "a", []));
        }
        assert_eq!((state.since_ms(), state.tenants.len()), (Some(TimestampMs(20 * DAY_MS)), 0));
    }
}
