//! Finds the alerting rules that lose input to `norn.dropped_series`, also through recording rules. Queriers say so in warnings.

use std::collections::HashMap;

use config::rules::RuleConfig;
use model::TimestampMs;

use crate::groups::GroupWorkers;
use crate::input_health::failed_recordings::readers::find_alerting_readers;

/// Describes the alerting rules that depend on a warned rule of this ruler; `None` if there is none. They may run in other rulers.
pub(super) fn describe(groups: &GroupWorkers) -> Option<String> {
    let mut causes = Vec::new();
    let mut recordings = HashMap::new();
    for (group, status) in groups.with_rules() {
        for (index, warning) in status.list_drop_warnings() {
            match &group.rules[index] {
                RuleConfig::Alerting(rule) => {
                    causes.push(format!("rule {} of group {}: {warning}", rule.alert, group.name))
                }
                RuleConfig::Recording(_) => _ = recordings.insert((group.lease(), index), TimestampMs::ZERO),
            }
        }
    }
    if !recordings.is_empty() {
        let configured = groups.ports.configured.get();
        let readers = find_alerting_readers(&configured, &recordings, 0);
        for group in configured.iter() {
            let mut position = (group.lease(), 0);
            for (index, rule) in group.rules.iter().enumerate() {
                position.1 = index;
                causes.extend(readers.contains_key(&position).then(|| {
                    format!(
                        "rule {} of group {} reads the result of a recording rule that needs dropped series",
                        rule.name(),
                        group.name
                    )
                }));
            }
        }
    }
    match causes.as_slice() {
        [] => None,
        [only] => Some(only.clone()),
        [first, ..] => Some(format!("{} rules, the first: {first}", causes.len())),
    }
}
