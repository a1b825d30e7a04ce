//! How many series the selectors of a query match, as far as the parts together know it.
//!
//! Partitions have no series in common, but the parts of one partition may: before the boundary, across it and after it.

/// Bounds of how many series the selector with the most of them matches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SeriesBounds {
    pub(super) least: u64,
    pub(super) most: u64,
}

/// Returns the bounds, given for each partition what each of its parts matched, by node.
pub(super) fn matched(partitions: &[Vec<&[u64]>]) -> SeriesBounds {
    let nodes = partitions.iter().flatten().map(|part| part.len()).max().unwrap_or(0);
    let mut bounds = SeriesBounds::default();
    for node in 0..nodes {
        let most = partitions
            .iter()
            .flatten()
            .filter_map(|part| part.get(node).copied())
            .fold(0, u64::saturating_add);
        bounds.least = bounds.least.max(least_matched(partitions, node));
        bounds.most = bounds.most.max(most);
    }
    bounds
}

/// Returns how many series the selector of one node matches at least.
pub(super) fn least_matched(partitions: &[Vec<&[u64]>], node: usize) -> u64 {
    let of_partition = |parts: &Vec<&[u64]>| parts.iter().filter_map(|part| part.get(node).copied()).max();
    partitions.iter().filter_map(of_partition).fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_a_partition_may_match_the_same_series() {
        let partition = |parts: &[&'static [u64]]| parts.to_vec();
        for (partitions, least, most) in [
            (vec![], 0, 0),
            (vec![partition(&[&[], &[], &[]])], 0, 0),
            (vec![partition(&[&[3], &[], &[4]])], 4, 7),
            (vec![partition(&[&[3], &[3], &[4]]), partition(&[&[], &[], &[5]])], 9, 15),
            // Selectors are not added up.
            (vec![partition(&[&[3, 0, 9]]), partition(&[&[7, 1, 0]])], 10, 10),
            (vec![partition(&[&[u64::MAX]]), partition(&[&[1]])], u64::MAX, u64::MAX),
        ] {
            assert_eq!(matched(&partitions), SeriesBounds { least, most }, "{partitions:?}");
        }
    }
}
