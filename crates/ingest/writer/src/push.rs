//! Turns the series of a push into handles, and remembers where each is stored.
//!
//! A scraper keeps the handles of its series, but a push sends all labels each time. Decoding, hashing and forwarding them
//! again would be most of its cost, so the writer keeps a cache:
//! 1. Before the append, each series is looked up by a fingerprint of its labels as they were sent. A hit gives its *location*,
//!    which is its shard and its reference there. Only the labels of a miss are decoded and checked.
//! 2. After the append, the locations that the shards have returned go into the cache.
//!
//! An outdated location does no harm: the shard reports the reference as unknown, and gets the labels.
//!
//! The *form* of a series says which of the cluster's external labels are left out when it is stored (`forms`).

use std::sync::Arc;

use batch::{DeltaOrigin, SampleSender};
use cluster::ControlState;
use model::{FloatHistogram, TimeRange, TimestampMs};
use parking_lot::Mutex;
use storage::{AppendOutcome, InvalidLabels, PairReplica, SeriesLabels, SeriesWrite, WriteRequest};

use crate::forms::{StoredForm, StoredForms};
use crate::handle::{HandleExemplar, HandleSample, SeriesHandle, SeriesLocation, WideValue};
use crate::known::{KnownLocation, KnownSeries, LabelsFingerprint, fingerprint};
use crate::origins::complete_origins;
use crate::parts::AppendData;

/// Known locations of series from earlier pushes.
pub(crate) struct PushedSeriesLocations {
    cache: Mutex<KnownSeries>,
    /// The seed of the fingerprints in `cache`.
    seed: u64,
    forms: Mutex<FormHistory>,
}

/// The ids of the last two forms in which series were stored.
#[derive(Default)]
struct FormHistory {
    current: u64,
    previous: u64,
}

impl FormHistory {
    /// Makes a form the current one, and returns the id of the form that was used before it.
    fn switch_to(&mut self, form: &StoredForm) -> u64 {
        if self.current != form.id {
            self.previous = self.current;
            self.current = form.id;
        }
        self.previous
    }
}

impl Default for PushedSeriesLocations {
    fn default() -> Self {
        let cache = KnownSeries::default();
        Self { seed: cache.seed(), cache: Mutex::new(cache), forms: Mutex::default() }
    }
}

/// A series of one push.
pub(crate) struct PushedSeries {
    fingerprint: LabelsFingerprint,
    handle: SeriesHandle,
    /// What the cache had before the append.
    cached_location: Option<SeriesLocation>,
}

impl PushedSeries {
    fn has_new_location(&self) -> bool {
        self.handle.location() != self.cached_location
    }
}

impl PushedSeriesLocations {
    /// Like [`Self::resolve`], with each sample in the form of its time.
    pub(crate) fn resolve_by_time(
        &self,
        request: WriteRequest,
        state: &ControlState,
        outcome: &mut AppendOutcome,
    ) -> (AppendData, Vec<PushedSeries>) {
        let forms = StoredForms::new(state, || request.series.iter().filter_map(oldest_ms).min());
        let has_deltas = request.series.iter().any(|series| series.is_delta);
        let (mut data, series) = self.resolve(request, &forms.first, state.recoveries(), outcome);
        forms.apply(&mut data);
        if has_deltas {
            complete_origins(&mut data.samples, state);
        }
        (data, series)
    }

    /// Returns the data to append, in the order in which it was sent, and its series for [`Self::remember_locations`].
    /// A series whose labels cannot be stored is left out, and counted in `outcome`.
    fn resolve(
        &self,
        request: WriteRequest,
        form: &StoredForm,
        recoveries: u32,
        outcome: &mut AppendOutcome,
    ) -> (AppendData, Vec<PushedSeries>) {
        let WriteRequest { series: writes, metadata } = request;
        let previous_form_id = self.forms.lock().switch_to(form);
        let seed = self.derive_seed(form.id, recoveries);
        let previous_seed = self.derive_seed(previous_form_id, recoveries);
        // All pushes share the cache, so the hashing is done before it is locked.
        let fingerprints: Vec<LabelsFingerprint> =
            writes.iter().map(|write| fingerprint(&write.labels, seed)).collect();
        let cache_entries = self.find_locations(&fingerprints);

        let sample_count = writes.iter().map(|write| write.samples.len() + write.histograms.len()).sum();
        let mut samples = Vec::with_capacity(sample_count);
        let mut exemplars = Vec::new();
        let mut series = Vec::with_capacity(writes.len());
        for ((write, fingerprint), cache_entry) in writes.into_iter().zip(fingerprints).zip(cache_entries) {
            // A series that was stored in the previous form is new to its shard, but limits must not refuse it (`moved`).
            let is_renamed = cache_entry.is_none()
                && previous_seed != seed
                && self.is_cached(&write.labels, previous_seed);
            let handle = match KnownLocation::handle(cache_entry, write.labels, form, recoveries) {
                Ok(handle) => handle,
                // One invalid series must not cost the sender the others.
                Err(InvalidLabels(reason)) => {
                    outcome.invalid_series += 1;
                    outcome.first_invalid.get_or_insert(reason);
                    continue;
                }
            };
            handle.set_renamed(is_renamed);
            let first_sample = samples.len();
            add_samples(&mut samples, &handle, write.samples, write.histograms);
            set_starts(&mut samples[first_sample..], &write.starts);
            if write.is_gauge {
                let wide = samples[first_sample..].iter_mut().filter_map(|sample| sample.wide.as_mut());
                wide.for_each(|wide| wide.is_gauge = true);
            }
            if write.is_delta {
                mark_deltas(&mut samples[first_sample..], &write.origins);
            }
            if write.replica.is_some() || write.relabeled_from != 0 {
                name_senders(&mut samples[first_sample..], write.replica.as_deref(), write.relabeled_from);
            }
            for exemplar in write.exemplars {
                exemplars.push(HandleExemplar { series: handle.clone(), exemplar });
            }
            let cached_location = cache_entry.map(KnownLocation::location);
            series.push(PushedSeries { fingerprint, handle, cached_location });
        }
        (AppendData { samples, exemplars, metadata }, series)
    }

    /// Returns the seed of fingerprints. Locations of another form, or from before a recovery, have another seed. So they are not
    /// found, and age out of the cache.
    fn derive_seed(&self, form_id: u64, recoveries: u32) -> u64 {
        self.seed ^ u64::from(recoveries) ^ form_id
    }

    /// Looks up all series of a push under one lock.
    fn find_locations(&self, fingerprints: &[LabelsFingerprint]) -> Vec<Option<KnownLocation>> {
        let mut cache = self.cache.lock();
        fingerprints.iter().map(|fingerprint| cache.find(*fingerprint)).collect()
    }

    fn is_cached(&self, labels: &SeriesLabels, seed: u64) -> bool {
        self.cache.lock().find(fingerprint(labels, seed)).is_some()
    }

    /// Caches the locations that an append has given to the handles of these series.
    pub(crate) fn remember_locations(&self, series: &[PushedSeries]) {
        let mut changes = series.iter().filter(|series| series.has_new_location()).peekable();
        // Most pushes have no new series, and need not take the lock.
        if changes.peek().is_none() {
            return;
        }
        let mut cache = self.cache.lock();
        for series in changes {
            cache.learn(series.fingerprint, &series.handle);
        }
    }
}

fn oldest_ms(series: &SeriesWrite) -> Option<TimestampMs> {
    let floats = series.samples.iter().map(|(time_ms, _)| *time_ms);
    let histograms = series.histograms.iter().map(|(time_ms, _)| *time_ms);
    floats.chain(histograms).chain(series.exemplars.iter().map(|exemplar| exemplar.time_ms)).min()
}

/// Adds the floats of one series to `samples`, and then its histograms.
fn add_samples(
    samples: &mut Vec<HandleSample>,
    handle: &SeriesHandle,
    floats: Vec<(TimestampMs, f64)>,
    histograms: Vec<(TimestampMs, Arc<FloatHistogram>)>,
) {
    samples.extend(
        floats.into_iter().map(|(time_ms, value)| HandleSample::float(handle.clone(), time_ms, value)),
    );
    samples.extend(histograms.into_iter().map(|(time_ms, histogram)| HandleSample {
        wide: Some(Box::new(WideValue { histogram: Some(histogram), ..WideValue::default() })),
        ..HandleSample::float(handle.clone(), time_ms, 0.0)
    }));
}

fn set_starts(samples: &mut [HandleSample], starts: &[(TimestampMs, TimestampMs)]) {
    set_by_time(samples, starts, |wide, start_ms| wide.start_ms = start_ms);
}

/// Tells the shard who sent one series' samples, where it must know that.
fn name_senders(samples: &mut [HandleSample], replica: Option<&PairReplica>, relabeled_from: u32) {
    for sample in samples {
        let time_ms = sample.time_ms;
        let named = replica.filter(|replica| !replica.is_settled(TimeRange::new(time_ms, time_ms)));
        let standby = named.filter(|replica| !replica.elected.contains(time_ms));
        let failover_ms = standby.and_then(|replica| replica.failover_ms);
        let sender = SampleSender {
            replica: named.map_or(0, |replica| replica.hash),
            is_standby: standby.is_some(),
            is_near_failover: failover_ms
                .is_some_and(|at_ms| time_ms.ms_since(at_ms) <= batch::QUEUE_LAG_MS_MAX),
            relabeled_from,
        };
        if sender != SampleSender::default() {
            sample.wide.get_or_insert_default().sender = sender;
        }
    }
}

/// Marks one series' samples as deltas with the hashes of their origins.
fn mark_deltas(samples: &mut [HandleSample], origins: &[(TimestampMs, u64)]) {
    for sample in samples.iter_mut() {
        sample.wide.get_or_insert_default().is_delta = true;
    }
    set_by_time(samples, origins, |wide, hash| {
        wide.origin = Some(DeltaOrigin { hash, is_movable: false, repeats_total: false })
    });
}

/// Gives one series' samples the entries of their times. Deltas of several workers can share a time, and are matched in order.
fn set_by_time<T: Copy>(
    samples: &mut [HandleSample],
    entries: &[(TimestampMs, T)],
    set: impl Fn(&mut WideValue, T),
) {
    if entries.is_empty() {
        return;
    }
    for same_time in samples.chunk_by_mut(|one, next| one.time_ms == next.time_ms) {
        let first = entries.partition_point(|(time_ms, _)| *time_ms < same_time[0].time_ms);
        for (sample, (time_ms, entry)) in same_time.iter_mut().zip(&entries[first..]) {
            if *time_ms == sample.time_ms {
                set(sample.wide.get_or_insert_default(), *entry);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use model::{LabelSet, SeriesRef, ShardId};

    use super::*;

    #[test]
    fn deltas_that_share_a_time_keep_their_own_starts() {
        let series = SeriesHandle::new(LabelSet::from_pairs([("__name__", "m")]));
        let sample = |time_ms| HandleSample::float(series.clone(), TimestampMs(time_ms), 1.0);
        let mut samples = [10, 20, 20, 30].map(sample);
        let starts = [(20, 1), (20, 2), (30, 3)]
            .map(|(time_ms, start_ms)| (TimestampMs(time_ms), TimestampMs(start_ms)));
        set_starts(&mut samples, &starts);
        assert_eq!(
            samples.map(|sample| sample.wide.map(|wide| wide.start_ms.0)),
            [None, Some(1), Some(2), Some(3)]
        );
    }

    #[test]
    fn a_known_series_is_hashed_anew_when_its_label_becomes_the_clusters() {
        let locations = PushedSeriesLocations::default();
        let push = |name: &str, form: &StoredForm| {
            let series =
                vec![SeriesWrite::new(LabelSet::from_pairs([("__name__", name), ("cluster", "eu")]))];
            let request = WriteRequest { series, metadata: Vec::new() };
            let pushed = locations.resolve(request, form, 0, &mut AppendOutcome::default()).1;
            let handle = &pushed[0].handle;
            assert_eq!(handle.hash(), handle.labels().stable_hash());
            let seen = (handle.labels().to_string(), handle.is_kept(), handle.is_renamed());
            handle.set_location(Some((ShardId(1), SeriesRef(7))));
            locations.remember_locations(&pushed);
            seen
        };
        let labels = [("cluster".to_owned(), "eu".to_owned())].into();
        let eu = StoredForm::without(selection::ExternalLabels::new(&labels));
        assert_eq!(push("up", &StoredForm::default()), (r#"up{cluster="eu"}"#.to_owned(), false, false));
        assert_eq!(push("up", &eu), ("up".to_owned(), false, true));
        assert_eq!(push("up", &eu), ("up".to_owned(), true, false));
        assert_eq!(push("new", &eu), ("new".to_owned(), false, false));
    }

    #[test]
    fn references_from_before_a_recovery_are_not_used() {
        let locations = PushedSeriesLocations::default();
        let push = |recoveries| {
            let series = SeriesWrite {
                samples: vec![(TimestampMs(1), 1.0)],
                ..SeriesWrite::new(LabelSet::from_pairs([("__name__", "up")]))
            };
            let request = WriteRequest { series: vec![series], metadata: Vec::new() };
            locations.resolve(request, &StoredForm::default(), recoveries, &mut AppendOutcome::default()).1
        };
        let location = Some((ShardId(1), SeriesRef(7)));
        let first = push(1);
        first[0].handle.set_location(location);
        locations.remember_locations(&first);
        assert_eq!(push(2)[0].handle.location(), None);
        let handle = push(1).remove(0).handle;
        handle.forget_lost_location(1);
        assert_eq!(handle.location(), location);
        handle.forget_lost_location(2);
        assert_eq!(handle.location(), None);
    }
}
