//! Keeps a ruler's workers in line with the uploaded groups and the access file.
//!
//! Invariant: a group ends only when a control state shows that it was deleted. Without a state nothing changes, and a group that
//! cannot be loaded keeps its last version and raises an alarm.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use access::Tenants;
use alerts::Alarm;
use cluster::{ControlState, UploadedGroup, UploadedRules};
use config::rules::{RuleConfig, uploads};
use service::chain;

use crate::RulerError;
use crate::groups::{GroupWorkers, UploadKey};
use crate::load::NamedFile;

/// Applying a change looks at all groups, so the uploads within this time are applied together.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// What the workers were last given.
#[derive(Default)]
struct LoadedUploads {
    state_version: u64,
    rules: UploadedRules,
    tenants: Option<Arc<Tenants>>,
    /// Why groups could not be loaded.
    failures: BTreeMap<UploadKey, String>,
}

/// Runs until it is dropped.
pub(crate) async fn follow(groups: Arc<GroupWorkers>) -> Result<Infallible, RulerError> {
    let session = &groups.ports.session;
    let mut alarm = session.alarm_check(Alarm::RulesNotEvaluated, Duration::ZERO);
    let mut loaded = LoadedUploads::default();
    session.wait_joined().await;
    loop {
        let state = session.state();
        let tenants = groups.ports.tenants.as_ref().map(|tenants| Arc::clone(&tenants.borrow()));
        if loaded.is_outdated(&state, tenants.as_ref()) {
            let groups = Arc::clone(&groups);
            let update = service::blocking(move || {
                groups.change_uploads(loaded.update(&state, tenants));
                loaded
            });
            loaded = update.await.map_err(|_| RulerError::Worker("loading uploaded rules"))?;
        }
        alarm.report(loaded.describe_failures());
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

impl LoadedUploads {
    fn is_outdated(&self, state: &ControlState, tenants: Option<&Arc<Tenants>>) -> bool {
        // After a gap in its stream a session has an empty state, and then perhaps that of a replica that lags.
        state.version >= self.state_version
            && (state.uploaded_rules != self.rules
                || (!self.rules.is_empty() && tenants != self.tenants.as_ref()))
    }

    /// Returns the groups that are new or changed, and `None` for each that was deleted.
    fn update(
        &mut self,
        state: &ControlState,
        tenants: Option<Arc<Tenants>>,
    ) -> Vec<(UploadKey, Option<NamedFile>)> {
        let before = std::mem::replace(&mut self.rules, state.uploaded_rules.clone());
        let has_same_tenants = self.tenants == tenants;
        self.tenants = tenants;
        self.state_version = state.version;
        let mut changes = Vec::new();
        for group in before.groups() {
            if self.rules.get(&group.namespace, &group.name).is_none() {
                self.failures.remove(&make_key(group));
                changes.push((make_key(group), None));
            }
        }
        for group in self.rules.groups() {
            if has_same_tenants && before.get(&group.namespace, &group.name) == Some(group) {
                continue;
            }
            let key = make_key(group);
            match load_group(group, self.tenants.as_deref()) {
                Ok(file) => {
                    self.failures.remove(&key);
                    changes.push((key, Some(file)));
                }
                Err(error) => drop(self.failures.insert(key, chain(&error))),
            }
        }
        changes
    }

    fn describe_failures(&self) -> Option<String> {
        let ((namespace, name), reason) = self.failures.first_key_value()?;
        Some(format!(
            "cannot load {} of the uploaded groups, the first is {name:?} of {}: {reason}",
            self.failures.len(),
            namespace.file_name()
        ))
    }
}

/// Why a ruler cannot evaluate an uploaded group.
#[derive(Debug, thiserror::Error)]
enum LoadError {
    #[error(transparent)]
    Invalid(#[from] config::ConfigError),
    #[error("it is a tenant's, and this ruler has no norn.access_file")]
    NoAccessFile,
}

fn make_key(group: &UploadedGroup) -> UploadKey {
    (group.namespace.clone(), group.name.clone())
}

/// Expressions are not checked again: if a feature flag is gone, one rule should fail, and not its whole group.
fn load_group(group: &UploadedGroup, tenants: Option<&Tenants>) -> Result<NamedFile, LoadError> {
    let name = group.namespace.file_name();
    let mut file = uploads::parse_group(&group.text)?;
    let Some(value) = &group.namespace.tenant else { return Ok(NamedFile { name, file, owner: None }) };
    let tenants = tenants.ok_or(LoadError::NoAccessFile)?;
    let owner = tenants.confine_upload(value);
    for rule in file.groups.iter_mut().flat_map(|group| &mut group.rules) {
        let labels = match rule {
            RuleConfig::Recording(rule) => &mut rule.labels,
            RuleConfig::Alerting(rule) => &mut rule.labels,
        };
        labels.insert(owner.label.clone(), owner.value.clone());
    }
    Ok(NamedFile { name, file, owner: Some(owner) })
}

#[cfg(test)]
mod tests {
    use cluster::{ControlCommand, RuleNamespace, RulesChange};

    use super::*;

    fn put(state: &mut ControlState, tenant: Option<&str>, text: &str) -> RuleNamespace {
        let namespace = RuleNamespace { tenant: tenant.map(str::to_owned), name: "n".to_owned() };
        let group = UploadedGroup {
            namespace: namespace.clone(),
            name: "g".to_owned(),
            rules: 0,
            text: text.to_owned(),
        };
        state.apply(ControlCommand::ChangeRules { change: RulesChange::Put { group, rules_max: None } });
        namespace
    }

    #[test]
    fn only_a_delete_ends_a_group() {
        let mut state = ControlState::default();
        let mut loaded = LoadedUploads::default();
        put(&mut state, None, "name: g");
        assert!(loaded.is_outdated(&state, None));
        assert!(matches!(loaded.update(&state, None)[..], [(_, Some(_))]));
        assert!(!loaded.is_outdated(&ControlState::default(), None), "a lost state deletes nothing");

        let namespace = put(&mut state, None, "name: g\nkey_of_a_later_release: 1");
        assert!(loaded.update(&state, None).is_empty(), "the last version goes on");
        assert!(loaded.describe_failures().unwrap().contains("\"g\" of ruler-api/n: key_of_a_later_release"));

        state.apply(ControlCommand::ChangeRules { change: RulesChange::Delete { namespace, group: None } });
        assert!(matches!(loaded.update(&state, None)[..], [(_, None)]));
        assert_eq!(loaded.describe_failures(), None);
    }

    #[test]
    fn the_group_of_a_tenant_never_runs_unconfined() {
        let mut state = ControlState::default();
        let mut loaded = LoadedUploads::default();
        put(&mut state, Some("shop"), "name: g");
        assert!(loaded.update(&state, None).is_empty());
        assert!(loaded.describe_failures().unwrap().contains("no norn.access_file"));
    }
}
