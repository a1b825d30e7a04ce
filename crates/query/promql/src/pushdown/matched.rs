//! How many series the selectors of a query match, as far as the parts together know it.
//!
//! Divisions have no series in common, but the parts of one division may: before the seam, across it and after it.

/// Bounds of how many series the selector with the most of them matches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SeriesBounds {
    pub(super) least: u64,
    pub(super) most: u64,
}

/// Returns the bounds, given for each division what each of its parts matched, by node.
pub(super) fn matched(divisions: &[Vec<&[u64]>]) -> SeriesBounds {
    let nodes = divisions.iter().flatten().map(|part| part.len()).max().unwrap_or(0);
    let mut bounds = SeriesBounds::default();
    for node in 0..nodes {
        let most = divisions
            .iter()
            .flatten()
            .filter_map(|part| part.get(node).copied())
            .fold(0, u64::saturating_add);
        bounds.least = bounds.least.max(least_matched(divisions, node));
        bounds.most = bounds.most.max(most);
    }
    bounds
}

/// Returns how many series the selector of one node matches at least.
pub(super) fn least_matched(divisions: &[Vec<&[u64]>], node: usize) -> u64 {
    let of_division = |parts: &Vec<&[u64]>| parts.iter().filter_map(|part| part.get(node).copied()).max();
    divisions.iter().filter_map(of_division).fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_a_division_may_match_the_same_series() {
        let division = |parts: &[&'static [u64]]| parts.to_vec();
        for (divisions, least, most) in [
            (vec![], 0, 0),
            (vec![division(&[&[], &[], &[]])], 0, 0),
            (vec![division(&[&[3], &[], &[4]])], 4, 7),
            (vec![division(&[&[3], &[3], &[4]]), division(&[&[], &[], &[5]])], 9, 15),
            // Selectors are not added up.
            (vec![division(&[&[3, 0, 9]]), division(&[&[7, 1, 0]])], 10, 10),
            (vec![division(&[&[u64::MAX]]), division(&[&[1]])], u64::MAX, u64::MAX),
        ] {
            assert_eq!(matched(&divisions), SeriesBounds { least, most }, "{divisions:?}");
        }
    }
}
