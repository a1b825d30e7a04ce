//! What series cost and who needs them (specific to Norn).
//!
//! `teams` has the cost over time. `report` lists the metrics of one cluster, and `check` says what dropping some series would do.
//! Both learn from `readers` who needs a metric: `rules` by their expressions, and all others by the usage state.
//! `outputs` says which results of a rule a loss reaches, for the check and for the warnings about `recorded` series.

pub(crate) mod check;
mod outputs;
mod readers;
pub(crate) mod recorded;
pub(crate) mod report;
mod rules;
pub(crate) mod teams;

use model::Matcher;
use model::labels::{is_legacy_label_name, quote};

/// How far back the current series of a cluster are looked up. Heads alone can answer for an hour.
const RECENT_MS: i64 = 3_600_000;

/// Writes a selector as PromQL.
fn format_selector(matchers: &[Matcher]) -> String {
    let format = |matcher: &Matcher| {
        let name =
            if is_legacy_label_name(&matcher.name) { matcher.name.to_string() } else { quote(&matcher.name) };
        format!("{name}{}{}", matcher.op.as_str(), quote(&matcher.value))
    };
    format!("{{{}}}", Vec::from_iter(matchers.iter().map(format)).join(","))
}
