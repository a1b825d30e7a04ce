//! Annotations: warnings and infos about a query's result.
//!
//! Equal texts are one annotation, at the position of the node that is evaluated last, as in Prometheus; the
//! position is appended as `(line:column)`.

use std::collections::BTreeMap;

use crate::ast::{NodeId, PositionRange};
use crate::error::position;
use crate::exec::RaisedSteps;

/// How many different annotations one query may gather; further ones are dropped.
const GATHERED_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AnnotationLevel {
    Warning,
    Info,
}

/// Where an annotation comes from. Ordered by evaluation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AnnotationLocation {
    /// The node that was being evaluated.
    pub(crate) node: NodeId,
    /// The part of the query that the annotation is about.
    pub(crate) span: PositionRange,
}

/// The annotations that a query has gathered.
#[derive(Debug, Default)]
pub(crate) struct QueryAnnotations {
    found: BTreeMap<(AnnotationLevel, String), AnnotationLocation>,
    /// The steps behind those about raised counts, as far as they were evaluated in this process.
    pub(crate) raised: Vec<(AnnotationLocation, RaisedSteps)>,
}

impl QueryAnnotations {
    pub(crate) fn add(&mut self, level: AnnotationLevel, text: String, location: AnnotationLocation) {
        if self.found.len() >= GATHERED_MAX {
            return;
        }
        let last = self.found.entry((level, text)).or_insert(location);
        *last = (*last).max(location);
    }

    /// Adds the info about raised counts, unless there are no such steps.
    pub(crate) fn add_raised(&mut self, location: AnnotationLocation, steps: RaisedSteps) {
        if let Some(text) = steps.text() {
            self.add(AnnotationLevel::Info, text, location);
            self.raised.push((location, steps));
        }
    }

    /// Adds the annotations of another evaluation.
    pub(crate) fn extend(&mut self, other: Self) {
        self.raised.extend(other.raised);
        other.found.into_iter().for_each(|((level, text), location)| self.add(level, text, location));
    }

    /// Returns all annotations, in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (AnnotationLevel, &str, AnnotationLocation)> {
        self.found.iter().map(|((level, text), location)| (*level, text.as_str(), *location))
    }

    /// Returns warnings and infos, at most this many of each, and then how many more there were.
    pub(crate) fn into_texts(self, query: &str, max: usize) -> (Vec<String>, Vec<String>) {
        (self.texts(AnnotationLevel::Warning, query, max), self.texts(AnnotationLevel::Info, query, max))
    }

    fn texts(&self, level: AnnotationLevel, query: &str, max: usize) -> Vec<String> {
        let name = match level {
            AnnotationLevel::Warning => "warning",
            AnnotationLevel::Info => "info",
        };
        let mut found = self.iter().filter(|(known, _, _)| *known == level);
        let mut texts = Vec::new();
        // A position takes a pass over the query, so only those that are shown get one.
        for (_, text, location) in found.by_ref().take(max) {
            let (line, column) = position(query, location.span.start);
            texts.push(format!("PromQL {name}: {text} ({line}:{column})"));
        }
        let more = found.count();
        if more > 0 {
            texts.push(format!("{more} more {name} annotations omitted"));
        }
        texts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_those_that_are_shown_get_a_position() {
        let query = " ".repeat(200_000);
        let location =
            AnnotationLocation { node: NodeId(0), span: PositionRange { start: 199_999, end: 200_000 } };
        let mut annotations = QueryAnnotations::default();
        annotations.add(AnnotationLevel::Info, "i".to_owned(), location);
        for number in 0..9000 {
            annotations.add(AnnotationLevel::Warning, number.to_string(), location);
        }
        let (warnings, infos) = annotations.into_texts(&query, 1);
        assert_eq!(warnings, ["PromQL warning: 0 (1:200000)", "8999 more warning annotations omitted"]);
        assert_eq!(infos, ["PromQL info: i (1:200000)"]);
    }
}
