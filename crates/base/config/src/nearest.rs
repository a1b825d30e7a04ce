//! Finds the known word that a person probably meant.

/// How many edits away a known word may be and still be suggested.
const DISTANCE_MAX: usize = 3;
/// Longer words are not compared: they are not simple typos, and the cost is quadratic.
const LENGTH_MAX: usize = 64;

/// Returns the known word closest to `word`, when one is close.
pub(crate) fn nearest<'a>(word: &str, known: &[&'a str]) -> Option<&'a str> {
    if word.len() > LENGTH_MAX {
        return None;
    }
    let limit = DISTANCE_MAX.min(word.len() / 2);
    known
        .iter()
        .map(|candidate| (strsim::levenshtein(word, candidate), *candidate))
        .filter(|(edits, _)| *edits <= limit)
        .min()
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_only_what_is_close() {
        let known = ["scrape_interval", "scrape_timeout", "params"];
        assert_eq!(nearest("scrape_intervall", &known), Some("scrape_interval"));
        assert_eq!(nearest("scrapetimeout", &known), Some("scrape_timeout"));
        assert_eq!(nearest("job", &known), None);
        assert_eq!(nearest("", &known), None);
    }
}
