//! A query and its origin, as they travel to the clusters that it reads.

use std::sync::Arc;

use api::{AskedQuery, QueryOrigin, Steps};
use model::TimestampMs;
use proto::clusters as wire;

pub(super) fn query_to_wire(query: &AskedQuery) -> wire::AskedQuery {
    let QueryOrigin { dashboard, panel, user, rule_group, .. } = QueryOrigin::clone(&query.origin);
    wire::AskedQuery {
        text: query.text.to_string(),
        start_ms: query.steps.start_ms.0,
        end_ms: query.steps.end_ms.0,
        step_ms: query.steps.step_ms,
        dashboard,
        panel,
        user,
        rule_group,
        may_queue: query.may_queue,
        tenant: query.tenant.as_deref().unwrap_or_default().to_owned(),
        running_max: query.running_max.and_then(|count| u32::try_from(count).ok()).unwrap_or_default(),
    }
}

pub(crate) fn query_from_wire(wire: wire::AskedQuery) -> AskedQuery {
    let [dashboard, panel, user, rule_group, tenant] =
        [wire.dashboard, wire.panel, wire.user, wire.rule_group, wire.tenant]
            .map(|name| QueryOrigin::cut_name(&name));
    AskedQuery {
        text: wire.text.into(),
        steps: Steps {
            start_ms: TimestampMs(wire.start_ms),
            end_ms: TimestampMs(wire.end_ms),
            step_ms: wire.step_ms,
        },
        origin: Arc::new(QueryOrigin { dashboard, panel, user, rule_group, is_through_hub: true }),
        may_queue: wire.may_queue,
        tenant: (!tenant.is_empty()).then(|| Arc::from(tenant)),
        running_max: (wire.running_max > 0).then_some(wire.running_max as usize),
    }
}
