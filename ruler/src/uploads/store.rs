//! Reads, checks and changes the uploaded groups for callers of the ruler API.
//!
//! Every request begins with a state that the control leader has confirmed. Clients delete and upload by what they read, so an
//! error is better than an old list.

use std::sync::Arc;

use access::{Caller, TENANT_HEADERS, TenantLimit};
use cluster::{
    ClusterLevel, ControlCommand, RuleNamespace, RulesChange, StateError, UploadedGroup, UploadedRules,
};
use config::rules::{RuleFile, uploads};
use model::time::format_duration_ms;
use promql::ParserOptions;
use service::chain;
use session::{ClusterSession, SessionError};
use tokio::sync::Semaphore;
use tracing::info;

use crate::load::check_rules;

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
    #[error("uploads need cluster level 7: finish the upgrade (norn admin level)")]
    OldLevel,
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

    /// Returns the groups of all tenants, with every change that was acknowledged before the call.
    pub(super) async fn read(&self) -> Result<UploadedRules, UploadError> {
        Ok(self.session.read_current_state().await?.uploaded_rules.clone())
    }

    /// Stores a group unless it is unchanged, and returns warnings for the sender.
    pub(super) async fn put(
        &self,
        caller: &Caller,
        namespace: RuleNamespace,
        body: String,
    ) -> Result<Vec<String>, UploadError> {
        check_name("namespace", &namespace.name)?;
        check_chosen_value(caller, &namespace.name)?;
        let (text, mut file) = self.parse(body).await?;
        let parsed = file.groups.pop().expect("an upload has one group");
        check_name("group", &parsed.name)?;
        file.warnings.extend(warn_of_interval(caller, parsed.interval_ms));
        let group = UploadedGroup { namespace, name: parsed.name, rules: parsed.rules.len(), text };
        self.commit_group(caller, group).await.inspect_err(|error| {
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
        namespace: RuleNamespace,
        group: Option<String>,
    ) -> Result<(), UploadError> {
        let rules = self.read().await?;
        match &group {
            Some(name) if rules.get(&namespace, name).is_none() => return Err(UploadError::NoGroup),
            None if rules.namespace_groups(&namespace).is_empty() => return Err(UploadError::NoNamespace),
            _ => {}
        }
        let file = namespace.file_name();
        self.commit(RulesChange::Delete { namespace, group: group.clone() }).await?;
        info!(caller = caller.name(), file, group, "uploaded rules deleted");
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

    async fn commit_group(&self, caller: &Caller, group: UploadedGroup) -> Result<(), UploadError> {
        let state = self.session.read_current_state().await?;
        if state.level < ClusterLevel::UPLOADED_RULES {
            return Err(UploadError::OldLevel);
        }
        if state.uploaded_rules.get(&group.namespace, &group.name).is_some_and(|stored| **stored == group) {
            return Ok(());
        }
        let rules_max = caller.limits().rules;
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

/// Returns the tenant whose groups a request is about; `None` for the platform.
pub(super) fn choose_tenant(caller: &Caller) -> Result<Option<String>, UploadError> {
    match caller.tenants() {
        [] => Ok(None),
        [tenant] => Ok(Some(tenant.to_string())),
        several => Err(UploadError::Invalid(format!(
            "rule groups belong to one tenant: choose one of {} with {}",
            several.join(", "),
            TENANT_HEADERS[0]
        ))),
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

/// A group reads one value of the tenants' label. Choosing it for the sender would silently leave out the series of the others.
fn check_chosen_value(caller: &Caller, namespace: &str) -> Result<(), UploadError> {
    let Some(own) = caller.own().limited() else { return Ok(()) };
    if own.values().len() == 1 || namespace.split('/').any(|part| own.values().contains(part)) {
        return Ok(());
    }
    let value = caller.default_value().unwrap_or_default();
    Err(UploadError::Invalid(format!(
        "this tenant has several values of the label {}, and a group reads one of them: name it in the namespace, as in {value} or {value}/{namespace}",
        own.label()
    )))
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
