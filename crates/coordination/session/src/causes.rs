//! What is wrong in this process. The causes travel with its heartbeats to the control leader, which passes those of all members
//! on to the processes that send alarms.
//!
//! That path needs no query, no write and no bucket, so it works when those fail.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use alerts::Alarm;
use cluster::MemberRole;
use cluster::redundancy::STANDALONE;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use proto::control::AlarmCause;
use tracing::{info, warn};

/// How many causes of one alarm are passed on.
const CAUSES_PER_ALARM_MAX: usize = 5;
/// For how many entries an alarm is passed on, with one cause each.
const ENTRIES_PER_ALARM_MAX: usize = 100;
/// The longest text of a cause.
const TEXT_BYTES_MAX: usize = 512;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct AlarmLabel {
    alarm: &'static str,
}

service::metrics! {
    /// Counts the causes of each alarm, over all sessions of a process.
    pub struct AlarmMetrics in "norn_alarm" {
        /// Reasons for a built-in alarm in this process
        causes: Family<AlarmLabel, Gauge> = "causes" => zero_for_each_alarm(),
    }
}

fn zero_for_each_alarm() -> Family<AlarmLabel, Gauge> {
    let causes = Family::<AlarmLabel, Gauge>::default();
    for alarm in Alarm::ALL {
        causes.get_or_create(&AlarmLabel { alarm: alarm.name() }).set(0);
    }
    causes
}

impl AlarmMetrics {
    fn add(&self, alarm: Alarm, causes: i64) {
        self.causes.get_or_create(&AlarmLabel { alarm: alarm.name() }).inc_by(causes);
    }
}

/// The causes that the checks of one session have raised.
#[derive(Default)]
pub(crate) struct OwnCauses {
    raised: Mutex<RaisedCauses>,
    pub(crate) metrics: OnceLock<AlarmMetrics>,
}

#[derive(Default)]
struct RaisedCauses {
    last_id: u64,
    by_id: BTreeMap<u64, AlarmCause>,
    /// The checks that have no cause yet, but have failed or could not tell since they last passed.
    undecided: BTreeMap<u64, Alarm>,
}

impl OwnCauses {
    pub(crate) fn check(self: &Arc<Self>, alarm: Alarm, delay: Duration) -> AlarmCheck {
        let mut raised = self.raised.lock();
        raised.last_id += 1;
        AlarmCheck {
            causes: Arc::clone(self),
            id: raised.last_id,
            alarm,
            entry: String::new(),
            labels: BTreeMap::new(),
            delay,
            failing_since: None,
        }
    }

    /// Returns the causes for a heartbeat. The reporter comes last, since a reader takes the first name for what has failed.
    pub(crate) fn to_wire(&self, role: MemberRole, name: &str) -> Vec<AlarmCause> {
        let reporter = if name.contains(role.as_str()) || name == STANDALONE {
            format!(" (reported by {name})")
        } else {
            format!(" (reported by {role} {name})")
        };
        let text_bytes_max = TEXT_BYTES_MAX.saturating_sub(reporter.len());
        bounded_causes(self.raised.lock().by_id.values().map(|cause| AlarmCause {
            text: format!("{}{reporter}", &cause.text[..cause.text.floor_char_boundary(text_bytes_max)]),
            ..cause.clone()
        }))
    }

    /// Returns the names of the alarms that some check does not rule out.
    pub(crate) fn list_undecided(&self) -> Vec<String> {
        let alarms: BTreeSet<Alarm> = self.raised.lock().undecided.values().copied().collect();
        alarms.into_iter().map(|alarm| alarm.name().to_owned()).collect()
    }

    fn count(&self, alarm: Alarm, causes: i64) {
        if let Some(metrics) = self.metrics.get() {
            metrics.add(alarm, causes);
        }
    }
}

/// Keeps the first few causes of each alarm, and shortens long texts.
pub fn bounded_causes(causes: impl Iterator<Item = AlarmCause>) -> Vec<AlarmCause> {
    let mut kept: Vec<AlarmCause> = Vec::new();
    for mut cause in causes {
        cause.entry.truncate(cause.entry.floor_char_boundary(TEXT_BYTES_MAX));
        let mut of_alarm = kept.iter().filter(|other| other.alarm == cause.alarm);
        let has_room = if cause.entry.is_empty() {
            of_alarm.filter(|other| other.entry.is_empty()).count() < CAUSES_PER_ALARM_MAX
        } else {
            of_alarm.clone().count() < ENTRIES_PER_ALARM_MAX
                && of_alarm.all(|other| other.entry != cause.entry)
        };
        if has_room {
            cause.text.truncate(cause.text.floor_char_boundary(TEXT_BYTES_MAX));
            kept.push(cause);
        }
    }
    kept
}

/// One condition that raises an alarm when it has failed for a while. Dropping the check withdraws its cause.
pub struct AlarmCheck {
    causes: Arc<OwnCauses>,
    id: u64,
    alarm: Alarm,
    entry: String,
    labels: BTreeMap<String, String>,
    delay: Duration,
    failing_since: Option<Instant>,
}

impl AlarmCheck {
    /// Gives the check an alert of its own, with the label `entry`. A second lost cluster then notifies too, and each is silenced alone.
    #[must_use]
    pub fn for_entry(mut self, entry: &str) -> Self {
        entry.clone_into(&mut self.entry);
        self
    }

    /// Gives the alert of an entry more labels, by which it reaches the entry's owner.
    #[must_use]
    pub fn with_labels(mut self, labels: BTreeMap<String, String>) -> Self {
        self.labels = labels;
        self
    }

    /// Records the present result: what is wrong, or `None`. Must be called regularly while something is wrong.
    pub fn report(&mut self, problem: Option<String>) {
        if let Some(text) = problem {
            return self.raise(self.make_cause(text));
        }
        self.failing_since = None;
        self.causes.raised.lock().undecided.remove(&self.id);
        if self.causes.raised.lock().by_id.remove(&self.id).is_some() {
            info!(alarm = self.alarm.name(), "alarm cleared");
            self.causes.count(self.alarm, -1);
        }
    }

    /// Like [`Self::report`], for a problem of a critical alarm that may still end by itself: the alert has the severity `warning`.
    pub fn report_warning(&mut self, problem: String) {
        self.raise(AlarmCause { is_warning: true, ..self.make_cause(problem) });
    }

    fn make_cause(&self, text: String) -> AlarmCause {
        AlarmCause {
            alarm: self.alarm.name().to_owned(),
            text,
            entry: self.entry.clone(),
            is_warning: false,
            labels: self.labels.clone().into_iter().collect(),
        }
    }

    fn raise(&mut self, cause: AlarmCause) {
        let mut raised = self.causes.raised.lock();
        if self.failing_since.get_or_insert_with(Instant::now).elapsed() < self.delay {
            // A former leader, or this process before its restart, may have raised the alarm for the same problem.
            raised.undecided.insert(self.id, self.alarm);
            return;
        }
        // It would keep the alerts of other entries from ending.
        raised.undecided.remove(&self.id);
        let earlier = raised.by_id.insert(self.id, cause.clone());
        if earlier.as_ref().is_none_or(|earlier| earlier.is_warning && !cause.is_warning) {
            warn!(alarm = self.alarm.name(), cause = cause.text, "alarm raised");
        }
        if earlier.is_none() {
            self.causes.count(self.alarm, 1);
        }
    }

    /// Records that this process cannot tell at present. That raises no alarm, but keeps one from ending.
    pub fn report_undecided(&mut self) {
        self.failing_since = None;
        let mut raised = self.causes.raised.lock();
        raised.undecided.insert(self.id, self.alarm);
        if raised.by_id.remove(&self.id).is_some() {
            self.causes.count(self.alarm, -1);
        }
    }
}

impl Drop for AlarmCheck {
    fn drop(&mut self) {
        self.report(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_is_raised_after_its_delay_and_ends_with_its_check() {
        let causes = Arc::<OwnCauses>::default();
        let mut patient = causes.check(Alarm::RulesFailing, Duration::from_secs(3600));
        patient.report(Some("not for long yet".to_owned()));
        let mut checks: Vec<_> =
            (0..7).map(|_| causes.check(Alarm::DiskAlmostFull, Duration::ZERO)).collect();
        checks.iter_mut().for_each(|check| check.report(Some("ü".repeat(1000))));
        let sent = causes.to_wire(MemberRole::Ingester, "a");
        assert_eq!(sent.len(), CAUSES_PER_ALARM_MAX);
        assert!(
            sent.iter()
                .all(|cause| cause.alarm == "NornDiskAlmostFull" && cause.text.len() <= TEXT_BYTES_MAX)
        );
        assert!(sent[0].text.starts_with('ü') && sent[0].text.ends_with("ü (reported by ingester a)"));
        assert!(
            causes.to_wire(MemberRole::Ingester, "ingester-2")[0].text.ends_with("(reported by ingester-2)")
        );
        assert_eq!(causes.list_undecided(), ["NornRulesFailing"]);
        drop(patient);
        assert!(causes.list_undecided().is_empty());
        checks.truncate(1);
        assert_eq!(causes.to_wire(MemberRole::Ingester, "a").len(), 1);
        checks[0].report(None);
        assert_eq!(causes.to_wire(MemberRole::Ingester, "a"), []);
    }
}
