//! Which clusters rules read, and what a missing one means.

use crate::check::{ConfigErrors, KeyPath, SpannedText};

/// The clusters that a rule reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleScope {
    /// The ruler's cluster, with its history in other systems.
    Own,
    /// Every cluster that the queriers read.
    All,
}

/// What another cluster that does not answer means for a rule; the names are Thanos's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartialResponse {
    /// The evaluation fails.
    Abort,
    /// The rule is evaluated without that cluster.
    Warn,
}

/// The keys `scope` and `partial_response_strategy`, of a group or of `norn.rules`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RuleReads {
    /// `None` if not given.
    pub scope: Option<RuleScope>,
    /// `None` if not given.
    pub partial_response: Option<PartialResponse>,
}

impl RuleReads {
    pub(crate) fn read(
        scope: Option<SpannedText>,
        strategy: Option<SpannedText>,
        path: &KeyPath,
        errors: &mut ConfigErrors,
    ) -> Self {
        let scope = errors.convert_given(&path.key("scope"), scope.as_ref(), |text| match text {
            "own" => Ok(RuleScope::Own),
            "all" => Ok(RuleScope::All),
            _ => Err(format!("unknown scope {text:?}, expected own or all")),
        });
        // Thanos takes the words in any case.
        let convert = |text: &str| match text.to_ascii_lowercase().as_str() {
            "abort" => Ok(PartialResponse::Abort),
            "warn" => Ok(PartialResponse::Warn),
            _ => Err(format!("unknown strategy {text:?}, expected abort or warn")),
        };
        let partial_response =
            errors.convert_given(&path.key("partial_response_strategy"), strategy.as_ref(), convert);
        Self { scope, partial_response }
    }

    /// Takes what is not given here from `defaults`.
    pub fn or(self, defaults: Self) -> Self {
        Self {
            scope: self.scope.or(defaults.scope),
            partial_response: self.partial_response.or(defaults.partial_response),
        }
    }
}
