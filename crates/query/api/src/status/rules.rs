//! `/api/v1/rules`, `/api/v1/alerts`, `/api/v1/alertmanagers`: the rule groups, the result of their last evaluation,
//! and the Alertmanagers that receive alerts.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{Matcher, TimestampMs};
use serde::Serialize;
use storage::{MemoryReservation, StorageError};

use crate::ApiError;
use crate::encoding::as_json;
use crate::encoding::json_writer::JsonWriter;
use crate::query_api::QueryApi;
use crate::reads::labels::count;
use crate::reads::query::clusters;
use crate::request::endpoint::ApiResponse;
use crate::request::params::{Params, parse_bool};
use crate::sources::{
    ActiveAlert, AlertList, Alertmanagers, BlindSpots, GroupCluster, GroupScope, MissingResults, Rule,
    RuleGroup, RuleGroups, RuleKind, own_rules,
};

/// Which rules are asked for; an empty list leaves nothing out.
struct Wanted {
    names: Vec<String>,
    groups: Vec<String>,
    files: Vec<String>,
    /// Selectors over the rules' own labels; one must match.
    selectors: Vec<Vec<Matcher>>,
    /// `alert` or `record`, or empty.
    kind: String,
}

/// Optional `type` (`alert`, `record`), `rule_name[]`, `rule_group[]`, `file[]` and `match[]`; with `group_limit` this many groups at a
/// time, from `group_next_token` on. With `exclude_alerts` the rules' alerts are left out, and with `alert_limit` (specific to Norn)
/// those of a rule beyond that number.
pub(crate) async fn rules(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let wanted = Wanted::read(&api, &params).await?;
    let limit = page_size(&params)?;
    let alerts = if excludes_alerts(&params)? {
        AlertList::LeftOut
    } else {
        count(&params, "alert_limit")?.map_or(AlertList::Listed, AlertList::First)
    };
    let RuleGroups { mut groups, mut alarms, warnings } =
        own_rules(&*api.rules, &params.caller, alerts, &clusters(&params)).await?;
    wanted.filter(&mut groups);
    wanted.filter(&mut alarms);
    // Rulers have done this already, except for a tenant.
    if let AlertList::First(limit) = alerts {
        groups.iter_mut().flat_map(|group| &mut group.rules).for_each(|rule| rule.limit_alerts(limit));
    }
    let token = params.get("group_next_token");
    if !token.is_empty() {
        let start = groups.iter().position(|group| group.token() == token).ok_or_else(|| {
            ApiError::BadData(format!("invalid group_next_token {token:?}: were rule groups changed?"))
        })?;
        groups.drain(..start);
    }
    let next = groups.get(limit).map(RuleGroup::token);
    groups.truncate(limit);
    let weight = groups.iter().map(|group| 8 + group.rules.iter().map(Rule::weight).sum::<usize>()).sum();
    let reservation = reserve_alerts(&api, &params, &groups)?;
    let response = ApiResponse::in_parts(weight, move |json| {
        Box::pin(async move {
            json.raw("{\"groups\":");
            write_groups(json, &groups).await;
            // Not among `groups`, where clients expect only what was configured, each rule with an expression.
            if !alarms.is_empty() {
                json.key(1, "alarms");
                write_groups(json, &alarms).await;
            }
            if let Some(token) = next {
                json.key(1, "groupNextToken");
                json.text(&token);
            }
            json.raw("}");
            drop(reservation);
        })
    });
    Ok(response.with_notices(warnings, Vec::new()))
}

/// Reads `exclude_alerts` as Go reads booleans.
fn excludes_alerts(params: &Params) -> Result<bool, ApiError> {
    match params.get("exclude_alerts") {
        "" => Ok(false),
        text => parse_bool(text).ok_or_else(|| {
            let text = model::labels::quote(text);
            let reason =
                format!("error converting exclude_alerts: strconv.ParseBool: parsing {text}: invalid syntax");
            ApiError::parameter("exclude_alerts", reason)
        }),
    }
}

/// Returns how many groups are wanted at a time.
fn page_size(params: &Params) -> Result<usize, ApiError> {
    let text = params.get("group_limit");
    match text.parse::<usize>() {
        Ok(limit) if limit > 0 => Ok(limit),
        Ok(_) => Err(ApiError::BadData("group_limit needs to be greater than 0".to_owned())),
        Err(_) if !text.is_empty() => {
            Err(ApiError::BadData(format!("group_limit needs to be a valid number, not {text:?}")))
        }
        Err(_) if !params.get("group_next_token").is_empty() => {
            let reason = "group_limit needs to be present in order to paginate over the groups";
            Err(ApiError::BadData(reason.to_owned()))
        }
        Err(_) => Ok(usize::MAX),
    }
}

impl Wanted {
    async fn read(api: &QueryApi, params: &Params) -> Result<Self, ApiError> {
        let kind = params.get("type").to_lowercase();
        if !matches!(kind.as_str(), "" | "alert" | "record") {
            return Err(ApiError::parameter("type", format!("not supported value {kind:?}")));
        }
        let selectors = api.selectors(params, ApiError::BadData).await?;
        // Grafana also sends these parameters with empty values.
        let list = |name: &'static str| {
            params.all(name).filter(|text| !text.is_empty()).map(str::to_owned).collect::<Vec<_>>()
        };
        Ok(Self {
            names: list("rule_name[]"),
            groups: list("rule_group[]"),
            files: list("file[]"),
            selectors,
            kind,
        })
    }

    fn filter(&self, groups: &mut Vec<RuleGroup>) {
        for group in groups.iter_mut() {
            let is_meant = self.has_group(group);
            group.rules.retain(|rule| is_meant && self.has_rule(rule));
        }
        groups.retain(|group| !group.rules.is_empty());
    }

    fn has_group(&self, group: &RuleGroup) -> bool {
        let has = |list: &[String], name: &String| list.is_empty() || list.contains(name);
        has(&self.groups, &group.name) && has(&self.files, &group.file)
    }

    fn has_rule(&self, rule: &Rule) -> bool {
        let label = |name: &str| rule.labels.get(name).map_or("", String::as_str);
        let matches = |selector: &Vec<Matcher>| selector.iter().all(|m| m.matches(label(&m.name)));
        let kind = if rule.kind == RuleKind::Recording { "record" } else { "alert" };
        (self.kind.is_empty() || self.kind == kind)
            && (self.names.is_empty() || self.names.contains(&rule.name))
            && (self.selectors.is_empty() || self.selectors.iter().any(matches))
    }
}

/// All alerts that are pending or firing.
pub(crate) async fn alerts(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let found = own_rules(&*api.rules, &params.caller, AlertList::Listed, &clusters(&params)).await?;
    let RuleGroups { groups, warnings, .. } = found;
    let reservation = reserve_alerts(&api, &params, &groups)?;
    let alerts = groups.into_iter().flat_map(|group| group.rules).filter_map(|rule| match rule.kind {
        RuleKind::Alerting { alerts, .. } => alerts,
        RuleKind::Recording => None,
    });
    let alerts: Vec<ActiveAlert> = alerts.flatten().collect();
    let response = ApiResponse::in_parts(8 + alerts.len() * ALERT_WEIGHT, move |json| {
        Box::pin(async move {
            json.raw("{\"alerts\":");
            json.long_array(&alerts, JsonWriter::serialize).await;
            json.raw("}");
            drop(reservation);
        })
    });
    Ok(response.with_notices(warnings, Vec::new()))
}

/// How many elements of a response an alert counts for.
const ALERT_WEIGHT: usize = 16;
/// The memory of an alert without its texts, most of it for the map of its annotations.
const ALERT_BYTES: usize = 700;

/// Reserves the memory that the alerts of some groups hold until the client has read them.
fn reserve_alerts(
    api: &QueryApi,
    params: &Params,
    groups: &[RuleGroup],
) -> Result<MemoryReservation, StorageError> {
    let mut bytes = 0;
    for alert in groups.iter().flat_map(|group| &group.rules).flat_map(Rule::listed_alerts) {
        let text_bytes: usize = alert.annotations.iter().map(|(name, text)| name.len() + text.len()).sum();
        bytes += ALERT_BYTES + alert.labels.as_bytes().len() + text_bytes;
    }
    let mut reservation = api.queries.memory_of(&params.caller).empty();
    reservation.grow(bytes as u64)?;
    Ok(reservation)
}

impl RuleGroup {
    /// Returns the pagination token that identifies this group.
    fn token(&self) -> String {
        format!("{};{}", self.file, self.name)
    }
}

impl Rule {
    fn listed_alerts(&self) -> &[ActiveAlert] {
        match &self.kind {
            RuleKind::Alerting { alerts: Some(alerts), .. } => alerts,
            _ => &[],
        }
    }

    fn weight(&self) -> usize {
        16 + self.listed_alerts().len() * ALERT_WEIGHT
    }
}

async fn write_groups(json: &mut JsonWriter, groups: &[RuleGroup]) {
    json.raw("[");
    for (at, group) in groups.iter().enumerate() {
        json.comma(at);
        json.raw("{\"name\":");
        json.text(&group.name);
        json.key(1, "file");
        json.text(&group.file);
        json.raw(",\"rules\":[");
        for (at, rule) in group.rules.iter().enumerate() {
            json.comma(at);
            write_rule(json, rule).await;
        }
        json.raw("]");
        json.end_object(&GroupJson::new(group));
    }
    json.raw("]");
}

async fn write_rule(json: &mut JsonWriter, rule: &Rule) {
    json.begin_object(&RuleJson::new(rule));
    if let RuleKind::Alerting { alerts, .. } = &rule.kind {
        json.key(1, "alerts");
        match alerts {
            Some(alerts) => json.long_array(alerts, JsonWriter::serialize).await,
            None => json.raw("null"),
        }
    }
    if !as_json::is_default(&rule.omitted_alerts) {
        json.key(1, "omittedAlerts");
        json.serialize(&rule.omitted_alerts);
    }
    if let Some(held) = &rule.held_alerts {
        json.key(1, "heldAlerts");
        json.serialize(held);
    }
    json.raw("}");
    json.send_if_full().await;
}

/// The members of a group that follow its rules.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct GroupJson<'a> {
    #[serde(serialize_with = "as_json::finite")]
    interval: f64,
    limit: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    late_input: Option<TimeRangeJson>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    missing_results: &'a [MissingResults],
    #[serde(serialize_with = "as_json::finite")]
    evaluation_time: f64,
    #[serde(serialize_with = "as_json::rfc3339")]
    last_evaluation: TimestampMs,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<&'a GroupCluster>,
    #[serde(skip_serializing_if = "as_json::is_default")]
    scope: GroupScope,
}

#[derive(Serialize)]
struct TimeRangeJson {
    #[serde(serialize_with = "as_json::rfc3339")]
    start: TimestampMs,
    #[serde(serialize_with = "as_json::rfc3339")]
    end: TimestampMs,
}

impl<'a> GroupJson<'a> {
    fn new(group: &'a RuleGroup) -> Self {
        Self {
            interval: group.interval_seconds,
            limit: group.limit,
            late_input: group.late_input.map(|range| TimeRangeJson { start: range.start, end: range.end }),
            missing_results: &group.missing_results,
            evaluation_time: group.evaluation_seconds,
            last_evaluation: group.last_evaluation_ms,
            cluster: group.cluster.as_ref(),
            // A scope is relative to the group's cluster, so it is shown only with that.
            scope: if group.cluster.is_some() { group.scope } else { GroupScope::default() },
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RuleJson<'a> {
    name: &'a str,
    query: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    labels: Option<&'a BTreeMap<String, String>>,
    health: &'a str,
    #[serde(skip_serializing_if = "as_json::is_default")]
    last_error: &'a str,
    #[serde(skip_serializing_if = "as_json::is_default")]
    template_error: &'a str,
    #[serde(flatten)]
    blind_spots: &'a BlindSpots,
    #[serde(serialize_with = "as_json::finite")]
    evaluation_time: f64,
    #[serde(serialize_with = "as_json::rfc3339")]
    last_evaluation: TimestampMs,
    #[serde(flatten)]
    kind: &'a RuleKind,
}

impl<'a> RuleJson<'a> {
    fn new(rule: &'a Rule) -> Self {
        // Prometheus omits empty labels only for recording rules.
        let shows_labels = rule.kind != RuleKind::Recording || !rule.labels.is_empty();
        Self {
            name: &rule.name,
            query: &rule.query,
            labels: shows_labels.then_some(&rule.labels),
            health: &rule.health,
            last_error: &rule.last_error,
            template_error: &rule.template_error,
            blind_spots: &rule.blind_spots,
            evaluation_time: rule.evaluation_seconds,
            last_evaluation: rule.last_evaluation_ms,
            kind: &rule.kind,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct AlertmanagersJson {
    active_alertmanagers: Vec<AlertmanagerJson>,
    dropped_alertmanagers: Vec<AlertmanagerJson>,
}

#[derive(Serialize)]
struct AlertmanagerJson {
    url: String,
}

/// `/api/v1/alertmanagers`: the Alertmanagers that receive alerts.
pub(crate) async fn alertmanagers(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let Alertmanagers { active, dropped, warnings } = api.rules.alertmanagers().await?;
    let weight = 1 + active.len() + dropped.len();
    let data = AlertmanagersJson {
        active_alertmanagers: active.into_iter().map(|url| AlertmanagerJson { url }).collect(),
        dropped_alertmanagers: dropped.into_iter().map(|url| AlertmanagerJson { url }).collect(),
    };
    Ok(ApiResponse::from_data(weight, data).with_notices(warnings, Vec::new()))
}
