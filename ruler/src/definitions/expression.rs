//! A rule's expression in the form in which it is shown, and by which rules of the same name are told apart.

use std::sync::Arc;

use alerts::RuleAlertState;
use model::encoding::{escape_query, unescape_query};

/// The part of a link that its expression follows.
const LINK_PATH: &str = "/graph?g0.expr=";

/// An expression as the parser prints it, so `up==0` equals `up == 0`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RuleExpression(Arc<str>);

impl RuleExpression {
    pub(crate) fn new(text: &str) -> Self {
        Self(promql::parse(text).map_or_else(|_| text.into(), |expr| expr.to_string().into()))
    }

    /// Decodes the expression of a rule in the alert state, which stores it within its link. It is unknown if that was too long.
    pub(crate) fn from_state(rule: &RuleAlertState) -> Option<Self> {
        let (_, parameters) = rule.source.rsplit_once(LINK_PATH)?;
        let (escaped, _) = parameters.split_once('&')?;
        Some(Self(String::from_utf8(unescape_query(escaped).ok()?).ok()?.into()))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the link to its result (Prometheus `util/strutil`, `TableLinkForExpression`), followed by `view`.
    pub(crate) fn to_link(&self, external_url: &str, view: &str) -> Arc<str> {
        format!("{external_url}{LINK_PATH}{}&g0.tab=1{view}", escape_query(&self.0)).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_leads_to_its_expression() {
        let expression = RuleExpression::new("up==0 and  on(x) y{z=\"ü &\"}");
        let expected =
            "http://n/a/graph?g0.expr=up+%3D%3D+0+and+on+%28x%29+y%7Bz%3D%22%C3%BC+%26%22%7D&g0.tab=1";
        assert_eq!(&*expression.to_link("http://n/a", ""), expected);
        let stored =
            RuleAlertState { source: expression.to_link("", "&as_cluster=eu"), ..RuleAlertState::default() };
        assert_eq!(RuleExpression::from_state(&stored), Some(expression));
        assert_eq!(RuleExpression::from_state(&RuleAlertState::default()), None);
    }
}
