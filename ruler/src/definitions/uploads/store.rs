//! Reads, checks and changes the uploaded groups for callers of the ruler API.
//!
//! Every request begins with a state that the control leader has confirmed. Clients delete and upload by what they read, so an
//! error is better than an old list.

use std::collections::BTreeSet;
use std::sync::Arc;

use access::{Caller, TenantLimit};
use cluster::{ControlCommand, RulesChange, StateError, UploadedGroup};
use config::rules::{RuleFile, RuleGroup, uploads};
use model::time::format_duration_ms;
use promql::ParserOptions;
use service::chain;
use session::{ClusterSession, SessionError};
use tokio::sync::Semaphore;
use tracing::info;

use super::owner::{count_allowed_rules, find_groups, place_group};
use crate::definitions::load::check_rules;

/// The longest name of a namespace or a group. Alloy's namespaces have up to 360 bytes, and a key in YAML at most 1,024.
const NAME_BYTES_MAX: usize = 500;
/// How many groups are parsed at once; the other uploads wait with their bodies in the memory for requests.
const PARSING_MAX: usize = 2;

/// The uploaded groups of a cluster.
pub struct RuleStore {
    session: Arc<ClusterSession>,
    parser: ParserOptions,
    parsing: Arc<Semaphore>,
}

/// Why a request to the ruler API failed. The texts are for its sender.
#[derive(Debug, thiserror::Error)]
pub(super) enum UploadError {
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Refused(StateError),
    #[error(transparent)]
    Body(#[from] request_body::BodyError),
    #[error("group does not exist")]
    NoGroup,
    #[error("group namespace does not exist")]
    NoNamespace,
    #[error("cannot reach the uploaded rules")]
    Unavailable(#[from] SessionError),
    #[error("the check of the group was interrupted")]
    Interrupted(#[from] tokio::task::JoinError),
}

impl RuleStore {
    /// Creates the store of a querier, which accepts the syntax of `parser`.
    pub fn new(session: Arc<ClusterSession>, parser: ParserOptions) -> Self {
        Self { session, parser, parsing: Arc::new(Semaphore::new(PARSING_MAX)) }
    }

    /// Returns the caller's groups, of one namespace or of all, with every change that was acknowledged before the call.
    pub(super) async fn list(
        &self,
        caller: &Caller,
        namespace: Option<&str>,
    ) -> Result<Vec<Arc<UploadedGroup>>, UploadError> {
        Ok(find_groups(&self.session.read_current_state().await?.uploaded_rules, caller, namespace))
    }

    /// Stores a group unless it is unchanged, and returns warnings for the sender.
    pub(super) async fn put(
        &self,
        caller: &Caller,
        namespace: &str,
        body: String,
    ) -> Result<Vec<String>, UploadError> {
        check_name("namespace", namespace)?;
        let (text, mut file) = self.parse(body).await?;
        let parsed = file.groups.pop().expect("an upload has one group");
        check_name("group", &parsed.name)?;
        file.warnings.extend(warn_of_interval(caller, parsed.interval_ms));
        self.commit_group(caller, namespace, parsed, text).await.inspect_err(|error| {
            if let UploadError::Refused(StateError::Limit(message)) = error {
                caller.count_refusal(TenantLimit::Rules, message);
            }
        })?;
        Ok(file.warnings)
    }

    /// Deletes one group, or all groups of the namespace.
    pub(super) async fn delete(
        &self,
        caller: &Caller,
        namespace: &str,
        group: Option<String>,
    ) -> Result<(), UploadError> {
        let mut stored = self.list(caller, Some(namespace)).await?;
        stored.retain(|stored| group.as_ref().is_none_or(|name| *name == stored.name));
        if stored.is_empty() {
            return Err(if group.is_some() { UploadError::NoGroup } else { UploadError::NoNamespace });
        }
        // After two tenants were joined, each of their values may have a namespace of this name.
        let namespaces: BTreeSet<_> = stored.iter().map(|stored| stored.namespace.clone()).collect();
        for namespace in namespaces {
            let file = namespace.file_name();
            self.commit(RulesChange::Delete { namespace, group: group.clone() }).await?;
            info!(caller = caller.name(), file, group, "uploaded rules deleted");
        }
        Ok(())
    }

    async fn parse(&self, body: String) -> Result<(String, RuleFile), UploadError> {
        let permit = Arc::clone(&self.parsing).acquire_owned().await.expect("nothing closes the semaphore");
        let parser = self.parser;
        service::blocking(move || {
            let _permit = permit;
            let (text, file) =
                uploads::parse_upload(&body).map_err(|error| UploadError::Invalid(chain(&error)))?;
            let errors = check_rules(&file, parser);
            if errors.is_empty() { Ok((text, file)) } else { Err(UploadError::Invalid(errors.join("; "))) }
        })
        .await?
    }

    async fn commit_group(
        &self,
        caller: &Caller,
        namespace: &str,
        parsed: RuleGroup,
        text: String,
    ) -> Result<(), UploadError> {
        let state = self.session.read_current_state().await?;
        let namespace = place_group(&state.uploaded_rules, caller, namespace, &parsed.name)?;
        let group = UploadedGroup { namespace, name: parsed.name, rules: parsed.rules.len(), text };
        if state.uploaded_rules.get(&group.namespace, &group.name).is_some_and(|stored| **stored == group) {
            return Ok(());
        }
        let rules_max = count_allowed_rules(&state.uploaded_rules, caller, &group.namespace);
        // The state checks this again, but a client that repeats a refused upload should not fill the log.
        state.uploaded_rules.check_put(&group, rules_max).map_err(UploadError::Refused)?;
        let file = group.namespace.file_name();
        let name = group.name.clone();
        self.commit(RulesChange::Put { group, rules_max }).await?;
        info!(caller = caller.name(), file, group = name, "rule group uploaded");
        Ok(())
    }

    async fn commit(&self, change: RulesChange) -> Result<(), UploadError> {
        match self.session.propose(&ControlCommand::ChangeRules { change }).await {
            Ok(_) => Ok(()),
            Err(SessionError::Refused(refusal)) => Err(UploadError::Refused(refusal)),
            Err(error) => Err(error.into()),
        }
    }
}

/// Clients and proxies resolve `.` and `..` in a path, so a group with such a name could not be deleted.
fn check_name(what: &str, name: &str) -> Result<(), UploadError> {
    if name.len() > NAME_BYTES_MAX || name.contains(uploads::needs_escape) || matches!(name, "" | "." | "..")
    {
        return Err(UploadError::Invalid(format!(
            "invalid name of a {what}: expected 1 to {NAME_BYTES_MAX} bytes without control characters, and not . or .."
        )));
    }
    Ok(())
}

fn warn_of_interval(caller: &Caller, interval_ms: Option<u64>) -> Option<String> {
    let interval_ms_min = caller.limits().rule_interval_ms_min?;
    let interval_ms = interval_ms.filter(|interval_ms| *interval_ms < interval_ms_min)?;
    let message = format!(
        "the interval {} is raised to the {} of the limit min_rule_interval in norn.access_file",
        format_duration_ms(interval_ms),
        format_duration_ms(interval_ms_min)
    );
    caller.count_refusal(TenantLimit::MinRuleInterval, &message);
    Some(message)
}
