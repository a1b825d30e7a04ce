//! The rule groups that were uploaded through the ruler API, each as its text. They stay until they are deleted.
//!
//! Nothing here reads that text: the querier that took a group has checked it. Bytes: `docs/formats/control-state.md`.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::StateError;

/// The largest group, with its names. Heartbeats of the control group wait behind its entry.
pub const GROUP_BYTES_MAX: usize = 1 << 20;
/// Every member but the scrapers holds all groups, and so does each manifest.
const CLUSTER_USE_MAX: RulesUse = RulesUse { groups: 10_000, bytes: 32 << 20, rules: usize::MAX };
/// Half of the cluster's, since a whole fleet often uploads as one tenant.
const TENANT_USE_MAX: RulesUse = RulesUse { groups: 5_000, bytes: 16 << 20, rules: usize::MAX };

/// A namespace of the ruler API, which is to uploaded groups what a file is to others.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RuleNamespace {
    /// The tenant, by one of its values of the label: like series, groups stay with that value when tenants are renamed.
    /// `None` for the platform, whose rules are not confined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Chosen by the client; it may have slashes.
    pub name: String,
}

/// One uploaded group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadedGroup {
    /// Also says whose group it is.
    pub namespace: RuleNamespace,
    /// Unique within the namespace.
    pub name: String,
    /// The number of rules in the text.
    pub rules: usize,
    /// The group in YAML.
    pub text: String,
}

/// A change of the uploaded groups. Repeating it changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RulesChange {
    /// Stores a group.
    Put {
        /// Replaces the one with its namespace and name.
        group: UploadedGroup,
        /// What the tenant's limit `rules` leaves for this value. It is in the command so that concurrent uploads cannot exceed it together.
        rules_max: Option<usize>,
    },
    /// Deletes one group of a namespace, or all of them.
    Delete {
        /// Only groups of this namespace are deleted.
        namespace: RuleNamespace,
        /// `None` for all of them.
        group: Option<String>,
    },
}

/// All uploaded groups, ordered by tenant, namespace and name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadedRules(Arc<Vec<Arc<UploadedGroup>>>);

/// What some groups take of the limits.
#[derive(Clone, Copy)]
struct RulesUse {
    groups: usize,
    bytes: usize,
    rules: usize,
}

impl RuleNamespace {
    /// Returns the name that stands for the file of its groups, in their leases, their metrics and the list of rules.
    pub fn file_name(&self) -> String {
        match &self.tenant {
            Some(tenant) => format!("ruler-api@{}/{}", tenant.replace('/', "%2F"), self.name),
            None => format!("ruler-api/{}", self.name),
        }
    }
}

impl UploadedGroup {
    fn bytes(&self) -> usize {
        self.namespace.name.len() + self.name.len() + self.text.len()
    }
}

impl UploadedRules {
    /// Returns whether there is no group.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns all groups in order.
    pub fn groups(&self) -> &[Arc<UploadedGroup>] {
        &self.0
    }

    /// Returns the groups of a tenant in order; `None` is the platform.
    pub fn tenant_groups(&self, tenant: Option<&str>) -> &[Arc<UploadedGroup>] {
        let start = self.0.partition_point(|group| group.namespace.tenant.as_deref() < tenant);
        let end = self.0.partition_point(|group| group.namespace.tenant.as_deref() <= tenant);
        &self.0[start..end]
    }

    /// Returns the groups of a namespace in order.
    pub fn namespace_groups(&self, namespace: &RuleNamespace) -> &[Arc<UploadedGroup>] {
        let start = self.0.partition_point(|group| group.namespace < *namespace);
        let end = self.0.partition_point(|group| group.namespace <= *namespace);
        &self.0[start..end]
    }

    /// Returns one group.
    pub fn get(&self, namespace: &RuleNamespace, name: &str) -> Option<&Arc<UploadedGroup>> {
        self.find_index(namespace, name).ok().map(|index| &self.0[index])
    }

    /// Checks that [`RulesChange::Put`] would be accepted.
    ///
    /// # Errors
    /// [`StateError::Limit`], or [`StateError::Conflict`] if the group would share its lease with another.
    pub fn check_put(&self, group: &UploadedGroup, rules_max: Option<usize>) -> Result<(), StateError> {
        if group.bytes() > GROUP_BYTES_MAX {
            return Err(StateError::Limit(format!(
                "the group has more than {GROUP_BYTES_MAX} bytes: divide it"
            )));
        }
        self.check_lease_name(group)?;
        let replaced = self.get(&group.namespace, &group.name);
        if let Some(tenant) = &group.namespace.tenant {
            // After the limit was lowered, a tenant must still be able to edit and remove rules.
            let adds_rules = group.rules > replaced.map_or(0, |replaced| replaced.rules);
            let rules = rules_max.filter(|_| adds_rules).unwrap_or(usize::MAX);
            RulesUse::after_put(self.tenant_groups(Some(tenant)), replaced, group)
                .check(RulesUse { rules, ..TENANT_USE_MAX }, &format!("tenant {tenant:?}"))?;
        }
        RulesUse::after_put(&self.0, replaced, group).check(CLUSTER_USE_MAX, "the cluster")
    }

    pub(crate) fn apply(&mut self, change: RulesChange) -> Result<(), StateError> {
        match change {
            RulesChange::Put { group, rules_max } => {
                self.check_put(&group, rules_max)?;
                match self.find_index(&group.namespace, &group.name) {
                    Ok(index) => Arc::make_mut(&mut self.0)[index] = Arc::new(group),
                    Err(index) => Arc::make_mut(&mut self.0).insert(index, Arc::new(group)),
                }
            }
            RulesChange::Delete { namespace, group } => Arc::make_mut(&mut self.0).retain(|stored| {
                stored.namespace != namespace || group.as_ref().is_some_and(|name| *name != stored.name)
            }),
        }
        Ok(())
    }

    fn find_index(&self, namespace: &RuleNamespace, name: &str) -> Result<usize, usize> {
        self.0.binary_search_by(|group| (&group.namespace, group.name.as_str()).cmp(&(namespace, name)))
    }

    /// A lease's name joins namespace and group by a slash, which both may contain.
    fn check_lease_name(&self, group: &UploadedGroup) -> Result<(), StateError> {
        let joined = format!("{}/{}", group.namespace.name, group.name);
        for (slash, _) in joined.match_indices('/').filter(|(at, _)| *at != group.namespace.name.len()) {
            let namespace =
                RuleNamespace { tenant: group.namespace.tenant.clone(), name: joined[..slash].to_owned() };
            if let Some(other) = self.get(&namespace, &joined[slash + 1..]) {
                return Err(StateError::Conflict(format!(
                    "the group {:?} of namespace {:?} has the same path, {joined}: rename one of them",
                    other.name, namespace.name
                )));
            }
        }
        Ok(())
    }
}

impl RulesUse {
    fn after_put(
        stored: &[Arc<UploadedGroup>],
        replaced: Option<&Arc<UploadedGroup>>,
        new: &UploadedGroup,
    ) -> Self {
        let mut total = Self { groups: 1, bytes: new.bytes(), rules: new.rules };
        for group in stored {
            if replaced.is_none_or(|replaced| !Arc::ptr_eq(replaced, group)) {
                total.groups += 1;
                total.bytes += group.bytes();
                total.rules = total.rules.saturating_add(group.rules);
            }
        }
        total
    }

    fn check(self, max: Self, owner: &str) -> Result<(), StateError> {
        for (used, allowed, what) in [
            (self.rules, max.rules, "uploaded rules, all that the limit rules in norn.access_file leaves it"),
            (self.groups, max.groups, "uploaded groups"),
            (self.bytes, max.bytes, "bytes of uploaded groups"),
        ] {
            if used > allowed {
                return Err(StateError::Limit(format!(
                    "{owner} would have more than {allowed} {what}: delete some"
                )));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ControlCommand, ControlResponse, ControlState};

    fn group(tenant: &str, namespace: &str, name: &str) -> UploadedGroup {
        let tenant = (!tenant.is_empty()).then(|| tenant.to_owned());
        let namespace = RuleNamespace { tenant, name: namespace.to_owned() };
        UploadedGroup { namespace, name: name.to_owned(), rules: 2, text: format!("name: {name}\n") }
    }

    fn put(rules: &mut UploadedRules, group: UploadedGroup, rules_max: Option<usize>) -> String {
        rules
            .apply(RulesChange::Put { group, rules_max })
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default()
    }

    #[test]
    fn commands_and_the_state_have_their_golden_bytes() {
        let stored = r#"{"namespace":{"tenant":"a","name":"n"},"name":"g","rules":2,"text":"name: g\n"}"#;
        let mut state = ControlState::newest();
        for (change, golden) in [
            (
                RulesChange::Put { group: group("a", "n", "g"), rules_max: Some(5) },
                format!(r#"{{"put":{{"group":{stored},"rules_max":5}}}}"#),
            ),
            (
                RulesChange::Delete { namespace: group("", "n", "g").namespace, group: None },
                r#"{"delete":{"namespace":{"name":"n"},"group":null}}"#.to_owned(),
            ),
        ] {
            let command = ControlCommand::ChangeRules { change };
            let golden = format!(r#"{{"change_rules":{{"change":{golden}}}}}"#).into_bytes();
            assert_eq!(command.encode(), golden);
            assert_eq!(ControlCommand::decode(&golden).as_ref(), Ok(&command));
            assert_eq!(state.apply(command), ControlResponse::Done);
        }
        let text = String::from_utf8(state.encode()).unwrap();
        assert!(text.contains(&format!(r#""uploaded_rules":[{stored}]"#)), "{text}");
        assert_eq!(ControlState::decode(text.as_bytes()).as_ref(), Ok(&state));
        assert!(!state.is_same_for_recovery(&ControlState::newest()));
        assert!(!String::from_utf8(state.summary().encode()).unwrap().contains("uploaded_rules"));
    }

    #[test]
    fn a_limit_of_rules_refuses_only_what_adds_rules() {
        let mut rules = UploadedRules::default();
        for (tenant, name, count, rules_max, is_taken) in [
            ("a", "g", 3, 4, true),
            ("b", "g", 3, 4, true),
            ("a", "h", 2, 4, false),
            ("a", "g", 4, 4, true),
            ("a", "g", 3, 1, true),
            ("a", "g", 4, 1, false),
        ] {
            let refusal =
                put(&mut rules, UploadedGroup { rules: count, ..group(tenant, "n", name) }, Some(rules_max));
            assert_eq!(refusal.is_empty(), is_taken, "{tenant} {name} {count}: {refusal}");
        }
    }

    #[test]
    fn groups_and_bytes_are_bounded_for_a_tenant_and_for_all() {
        for (count, bytes, what) in
            [(5_000, 1, "000 uploaded groups"), (16, GROUP_BYTES_MAX - 10, "bytes of")]
        {
            let sized = |tenant, id| UploadedGroup {
                text: "x".repeat(bytes),
                ..group(tenant, "n", &format!("{id:04}"))
            };
            let full = ["a", "b"]
                .into_iter()
                .flat_map(|tenant| (0..count).map(move |id| Arc::new(sized(tenant, id))));
            let mut rules = UploadedRules(Arc::new(full.collect()));
            for (tenant, owner) in [("a", "tenant \"a\""), ("c", "the cluster"), ("", "the cluster")] {
                let refusal = put(&mut rules, sized(tenant, count), None);
                assert!(refusal.starts_with(owner) && refusal.contains(what), "{refusal}");
            }
            assert_eq!(put(&mut rules, sized("a", 0), None), "", "an edit needs no room");
        }
    }

    #[test]
    fn no_two_groups_share_a_lease() {
        let mut rules = UploadedRules::default();
        assert_eq!(put(&mut rules, group("a", "x/y", "z"), None), "");
        assert_eq!(put(&mut rules, group("b", "x", "y/z"), None), "");
        assert!(put(&mut rules, group("a", "x", "y/z"), None).contains("the same path, x/y/z"));
    }
}
