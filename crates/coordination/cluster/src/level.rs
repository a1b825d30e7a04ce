//! The cluster level: the newest format that every member can read.
//!
//! Pods are upgraded one by one, so two releases regularly run side by side. When a member joins, it reports the
//! highest level it reads, and the control leader raises the cluster's level once all of them read the next one. Until
//! then no member proposes, writes or sends anything that the oldest one does not know.
//!
//! To store or replicate something new: add a line to `LEVELS`, name its level where the new bytes are written, and
//! check the cluster's level there ([`crate::ControlState::level`]). `docs/formats/README.md` lists the other steps.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::FormatError;

/// The release of this binary.
pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// First release that reads each level.
const LEVELS: [&str; 12] = [
    "0.1.0", // Does not know levels.
    "0.2.0", // Command::RaiseLevel; compressed appends in the logs of shards; the alert state; notifiers and their state; Command::RequireKey.
    "0.2.0", // Limits of series: Command::SetSeriesLimits and ReportHeads, entries and snapshots of shards; heads that keep published samples.
    "0.2.0", // Packed batches, from writers to leaders and in the logs of shards.
    "0.3.0", // ClusterSettings::founder_level; the lifetime of heartbeats in the alert state.
    "0.4.0", // See the constants of level 5 below.
    "0.5.0", // See the constants of level 6 below.
    "0.6.0", // See the constants of level 7 below.
    "0.7.0", // See the constants of level 8 below.
    "0.8.0", // See the constants of level 9 below.
    "0.9.0", // See the constants of level 10 below.
    "0.10.0",
];

/// Formats that members may write; 0 is the format of the first release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterLevel(pub u32);

impl ClusterLevel {
    /// Level of the first release, which reports none.
    pub const FIRST: Self = Self(0);
    /// Since this level the control group keeps an alert state and the state of the notifiers.
    pub const ALERT_STATE: Self = Self(1);
    /// Since this level the shards' logs hold series limits.
    pub const SERIES_LIMITS: Self = Self(2);
    /// Since this level series that ended with a staleness marker leave the series limits.
    pub const ENDED_SERIES: Self = Self(7);
    /// Since this level heads keep the end of a published window.
    pub const KEPT_SAMPLES: Self = Self(2);
    /// Since this level silent HA pairs make room for new ones, and a pair's name includes its resource and shard.
    pub const HA_PAIR_NAMES: Self = Self(4);
    /// Since this level the control state says whose samples an HA pair has for each span of time.
    pub const HA_PAIR_SPANS: Self = Self(4);
    /// Since this level a sample in a batch can be a delta.
    pub const DELTAS: Self = Self(4);
    /// Since this level a delta has a hash of its origin, which tells equal deltas of different senders from a retry.
    pub const DELTA_ORIGINS: Self = Self(9);
    /// Since this level the outcome of a batch counts dropped exemplars, and names a sample for each kind of refusal.
    pub const OUTCOME_DETAILS: Self = Self(9);
    /// Since this level a sample in a batch can ask for a zero at its start timestamp.
    pub const START_ZEROS: Self = Self(9);
    /// Since this level the external labels and the out-of-order window can change.
    pub const CHANGEABLE_SETTINGS: Self = Self(4);
    /// Since this level a majority of the ingesters changes each of the settings in the control state, whatever the others ask for.
    pub const SETTINGS_BY_MAJORITY: Self = Self(9);
    /// Since this level writers leave the cluster's own labels out of a series, and all readers find it in both forms.
    pub const CANONICAL_SERIES: Self = Self(4);
    /// Since this level the values of appends are packed before they are compressed.
    pub const PACKED_APPENDS: Self = Self(3);
    /// Rules read only their own cluster by default, if the cluster was bootstrapped at this level or a later one.
    pub const OWN_RULE_SCOPE: Self = Self(4);
    /// Since this level the alert state has the lifetime of heartbeats.
    pub const HEARTBEAT_LIFETIME: Self = Self(4);
    /// Since this level a delete names the blocks that it concerns by time too, so that it reaches those of a lost log.
    pub const DELETES_BY_TIME: Self = Self(4);
    /// Since this level downsampled blocks can be imported, and the notes of imports can be dropped.
    pub const IMPORTED_INTERVALS: Self = Self(4);
    /// Since this level the catalogue notes blocks that came after the intervals of their time.
    pub const LATE_BLOCKS: Self = Self(4);
    /// Since this level shards accept samples from before their last cut.
    pub const LATE_SAMPLES: Self = Self(4);
    /// Since this level blocks that retention removed can be revived.
    pub const RETIRED_BLOCKS: Self = Self(4);
    /// Since this level the state has the retention, deletes can be cancelled, and lost blocks can be given up.
    pub const UNDO: Self = Self(4);
    /// Since this level the catalogue has retention rules, and jobs remove their series.
    pub const SELECTOR_RETENTION: Self = Self(4);
    /// Since this level the bucket names its owner, and leaders ship their logs to it.
    pub const OWNED_BUCKET: Self = Self(4);
    /// Since this level the state says that the cluster has claimed a bucket.
    pub const NOTED_BUCKET: Self = Self(8);
    /// Since this level a recovery writes the control state to the log in parts.
    pub const RESTORE_IN_PARTS: Self = Self(4);
    /// Since this level all members restrict a tenant's rule or forwarded request, or refuse it.
    pub const TENANTS: Self = Self(4);
    /// Since this level the control group keeps which metrics were read.
    pub const USAGE: Self = Self(4);
    /// Since this level one message to an ingester has the batches of several shards, and every read may name several.
    pub const CALLS_BY_NODE: Self = Self(4);
    /// Since this level a large manifest keeps its blocks in pages.
    pub const PAGED_MANIFESTS: Self = Self(4);
    /// Since this level the log of a shard says how many series its head can hold, and a shard is split several times for one border.
    pub const FAST_GROWTH: Self = Self(4);
    /// Since this level ingesters relay calls, and members give a relayed call the rights of its first caller.
    pub const RELAYS: Self = Self(5);
    /// Since this level the owner's heartbeat and the shipped alert states change their keys in the bucket.
    pub const ROTATING_KEYS: Self = Self(5);
    /// Since this level the catalogue notes where intervals are the only copy of their samples, and a downsampling replaces the others.
    pub const REPLACED_INTERVALS: Self = Self(5);
    /// Since this level shards skip needless staleness markers, refuse deleted samples that come again, and tell deltas apart by their starts.
    pub const STRICT_APPENDS: Self = Self(5);
    /// Since this level ingesters tell writers when series had their last samples.
    pub const SAMPLE_TIMES: Self = Self(5);
    /// Since this level targets are scraped from their own zone, and the state has their numbers.
    pub const SCRAPE_ZONES: Self = Self(5);
    /// Since this level scrapers report their jobs, and share a job's targets by address among those that have discovered it.
    pub const DISCOVERED_JOBS: Self = Self(6);
    /// Since this level scrapers tell rulers and each other how far their scrapes are stored.
    pub const SCRAPE_PROGRESS: Self = Self(9);
    /// Since this level writers leave a new external label out of series only from a sample time on.
    pub const LABEL_BORDERS: Self = Self(5);
    /// Since this level the epochs after a recovery depend on the new cluster's id.
    pub const SPREAD_EPOCHS: Self = Self(5);
    /// Since this level a batch can be a reservation of series.
    pub const RESERVATIONS: Self = Self(5);
    /// Since this level writers mark the metadata and exemplars of tenants with their owner.
    pub const OWNER_MARKS: Self = Self(5);
    /// Since this level members report how fast tenants write through them.
    pub const TENANT_RATES: Self = Self(5);
    /// Since this level the state has the queries that were blocked through the API.
    pub const BLOCKED_QUERIES: Self = Self(5);
    /// Since this level a blocked query may name a dashboard and a panel.
    pub const BLOCKED_PANELS: Self = Self(8);
    /// Since this level the state has the rule groups that were uploaded through the ruler API.
    pub const UPLOADED_RULES: Self = Self(7);
    /// Since this level ingesters and gateways send lists of series in frames.
    pub const SERIES_FRAMES: Self = Self(6);
    /// Since this level a shard's log can remove the series whose samples are all deleted.
    pub const DELETED_SERIES_REMOVAL: Self = Self(6);
    /// Since this level a cut passes over windows without samples, and its block begins after them.
    pub const SKIPPED_WINDOWS: Self = Self(7);
    /// Since this level writers repeat metadata, and a shard's log removes what none repeats.
    pub const METADATA_EXPIRY: Self = Self(7);
    /// Since this level a shard keeps the positions of the receivers of remote write from storage.
    pub const SEND_POSITIONS: Self = Self(7);
    /// Since this level all queriers can tell which metrics of a rule have no series.
    pub const MISSING_METRICS: Self = Self(8);
    /// Since this level a position has spans to send again or to skip, and knows whether its receiver reports counts.
    pub const SEND_ORDERS: Self = Self(8);
    /// Since this level a position keeps its skipped spans apart, and an operator can acknowledge their loss.
    pub const SEPARATE_SKIPS: Self = Self(9);
    /// Since this level a position knows which URLs of its receiver have reported counts.
    pub const COUNTS_BY_URL: Self = Self(9);
    /// Since this level a series with only late samples stays out of the main head.
    pub const LATE_SERIES: Self = Self(8);
    /// Since this level the alert state says up to which slot the recording rules of a group are stored.
    pub const RECORDING_PROGRESS: Self = Self(6);
    /// Since this level the alert state says when the gap began through which a rule's alerts are held.
    pub const GAP_STARTS: Self = Self(8);
    /// Since this level rules with many alerts leave a part of the alert state to the others.
    pub const ALERT_RESERVE: Self = Self(6);
    /// Since this level a new silence evicts an ended one if there is no other room.
    pub const SILENCE_EVICTION: Self = Self(10);
    /// Since this level every notifier ends an acknowledgement when its alerts have resolved.
    pub const ACKNOWLEDGEMENTS: Self = Self(10);
    /// Since this level the number of replicas can change.
    pub const CHANGEABLE_REPLICAS: Self = Self(6);
    /// Since this level queriers evaluate rules over ranges, and a delete can be a replacement.
    pub const BACKFILL: Self = Self(6);
    /// Since this level the index of a block has its label values in sorted lists.
    pub const INDEX_LISTS: Self = Self(6);
    /// Since this level raw blocks of a day or more store summaries.
    pub const BLOCK_SUMMARIES: Self = Self(9);
    /// Since this level leaders know batches of joined pushes, and count their refusals once.
    pub const JOINED_PUSHES: Self = Self(6);
    /// An ingester that reads this level reports its room in heartbeats, whatever the level of its cluster.
    pub const ROOM_REPORTS: Self = Self(7);
    /// Since this level calls without the cluster key can be refused.
    pub const CLUSTER_KEY: Self = Self(1);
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
