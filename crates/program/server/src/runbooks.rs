//! Serves the runbooks of the alarms from every process: in an outage, any one may be the last that answers.

use alerts::Alarm;
use axum::extract::Path;
use axum::http::StatusCode;
use route_table::{Access, Endpoint, RouteTable, get};

/// Returns the route that `runbook_url` points to.
pub(crate) fn routes() -> RouteTable {
    let page = async |Path(file): Path<String>| {
        let alarm = file.strip_suffix(".md").and_then(Alarm::named);
        alarm.map(runbook).ok_or((StatusCode::NOT_FOUND, "no alarm has this name\n"))
    };
    let endpoint = Endpoint::new(Access::Read, "/runbooks/{file}", "Show the runbook of a built-in alarm");
    RouteTable::new([endpoint.serve(get(page))])
}

fn runbook(alarm: Alarm) -> &'static str {
    match alarm {
        Alarm::ControlGroupUnavailable => {
            include_str!("../../../../docs/runbooks/NornControlGroupUnavailable.md")
        }
        Alarm::RulesNotEvaluated => include_str!("../../../../docs/runbooks/NornRulesNotEvaluated.md"),
        Alarm::RulesFailing => include_str!("../../../../docs/runbooks/NornRulesFailing.md"),
        Alarm::NotificationsFailing => include_str!("../../../../docs/runbooks/NornNotificationsFailing.md"),
        Alarm::TargetsNotScraped => include_str!("../../../../docs/runbooks/NornTargetsNotScraped.md"),
        Alarm::SamplesDropped => include_str!("../../../../docs/runbooks/NornSamplesDropped.md"),
        Alarm::ClusterUnreachable => include_str!("../../../../docs/runbooks/NornClusterUnreachable.md"),
        Alarm::NoBlockPublished => include_str!("../../../../docs/runbooks/NornNoBlockPublished.md"),
        Alarm::BucketHeartbeatFailing => {
            include_str!("../../../../docs/runbooks/NornBucketHeartbeatFailing.md")
        }
        Alarm::DiskAlmostFull => include_str!("../../../../docs/runbooks/NornDiskAlmostFull.md"),
    }
}
