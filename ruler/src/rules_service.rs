//! Reports the local status of rule groups, and the Alertmanagers that receive alerts.

use std::sync::Arc;

use alerts::{AlertHold, AlertState, RuleAlert};
use config::rules::{PartialResponse, RuleConfig, RuleScope};
use model::{LabelSet, TimestampMs};
use proto::error::memory_short;
use proto::rules::rules_server::Rules;
use proto::rules::{
    Alert as WireAlert, AlertmanagersRequest, AlertmanagersResponse, DataGap, DefaultsRequest,
    Group as WireGroup, GroupDefaults, GroupsRequest, GroupsResponse, Rule as WireRule,
};
use tonic::{Request, Response, Status};

use crate::alerting::expand::FAILURE_PREFIX;
use crate::groups::GroupWorkers;
use crate::senders::{AlertSenders, KnownAlertmanagers};
use crate::status::{AlertCounts, GroupStatus, RuleStatus};

/// The memory of an alert in a response without its texts, most of it for the map of its annotations.
const LISTED_ALERT_BYTES: usize = 600;

/// The gRPC service.
pub(crate) struct RulesService {
    pub(crate) groups: Arc<GroupWorkers>,
    pub(crate) senders: Arc<AlertSenders>,
    pub(crate) started_ms: TimestampMs,
}

#[tonic::async_trait]
impl Rules for RulesService {
    async fn groups(&self, request: Request<GroupsRequest>) -> Result<Response<GroupsResponse>, Status> {
        let request = request.into_inner();
        if request.only_recordings {
            let recordings = self.groups.ports.recordings.list_outcomes();
            let started_ms = Some(self.started_ms.0);
            return Ok(Response::new(GroupsResponse { recordings, started_ms, ..GroupsResponse::default() }));
        }
        let url = self.groups.alert_settings().find_url(&self.groups.ports.session);
        let groups = self.groups.status();
        let mut reservation = self.groups.ports.memory.query(u64::MAX).empty();
        reservation
            .grow(estimate_bytes(&groups, &request))
            .map_err(|error| memory_short(error.to_string()))?;
        let groups = groups.into_iter().map(|group| group_to_wire(group, &url, &request)).collect();
        let running_since_ms = Some(self.groups.ports.gaps.running_since_ms().0);
        Ok(Response::new(GroupsResponse { groups, running_since_ms, ..GroupsResponse::default() }))
    }

    async fn defaults(&self, _request: Request<DefaultsRequest>) -> Result<Response<GroupDefaults>, Status> {
        let config = self.groups.config();
        let reads = config.norn.rules;
        Ok(Response::new(GroupDefaults {
            interval_ms: config.evaluation_interval.as_millis() as u64,
            query_offset_ms: config.query_offset.as_millis() as u64,
            has_scope: reads.scope.is_some(),
            reads_own: reads.scope == Some(RuleScope::Own),
            partial_response: reads.partial_response == Some(PartialResponse::Warn),
        }))
    }

    async fn alertmanagers(
        &self,
        _request: Request<AlertmanagersRequest>,
    ) -> Result<Response<AlertmanagersResponse>, Status> {
        let KnownAlertmanagers { active, dropped } = self.senders.known();
        Ok(Response::new(AlertmanagersResponse { active, dropped }))
    }
}

/// Returns the memory of the alerts that a request asks for. Their texts are copied into the response, and again when it is encoded.
fn estimate_bytes(groups: &[GroupStatus], request: &GroupsRequest) -> u64 {
    let limit = if request.without_alerts { 0 } else { request.alert_limit.unwrap_or(u64::MAX) };
    let mut bytes = 0;
    for rule in groups.iter().flat_map(|group| &group.rules) {
        for (labels, alert) in rule.alerts.iter().take(limit as usize) {
            let text_bytes: usize =
                alert.annotations.iter().map(|(name, text)| name.len() + text.len()).sum();
            bytes += LISTED_ALERT_BYTES + 2 * (labels.as_bytes().len() + text_bytes);
        }
    }
    bytes as u64
}

fn group_to_wire(group: GroupStatus, external_url: &str, request: &GroupsRequest) -> WireGroup {
    WireGroup {
        file: group.file,
        name: group.name,
        interval_seconds: group.interval.as_secs_f64(),
        limit: group.limit,
        has_scope: group.scope.is_some(),
        reads_own: group.scope == Some(RuleScope::Own),
        external_url: external_url.to_owned(),
        cluster: String::new(),
        owned: group.owned,
        missing_results: group
            .missing_results
            .into_iter()
            .map(|missing| proto::rules::MissingResults {
                start_ms: missing.time.start.0,
                end_ms: missing.time.end.0,
                reason: missing.reason,
            })
            .collect(),
        late_input: group.late_input.map(|time| DataGap { start_ms: time.start.0, end_ms: time.end.0 }),
        last_evaluation_ms: group.last_evaluation_ms.unwrap_or_default().0,
        evaluation_seconds: group.evaluation_time.as_secs_f64(),
        rules: group.rules.into_iter().map(|rule| rule_to_wire(rule, request)).collect(),
    }
}

fn rule_to_wire(status: RuleStatus, request: &GroupsRequest) -> WireRule {
    let state = status.state().to_owned();
    let last_hold = status.list_holds().max_by_key(|hold| hold.latest_end_ms.unwrap_or(TimestampMs::MAX));
    let reported = WireRule {
        last_hold: last_hold.map(hold_to_wire),
        held_alerts: status.list_holds().count() as u64,
        template_error: find_template_error(&status.alerts).unwrap_or_default(),
        query: status.query,
        health: status.health.as_str().to_owned(),
        last_error: status.last_error,
        warnings: status.warnings,
        is_checked: status.missing_metrics.is_some(),
        missing_metrics: status.missing_metrics.unwrap_or_default(),
        last_evaluation_ms: status.last_evaluation_ms.unwrap_or_default().0,
        evaluation_seconds: status.evaluation_time.as_secs_f64(),
        ..list_alerts(&status.alerts, status.unloaded, request)
    };
    match status.rule {
        RuleConfig::Recording(rule) => {
            WireRule { name: rule.record, labels: rule.labels.into_iter().collect(), ..reported }
        }
        RuleConfig::Alerting(rule) => WireRule {
            alerting: true,
            name: rule.alert,
            labels: rule.labels.into_iter().collect(),
            for_seconds: rule.for_ms as f64 / 1000.0,
            keep_firing_for_seconds: rule.keep_firing_for_ms as f64 / 1000.0,
            annotations: rule.annotations.into_iter().collect(),
            state,
            ..reported
        },
    }
}

/// Returns the first label or annotation whose template has failed, with the cause.
fn find_template_error(alerts: &[(LabelSet, RuleAlert)]) -> Option<String> {
    alerts.iter().find_map(|(labels, alert)| {
        let annotations = alert.annotations.iter().map(|(name, text)| (name.as_str(), text.as_str()));
        labels.iter().chain(annotations).find_map(|(name, text)| {
            Some(format!("{name}: {}", text.strip_prefix(FAILURE_PREFIX)?.strip_suffix('>')?))
        })
    })
}

/// Returns a rule with nothing but the alerts that a request asks for, and the numbers of those that are left out.
fn list_alerts(alerts: &[(LabelSet, RuleAlert)], unloaded: AlertCounts, request: &GroupsRequest) -> WireRule {
    let mut rule = WireRule::default();
    if request.without_alerts {
        return rule;
    }
    rule.omitted_firing = unloaded.firing;
    rule.omitted_pending = unloaded.pending;
    let is_firing = |alert: &RuleAlert| alert.stage.state() == AlertState::Firing;
    let mut listed: Vec<&(LabelSet, RuleAlert)> = alerts.iter().collect();
    if let Some(limit) = request.alert_limit.filter(|limit| *limit < alerts.len() as u64) {
        listed.sort_by_key(|(_, alert)| !is_firing(alert));
        for (_, alert) in listed.drain(limit as usize..) {
            rule.omitted_firing += u64::from(is_firing(alert));
            rule.omitted_pending += u64::from(!is_firing(alert));
        }
    }
    rule.alerts = listed.into_iter().map(alert_to_wire).collect();
    rule
}

fn alert_to_wire((labels, alert): &(LabelSet, RuleAlert)) -> WireAlert {
    WireAlert {
        labels: labels.as_bytes().to_vec().into(),
        annotations: alert.annotations.iter().map(|(name, text)| (name.clone(), text.clone())).collect(),
        firing: alert.stage.state() == AlertState::Firing,
        active_at_ms: alert.stage.active_at_ms.0,
        kept_since_ms: alert.stage.kept_since_ms.unwrap_or_default().0,
        value: alert.value,
        hold: alert.find_hold().map(hold_to_wire),
    }
}

fn hold_to_wire(hold: &AlertHold) -> proto::rules::AlertHold {
    proto::rules::AlertHold {
        reason: hold.reason.to_owned(),
        latest_end_ms: hold.latest_end_ms.map(|ms| ms.0),
    }
}
