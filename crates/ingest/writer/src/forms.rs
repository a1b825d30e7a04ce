//! The form in which a series is stored: without the cluster's own labels.
//!
//! [`ExternalLabels::canonical`] says what the canonical form of a series is. A sample is stored in the form of its own time, which still has
//! the labels whose [`LabelBorder`] is later.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use cluster::{ControlState, LabelBorder};
use model::{LabelSet, TimestampMs};
use selection::ExternalLabels;
use session::omitted_labels;

use crate::handle::HandleSample;
use crate::parts::AppendData;

/// Gives the series of data the form in which they are stored. Callers that keep handles call this before [`crate::divide`].
pub fn canonicalize(state: &ControlState, data: &mut AppendData) {
    let times = data.samples.iter().map(|sample| sample.time_ms);
    let times = times.chain(data.exemplars.iter().map(|entry| entry.exemplar.time_ms));
    StoredForms::new(state, || times.min()).apply(data);
}

/// The labels that writers leave out of every series at one time.
#[derive(Clone, Default)]
pub(crate) struct StoredForm {
    /// Differs between forms, in this process; 0 if nothing is left out.
    pub(crate) id: u64,
    pub(crate) omitted: Option<Arc<ExternalLabels>>,
}

impl StoredForm {
    pub(crate) fn without(external: ExternalLabels) -> Self {
        if external.is_empty() {
            return Self::default();
        }
        let mut hasher = DefaultHasher::new();
        external.own_pairs().for_each(|pair| pair.hash(&mut hasher));
        Self { id: hasher.finish().max(1), omitted: Some(Arc::new(external)) }
    }

    /// Returns labels in this form.
    pub(crate) fn apply(&self, labels: LabelSet) -> LabelSet {
        match &self.omitted {
            Some(omitted) => omitted.canonical(&labels),
            None => labels,
        }
    }
}

/// The forms of the samples from some time on.
pub(crate) struct StoredForms<'a> {
    state: &'a ControlState,
    /// The form of that time.
    pub(crate) first: StoredForm,
    /// The later borders in order, each with the form that begins there.
    later: Vec<(TimestampMs, StoredForm)>,
}

impl<'a> StoredForms<'a> {
    /// `oldest_ms` is called only if the form depends on the time.
    pub(crate) fn new(state: &'a ControlState, oldest_ms: impl FnOnce() -> Option<TimestampMs>) -> Self {
        let mut times: Vec<TimestampMs> = borders(state).iter().map(|border| border.from_ms).collect();
        let oldest_ms = if times.is_empty() { None } else { oldest_ms() }.unwrap_or(TimestampMs::MAX);
        times.retain(|from_ms| oldest_ms < *from_ms);
        times.sort_unstable();
        times.dedup();
        let form = |time_ms| StoredForm::without(omitted_labels(state, time_ms));
        let later = times.into_iter().map(|from_ms| (from_ms, form(from_ms))).collect();
        Self { state, first: form(oldest_ms), later }
    }

    /// Gives each sample and exemplar the form of its time. Their handles must have no later form.
    pub(crate) fn apply(&self, data: &mut AppendData) {
        let mut markers = Vec::new();
        for sample in &mut data.samples {
            if let Some(altered) = sample.series.in_form(self.at(sample.time_ms)) {
                sample.series = altered;
            }
            markers.extend(self.restart_total(sample));
        }
        data.samples.splice(..0, markers);
        for exemplar in &mut data.exemplars {
            if let Some(altered) = exemplar.series.in_form(self.at(exemplar.exemplar.time_ms)) {
                exemplar.series = altered;
            }
        }
    }

    fn at(&self, time_ms: TimestampMs) -> &StoredForm {
        self.later.iter().rfind(|(from_ms, _)| *from_ms <= time_ms).map_or(&self.first, |(_, form)| form)
    }

    /// Makes a total of deltas start from zero where its form changes; returns the staleness marker that must precede the sample.
    ///
    /// The zero follows the delta's start, which must not lie among the samples of the old form. The marker ends a total that the
    /// new form has from before: a sender that was renamed together with the cluster would otherwise jump back to it.
    fn restart_total(&self, sample: &mut HandleSample) -> Option<HandleSample> {
        let wide = sample.wide.as_mut().filter(|wide| wide.is_delta)?;
        // For this long after the border a marker is not late.
        let open_ms = self.state.settings.as_ref()?.out_of_order_window_ms;
        let mut marker_ms = None;
        for LabelBorder { label, from_ms } in borders(self.state) {
            let is_near = wide.start_ms < *from_ms || sample.time_ms.ms_since(*from_ms) < open_ms;
            if *from_ms <= sample.time_ms && is_near && sample.series.was_sent_with(label) {
                let before_ms = from_ms.saturating_sub(1);
                wide.start_ms = wide.start_ms.max(before_ms);
                marker_ms = marker_ms.max((sample.time_ms.ms_since(*from_ms) < open_ms).then_some(before_ms));
            }
        }
        Some(HandleSample::float(sample.series.clone(), marker_ms?, model::stale_nan()))
    }
}

pub(crate) fn borders(state: &ControlState) -> &[LabelBorder] {
    state.settings.as_ref().map_or(&[], |settings| settings.label_borders())
}

#[cfg(test)]
mod tests {
    use cluster::{ClusterSettings, EarlierLabels};

    use super::*;
    use crate::handle::{SeriesHandle, WideValue};

    #[test]
    fn a_sample_has_the_form_of_its_time_and_a_delta_starts_in_it() {
        let label = ("cluster".to_owned(), "eu".to_owned());
        let borders = vec![LabelBorder { label: label.clone(), from_ms: TimestampMs(100) }];
        let settings = ClusterSettings {
            external_labels: [label].into(),
            earlier_labels: Some(EarlierLabels { original: [].into(), former: Vec::new(), borders }),
            out_of_order_window_ms: 50,
            ..ClusterSettings::default()
        };
        let mut state = ControlState::newest();
        state.settings = Some(Arc::new(settings));
        let mut data = AppendData::default();
        for value in ["eu", "us"] {
            let series = SeriesHandle::new(LabelSet::from_pairs([("__name__", "m"), ("cluster", value)]));
            for time_ms in [99, 100] {
                let wide = WideValue { start_ms: TimestampMs(90), is_delta: true, ..WideValue::default() };
                let float = HandleSample::float(series.clone(), TimestampMs(time_ms), 1.0);
                data.samples.push(HandleSample { wide: Some(Box::new(wide)), ..float });
            }
        }
        StoredForms::new(&state, || Some(TimestampMs(99))).apply(&mut data);
        let marker = data.samples.remove(0);
        assert_eq!((marker.series.labels().to_string(), marker.time_ms.0), ("m".to_owned(), 99));
        assert!(model::is_stale(marker.value));
        let mut stored = Vec::new();
        for HandleSample { series, wide, .. } in &data.samples {
            stored.push(format!("{} from {}", series.labels(), wide.as_ref().expect("a delta").start_ms.0));
        }
        let other = r#"m{cluster="us"} from 90"#;
        assert_eq!(stored, [r#"m{cluster="eu"} from 90"#, "m from 99", other, other]);
    }
}
