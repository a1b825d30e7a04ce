//! Handler for `/api/v2/alerts/groups`: lists alerts by their groups.

use std::collections::HashMap;
use std::sync::Arc;

use access::Caller;
use alertmanager::message::{NotificationMessage, TextMap};
use alertmanager::{AlertGroup, InhibitionIndex, LastSteps, PlannerInput, plan};
use axum::extract::{Query, State};
use axum::response::Response;
use serde_json::{Value, json};

use super::alerts::AlertFilter;
use super::error::ApiError;
use super::ownership::{ApiCaller, owns_alert};
use super::query::{QueryParameters, flag};
use super::{AlertmanagerApi, HidingState, displayed_alert, respond_with};
use crate::rendering::render_route_labels;
use crate::snapshot::NotifierSnapshot;

pub(super) async fn list(
    State(api): State<Arc<AlertmanagerApi>>,
    ApiCaller(caller): ApiCaller,
    Query(parameters): Query<QueryParameters>,
) -> Result<Response, ApiError> {
    api.list(move |api| listed(api, caller, &parameters)).await
}

fn listed(api: &AlertmanagerApi, caller: Caller, parameters: &QueryParameters) -> Result<Response, ApiError> {
    let filter = AlertFilter::read(caller, parameters)?;
    let with_muted = flag(parameters, "muted");
    let (snapshot, silences) = api.snapshot();
    let displayed = snapshot.look(&silences, &LastSteps::default(), |look| {
        groups(&snapshot, look, &filter, with_muted, &api.external_url)
    });
    Ok(respond_with(&displayed))
}

fn groups(
    snapshot: &NotifierSnapshot,
    look: &PlannerInput<'_>,
    filter: &AlertFilter,
    with_muted: bool,
    external_url: &str,
) -> Vec<Value> {
    let inhibitors = InhibitionIndex::new(&look.config.inhibit_rules, look.alerts, look.owners);
    let hiding = HidingState { silences: look.silences, inhibitors, at: look.now };
    let mut found = Vec::new();
    let mut receivers: HashMap<usize, Vec<&str>> = HashMap::new();
    for group in plan(look).groups {
        let receiver = look.config.receivers[look.routes.route(group.route).receiver].name.as_str();
        if !filter.receivers.takes(look.config, &[receiver]) {
            continue;
        }
        let alerts = group.alerts.iter().map(|grouped| grouped.alert);
        let alerts: Vec<_> =
            alerts.filter_map(|index| Some((index, filter.find(look.alerts[index], &hiding)?))).collect();
        for (index, _) in &alerts {
            receivers.entry(*index).or_default().push(receiver);
        }
        if !alerts.is_empty() {
            found.push((group, receiver, alerts));
        }
    }
    receivers.values_mut().for_each(|names| names.sort_unstable());
    let wanted = found.into_iter().filter(|(group, _, _)| with_muted || group.muted_by.is_empty());
    let displayed = wanted.map(|(group, receiver, alerts)| {
        let displayed = alerts.iter().map(|(index, hidden)| {
            displayed_alert(look.alerts[*index], hidden, &group.muted_by, &receivers[index])
        });
        let labels: TextMap =
            group.labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        // The labels of a route may be made of any alert of the group.
        let is_own = group.alerts.iter().all(|grouped| owns_alert(&filter.caller, look.alerts[grouped.alert]));
        json!({
            "alerts": displayed.collect::<Vec<_>>(),
            "labels": labels,
            "receiver": { "name": receiver },
            "routeLabels": if is_own { route_labels(snapshot, look, &group, external_url) } else { TextMap::new() },
        })
    });
    displayed.collect()
}

/// Returns the labels of a group's route, rendered for its alerts. One that cannot be rendered is left out.
fn route_labels(
    snapshot: &NotifierSnapshot,
    look: &PlannerInput<'_>,
    group: &AlertGroup,
    external_url: &str,
) -> TextMap {
    if look.routes.route(group.route).labels.is_empty() {
        return TextMap::new();
    }
    let mut message = NotificationMessage::from_group(look, group, external_url);
    let receiver = &look.config.receivers[look.routes.route(group.route).receiver].name;
    render_route_labels(&snapshot.setup.templates, receiver, &mut message, look.now);
    message.route_labels
}
