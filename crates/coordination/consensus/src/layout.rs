//! The serialised form of openraft's values, in messages, logs and snapshots.
//!
//! openraft's own forms change between its versions, so it is built without serde. The forms here are those that every
//! release of Norn reads, and must not change. Use them with `#[serde(with = "crate::layout")]`.

use std::collections::BTreeSet;

use openraft::impls::leader_id_adv::LeaderId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::types::{LogId, Membership, RaftVote, SnapshotMeta, StoredMembership};

/// A value with a fixed serialised form.
pub(crate) trait Layout {
    type Form: Serialize + DeserializeOwned;

    fn to_form(&self) -> Self::Form;

    fn from_form(form: Self::Form) -> Self;
}

pub(crate) fn serialize<T: Layout, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.to_form().serialize(serializer)
}

pub(crate) fn deserialize<'de, T: Layout, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::Form::deserialize(deserializer).map(T::from_form)
}

impl<T: Layout> Layout for Option<T> {
    type Form = Option<T::Form>;

    fn to_form(&self) -> Self::Form {
        self.as_ref().map(T::to_form)
    }

    fn from_form(form: Self::Form) -> Self {
        form.map(T::from_form)
    }
}

impl Layout for RaftVote {
    /// The term, the node, and whether a majority granted the vote.
    type Form = (u64, u64, bool);

    fn to_form(&self) -> Self::Form {
        (self.leader_id.term, self.leader_id.node_id, self.committed)
    }

    fn from_form((term, node_id, committed): Self::Form) -> Self {
        Self { leader_id: LeaderId { term, node_id }, committed }
    }
}

impl Layout for LogId {
    /// The term and the node of the leader that wrote the entry, and its index.
    type Form = (u64, u64, u64);

    fn to_form(&self) -> Self::Form {
        (self.leader_id.term, self.leader_id.node_id, self.index)
    }

    fn from_form((term, node_id, index): Self::Form) -> Self {
        Self { leader_id: LeaderId { term, node_id }, index }
    }
}

impl Layout for Membership {
    /// The sets of voters, which are two during a change; then all members.
    type Form = (Vec<BTreeSet<u64>>, BTreeSet<u64>);

    fn to_form(&self) -> Self::Form {
        (self.get_joint_config().clone(), self.nodes().map(|(node, _)| *node).collect())
    }

    fn from_form((voters, members): Self::Form) -> Self {
        Self::new_with_defaults(voters, members)
    }
}

impl Layout for SnapshotMeta {
    /// The last entry, the entry of the membership, the membership, and a text that is always empty.
    type Form = (
        <Option<LogId> as Layout>::Form,
        <Option<LogId> as Layout>::Form,
        <Membership as Layout>::Form,
        String,
    );

    fn to_form(&self) -> Self::Form {
        let stored = &self.last_membership;
        (self.last_log_id.to_form(), stored.log_id().to_form(), stored.membership().to_form(), String::new())
    }

    fn from_form((last, membership_entry, membership, _): Self::Form) -> Self {
        let last_membership =
            StoredMembership::new(Layout::from_form(membership_entry), Layout::from_form(membership));
        Self { last_log_id: Layout::from_form(last), last_membership }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_described_with_the_bytes_of_earlier_releases() {
        let membership = Membership::new_with_defaults(vec![[1, 2].into(), [2, 3].into()], [4]);
        let meta = SnapshotMeta {
            last_log_id: Some(LogId::from_form((7, 2, 300))),
            last_membership: StoredMembership::new(Some(LogId::from_form((5, 1, 9))), membership),
        };
        let bytes = [1, 7, 2, 172, 2, 1, 5, 1, 9, 2, 2, 1, 2, 2, 2, 3, 4, 1, 2, 3, 4, 0];
        assert_eq!(postcard::to_vec(&meta.to_form()).unwrap(), bytes);
        assert_eq!(SnapshotMeta::from_form(postcard::from_bytes(&bytes).unwrap()), meta);
    }
}
