//! The warnings and infos of a cached result, and those of a graph that joins its steps with new ones.
//!
//! The info about raised counts names their number and times, so it is kept step by step and written anew. Other annotations do not
//! say which steps caused them. They are known to hold for the same steps, and wherever the new steps have them too.

use std::collections::BTreeMap;

use model::TimeRange;

use crate::annotation::{AnnotationLocation, QueryAnnotations};
use crate::exec::RaisedSteps;
use crate::value::QueryResult;

/// The annotations of some steps.
#[derive(Clone, Debug, Default)]
pub(super) struct StepNotices {
    pub(super) warnings: Vec<String>,
    /// Without those of `raised`.
    infos: Vec<String>,
    /// By location and metric.
    raised: BTreeMap<(AnnotationLocation, String), RaisedSteps>,
}

impl StepNotices {
    pub(super) fn from_result(result: &QueryResult, query: &str) -> Self {
        let mut notices = Self { warnings: result.warnings.clone(), ..Self::default() };
        for (location, steps) in &result.raised {
            notices.raised.insert((*location, steps.metric.clone()), steps.clone());
        }
        let mut of_steps = notices.write_infos(TimeRange::ALL, query);
        // Slices and repeated subexpressions have infos that do not follow from the steps of one node.
        if notices.raised.len() < result.raised.len() || !is_subset(&of_steps, &result.infos) {
            notices.raised.clear();
            of_steps.clear();
        }
        notices.infos = result.infos.iter().filter(|info| !of_steps.contains(info)).cloned().collect();
        notices
    }

    /// Returns whether there are annotations whose steps are unknown.
    pub(super) fn lack_steps(&self) -> bool {
        !self.warnings.is_empty() || !self.infos.is_empty()
    }

    /// Returns the annotations of the steps within `kept` and of later ones; `None` if only an evaluation can tell.
    pub(super) fn join(&self, kept: TimeRange, mut later: Self) -> Option<Self> {
        // A new info may be about raised counts too, if its steps were evaluated elsewhere.
        let may_overlap = !self.raised.is_empty() && self.infos != later.infos;
        if may_overlap || !is_subset(&self.warnings, &later.warnings) || !is_subset(&self.infos, &later.infos)
        {
            return None;
        }
        for (key, steps) in &self.raised {
            let steps = steps.within(kept);
            if steps.text().is_some() {
                later.raised.entry(key.clone()).and_modify(|all| all.extend(&steps)).or_insert(steps);
            }
        }
        Some(later)
    }

    /// Returns the infos of the steps within a range, sorted.
    pub(super) fn write_infos(&self, range: TimeRange, query: &str) -> Vec<String> {
        let mut annotations = QueryAnnotations::default();
        for ((location, _), steps) in &self.raised {
            annotations.add_raised(*location, steps.within(range));
        }
        let mut infos = self.infos.clone();
        for info in annotations.into_texts(query, usize::MAX).1 {
            infos.insert(infos.partition_point(|other| *other < info), info);
        }
        infos
    }

    pub(super) fn size_bytes(&self) -> u64 {
        let texts: usize = self.warnings.iter().chain(&self.infos).map(String::len).sum();
        texts as u64 + self.raised.values().map(RaisedSteps::size_bytes).sum::<u64>()
    }
}

fn is_subset(some: &[String], all: &[String]) -> bool {
    some.iter().all(|text| all.contains(text))
}
