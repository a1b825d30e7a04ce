//! Asks the rulers for the settings of groups that have none, since the command's own configuration file may not be theirs.

use std::sync::Arc;
use std::time::Duration;

use cluster::{ControlState, MemberRole};
use config::rules::{PartialResponse, RuleReads, RuleScope};
use futures::future::join_all;
use proto::rules::rules_client::RulesClient;
use proto::rules::{DefaultsRequest, GroupDefaults};
use ruler::RulerConfig;

use crate::contact::ClusterContact;

/// How long a ruler may take to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the defaults on which all rulers that answer agree, or else why they are unknown.
pub(super) async fn ask_defaults(
    contact: &ClusterContact,
    state: &ControlState,
) -> Result<GroupDefaults, &'static str> {
    let calls = state.live(MemberRole::Ruler).map(|ruler| ask(contact, &ruler.grpc_address));
    let mut answers: Vec<GroupDefaults> = join_all(calls).await.into_iter().flatten().collect();
    answers.dedup();
    match answers[..] {
        [defaults] => Ok(defaults),
        [] => Err("no ruler answers"),
        _ => Err("the rulers have different settings"),
    }
}

async fn ask(contact: &ClusterContact, address: &str) -> Option<GroupDefaults> {
    let mut client = RulesClient::new(contact.connector.channel(address).ok()?);
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, client.defaults(DefaultsRequest {})).await;
    Some(response.ok()?.ok()?.into_inner())
}

pub(super) fn apply_defaults(defaults: GroupDefaults, config: &mut RulerConfig) {
    config.evaluation_interval = Duration::from_millis(defaults.interval_ms);
    config.query_offset = Duration::from_millis(defaults.query_offset_ms);
    Arc::make_mut(&mut config.norn).rules = RuleReads {
        scope: defaults.has_scope.then_some(if defaults.reads_own { RuleScope::Own } else { RuleScope::All }),
        partial_response: defaults.partial_response.then_some(PartialResponse::Warn),
    };
}
