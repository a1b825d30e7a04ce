//! `norn.blocked_queries`: queries that queriers refuse.

use model::{Regexp, RegexpError};

use super::text;
use crate::check::{ConfigErrors, KeyPath, SpannedText};
use crate::schema::Section;
use crate::section;

section! {
    /// One of `norn.blocked_queries`. The first three keys are Mimir's.
    BlockedQueryKeys {
        pattern: SpannedText,
        regex: bool,
        reason: SpannedText,
        tenant: SpannedText,
        include_rules: bool,
        dashboard: SpannedText,
        panel: SpannedText,
    }
}

/// The maximum number of entries: every query is compared with each.
const ENTRIES_MAX: usize = 1000;

/// Queries that are refused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BlockedQuery {
    /// The text of a query, or the source of `regex`. With a dashboard it may be empty, for any query.
    pub pattern: String,
    /// Matches the whole text of a query; `None` if `pattern` is that text.
    pub regex: Option<Regexp>,
    /// What the sender is told; may be empty.
    pub reason: String,
    /// Blocks only the queries of this tenant.
    pub tenant: Option<String>,
    /// Whether the queries of Norn's rules are refused too.
    pub includes_rules: bool,
    /// Blocks only the queries of the Grafana dashboard with this uid; empty for all.
    pub dashboard: String,
    /// Blocks only those of the panel with this id in that dashboard; empty for all.
    pub panel: String,
}

impl BlockedQuery {
    /// Compiles the pattern of an entry with `regex: true`. White space around it is left out, as it is around a query: a YAML
    /// block ends with a line break, with which the pattern would match nothing.
    ///
    /// # Errors
    /// If it is no regular expression.
    pub fn compile(pattern: &str) -> Result<Regexp, RegexpError> {
        Regexp::for_matching(pattern.trim())
    }
}

pub(super) fn build(
    raw: Vec<Option<BlockedQueryKeys>>,
    path: &KeyPath,
    errors: &mut ConfigErrors,
) -> Vec<BlockedQuery> {
    let items = errors.items(path, Some(raw), "blocked query");
    if items.len() > ENTRIES_MAX {
        errors.add(
            path,
            format!("{} entries, expected at most {ENTRIES_MAX}: join some by regex", items.len()),
        );
    }
    items.into_iter().filter_map(|(path, raw)| entry(raw, &path, errors)).collect()
}

fn entry(raw: BlockedQueryKeys, path: &KeyPath, errors: &mut ConfigErrors) -> Option<BlockedQuery> {
    raw.report(path, errors);
    let dashboard = text(raw.dashboard).unwrap_or_default();
    let panel = text(raw.panel).unwrap_or_default();
    if dashboard.is_empty() && !panel.is_empty() {
        errors.add(&path.key("dashboard"), "missing: a panel needs the uid of its dashboard");
    }
    let path = path.key("pattern");
    let pattern = text(raw.pattern.clone()).unwrap_or_default();
    if pattern.is_empty() && (dashboard.is_empty() || raw.regex == Some(true)) {
        errors.add(&path, "missing: write a query, or a regular expression with regex: true");
        return None;
    }
    let mut regex = None;
    if raw.regex == Some(true) {
        regex = Some(errors.convert(&path, raw.pattern.as_ref(), BlockedQuery::compile)?);
    }
    Some(BlockedQuery {
        pattern,
        regex,
        dashboard,
        panel,
        reason: text(raw.reason).unwrap_or_default(),
        tenant: text(raw.tenant),
        includes_rules: raw.include_rules.unwrap_or_default(),
    })
}
