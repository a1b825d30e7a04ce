//! External labels: the cluster's identity, as if it were stored on every series, and yet kept once.
//!
//! A series that has a label of the same name keeps its own value, as Prometheus does when it sends to remote storage: two
//! series never become one by an external label. So a matcher on such a label has two meanings, one for series that have
//! the label and one for the rest; [`ExternalLabels::localize`] rewrites it into one matcher over what is stored.
//!
//! A label that only names this cluster, as it is called now or was called before 0.10.0, is no part of a series' identity. The
//! *canonical* form of a series lacks it ([`ExternalLabels::canonical`]), and that form is hashed and stored. Series that were
//! stored with such a label read as if they had none (`docs/design/shards.md#series-identity`).

use std::collections::BTreeMap;

use model::labels::LabelPacker;
use model::regexp::escape;
use model::{LabelSet, MatchOp, Matcher, SeriesForm};
use storage::StorageError;

/// The external labels of this cluster, without empty values.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExternalLabels {
    labels: BTreeMap<String, String>,
    /// The same labels in the form in which they are attached.
    set: LabelSet,
    /// Names and values that the cluster had before.
    former: Vec<(String, String)>,
}

impl ExternalLabels {
    /// Creates them from a cluster's settings; ignores empty values.
    pub fn new(labels: &BTreeMap<String, String>) -> Self {
        Self {
            set: LabelSet::from_pairs(labels),
            labels: labels
                .iter()
                .filter(|(_, v)| !v.is_empty())
                .map(|(n, v)| (n.clone(), v.clone()))
                .collect(),
            former: Vec::new(),
        }
    }

    /// Adds the names and values that the cluster had before.
    #[must_use]
    pub fn with_former(self, former: impl IntoIterator<Item = (String, String)>) -> Self {
        Self { former: former.into_iter().collect(), ..self }
    }

    /// Returns whether there are none, and no former ones.
    pub fn is_empty(&self) -> bool {
        self.labels.is_empty() && self.former.is_empty()
    }

    /// Returns the names and values that the cluster had before.
    pub fn former(&self) -> &[(String, String)] {
        &self.former
    }

    /// Returns all names and values that mean this cluster: the present ones, then the former ones.
    pub fn own_pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        let former = self.former.iter().map(|(name, value)| (name, value));
        self.labels.iter().chain(former).map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns whether a series has no label that means this cluster.
    pub fn is_canonical(&self, labels: &LabelSet) -> bool {
        self.own_pairs().all(|(name, value)| labels.get(name) != value)
    }

    /// Returns the form in which a series is hashed and stored: without the labels that mean this cluster.
    pub fn canonical(&self, labels: &LabelSet) -> LabelSet {
        if self.is_canonical(labels) {
            return labels.clone();
        }
        labels.filtered(|name| !self.own_pairs().any(|pair| pair == (name, labels.get(name))))
    }

    /// Returns the form of series as they are stored; `None` if there is no series.
    ///
    /// # Errors
    /// [`StorageError::indivisible`] if they differ in their form.
    pub fn form_of<'a>(
        &self,
        stored: impl IntoIterator<Item = &'a LabelSet>,
    ) -> Result<Option<SeriesForm>, StorageError> {
        let mut stored = stored.into_iter();
        let Some(first) = stored.next() else { return Ok(None) };
        let has_pairs: Vec<bool> = self.own_pairs().map(|(name, value)| first.get(name) == value).collect();
        let is_alike = |labels: &LabelSet| {
            self.own_pairs().zip(&has_pairs).all(|((name, value), has)| (labels.get(name) == value) == *has)
        };
        if !self.is_empty() && !stored.all(is_alike) {
            return Err(StorageError::indivisible());
        }
        let positions = (0..).zip(has_pairs).filter_map(|(position, has)| has.then_some(position));
        Ok(Some(SeriesForm(positions.collect())))
    }

    /// Returns the value that queries show for a stored value of a label; empty for none.
    pub fn displayed_value<'a>(&'a self, name: &str, stored: &'a str) -> &'a str {
        let is_own = stored.is_empty() || self.own_pairs().any(|pair| pair == (name, stored));
        if is_own { self.get(name).unwrap_or_default() } else { stored }
    }

    /// Returns all labels, by name.
    pub fn labels(&self) -> &BTreeMap<String, String> {
        &self.labels
    }

    /// Returns all labels as a set.
    pub fn label_set(&self) -> &LabelSet {
        &self.set
    }

    /// Returns the value of an external label.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.labels.get(name).map(String::as_str)
    }

    /// Returns the names.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.labels.keys().map(String::as_str)
    }

    /// Returns a series' labels without the former ones, and with these added where it has none of that name.
    pub fn attach(&self, labels: &LabelSet) -> LabelSet {
        if self.former.is_empty() {
            return labels.with_defaults(&self.set);
        }
        self.canonical(labels).with_defaults(&self.set)
    }

    /// Like [`ExternalLabels::attach`] for the series of one query, whose labels are packed.
    pub(crate) fn attach_all<'a>(
        &self,
        stored: impl ExactSizeIterator<Item = &'a LabelSet>,
    ) -> Vec<LabelSet> {
        let mut sets = LabelPacker::with_capacity(stored.len());
        for labels in stored {
            let canonical = (!self.former.is_empty()).then(|| self.canonical(labels));
            sets.push_with_defaults(canonical.as_ref().unwrap_or(labels), &self.set);
        }
        sets.finish()
    }

    /// Rewrites a selector for the stored labels.
    ///
    /// The result matches every series that the selector matches once labels are attached. It may match more only among
    /// series that have a label of an external label's name: check those again with [`ExternalLabels::accepts`].
    pub fn localize(&self, matchers: &[Matcher]) -> Vec<Matcher> {
        matchers.iter().flat_map(|matcher| self.localize_one(matcher)).collect()
    }

    /// Returns whether attached labels satisfy a selector as it was given.
    pub fn accepts(matchers: &[Matcher], labels: &LabelSet) -> bool {
        matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.name)))
    }

    /// Returns whether a selector names an external label.
    pub fn concerns(&self, matchers: &[Matcher]) -> bool {
        matchers.iter().any(|matcher| self.has_name(&matcher.name))
    }

    /// Returns the matchers that series found by [`ExternalLabels::localize`] may still fail. It rewrites `=` exactly.
    pub fn unchecked(&self, matchers: &[Matcher]) -> Vec<Matcher> {
        matchers
            .iter()
            .filter(|matcher| matcher.op != MatchOp::Equal && self.has_name(&matcher.name))
            .cloned()
            .collect()
    }

    fn has_name(&self, name: &str) -> bool {
        self.own_pairs().any(|(own, _)| own == name)
    }

    fn localize_one(&self, matcher: &Matcher) -> Vec<Matcher> {
        if !self.has_name(&matcher.name) {
            return vec![matcher.clone()];
        }
        let is_wanted = matcher.matches(self.get(&matcher.name).unwrap_or_default());
        // These stored values are shown as the cluster's value. For some of them the matcher gives the opposite answer.
        let former = self.former.iter().filter(|(name, _)| **name == *matcher.name);
        let own = std::iter::once("").chain(former.map(|(_, value)| value.as_str()));
        let misjudged: Vec<String> =
            own.filter(|value| matcher.matches(value) != is_wanted).map(escape).collect();
        if misjudged.is_empty() {
            return vec![matcher.clone()];
        }
        let misjudged = misjudged.join("|");
        // Without a matcher more series are found, and `accepts` filters them.
        let new = |op, pattern: String| Matcher::new(op, matcher.name.clone(), pattern).ok();
        if !is_wanted {
            let op = if misjudged.is_empty() { MatchOp::NotEqual } else { MatchOp::NotRegex };
            return std::iter::once(matcher.clone()).chain(new(op, misjudged)).collect();
        }
        let pattern = match matcher.op {
            MatchOp::Equal => format!("{misjudged}|{}", escape(&matcher.value)),
            MatchOp::Regex => format!("{misjudged}|(?:{})", matcher.value),
            MatchOp::NotEqual | MatchOp::NotRegex => return Vec::new(),
        };
        new(MatchOp::Regex, pattern).into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn external() -> ExternalLabels {
        let labels = [("cluster", "a.b"), ("empty", "")];
        ExternalLabels::new(&labels.map(|(n, v)| (n.to_owned(), v.to_owned())).into())
    }

    #[test]
    fn own_labels_win() {
        let attach = |pairs: &[(&str, &str)]| {
            external().attach(&LabelSet::from_pairs(pairs.iter().copied())).to_string()
        };
        assert_eq!(attach(&[("__name__", "up"), ("z", "1")]), r#"up{cluster="a.b", z="1"}"#);
        assert_eq!(attach(&[("__name__", "up"), ("cluster", "own")]), r#"up{cluster="own"}"#);
    }

    fn former(values: &[&str]) -> Vec<(String, String)> {
        values.iter().map(|value| ("cluster".to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn present_and_former_labels_of_the_cluster_are_no_part_of_a_series() {
        let external = external().with_former(former(&["old"]));
        let up =
            |cluster: &str| LabelSet::from_pairs([("__name__", "up"), ("cluster", cluster), ("z", "old")]);
        for (sent, stored, displayed, form) in [
            ("", "", "a.b", None),
            ("a.b", "", "a.b", Some(0)),
            ("old", "", "a.b", Some(1)),
            ("own", "own", "own", None),
        ] {
            assert_eq!(external.canonical(&up(sent)), up(stored));
            assert_eq!(external.attach(&up(sent)), up(displayed));
            assert_eq!(external.displayed_value("cluster", sent), displayed);
            let form = SeriesForm(form.into_iter().collect());
            assert_eq!(external.form_of([&up(sent), &up(sent)]).unwrap(), Some(form));
            assert_eq!(
                external.form_of([&up(sent), &up("")]).is_err_and(|e| e.is_indivisible()),
                sent != stored
            );
        }
    }

    #[test]
    fn a_rewritten_selector_finds_what_the_selector_means() {
        check_selectors(&external());
        check_selectors(&external().with_former(former(&["axb", "other"])));
        check_selectors(&ExternalLabels::default().with_former(former(&["a.b"])));
    }

    fn check_selectors(external: &ExternalLabels) {
        use MatchOp::{Equal, NotEqual, NotRegex, Regex};
        let stored: Vec<LabelSet> = ["", "a.b", "axb", "own", "other"]
            .iter()
            .map(|own| LabelSet::from_pairs([("__name__", "up"), ("cluster", *own)]))
            .collect();
        for (op, value) in [
            (Equal, "a.b"),
            (Equal, "own"),
            (Equal, "other"),
            (NotEqual, "other"),
            (Equal, ""),
            (NotEqual, "a.b"),
            (NotEqual, "own"),
            (NotEqual, ""),
            (Regex, "a.b|other"),
            (Regex, "own"),
            (Regex, ".*"),
            (Regex, ".+"),
            (NotRegex, "a.b"),
            (NotRegex, "own|other"),
            (NotRegex, "|own"),
            (NotRegex, ".*"),
        ] {
            let selector = vec![Matcher::new(op, "cluster", value).unwrap()];
            let localized = external.localize(&selector);
            for labels in &stored {
                let attached = external.attach(labels);
                let is_meant = ExternalLabels::accepts(&selector, &attached);
                let is_found = ExternalLabels::accepts(&localized, labels);
                assert!(is_found || !is_meant, "{selector:?} must find {labels}");
                let is_kept = is_found && ExternalLabels::accepts(&external.unchecked(&selector), &attached);
                assert_eq!(is_kept, is_meant, "{selector:?} for {labels}");
                let widened = op == NotRegex;
                assert!(is_meant || !is_found || widened, "{selector:?} should not find {labels}");
            }
        }
        let other = vec![Matcher::equal("job", "a")];
        assert_eq!(external.localize(&other), other);
        assert!(!external.concerns(&other));
    }
}
