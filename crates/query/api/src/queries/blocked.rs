//! The queries that an operator has blocked, in the configuration file or through the API.

use std::sync::Arc;

use access::Caller;
use config::norn::BlockedQuery;
use model::Matcher;
use parking_lot::Mutex;

use super::Queries;
use crate::{ApiError, QueryOrigin, QueryRequest, RequestOrigin, Steps};

/// The blocks in force in one process.
#[derive(Debug, Default)]
pub struct BlockList {
    configured: Mutex<Arc<[BlockedQuery]>>,
    added: Mutex<Arc<[BlockedQuery]>>,
}

impl BlockList {
    /// Replaces the blocks of `norn.blocked_queries`.
    pub fn set_configured(&self, blocks: &[BlockedQuery]) {
        *self.configured.lock() = blocks.into();
    }

    /// Replaces the blocks that were added through the API.
    pub fn set_added(&self, blocks: Vec<BlockedQuery>) {
        *self.added.lock() = blocks.into();
    }

    /// Returns the blocks by their source, as the API names it.
    pub(crate) fn by_source(&self) -> [(&'static str, Arc<[BlockedQuery]>); 2] {
        [("config", Arc::clone(&self.configured.lock())), ("api", Arc::clone(&self.added.lock()))]
    }

    /// Refuses a query that is blocked.
    pub(super) fn check(
        &self,
        text: &str,
        caller: &Caller,
        origin: &QueryOrigin,
        is_rule: bool,
    ) -> Result<(), ApiError> {
        for (source, blocks) in self.by_source() {
            let mut in_force = blocks.iter().filter(|block| block.includes_rules || !is_rule);
            if let Some(block) =
                in_force.find(|block| covers_origin(block, origin) && is_blocked_by(block, text, caller))
            {
                let setting =
                    if source == "api" { "/api/v1/admin/blocked_queries" } else { "norn.blocked_queries" };
                let reason = if block.reason.is_empty() { "no reason was given" } else { &block.reason };
                return Err(ApiError::Blocked { setting, reason: reason.to_owned() });
            }
        }
        Ok(())
    }
}

impl Queries {
    /// Refuses a read without PromQL, such as a list of series, if the text of its selector is blocked. The refusal is counted,
    /// logged and listed like that of a query.
    pub(crate) fn check_not_blocked(&self, selector: &str, caller: &Caller) -> Result<(), ApiError> {
        let dashboard = RequestOrigin::current()
            .and_then(|request| request.dashboard.as_deref().map(QueryOrigin::cut_name));
        let origin =
            Arc::new(QueryOrigin { dashboard: dashboard.unwrap_or_default(), ..QueryOrigin::default() });
        self.blocks.check(selector, caller, &origin, false).inspect_err(|refusal| {
            let request = QueryRequest { text: selector, steps: Steps::instant(self.now_ms()) };
            let mut tracked = self.track(caller, &origin, request, self.engine().control(None));
            tracked.report.is_blocked = true;
            tracked.report.error = Some(refusal.to_string());
        })
    }

    /// Refuses a read whose protocol has matchers and no text, if they are blocked in the form `{a="b",c=~"d"}`.
    ///
    /// # Errors
    /// [`ApiError::Blocked`].
    pub fn check_matchers_not_blocked(&self, matchers: &[Matcher], caller: &Caller) -> Result<(), ApiError> {
        let texts: Vec<String> = matchers.iter().map(Matcher::to_string).collect();
        self.check_not_blocked(&format!("{{{}}}", texts.join(",")), caller)
    }
}

fn covers_origin(block: &BlockedQuery, origin: &QueryOrigin) -> bool {
    (block.dashboard.is_empty() || block.dashboard == origin.dashboard)
        && (block.panel.is_empty() || block.panel == origin.panel)
}

fn is_blocked_by(block: &BlockedQuery, text: &str, caller: &Caller) -> bool {
    if block.tenant.as_deref().is_some_and(|tenant| !caller.tenants().iter().any(|own| **own == *tenant)) {
        return false;
    }
    match &block.regex {
        Some(regex) => regex.is_match(text.trim()),
        None => block.pattern.is_empty() || without_layout(&block.pattern).eq(without_layout(text)),
    }
}

/// Leaves out white space, except in strings.
fn without_layout(text: &str) -> impl Iterator<Item = char> {
    let mut open_quote = None;
    let mut is_escaped = false;
    text.chars().filter(move |letter| {
        match open_quote {
            None if matches!(letter, '"' | '\'' | '`') => open_quote = Some(*letter),
            Some(quote) if quote == *letter && !is_escaped => open_quote = None,
            _ => {}
        }
        is_escaped = *letter == '\\' && !is_escaped && open_quote != Some('`');
        open_quote.is_some() || !letter.is_whitespace()
    })
}

#[cfg(test)]
mod tests {
    use model::Regexp;

    use super::*;

    #[test]
    fn a_text_matches_in_any_layout_and_a_pattern_only_as_a_whole() {
        for (pattern, is_regex, text, expected) in [
            ("sum(rate(a[5m]))", false, " sum (\n rate(a[5m])\n)", true),
            ("sum(rate(a[5m]))", false, "sum(rate(a[5m])) > 1", false),
            (r#"a{b="c\" d"}"#, false, r#"a{ b = "c\" d" }"#, true),
            (r#"a{b="c\" d"}"#, false, r#"a{b="c\"d"}"#, false),
            (r".*\[365d\].*", true, "sum(\nrate(a[365d])\n)", true),
            ("up", true, "count(up)", false),
        ] {
            let regex = is_regex.then(|| Regexp::for_matching(pattern).unwrap());
            let block = BlockedQuery { pattern: pattern.to_owned(), regex, ..BlockedQuery::default() };
            assert_eq!(is_blocked_by(&block, text, &Caller::UNRESTRICTED), expected, "{pattern} {text}");
        }
    }
}
