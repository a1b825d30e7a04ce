//! `/api/v1/rules`, `/api/v1/alerts`, `/api/v1/alertmanagers`: the rule groups, the result of their last evaluation,
//! and the Alertmanagers that receive alerts.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{Matcher, TimestampMs};

use crate::ApiError;
use crate::endpoint::ApiResponse;
use crate::json_writer::{JsonWriter, Members};
use crate::params::Params;
use crate::query::clusters;
use crate::query_api::QueryApi;
use crate::sources::{
    ActiveAlert, AlertList, Alertmanagers, GroupScope, Rule, RuleGroup, RuleGroups, RuleKind, own_rules,
};
use crate::targets::rfc3339;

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
/// time, from `group_next_token` on. With `exclude_alerts` the rules' alerts are left out.
pub(crate) async fn rules(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let wanted = Wanted::read(&api, &params).await?;
    let limit = page_size(&params)?;
    let alerts = if excludes_alerts(&params)? { AlertList::LeftOut } else { AlertList::Listed };
    let RuleGroups { mut groups, warnings } =
        own_rules(&*api.rules, &params.caller, alerts, &clusters(&params)).await?;
    for group in &mut groups {
        let is_meant = wanted.has_group(group);
        group.rules.retain(|rule| is_meant && wanted.has_rule(rule));
    }
    groups.retain(|group| !group.rules.is_empty());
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
    let response = ApiResponse::new(weight, move |json| {
        json.object(|json| {
            json.member("groups").array(&groups, |json, group| json.object(|json| group.write(json)));
            if let Some(next) = &next {
                json.text("groupNextToken", next);
            }
        });
    });
    Ok(response.with_notices(warnings, Vec::new()))
}

/// Reads `exclude_alerts` as Go reads booleans.
fn excludes_alerts(params: &Params) -> Result<bool, ApiError> {
    match params.get("exclude_alerts") {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        text => {
            let text = model::labels::quote(text);
            let reason =
                format!("error converting exclude_alerts: strconv.ParseBool: parsing {text}: invalid syntax");
            Err(ApiError::parameter("exclude_alerts", reason))
        }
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
    let RuleGroups { groups, warnings } = found;
    let alerts = groups.into_iter().flat_map(|group| group.rules).filter_map(|rule| match rule.kind {
        RuleKind::Alerting { alerts, .. } => alerts,
        RuleKind::Recording => None,
    });
    let alerts: Vec<ActiveAlert> = alerts.flatten().collect();
    let response = ApiResponse::new(8 + alerts.len() * ALERT_WEIGHT, move |json| {
        json.object(|json| {
            json.member("alerts").array(&alerts, |json, alert| json.object(|json| alert.write(json)));
        });
    });
    Ok(response.with_notices(warnings, Vec::new()))
}

/// How many elements of a response an alert counts for.
const ALERT_WEIGHT: usize = 16;

impl RuleGroup {
    /// Returns the pagination token that identifies this group.
    fn token(&self) -> String {
        format!("{};{}", self.file, self.name)
    }

    fn write(&self, json: &mut Members<'_>) {
        json.text("name", &self.name);
        json.text("file", &self.file);
        json.member("rules").array(&self.rules, |json, rule| json.object(|json| rule.write(json)));
        json.member("interval").number(self.interval_seconds);
        json.count("limit", self.limit);
        if let Some(time) = self.late_input {
            json.member("lateInput").object(|json| {
                json.text("start", &rfc3339(time.start));
                json.text("end", &rfc3339(time.end));
            });
        }
        write_evaluation(json, self.evaluation_seconds, self.last_evaluation_ms);
        let Some(cluster) = &self.cluster else { return };
        json.member("cluster").object(|json| {
            json.text("name", &cluster.name);
            text_map(json.member("labels"), &cluster.labels);
            json.member("own").boolean(cluster.is_own);
            json.text("url", &cluster.url);
        });
        match self.scope {
            GroupScope::Named => {}
            GroupScope::Own => json.text("scope", "own"),
            GroupScope::All => json.text("scope", "all"),
        }
    }
}

impl Rule {
    fn weight(&self) -> usize {
        let alerts = match &self.kind {
            RuleKind::Alerting { alerts: Some(alerts), .. } => alerts.len(),
            _ => 0,
        };
        16 + alerts * ALERT_WEIGHT
    }

    fn write(&self, json: &mut Members<'_>) {
        json.text("name", &self.name);
        json.text("query", &self.query);
        if self.kind != RuleKind::Recording || !self.labels.is_empty() {
            text_map(json.member("labels"), &self.labels);
        }
        json.text("health", &self.health);
        if !self.last_error.is_empty() {
            json.text("lastError", &self.last_error);
        }
        write_evaluation(json, self.evaluation_seconds, self.last_evaluation_ms);
        match &self.kind {
            RuleKind::Recording => json.text("type", "recording"),
            RuleKind::Alerting { for_seconds, keep_firing_for_seconds, annotations, state, alerts } => {
                json.text("type", "alerting");
                json.text("state", state);
                json.member("duration").number(*for_seconds);
                json.member("keepFiringFor").number(*keep_firing_for_seconds);
                text_map(json.member("annotations"), annotations);
                match alerts {
                    Some(alerts) => {
                        json.member("alerts")
                            .array(alerts, |json, alert| json.object(|json| alert.write(json)));
                    }
                    None => json.member("alerts").raw("null"),
                }
            }
        }
    }
}

impl ActiveAlert {
    /// Returns the value as Prometheus prints it.
    pub fn value_text(&self) -> String {
        exponential(self.value)
    }

    fn write(&self, json: &mut Members<'_>) {
        json.member("labels").labels(&self.labels);
        text_map(json.member("annotations"), &self.annotations);
        json.text("state", self.state);
        json.text("activeAt", &rfc3339(self.active_at_ms));
        if let Some(kept_since_ms) = self.kept_since_ms {
            json.text("keepFiringSince", &rfc3339(kept_since_ms));
        }
        json.text("value", &self.value_text());
    }
}

fn text_map(json: &mut JsonWriter, map: &BTreeMap<String, String>) {
    json.text_map(map.iter().map(|(name, value)| (name.as_str(), value.as_str())));
}

/// Returns a float in Go's format `e`: an exponent of two digits and more, always with its sign.
fn exponential(value: f64) -> String {
    let text = match value {
        _ if value.is_nan() => return "NaN".to_owned(),
        _ if value.is_infinite() => return if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned(),
        _ => format!("{value:e}"),
    };
    let (digits, exponent) = text.split_once('e').expect("the format has an exponent");
    let sign = if exponent.starts_with('-') { '-' } else { '+' };
    format!("{digits}e{sign}{:0>2}", exponent.trim_start_matches('-'))
}

fn write_evaluation(json: &mut Members<'_>, seconds: f64, last_ms: TimestampMs) {
    json.member("evaluationTime").number(seconds);
    json.text("lastEvaluation", &rfc3339(last_ms));
}

/// `/api/v1/alertmanagers`: the Alertmanagers that receive alerts.
pub(crate) async fn alertmanagers(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let Alertmanagers { active, dropped, warnings } = api.rules.alertmanagers().await?;
    let response = ApiResponse::new(1 + active.len() + dropped.len(), move |json| {
        json.object(|json| {
            for (name, urls) in [("activeAlertmanagers", &active), ("droppedAlertmanagers", &dropped)] {
                json.member(name).array(urls, |json, url| json.object(|json| json.text("url", url)));
            }
        });
    });
    Ok(response.with_notices(warnings, Vec::new()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_alerts_are_written_as_go_writes_them() {
        for (value, text) in [
            (5.0, "5e+00"),
            (1_234_567.5, "1.2345675e+06"),
            (0.0, "0e+00"),
            (-0.00001, "-1e-05"),
            (1e300, "1e+300"),
            (f64::NAN, "NaN"),
            (f64::NEG_INFINITY, "-Inf"),
        ] {
            assert_eq!(exponential(value), text);
        }
    }
}
