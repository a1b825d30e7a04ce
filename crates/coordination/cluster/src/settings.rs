//! The settings that can change, and how ingesters with different files agree on them (`docs/design/control-state.md#settings`).
//!
//! Each ingester reports what its file says, and each setting changes by [the one rule](crate::majority).
//!
//! Queries use new external labels at once. Writers leave one out of series only from a [`LabelBorder`] on, so that all values
//! for one timestamp meet in one series, whenever they arrive.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{Epoch, NodeId, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::majority::find_majority;
use crate::{
    ClusterLevel, ClusterSettings, ControlResponse, ControlState, DeleteLabels, MemberRole, StateError,
};

/// How many former external labels are remembered; beyond it the oldest is forgotten.
pub const FORMER_LABELS_MAX: usize = 64;
/// The default out-of-order allowance, as a fraction of a window: writers whose clocks or queues lag a little must not lose
/// samples whenever a window is cut.
pub const OUT_OF_ORDER_PART: i64 = 4;
/// How late a sample may be unless the user says otherwise: a sender may be away for a day.
pub const LATE_WINDOW_MS: i64 = 24 * 3_600_000;
/// How many replicas a shard has unless the user says otherwise: the fewest that keep a majority without one of them.
pub const REPLICAS: u32 = 3;
/// How far ahead of a change its [`LabelBorder`] lies, or a quarter of a window if that is less. By then every writer knows it.
const BORDER_DELAY_MS: i64 = 300_000;

/// The changeable settings, as one ingester's file has them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WantedSettings {
    /// Labels that identify the cluster's series.
    pub external_labels: BTreeMap<String, String>,
    /// Whether [`EarlierLabels::former`] stays empty.
    pub forgets_former_labels: bool,
    /// `None` if the file does not set it.
    pub out_of_order_window_ms: Option<i64>,
    /// Replicas per shard; `None` before level 6, which keeps the number in force.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u32>,
}

/// The external labels that a cluster had before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierLabels {
    /// Those that it was bootstrapped with.
    #[serde(rename = "founding")]
    pub original: BTreeMap<String, String>,
    /// Names and values that it no longer has, the oldest first. On a series they still mean this cluster. None is added from level 11 on.
    pub former: Vec<(String, String)>,
    /// For the present and former labels that were added from level 5 on, in the order of their changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub borders: Vec<LabelBorder>,
}

/// The sample time from which writers leave a label of the cluster out of series.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabelBorder {
    /// The label's name and value.
    pub label: (String, String),
    /// Earlier samples keep the label.
    pub from_ms: TimestampMs,
}

impl ClusterSettings {
    /// Returns the labels for the metadata of blocks. They never change: every leader must write the same bytes for a
    /// window, and only blocks with equal labels are merged.
    pub fn bootstrap_labels(&self) -> &BTreeMap<String, String> {
        self.earlier_labels.as_ref().map_or(&self.external_labels, |earlier| &earlier.original)
    }

    /// Returns [`EarlierLabels::former`].
    pub fn former_labels(&self) -> &[(String, String)] {
        self.earlier_labels.as_ref().map_or(&[], |earlier| &earlier.former)
    }

    /// Returns [`EarlierLabels::borders`].
    pub fn label_borders(&self) -> &[LabelBorder] {
        self.earlier_labels.as_ref().map_or(&[], |earlier| &earlier.borders)
    }

    /// Returns [`crate::DeleteOrder::labels`] for a delete that is requested now.
    pub fn delete_labels(&self) -> Option<DeleteLabels> {
        let former = self.earlier_labels.as_ref()?.former.clone();
        Some(DeleteLabels { external: self.external_labels.clone(), former })
    }

    /// Returns the out-of-order window if the user has set one. Before level 4 only its value shows that.
    pub fn given_window_ms(&self) -> Option<i64> {
        let is_default = self.out_of_order_window_ms == self.block_duration_ms / OUT_OF_ORDER_PART;
        (self.out_of_order_is_set || !is_default).then_some(self.out_of_order_window_ms)
    }

    /// Returns how late a sample may be, ms: the user's window, or else 24 hours.
    pub fn late_window_ms(&self) -> i64 {
        self.given_window_ms().unwrap_or(LATE_WINDOW_MS)
    }

    fn has_label(&self, label: &(String, String)) -> bool {
        self.external_labels.get(&label.0) == Some(&label.1) || self.former_labels().contains(label)
    }

    /// Returns what is remembered after the labels have changed to these at a time, which is `None` before level 5.
    fn earlier_labels_after(
        &self,
        labels: &BTreeMap<String, String>,
        at_ms: Option<TimestampMs>,
    ) -> EarlierLabels {
        let mut borders = self.label_borders().to_vec();
        let mut former = self.former_labels().to_vec();
        former.extend(self.external_labels.clone());
        former.retain(|(name, value)| !value.is_empty() && labels.get(name) != Some(value));
        if let Some(at_ms) = at_ms {
            // A label that is removed before its border was never left out of any series. It need not be remembered, so
            // a corrected typo leaves no trace.
            former.retain(|label| {
                !borders.iter().any(|border| border.label == *label && at_ms < border.from_ms)
            });
            let from_ms =
                at_ms.saturating_add(BORDER_DELAY_MS.min(self.block_duration_ms / OUT_OF_ORDER_PART));
            for label in labels.clone() {
                if !label.1.is_empty() && !self.has_label(&label) {
                    borders.push(LabelBorder { label, from_ms });
                }
            }
        }
        former.drain(..former.len().saturating_sub(FORMER_LABELS_MAX));
        EarlierLabels { original: self.bootstrap_labels().clone(), former, borders }
    }

    /// Returns whether a former label is remembered, and stored series may rely on that. Writers have always left out those of the bootstrap.
    fn may_need_former(&self, label: &(String, String)) -> bool {
        let was_never_stored = self.bootstrap_level >= ClusterLevel::OMITTED_LABELS
            && self.bootstrap_labels().get(&label.0) == Some(&label.1)
            && self.label_borders().iter().all(|border| border.label != *label);
        self.former_labels().contains(label) && !was_never_stored
    }

    /// Returns the settings after a change at a time.
    fn changed_to(&self, wanted: &WantedSettings, at_ms: Option<TimestampMs>, level: ClusterLevel) -> Self {
        let mut next = self.clone();
        if wanted.external_labels != self.external_labels {
            next.earlier_labels = Some(self.earlier_labels_after(&wanted.external_labels, at_ms));
            next.external_labels = wanted.external_labels.clone();
        }
        if let Some(EarlierLabels { former, borders, .. }) = &mut next.earlier_labels {
            if wanted.forgets_former_labels {
                former.clear();
            } else if level >= ClusterLevel::FORGOTTEN_LABELS {
                // A remembered label would merge the series of another sender with that name into the cluster's own.
                former.retain(|label| self.may_need_former(label));
            }
            borders.retain(|LabelBorder { label, .. }| {
                wanted.external_labels.get(&label.0) == Some(&label.1) || former.contains(label)
            });
        }
        if wanted.out_of_order_window_ms != self.given_window_ms() {
            next.out_of_order_is_set = wanted.out_of_order_window_ms.is_some();
            next.out_of_order_window_ms =
                wanted.out_of_order_window_ms.unwrap_or(self.block_duration_ms / OUT_OF_ORDER_PART);
        }
        next.replicas = wanted.replicas.unwrap_or(self.replicas);
        next
    }
}

impl ControlState {
    /// Returns whether an ingester's [`crate::ControlCommand::WantSettings`] would change anything.
    pub fn awaits_settings_of(&self, node: NodeId, wanted: &WantedSettings) -> bool {
        // A change may also become due because an ingester was removed, or the level was raised.
        self.wanted_settings.get(&node) != self.is_change(wanted).then_some(wanted)
            || self.agreed_settings().is_some()
    }

    pub(crate) fn want_settings(
        &mut self,
        node: NodeId,
        epoch: Epoch,
        wanted: WantedSettings,
        at_ms: Option<TimestampMs>,
    ) -> Result<ControlResponse, StateError> {
        self.check_membership(node, epoch)?;
        if self.live(MemberRole::Ingester).all(|member| member.node != node) {
            return Err(StateError::Conflict(format!(
                "node {node} is not an ingester and cannot change the settings"
            )));
        }
        if self.is_change(&wanted) {
            self.wanted_settings.insert(node, wanted);
        } else {
            self.wanted_settings.remove(&node);
        }
        if let (Some(agreed), Some(settings)) = (self.agreed_settings(), &self.settings) {
            self.settings = Some(Arc::new(settings.changed_to(&agreed, at_ms, self.level)));
            self.wanted_settings.clear();
        }
        Ok(ControlResponse::Done)
    }

    fn is_change(&self, wanted: &WantedSettings) -> bool {
        self.settings
            .as_deref()
            .is_some_and(|settings| settings.changed_to(wanted, None, self.level) != *settings)
    }

    /// Returns the settings after the change that is due, if there is one.
    fn agreed_settings(&self) -> Option<WantedSettings> {
        let in_force = self.settings.as_deref()?;
        let ingesters = self.members.values().filter(|member| member.role == MemberRole::Ingester).count();
        let requests = || self.wanted_settings.values();
        if self.level < ClusterLevel::SETTINGS_BY_MAJORITY {
            // Releases before 0.8.0 also waited for all live ingesters, and their logs must replay into the same state.
            let wanted = requests().next()?;
            let is_unanimous = self
                .live(MemberRole::Ingester)
                .all(|member| self.wanted_settings.get(&member.node) == Some(wanted));
            return (is_unanimous && 2 * requests().len() > ingesters).then(|| wanted.clone());
        }
        let labels = find_majority(requests().map(|wanted| &wanted.external_labels), ingesters);
        let forgets = find_majority(requests().map(|wanted| wanted.forgets_former_labels), ingesters);
        let window_ms = find_majority(requests().map(|wanted| wanted.out_of_order_window_ms), ingesters);
        let agreed = WantedSettings {
            external_labels: labels.unwrap_or(&in_force.external_labels).clone(),
            forgets_former_labels: forgets.unwrap_or(false),
            out_of_order_window_ms: window_ms.unwrap_or(in_force.given_window_ms()),
            replicas: find_majority(requests().filter_map(|wanted| wanted.replicas), ingesters),
        };
        self.is_change(&agreed).then_some(agreed)
    }
}
