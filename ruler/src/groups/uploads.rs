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
use config::rules::{RuleConfig, RuleGroup, uploads};
use futures::FutureExt as _;
use service::chain;
use storage::{MemoryError, MemoryReservation};

use super::{GroupWorkers, UploadKey};
use crate::RulerError;
use crate::definitions::load::NamedFile;

/// Applying a change looks at all groups, so the uploads within this time are applied together.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// That time grows by this much for each group, or uploading ten times the groups would cost a hundred times as much.
const CHECK_PAUSE_PER_GROUP: Duration = Duration::from_micros(500);
/// How often groups that lacked memory are tried again. Each refusal is logged.
const MEMORY_RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// What must stay free after a group is loaded. The account admits small reservations almost to its limit, and these would add up.
const HEADROOM_BYTES: u64 = 16 << 20;
/// The memory of a group without its rules: its worker, its metrics and its lease.
const GROUP_BYTES: usize = 24 << 10;
/// That of a rule without its texts: its status, its inputs and the state of its alerts.
const RULE_BYTES: usize = 1500;
/// A map of labels or annotations allocates room for eleven at a time.
const MAP_BYTES: usize = 550;
const MAP_ENTRY_BYTES: usize = 100;
/// A rule is kept as it was uploaded, as it is evaluated and in its status, and a list of the rules copies it twice more.
const RULE_COPIES: usize = 5;

/// What the workers were last given.
#[derive(Default)]
struct LoadedUploads {
    state_version: u64,
    rules: UploadedRules,
    tenants: Option<Arc<Tenants>>,
    /// Why groups could not be loaded.
    failures: BTreeMap<UploadKey, LoadError>,
}

/// Runs until it is dropped.
pub(crate) async fn follow(groups: Arc<GroupWorkers>) -> Result<Infallible, RulerError> {
    let session = &groups.ports.session;
    let mut alarm = session.alarm_check(Alarm::RulesNotEvaluated, Duration::ZERO);
    let mut loaded = LoadedUploads::default();
    let mut retries = tokio::time::interval(MEMORY_RETRY_INTERVAL);
    alarm.report_undecided();
    let session = session.wait_joined().await;
    loop {
        let state = session.state();
        let tenants = groups.ports.tenants.as_ref().map(|tenants| Arc::clone(&tenants.borrow()));
        // Rules that are loaded have priority, so they keep room for their results.
        let mut reservation = groups.ports.memory.query(u64::MAX).empty();
        let has_room = retries.tick().now_or_never().is_some() && loaded.has_room_for_more(&reservation);
        if loaded.is_outdated(&state, tenants.as_ref(), has_room) {
            let groups = Arc::clone(&groups);
            let update = service::blocking(move || {
                groups.change_uploads(loaded.update(&state, tenants, &mut reservation));
                loaded
            });
            loaded = update.await.map_err(|_| RulerError::Worker("loading uploaded rules"))?;
        }
        alarm.report(loaded.describe_failures());
        tokio::time::sleep(CHECK_INTERVAL + CHECK_PAUSE_PER_GROUP * loaded.rules.groups().len() as u32).await;
    }
}

impl LoadedUploads {
    fn has_room_for_more(&self, reservation: &MemoryReservation) -> bool {
        would_fit(self.failures.values().filter_map(LoadError::lacking_bytes).min(), reservation)
    }

    fn is_outdated(&self, state: &ControlState, tenants: Option<&Arc<Tenants>>, has_room: bool) -> bool {
        // An older state must not bring back or delete a group.
        state.version >= self.state_version
            && (state.uploaded_rules != self.rules
                || has_room
                || (!self.rules.is_empty() && tenants != self.tenants.as_ref()))
    }

    /// Returns the groups that are new or changed, and `None` for each that was deleted.
    fn update(
        &mut self,
        state: &ControlState,
        tenants: Option<Arc<Tenants>>,
        reservation: &mut MemoryReservation,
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
        // The smallest come first, so that one huge upload does not keep the others out after a restart.
        let mut by_size: Vec<&Arc<UploadedGroup>> = self.rules.groups().iter().collect();
        by_size.sort_by_key(|group| group.text.len());
        for group in by_size {
            let key = make_key(group);
            let is_unchanged = has_same_tenants && before.get(&group.namespace, &group.name) == Some(group);
            if is_unchanged
                && !would_fit(self.failures.get(&key).and_then(LoadError::lacking_bytes), reservation)
            {
                continue;
            }
            match load_group(group, self.tenants.as_deref())
                .and_then(|file| reserve_memory(file, reservation))
            {
                Ok(file) => {
                    self.failures.remove(&key);
                    changes.push((key, Some(file)));
                }
                Err(error) => drop(self.failures.insert(key, error)),
            }
        }
        changes
    }

    fn describe_failures(&self) -> Option<String> {
        let ((namespace, name), error) = self.failures.first_key_value()?;
        let reason = chain(error);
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
    #[error("its rules need {} MiB: delete some, or give the rulers more memory", bytes.div_ceil(1 << 20))]
    Memory {
        bytes: u64,
        #[source]
        source: MemoryError,
    },
}

impl LoadError {
    fn lacking_bytes(&self) -> Option<u64> {
        match self {
            Self::Memory { bytes, .. } => Some(*bytes),
            Self::Invalid(_) | Self::NoAccessFile => None,
        }
    }
}

/// Returns whether a group has lacked memory, and there is enough now.
fn would_fit(lacking_bytes: Option<u64>, reservation: &MemoryReservation) -> bool {
    lacking_bytes.is_some_and(|bytes| reservation.beside(bytes + HEADROOM_BYTES).is_ok())
}

/// The text's size says little: `{record: a, expr: b}` becomes a kilobyte, and each rule gets a copy of its group's labels.
fn reserve_memory(file: NamedFile, reservation: &mut MemoryReservation) -> Result<NamedFile, LoadError> {
    let bytes = file.file.groups.iter().map(estimate_bytes).sum::<usize>() as u64;
    reservation.grow(bytes + HEADROOM_BYTES).map_err(|source| LoadError::Memory { bytes, source })?;
    reservation.shrink(HEADROOM_BYTES);
    Ok(file)
}

fn estimate_bytes(group: &RuleGroup) -> usize {
    let group_label_bytes = estimate_map_bytes(&group.labels);
    let mut bytes = GROUP_BYTES;
    for rule in &group.rules {
        let map_bytes = match rule {
            RuleConfig::Recording(rule) => estimate_map_bytes(&rule.labels),
            RuleConfig::Alerting(rule) => {
                estimate_map_bytes(&rule.labels) + estimate_map_bytes(&rule.annotations)
            }
        };
        // The expression is also kept as it is printed.
        bytes += RULE_BYTES
            + RULE_COPIES * (rule.name().len() + 2 * rule.expr().len() + group_label_bytes + map_bytes);
    }
    bytes
}

fn estimate_map_bytes(map: &BTreeMap<String, String>) -> usize {
    let entries = map.iter().map(|(name, value)| MAP_ENTRY_BYTES + name.len() + value.len());
    if map.is_empty() { 0 } else { MAP_BYTES + entries.sum::<usize>() }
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

    fn reserve(bytes_max: u64) -> MemoryReservation {
        storage::MemoryPool::new(bytes_max).query(u64::MAX).empty()
    }

    #[test]
    fn a_small_upload_with_large_rules_waits_for_memory() {
        let mut state = ControlState::newest();
        let mut loaded = LoadedUploads::default();
        let rules = "- {record: a, expr: b}\n".repeat(500);
        put(&mut state, None, &format!("name: g\nlabels: {{long: {}}}\nrules:\n{rules}", "x".repeat(10_000)));
        assert!(loaded.update(&state, None, &mut reserve(30 << 20)).is_empty());
        assert!(loaded.describe_failures().unwrap().contains("give the rulers more memory"));
        assert!(!loaded.has_room_for_more(&reserve(30 << 20)));
        assert!(loaded.has_room_for_more(&reserve(100 << 20)));
        assert!(matches!(loaded.update(&state, None, &mut reserve(100 << 20))[..], [(_, Some(_))]));
        assert_eq!(loaded.describe_failures(), None);
    }

    #[test]
    fn only_a_delete_ends_a_group() {
        let mut state = ControlState::newest();
        let mut loaded = LoadedUploads::default();
        put(&mut state, None, "name: g");
        assert!(loaded.is_outdated(&state, None, false));
        assert!(matches!(loaded.update(&state, None, &mut reserve(u64::MAX))[..], [(_, Some(_))]));
        assert!(!loaded.is_outdated(&ControlState::newest(), None, false), "a lost state deletes nothing");

        let namespace = put(&mut state, None, "name: g\nkey_of_a_later_release: 1");
        assert!(loaded.update(&state, None, &mut reserve(u64::MAX)).is_empty(), "the last version goes on");
        assert!(loaded.describe_failures().unwrap().contains("\"g\" of ruler-api/n: key_of_a_later_release"));

        state.apply(ControlCommand::ChangeRules { change: RulesChange::Delete { namespace, group: None } });
        assert!(matches!(loaded.update(&state, None, &mut reserve(u64::MAX))[..], [(_, None)]));
        assert_eq!(loaded.describe_failures(), None);
    }

    #[test]
    fn the_group_of_a_tenant_never_runs_unconfined() {
        let mut state = ControlState::newest();
        let mut loaded = LoadedUploads::default();
        put(&mut state, Some("shop"), "name: g");
        assert!(loaded.update(&state, None, &mut reserve(u64::MAX)).is_empty());
        assert!(loaded.describe_failures().unwrap().contains("no norn.access_file"));
    }
}
