//! The rules of the whole cluster: every ruler knows all groups, and the one that evaluates a group knows its state.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use api::{
    ActiveAlert, AlertHold, AlertList, Alertmanagers, BlindSpots, GroupCluster, GroupScope, HeldAlerts,
    MissingResults, OmittedAlerts, Rule, RuleGroup, RuleGroups, RuleKind, RulesSource,
};
use async_trait::async_trait;
use cluster::{ClusterMember, ControlState, MemberRole};
use futures::future::join_all;
use model::{LabelSet, TimestampMs};
use proto::connect::{Channel, RESERVED_MESSAGE_BYTES_MAX, ResponseReservation, reserving};
use proto::rules::rules_client::RulesClient;
use proto::rules::{
    self as wire, AlertmanagersRequest, AlertmanagersResponse, GroupsRequest, GroupsResponse,
};
use session::ClusterSession;
use storage::{MemoryPool, ReaderClass, StorageError};

use super::reports::{ReportError, await_list, await_report, describe_missing, describe_outdated_state};

/// Asks the rulers.
#[derive(Clone)]
pub(crate) struct RulersPort {
    pub(crate) session: Arc<ClusterSession>,
    pub(crate) memory: Arc<MemoryPool>,
}

impl RulersPort {
    fn client(&self, ruler: &ClusterMember) -> Result<RulesClient<Channel>, ReportError> {
        let channel = self.session.connector().channel(&ruler.grpc_address)?;
        let channel = reserving(channel, &self.memory, ReaderClass::Dashboard, "querier");
        Ok(RulesClient::new(channel).max_decoding_message_size(RESERVED_MESSAGE_BYTES_MAX))
    }

    async fn ask(
        &self,
        ruler: &ClusterMember,
        alerts: AlertList,
    ) -> Result<(GroupsResponse, ResponseReservation), ReportError> {
        let request = GroupsRequest {
            without_alerts: alerts == AlertList::LeftOut,
            alert_limit: alerts.limit(),
            only_recordings: false,
        };
        await_list(self.client(ruler)?.groups(request)).await
    }

    async fn ask_alertmanagers(&self, ruler: &ClusterMember) -> Result<AlertmanagersResponse, ReportError> {
        let mut client = self.client(ruler)?;
        await_report(client.alertmanagers(AlertmanagersRequest {})).await
    }
}

impl RulersPort {
    /// Returns all groups in wire format, sorted, and warnings that say whose rules or alerts are missing.
    pub(crate) async fn reported(
        &self,
        state: &ControlState,
        alerts: AlertList,
    ) -> (Vec<wire::Group>, Vec<String>) {
        let rulers: Vec<&ClusterMember> = state.live(MemberRole::Ruler).collect();
        let responses = join_all(rulers.iter().map(|ruler| self.ask(ruler, alerts))).await;
        let mut groups: Vec<wire::Group> = Vec::new();
        let mut warnings = Vec::new();
        for (ruler, response) in rulers.into_iter().zip(responses) {
            match response {
                Ok((response, _reservation)) => groups.extend(response.groups),
                Err(error) => warnings.push(describe_missing(ruler, &error)),
            }
        }
        // The ruler that evaluates a group knows its state. The order is Prometheus's.
        let mut indexes: HashMap<(String, String), usize> = HashMap::new();
        let mut found: Vec<wire::Group> = Vec::new();
        for mut group in groups {
            let index = *indexes.entry((group.file.clone(), group.name.clone())).or_insert(found.len());
            match found.get_mut(index) {
                Some(known) => {
                    if group.owned {
                        std::mem::swap(known, &mut group);
                    }
                    // An earlier holder still knows which evaluations it gave up.
                    known.missing_results.extend(group.missing_results);
                    known.missing_results.sort_by_key(|missing| (missing.start_ms, Reverse(missing.end_ms)));
                    known.missing_results.dedup_by(|later, earlier| later.end_ms <= earlier.end_ms);
                }
                None => found.push(group),
            }
        }
        found.sort_by(|a, b| (&a.file, &a.name).cmp(&(&b.file, &b.name)));
        warnings
            .extend(self.describe_outage(state, &found).or_else(|| describe_outdated_state(&self.session)));
        (found, warnings)
    }

    /// Returns a warning if alerts are missing although every live ruler may have answered.
    fn describe_outage(&self, state: &ControlState, groups: &[wire::Group]) -> Option<String> {
        let has_rulers = state.members.values().any(|member| member.role == MemberRole::Ruler);
        if has_rulers && state.live(MemberRole::Ruler).next().is_none() {
            return Some(
                "partial result: all rulers are down, so their rules and alerts are missing".to_owned(),
            );
        }
        // With a majority, a group is without a ruler only while it changes hands.
        let is_any_idle = groups.iter().any(|group| !group.owned && !group.rules.is_empty());
        (is_any_idle && self.session.membership().is_none()).then(|| {
            "partial result: rules are not evaluated without a majority of the ingesters, so their alerts are missing".to_owned()
        })
    }
}

#[async_trait]
impl RulesSource for RulersPort {
    async fn groups(&self, alerts: AlertList, _: &[String]) -> Result<RuleGroups, StorageError> {
        let state = self.session.known_state()?;
        let (groups, warnings) = self.reported(&state, alerts).await;
        Ok(RuleGroups {
            groups: groups.into_iter().map(|group| group_from_wire(group, None, alerts)).collect(),
            alarms: Vec::new(),
            warnings,
        })
    }

    async fn alertmanagers(&self) -> Result<Alertmanagers, StorageError> {
        let state = self.session.known_state()?;
        let rulers: Vec<&ClusterMember> = state.live(MemberRole::Ruler).collect();
        let responses = join_all(rulers.iter().map(|ruler| self.ask_alertmanagers(ruler))).await;
        let mut active = BTreeSet::new();
        let mut dropped = BTreeSet::new();
        let mut warnings = Vec::new();
        for (ruler, response) in rulers.into_iter().zip(responses) {
            match response {
                Ok(response) => {
                    active.extend(response.active);
                    dropped.extend(response.dropped);
                }
                Err(error) => warnings.push(describe_missing(ruler, &error)),
            }
        }
        warnings.extend(describe_outdated_state(&self.session));
        dropped.retain(|url| !active.contains(url));
        let active = active.into_iter().collect();
        let dropped = dropped.into_iter().collect();
        Ok(Alertmanagers { active, dropped, warnings })
    }
}

/// Converts a group from wire format to the API's type.
pub(crate) fn group_from_wire(
    group: wire::Group,
    cluster: Option<GroupCluster>,
    alerts: AlertList,
) -> RuleGroup {
    RuleGroup {
        cluster,
        scope: match (group.has_scope, group.reads_own) {
            (false, _) => GroupScope::Named,
            (true, true) => GroupScope::Own,
            (true, false) => GroupScope::All,
        },
        name: group.name,
        file: group.file,
        interval_seconds: group.interval_seconds,
        limit: group.limit,
        late_input: group.late_input.map(|time| model::TimeRange::from_ms(time.start_ms, time.end_ms)),
        missing_results: group.missing_results.into_iter().map(missing_from_wire).collect(),
        rules: group.rules.into_iter().map(|rule| rule_from_wire(rule, alerts)).collect(),
        last_evaluation_ms: TimestampMs(group.last_evaluation_ms),
        evaluation_seconds: group.evaluation_seconds,
    }
}

fn missing_from_wire(missing: wire::MissingResults) -> MissingResults {
    MissingResults {
        start: TimestampMs(missing.start_ms),
        end: TimestampMs(missing.end_ms),
        reason: missing.reason,
    }
}

fn rule_from_wire(rule: wire::Rule, alerts: AlertList) -> Rule {
    let active = || rule.alerts.into_iter().filter_map(alert_from_wire).collect();
    let kind = if rule.alerting {
        RuleKind::Alerting {
            for_seconds: rule.for_seconds,
            keep_firing_for_seconds: rule.keep_firing_for_seconds,
            annotations: rule.annotations.into_iter().collect(),
            state: rule.state,
            alerts: (alerts != AlertList::LeftOut).then(active),
        }
    } else {
        RuleKind::Recording
    };
    Rule {
        kind,
        omitted_alerts: OmittedAlerts { firing: rule.omitted_firing, pending: rule.omitted_pending },
        held_alerts: rule
            .last_hold
            .map(|last| HeldAlerts { count: rule.held_alerts, last: hold_from_wire(last) }),
        name: rule.name,
        query: rule.query,
        labels: rule.labels.into_iter().collect(),
        health: rule.health,
        last_error: rule.last_error,
        template_error: rule.template_error,
        blind_spots: BlindSpots {
            warnings: rule.warnings,
            missing_metrics: rule.missing_metrics,
            is_checked: rule.is_checked,
        },
        last_evaluation_ms: TimestampMs(rule.last_evaluation_ms),
        evaluation_seconds: rule.evaluation_seconds,
    }
}

/// Returns an alert; `None` if its labels are malformed.
fn alert_from_wire(alert: wire::Alert) -> Option<ActiveAlert> {
    Some(ActiveAlert {
        labels: LabelSet::from_bytes(&alert.labels).ok()?,
        annotations: alert.annotations.into_iter().collect(),
        state: if alert.firing { "firing" } else { "pending" },
        active_at_ms: TimestampMs(alert.active_at_ms),
        kept_since_ms: Some(alert.kept_since_ms).filter(|ms| *ms != 0).map(TimestampMs),
        hold: alert.hold.map(hold_from_wire),
        value: alert.value,
    })
}

fn hold_from_wire(hold: wire::AlertHold) -> AlertHold {
    AlertHold { reason: hold.reason, latest_end_ms: hold.latest_end_ms.map(TimestampMs) }
}
