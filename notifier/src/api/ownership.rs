//! Which alerts and silences are a caller's own. Shared values do not count here.

use std::convert::Infallible;

use access::Caller;
use alertmanager_state::{PostedAlert, SilenceDraft, SilenceMatcher};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use model::MatchOp;
use model::regexp::escape;
use model::tenant_scope::ScopeValues;

/// The caller of a request.
pub(super) struct ApiCaller(pub(super) Caller);

/// A matcher of a silence asks for the value of another tenant.
#[derive(Debug, thiserror::Error)]
#[error("{name}={value:?} is not a value of tenant {tenants}")]
pub(super) struct ForeignMatcher {
    name: String,
    value: String,
    tenants: String,
}

impl<S: Sync> FromRequestParts<S> for ApiCaller {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self(Caller::from_request(&parts.extensions)))
    }
}

pub(super) fn owns_alert(caller: &Caller, alert: &PostedAlert) -> bool {
    caller.own().contains(|label| Some(alert.labels.get(label)))
}

/// Returns whether a silence can mute only the caller's alerts.
pub(super) fn owns_silence(caller: &Caller, draft: &SilenceDraft) -> bool {
    caller.own().limited().is_none_or(|own| draft.matcher_sets.iter().all(|set| requires_own(set, own)))
}

/// Makes a silence the caller's own.
///
/// # Errors
/// When it asks for another tenant's value: it would mute nothing.
pub(super) fn confine(caller: &Caller, draft: &mut SilenceDraft) -> Result<(), ForeignMatcher> {
    let Some(own) = caller.own().limited() else { return Ok(()) };
    for set in draft.matcher_sets.iter_mut().filter(|set| !requires_own(set, own)) {
        if let Some(other) =
            set.iter().find(|matcher| matcher.name == own.label() && matcher.op == MatchOp::Equal)
        {
            return Err(ForeignMatcher {
                name: other.name.clone(),
                value: other.value.clone(),
                tenants: caller.tenants().join("|"),
            });
        }
        let matcher = own.matcher();
        set.push(SilenceMatcher {
            name: own.label().to_owned(),
            op: matcher.op,
            value: matcher.value.to_string(),
        });
    }
    Ok(())
}

/// Judges by the matchers' texts, so that listing compiles no pattern.
fn requires_own(set: &[SilenceMatcher], own: &ScopeValues) -> bool {
    let is_own = |pattern: &str| own.values().iter().any(|value| escape(value) == pattern);
    set.iter().filter(|matcher| matcher.name == own.label()).any(|matcher| match matcher.op {
        MatchOp::Equal => own.values().contains(&matcher.value),
        MatchOp::Regex if own.matcher().op == MatchOp::Regex && *own.matcher().value == matcher.value => true,
        MatchOp::Regex => matcher.value.split('|').all(is_own),
        MatchOp::NotEqual | MatchOp::NotRegex => false,
    })
}

#[cfg(test)]
mod tests {
    use model::TenantScope;

    use super::*;

    #[test]
    fn a_silence_is_own_only_if_it_spells_out_own_values() {
        let scope = TenantScope::from_values("team", ["a.b", "c"].map(str::to_owned).into()).expect("values");
        for (name, op, value, expected) in [
            ("team", MatchOp::Equal, "a.b", true),
            ("team", MatchOp::Regex, r"c|a\.b", true),
            ("team", MatchOp::Regex, "c", true),
            ("team", MatchOp::Regex, "a.b", false),
            ("team", MatchOp::Regex, "c|d", false),
            ("team", MatchOp::Regex, "c|", false),
            ("team", MatchOp::NotEqual, "d", false),
            ("job", MatchOp::Equal, "c", false),
        ] {
            let set = [SilenceMatcher { name: name.to_owned(), op, value: value.to_owned() }];
            assert_eq!(
                requires_own(&set, scope.limited().expect("values")),
                expected,
                "{name} {op:?} {value}"
            );
        }
    }
}
