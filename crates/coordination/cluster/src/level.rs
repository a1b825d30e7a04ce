//! The cluster level: the newest format that every member can read.
//!
//! Pods are upgraded one by one, so two releases regularly run side by side. When a member joins, it reports the
//! highest level it reads, and the control leader raises the cluster's level once all of them read the next one. Until
//! then no member proposes, writes or sends anything that the oldest one does not know.
//!
//! To store or replicate something new: add a line to `LEVELS`, name its level where the new bytes are written, and
//! check the cluster's level there ([`crate::ControlState::level`]). `docs/formats/README.md` lists the other steps.
//! Such a check goes once [`ClusterLevel::MINIMUM`] has reached its level, unless the replay of a log or stored data depends on it.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{ControlState, FormatError};

/// The release of this binary.
pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// First release that reads each level. `docs/formats/README.md` says what each level brought.
const LEVELS: [&str; 12] = [
    "0.1.0", "0.2.0", "0.2.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0",
    "0.10.0",
];

/// Formats that members may write; 0 is the format of the first release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterLevel(pub u32);

/// Levels that choose what a member writes, while an older one may run beside it.
impl ClusterLevel {
    /// Since this level a new silence evicts an ended one if there is no other room.
    pub const SILENCE_EVICTION: Self = Self(10);
    /// Since this level every notifier ends an acknowledgement when its alerts have resolved.
    pub const ACKNOWLEDGEMENTS: Self = Self(10);
    /// Since this level a position of remote write marks the requests that are under way, and can pass to another name.
    pub const SEND_MARKS: Self = Self(11);
    /// Since this level a total of deltas is repeated just before each delta raises it.
    pub const PREVIOUS_TOTALS: Self = Self(11);
    /// Since this level pushed samples name their sender, and shards decide among the senders of each series.
    pub const SAMPLE_SENDERS: Self = Self(11);
    /// Since this level a cluster without an access file remembers the first tenant that writes.
    pub const SOLE_TENANT: Self = Self(11);
    /// Since this level the alert state has the clusters that an alert came from, and since when recording rules fail.
    pub const ALERT_ORIGINS: Self = Self(11);
    /// Since this level the usage state has several readers of each metric.
    pub const SEVERAL_READERS: Self = Self(11);
}

/// Levels that change the effect of a command. They stay for good, since old logs must replay into the same state.
impl ClusterLevel {
    /// Since this level silent HA pairs make room for new ones, and a pair's name includes its resource and shard.
    pub const HA_PAIR_NAMES: Self = Self(4);
    /// Since this level downsampled blocks can be imported, and the notes of imports can be dropped.
    pub const IMPORTED_INTERVALS: Self = Self(4);
    /// Since this level the catalogue notes blocks that came after the intervals of their time.
    pub const LATE_BLOCKS: Self = Self(4);
    /// Since this level shards accept samples from before their last cut.
    pub const LATE_SAMPLES: Self = Self(4);
    /// Since this level the state has the retention, deletes can be cancelled, and lost blocks can be given up.
    pub const UNDO: Self = Self(4);
    /// Since this level the catalogue notes where intervals are the only copy of their samples, and a downsampling replaces the others.
    pub const REPLACED_INTERVALS: Self = Self(5);
    /// Since this level the epochs after a recovery depend on the new cluster's id.
    pub const SPREAD_EPOCHS: Self = Self(5);
    /// Since this level rules with many alerts leave a part of the alert state to the others.
    pub const ALERT_RESERVE: Self = Self(6);
    /// Since this level a majority of the ingesters changes each of the settings in the control state, whatever the others ask for.
    pub const SETTINGS_BY_MAJORITY: Self = Self(9);
    /// Since this level an external label that is removed no longer means the cluster.
    pub const FORGOTTEN_LABELS: Self = Self(11);
    /// Since this level the catalogue remembers deletes, so that imports leave their samples out.
    pub const PAST_DELETES: Self = Self(11);
}

/// Levels that say how to read what a cluster has stored. They stay for good too.
impl ClusterLevel {
    /// Rules read only their own cluster by default, if the cluster was bootstrapped at this level or a later one.
    pub const OWN_RULE_SCOPE: Self = Self(4);
    /// No series is stored with a label of the bootstrap, if that was at this level or a later one.
    pub const OMITTED_LABELS: Self = Self(4);
    /// Since this level the bucket names its owner, and leaders ship their logs to it.
    pub const OWNED_BUCKET: Self = Self(4);
}

impl ClusterLevel {
    /// Level of the first release, which reports none.
    pub const FIRST: Self = Self(0);
    /// Lowest level at which this release works: the last release keeps it for an hour after its own upgrade, or while it is held.
    pub const MINIMUM: Self = Self(9);
    /// Highest level that the last release reads. Every member must read it.
    pub const LAST_RELEASE: Self = Self(10);
    /// Highest level that this binary reads.
    pub const NEWEST: Self = Self(LEVELS.len() as u32 - 1);

    /// Returns the first release that reads this level; `None` if it is newer than this binary.
    pub fn first_release(self) -> Option<&'static str> {
        LEVELS.get(self.0 as usize).copied()
    }

    /// Checks that a reader of level `self` can read data of level `written`.
    ///
    /// # Errors
    /// [`FormatError::TooNew`] if `written` is higher. `release` is the first release that reads it
    /// according to the writer; empty if unknown.
    pub fn check_reads(self, written: Self, release: &str, what: &'static str) -> Result<(), FormatError> {
        if written <= self {
            return Ok(());
        }
        let release = written.first_release().unwrap_or(release).to_owned();
        Err(FormatError::TooNew { what, written, reader: self, release })
    }

    /// Returns whether this is the first level; for serde.
    pub(crate) fn is_first(&self) -> bool {
        *self == Self::FIRST
    }
}

impl fmt::Display for ClusterLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// Release of a member, and the highest level that it reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberRelease {
    /// Version, such as `0.2.0`.
    pub release: String,
    /// Highest level that the release reads.
    pub level: ClusterLevel,
}

impl MemberRelease {
    /// Returns the release of this binary.
    pub fn own() -> Self {
        Self { release: RELEASE.to_owned(), level: ClusterLevel::NEWEST }
    }

    /// Returns the release that a member reported; the first release reports nothing.
    pub fn from_wire(release: &str, level: u32) -> Self {
        let first = || LEVELS[0].to_owned();
        let release = if release.is_empty() { first() } else { release.to_owned() };
        Self { release, level: ClusterLevel(level) }
    }
}

/// Why this release does not work in a cluster. The message names the step to take.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OldCluster {
    /// The cluster's level is below [`ClusterLevel::MINIMUM`].
    #[error(
        "the cluster has level {0}, and norn {RELEASE} needs level {minimum}: {step}",
        minimum = ClusterLevel::MINIMUM,
        step = Self::describe_step()
    )]
    Level(ClusterLevel),
    /// A member runs a release before the last one.
    #[error(
        "{name} runs norn {release}, and norn {RELEASE} runs only beside {LAST_RELEASE} or newer: {step}",
        step = Self::describe_step()
    )]
    Member {
        /// Name of the member.
        name: String,
        /// Its release.
        release: String,
    },
}

/// The release before this one.
const LAST_RELEASE: &str = LEVELS[ClusterLevel::LAST_RELEASE.0 as usize];

impl OldCluster {
    /// Returns the step that makes a cluster new enough.
    pub fn describe_step() -> String {
        format!("upgrade to {LAST_RELEASE}, then run `norn admin level raise`")
    }
}

impl ControlState {
    /// Checks that this release works at the cluster's level.
    ///
    /// # Errors
    /// [`OldCluster::Level`].
    pub fn check_level(&self) -> Result<(), OldCluster> {
        if self.level >= ClusterLevel::MINIMUM { Ok(()) } else { Err(OldCluster::Level(self.level)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_too_new_is_refused_with_the_release_that_reads_it() {
        let check = |reader, written, release| {
            ClusterLevel(reader)
                .check_reads(ClusterLevel(written), release, "this disk")
                .map_err(|error| error.to_string())
        };
        assert_eq!(check(1, 1, ""), Ok(()));
        assert_eq!(check(1, 0, ""), Ok(()));
        let own = format!("and norn {RELEASE} reads up to level");
        for (reader, written, release, start) in [
            (0, 1, "", "norn 0.2.0 or newer"),
            (1, 99, "7.0.0", "norn 7.0.0 or newer"),
            (1, 99, "", "a newer release"),
        ] {
            let expected = format!("this disk needs cluster level {written}, {own} {reader}: start {start}");
            assert_eq!(check(reader, written, release), Err(expected));
        }
    }

    #[test]
    fn this_release_reads_the_newest_level() {
        let first = ClusterLevel::NEWEST.first_release().expect("it is in the table");
        let number = |release: &str| {
            release.split('.').map(|part| part.parse::<u32>().expect("a number")).collect::<Vec<_>>()
        };
        assert!(number(first) <= number(RELEASE), "the workspace's version must be at least {first}");
        assert_eq!(
            MemberRelease::from_wire("", 0),
            MemberRelease { release: "0.1.0".to_owned(), level: ClusterLevel::FIRST }
        );
    }
}
