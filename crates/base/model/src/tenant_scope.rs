//! The series that a caller may touch: all, or those with certain values of the label that tenants own.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use crate::regexp::escape;
use crate::{MatchOp, Matcher};

/// All series, or those with one of some values of a label. It is never empty. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum TenantScope {
    /// Every series.
    All,
    /// Only these.
    Values(Arc<ScopeValues>),
}

/// Values of one label; the empty one stands for series without the label.
#[derive(Debug, PartialEq, Eq)]
pub struct ScopeValues {
    values: BTreeSet<String>,
    matcher: Matcher,
}

impl Hash for ScopeValues {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.matcher.name, &self.values).hash(state);
    }
}

impl ScopeValues {
    /// Returns the label's name.
    pub fn label(&self) -> &str {
        &self.matcher.name
    }

    /// Returns the values; there is at least one.
    pub fn values(&self) -> &BTreeSet<String> {
        &self.values
    }

    /// Returns the matcher that accepts exactly these values.
    pub fn matcher(&self) -> &Matcher {
        &self.matcher
    }
}

impl TenantScope {
    /// Returns the scope of these values; `None` if there is none, or more than a matcher can hold.
    pub fn from_values(label: &str, values: BTreeSet<String>) -> Option<Self> {
        let matcher = if values.len() == 1 {
            Matcher::equal(label, values.first()?.as_str())
        } else {
            let pattern = values.iter().map(|value| escape(value)).reduce(|all, next| all + "|" + &next)?;
            Matcher::new(MatchOp::Regex, label, pattern).ok()?
        };
        Some(Self::Values(Arc::new(ScopeValues { values, matcher })))
    }

    /// Returns the label and its values; `None` for all series.
    pub fn limited(&self) -> Option<&ScopeValues> {
        match self {
            Self::All => None,
            Self::Values(values) => Some(values),
        }
    }

    /// Returns whether something with labels is in the scope. `value_of` returns `None` or `""` for an absent label.
    pub fn contains<'a>(&self, value_of: impl FnOnce(&str) -> Option<&'a str>) -> bool {
        self.limited().is_none_or(|scope| scope.values.contains(value_of(scope.label()).unwrap_or_default()))
    }

    /// Adds the scope's matcher to a selector, unless that has it.
    pub fn restrict(&self, selector: &mut Vec<Matcher>) {
        let missing = self.limited().map(ScopeValues::matcher).filter(|matcher| !selector.contains(matcher));
        selector.extend(missing.cloned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scope(values: &[&str]) -> TenantScope {
        TenantScope::from_values("team", values.iter().map(|value| (*value).to_owned()).collect())
            .expect("values")
    }

    #[test]
    fn values_are_text_and_no_patterns() {
        for values in [&["a.b"][..], &["", "a.b"], &[".*", "a|b", "(", "\\"]] {
            let scope = scope(values);
            let mut selector = Vec::new();
            scope.restrict(&mut selector);
            scope.restrict(&mut selector);
            for value in ["", "a", "b", "a.b", "axb", ".*", "a|b", "(", "\\", "a.b\n"] {
                let found = (selector.len(), selector[0].matches(value), scope.contains(|_| Some(value)));
                assert_eq!(
                    found,
                    (1, values.contains(&value), values.contains(&value)),
                    "{values:?} {value:?}"
                );
            }
        }
        assert_eq!(TenantScope::from_values("team", BTreeSet::new()), None);
    }
}
