//! The one rule for the cluster's settings: a setting changes when more than half of the members that read it have loaded the same
//! value (`docs/design/control-state.md#settings`).
//!
//! Two such majorities always overlap, so restarts and elections alone never change a setting back.

/// Returns the value that more than half of the members have loaded. `values` has one for each member whose value is known.
pub fn find_majority<T: PartialEq>(values: impl IntoIterator<Item = T>, members: usize) -> Option<T> {
    let mut values: Vec<T> = values.into_iter().collect();
    let has_majority = |value: &T| 2 * values.iter().filter(|other| *other == value).count() > members;
    let index = values.iter().position(has_majority)?;
    Some(values.swap_remove(index))
}
