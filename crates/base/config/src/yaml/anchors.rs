//! Finds the values that aliases can copy. Typed values no longer show where they came from.

use std::collections::HashSet;

use serde_saphyr::granit_parser::{Event, Parser};

/// Returns the scalars that have an anchor, or are in a collection that has one.
pub(crate) fn anchored_scalars(text: &str) -> HashSet<String> {
    let mut found = HashSet::new();
    // For each open collection, whether it or one around it has an anchor.
    let mut open: Vec<bool> = Vec::new();
    for (event, _) in Parser::new_from_str(text).map_while(Result::ok) {
        let is_anchored = event.anchor_id().is_some() || open.last() == Some(&true);
        match event {
            Event::SequenceStart { .. } | Event::MappingStart { .. } => open.push(is_anchored),
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                open.truncate(open.len().saturating_sub(1))
            }
            Event::Scalar { value, .. } => found.extend(is_anchored.then(|| value.into_owned())),
            _ => {}
        }
    }
    found
}
