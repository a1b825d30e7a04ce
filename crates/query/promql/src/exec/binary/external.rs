//! Tells when only external labels keep the sides of an operator from matching: stored series have them, and aggregations drop them.

use hashbrown::HashSet;
use model::LabelSet;

use super::matching::MatchGroup;
use crate::ast::PositionRange;
use crate::exec::meter::Meter;

/// Adds an info if no series has a partner, and some would have one without the external labels that only one side has.
pub(super) fn note_mismatch(groups: &[MatchGroup], names: &[String], span: PositionRange, meter: &Meter<'_>) {
    if names.is_empty() || groups.iter().any(|group| !group.left.is_empty() && !group.right.is_empty()) {
        return;
    }
    let (left, right): (Vec<_>, Vec<_>) = groups.iter().partition(|group| group.right.is_empty());
    if left.is_empty() || right.is_empty() {
        return;
    }
    let names = names.iter().map(String::as_str);
    let one_sided: Vec<&str> =
        names.filter(|name| has_label(&left, name) != has_label(&right, name)).collect();
    if one_sided.is_empty() {
        return;
    }
    let keys: HashSet<LabelSet> = left.iter().map(|group| group.labels.without(&one_sided)).collect();
    if right.iter().any(|group| keys.contains(&group.labels.without(&one_sided))) {
        let names = one_sided.join(", ");
        let text = format!(
            "no series match, because one side lacks external labels ({names}): aggregate by them too, or choose one cluster"
        );
        meter.info(span, text);
    }
}

fn has_label(side: &[&MatchGroup], name: &str) -> bool {
    side.iter().any(|group| !group.labels.get(name).is_empty())
}
