//! Completes the origins of deltas with what only the control state knows.
//!
//! A shard adds a delta from before its last cut at a later time. That is right only if the total of that time is in the same shard
//! and form, and if the shard's log has seen every delta that could be the same one.

use batch::DeltaOrigin;
use cluster::{ClusterLevel, ControlState};
use model::TimestampMs;

use crate::forms::borders;
use crate::handle::HandleSample;

/// Gives each delta an origin that says whether it is movable, and by which rules it is stored.
pub(crate) fn complete_origins(samples: &mut [HandleSample], state: &ControlState) {
    let repeats_total = state.level >= ClusterLevel::PREVIOUS_TOTALS;
    let router = state.shard_map.router();
    for HandleSample { series, time_ms, wide, .. } in samples {
        let Some(wide) = wide.as_mut().filter(|wide| wide.is_delta) else { continue };
        let time_ms = *time_ms;
        let shard = router.shard_of(series.hash(), time_ms);
        let changes_shard = shard != router.shard_of(series.hash(), TimestampMs::MAX);
        let changes_form = borders(state)
            .iter()
            .any(|border| time_ms < border.from_ms && series.was_sent_with(&border.label));
        // The blocks of a lost cluster may have deltas that the recovered log never saw.
        let seed = state.recovery.as_ref().and_then(|recovery| recovery.shards.get(&shard?));
        let is_from_lost_log = seed.is_some_and(|seed| time_ms < seed.published_until_ms);
        let is_movable = !(changes_shard || changes_form || is_from_lost_log);
        wide.origin = Some(DeltaOrigin { is_movable, repeats_total, ..wide.origin.unwrap_or_default() });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cluster::{ClusterSettings, EarlierLabels, LabelBorder};
    use model::LabelSet;

    use super::*;
    use crate::handle::{SeriesHandle, WideValue};

    #[test]
    fn a_delta_keeps_its_origin_and_stays_in_the_form_of_its_time() {
        let label = ("cluster".to_owned(), "eu".to_owned());
        let borders = vec![LabelBorder { label, from_ms: TimestampMs(100) }];
        let earlier_labels = Some(EarlierLabels { original: [].into(), former: Vec::new(), borders });
        let mut state = ControlState::newest();
        state.settings = Some(Arc::new(ClusterSettings { earlier_labels, ..ClusterSettings::default() }));
        for (cluster, time_ms, is_movable) in [("us", 99, true), ("eu", 99, false), ("eu", 100, true)] {
            let series = SeriesHandle::new(LabelSet::from_pairs([("__name__", "m"), ("cluster", cluster)]));
            let origin = Some(DeltaOrigin { hash: 7, is_movable: false, repeats_total: false });
            let wide = Some(Box::new(WideValue { is_delta: true, origin, ..WideValue::default() }));
            let mut samples =
                [HandleSample { wide, ..HandleSample::float(series, TimestampMs(time_ms), 1.0) }];
            complete_origins(&mut samples, &state);
            let found = samples[0].wide.as_ref().and_then(|wide| wide.origin);
            assert_eq!(
                found,
                Some(DeltaOrigin { hash: 7, is_movable, repeats_total: true }),
                "{cluster} at {time_ms}"
            );
        }
    }
}
