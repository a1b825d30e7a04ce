//! Annotations: warnings and infos about a query's result.
//!
//! Equal texts are one annotation, at the position of the node that is evaluated last, as in Prometheus; the
//! position is appended as `(line:column)`.

use std::collections::BTreeMap;

use crate::ast::{NodeId, PositionRange};
use crate::error::position;

/// How many different annotations one query may gather; further ones are dropped.
const GATHERED_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AnnotationLevel {
    Warning,
    Info,
}

/// Where an annotation comes from. Ordered by evaluation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AnnotationPlace {
    /// The node that was being evaluated.
    pub(crate) node: NodeId,
    /// The part of the query that the annotation is about.
    pub(crate) span: PositionRange,
}

/// The annotations that a query has gathered.
#[derive(Debug, Default)]
pub(crate) struct QueryAnnotations {
    found: BTreeMap<(AnnotationLevel, String), AnnotationPlace>,
}

impl QueryAnnotations {
    pub(crate) fn add(&mut self, level: AnnotationLevel, text: String, place: AnnotationPlace) {
        if self.found.len() >= GATHERED_MAX {
            return;
        }
        let last = self.found.entry((level, text)).or_insert(place);
        *last = (*last).max(place);
    }

    /// Adds the annotations of another evaluation.
    pub(crate) fn extend(&mut self, other: Self) {
        other.found.into_iter().for_each(|((level, text), place)| self.add(level, text, place));
    }

    /// Returns all annotations, in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (AnnotationLevel, &str, AnnotationPlace)> {
        self.found.iter().map(|((level, text), place)| (*level, text.as_str(), *place))
    }

    /// Returns warnings and infos, at most this many of each, and then how many more there were.
    pub(crate) fn into_texts(self, query: &str, max: usize) -> (Vec<String>, Vec<String>) {
        let mut warnings = Vec::new();
        let mut infos = Vec::new();
        for ((level, text), place) in self.found {
            let (line, column) = position(query, place.span.start);
            match level {
                AnnotationLevel::Warning => {
                    warnings.push(format!("PromQL warning: {text} ({line}:{column})"))
                }
                AnnotationLevel::Info => infos.push(format!("PromQL info: {text} ({line}:{column})")),
            }
        }
        truncate(&mut warnings, max, "warning");
        truncate(&mut infos, max, "info");
        (warnings, infos)
    }
}

fn truncate(texts: &mut Vec<String>, max: usize, level: &str) {
    if texts.len() > max {
        let more = texts.len() - max;
        texts.truncate(max);
        texts.push(format!("{more} more {level} annotations omitted"));
    }
}
