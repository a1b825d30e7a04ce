//! Writes of series by labels: resolves them to handles and remembers where they are stored.
//!
//! A scraper keeps the handles of its series; a push sends labels each time. Here they become handles, in the order
//! sent.

use std::sync::Arc;

use cluster::ControlState;
use model::{FloatHistogram, TimestampMs};
use parking_lot::Mutex;
use storage::{AppendOutcome, SeriesWrite, WriteRequest};

use crate::forms::{StoredForm, StoredForms};
use crate::handle::{HandleExemplar, HandleSample, SeriesHandle, SeriesLocation, WideValue};
use crate::known::{KnownLocation, KnownSeries, LabelsFingerprint, fingerprint};
use crate::parts::AppendData;

/// Known locations of series from earlier pushes.
pub(crate) struct PushedSeriesLocations {
    known: Mutex<KnownSeries>,
    /// Seed of the fingerprints in `known`.
    seed: u64,
    /// The ids of the last two forms, the present one first.
    forms: Mutex<[u64; 2]>,
}

impl Default for PushedSeriesLocations {
    fn default() -> Self {
        let known = KnownSeries::default();
        Self { seed: known.seed(), known: Mutex::new(known), forms: Mutex::default() }
    }
}

/// A series of one push.
pub(crate) struct PushedSeries {
    fingerprint: LabelsFingerprint,
    handle: SeriesHandle,
    /// Location known before the push.
    known: Option<SeriesLocation>,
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
        let (mut data, pushed) = self.resolve(request, &forms.first, state.recoveries(), outcome);
        forms.apply(&mut data);
        (data, pushed)
    }

    /// Resolves pushed series to handles; counts those whose labels cannot be stored. Also returns the others, for
    /// [`Self::learn`].
    fn resolve(
        &self,
        request: WriteRequest,
        form: &StoredForm,
        recoveries: u32,
        outcome: &mut AppendOutcome,
    ) -> (AppendData, Vec<PushedSeries>) {
        let WriteRequest { series, metadata } = request;
        // With another seed, locations from before a recovery or of another form are not found, and age out.
        let seed_of = |form_id: u64| self.seed ^ u64::from(recoveries) ^ form_id;
        let seed = seed_of(form.id);
        let seed_before = seed_of(self.form_before(form));
        let fingerprints: Vec<LabelsFingerprint> =
            series.iter().map(|series| fingerprint(&series.labels, seed)).collect();
        let count = |series: &SeriesWrite| series.samples.len() + series.histograms.len();
        let mut samples = Vec::with_capacity(series.iter().map(count).sum());
        let mut pushed = Vec::with_capacity(series.len());
        let mut exemplars = Vec::new();
        let mut remembered = self.known.lock();
        let known: Vec<Option<KnownLocation>> =
            fingerprints.iter().map(|series| remembered.find(*series)).collect();
        drop(remembered);
        for (series, (fingerprint, known)) in series.into_iter().zip(fingerprints.into_iter().zip(known)) {
            let SeriesWrite { labels, samples: floats, histograms, starts, is_delta, exemplars: own } =
                series;
            let is_renamed = known.is_none()
                && seed_before != seed
                && self.known.lock().find(crate::known::fingerprint(&labels, seed_before)).is_some();
            match KnownLocation::handle(known, labels, form, recoveries) {
                Ok(handle) => {
                    handle.set_renamed(is_renamed);
                    let before = samples.len();
                    push_samples(&mut samples, &handle, floats, histograms, &starts);
                    if is_delta {
                        mark_deltas(&mut samples[before..]);
                    }
                    let exemplar = |exemplar| HandleExemplar { series: handle.clone(), exemplar };
                    exemplars.extend(own.into_iter().map(exemplar));
                    pushed.push(PushedSeries {
                        fingerprint,
                        handle,
                        known: known.map(KnownLocation::location),
                    });
                }
                Err(reason) => {
                    outcome.invalid_series += 1;
                    outcome.first_invalid.get_or_insert(reason);
                }
            }
        }
        (AppendData { samples, exemplars, metadata }, pushed)
    }

    /// Notes the present form, and returns the id of the one before it.
    fn form_before(&self, form: &StoredForm) -> u64 {
        let mut forms = self.forms.lock();
        if forms[0] != form.id {
            *forms = [form.id, forms[0]];
        }
        forms[1]
    }

    /// Remembers the locations learned by an append.
    pub(crate) fn learn(&self, pushed: &[PushedSeries]) {
        let mut learned = pushed.iter().filter(|pushed| pushed.handle.location() != pushed.known).peekable();
        if learned.peek().is_none() {
            return;
        }
        let mut known = self.known.lock();
        learned.for_each(|pushed| known.learn(pushed.fingerprint, &pushed.handle));
    }
}

fn oldest_ms(series: &SeriesWrite) -> Option<TimestampMs> {
    let floats = series.samples.iter().map(|(time_ms, _)| *time_ms);
    let histograms = series.histograms.iter().map(|(time_ms, _)| *time_ms);
    floats.chain(histograms).chain(series.exemplars.iter().map(|exemplar| exemplar.time_ms)).min()
}

/// Appends the samples of one series.
fn push_samples(
    samples: &mut Vec<HandleSample>,
    handle: &SeriesHandle,
    floats: Vec<(TimestampMs, f64)>,
    histograms: Vec<(TimestampMs, Arc<FloatHistogram>)>,
    starts: &[(TimestampMs, TimestampMs)],
) {
    let before = samples.len();
    let float = |(time_ms, value)| HandleSample::float(handle.clone(), time_ms, value);
    samples.extend(floats.into_iter().map(float));
    let histogram = |(time_ms, histogram)| HandleSample {
        wide: Some(Box::new(WideValue { histogram: Some(histogram), ..WideValue::default() })),
        ..HandleSample::float(handle.clone(), time_ms, 0.0)
    };
    samples.extend(histograms.into_iter().map(histogram));
    set_starts(&mut samples[before..], starts);
}

fn mark_deltas(samples: &mut [HandleSample]) {
    for sample in samples {
        sample.wide.get_or_insert_default().is_delta = true;
    }
}

/// Sets the start timestamps of one series' samples, matched by time. Deltas of several workers can share a time, and are matched in order.
fn set_starts(samples: &mut [HandleSample], starts: &[(TimestampMs, TimestampMs)]) {
    if starts.is_empty() {
        return;
    }
    for same_time in samples.chunk_by_mut(|one, next| one.time_ms == next.time_ms) {
        let first = starts.partition_point(|(time_ms, _)| *time_ms < same_time[0].time_ms);
        for (sample, (time_ms, start_ms)) in same_time.iter_mut().zip(&starts[first..]) {
            if *time_ms == sample.time_ms {
                sample.wide.get_or_insert_default().start_ms = *start_ms;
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
            locations.learn(&pushed);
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
        locations.learn(&first);
        assert_eq!(push(2)[0].handle.location(), None);
        let handle = push(1).remove(0).handle;
        handle.forget_lost_location(1);
        assert_eq!(handle.location(), location);
        handle.forget_lost_location(2);
        assert_eq!(handle.location(), None);
    }
}
