//! Merges the lists of several sources. Pure.

use api::TRUNCATED;
use storage::{LabelRequest, LabelResponse};

use crate::local::merge::{merge_values, truncate};

/// The lists of the sources that answered, and warnings for the others.
type Responses<T> = (Vec<LabelResponse<T>>, Vec<String>);

/// Requests one extra result, which shows whether there are more.
pub(super) fn one_more(request: &LabelRequest) -> LabelRequest {
    LabelRequest { limit: request.limit.map(|limit| limit.saturating_add(1)), ..request.clone() }
}

/// Puts lists one after another.
pub(super) fn joined<T>((lists, warnings): Responses<T>) -> LabelResponse<T> {
    let mut all = LabelResponse { values: Vec::new(), warnings };
    for list in lists {
        all.values.extend(list.values);
        // Another cluster puts its name before the notice.
        all.warnings.extend(list.warnings.into_iter().filter(|warning| !warning.ends_with(TRUNCATED)));
    }
    all
}

/// Merges lists, and truncates the result to `limit`.
pub(super) fn merged<T: Ord>(responses: Responses<T>, limit: Option<usize>) -> LabelResponse<T> {
    let LabelResponse { values, mut warnings } = joined(responses);
    let mut values = merge_values([values]);
    if truncate(&mut values, limit) {
        warnings.push(TRUNCATED.to_owned());
    }
    LabelResponse { values, warnings }
}
