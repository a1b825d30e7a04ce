//! The alarms: alerts that Norn raises about itself, without a rule, a query or the bucket.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{LabelSet, TimestampMs};

use crate::AlertNotice;

/// A built-in alert. Each has a page in `docs/runbooks`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "the summaries are the documentation")]
pub enum Alarm {
    ControlGroupUnavailable,
    RulesNotEvaluated,
    RulesFailing,
    RuleInputDropped,
    NotificationsFailing,
    TargetsNotScraped,
    SamplesDropped,
    ClusterUnreachable,
    NoBlockPublished,
    BucketHeartbeatFailing,
    DeletionsFailing,
    DiskAlmostFull,
    RedundancyLost,
    RemoteWriteBehind,
    ShardWithoutLeader,
    ConfigurationRejected,
    RetentionDroppedMuch,
}

impl Alarm {
    /// All alarms.
    pub const ALL: [Self; 17] = [
        Self::ControlGroupUnavailable,
        Self::RulesNotEvaluated,
        Self::RulesFailing,
        Self::RuleInputDropped,
        Self::NotificationsFailing,
        Self::TargetsNotScraped,
        Self::SamplesDropped,
        Self::ClusterUnreachable,
        Self::NoBlockPublished,
        Self::BucketHeartbeatFailing,
        Self::DeletionsFailing,
        Self::DiskAlmostFull,
        Self::RedundancyLost,
        Self::RemoteWriteBehind,
        Self::ShardWithoutLeader,
        Self::ConfigurationRejected,
        Self::RetentionDroppedMuch,
    ];
    /// How long a process must be without the control group before it raises [`Alarm::ControlGroupUnavailable`].
    pub const OUTAGE_ALARM_DELAY_MS: i64 = 120_000;

    /// Returns the value of `alertname`.
    pub fn name(self) -> &'static str {
        match self {
            Self::ControlGroupUnavailable => "NornControlGroupUnavailable",
            Self::RulesNotEvaluated => "NornRulesNotEvaluated",
            Self::RulesFailing => "NornRulesFailing",
            Self::RuleInputDropped => "NornRuleInputDropped",
            Self::NotificationsFailing => "NornNotificationsFailing",
            Self::TargetsNotScraped => "NornTargetsNotScraped",
            Self::SamplesDropped => "NornSamplesDropped",
            Self::ClusterUnreachable => "NornClusterUnreachable",
            Self::NoBlockPublished => "NornNoBlockPublished",
            Self::BucketHeartbeatFailing => "NornBucketHeartbeatFailing",
            Self::DeletionsFailing => "NornDeletionsFailing",
            Self::DiskAlmostFull => "NornDiskAlmostFull",
            Self::RedundancyLost => "NornRedundancyLost",
            Self::RemoteWriteBehind => "NornRemoteWriteBehind",
            Self::ShardWithoutLeader => "NornShardWithoutLeader",
            Self::ConfigurationRejected => "NornConfigurationRejected",
            Self::RetentionDroppedMuch => "NornRetentionDroppedMuch",
        }
    }

    fn severity(self) -> &'static str {
        match self {
            Self::SamplesDropped
            | Self::RuleInputDropped
            | Self::ClusterUnreachable
            | Self::ConfigurationRejected
            | Self::RemoteWriteBehind
            | Self::BucketHeartbeatFailing
            | Self::DeletionsFailing => "warning",
            _ => "critical",
        }
    }

    fn summary(self) -> &'static str {
        match self {
            Self::ControlGroupUnavailable => {
                "A majority of the ingesters cannot be reached. Without it, no rule is evaluated and no silence can be changed."
            }
            Self::RulesNotEvaluated => {
                "Some rules are not evaluated, so they record nothing and raise no new alert."
            }
            Self::RulesFailing => {
                "Some rules fail, so they record nothing, and their alerts cannot fire or resolve."
            }
            Self::RuleInputDropped => {
                "An alerting rule needs series that norn.dropped_series lists. Without them its alerts cannot fire."
            }
            Self::NotificationsFailing => "Some notifications are not delivered.",
            Self::TargetsNotScraped => "Some targets are not scraped, so rules see no new samples of them.",
            Self::SamplesDropped => "Some samples are refused or dropped.",
            Self::ClusterUnreachable => "Another cluster does not answer queries.",
            Self::NoBlockPublished => {
                "Some blocks do not reach the bucket, and the disks of the ingesters fill."
            }
            Self::BucketHeartbeatFailing => {
                "The heartbeat does not reach the bucket, so publishing blocks and queries of older data may fail too."
            }
            Self::DeletionsFailing => "Old blocks cannot be deleted, so the bucket keeps growing.",
            Self::RemoteWriteBehind => "Stored samples do not reach a receiver of remote write.",
            Self::DiskAlmostFull => "The disk of an ingester is almost full.",
            Self::RedundancyLost => {
                "An ingester is down or stuck, and the cluster would not survive the loss of another."
            }
            Self::ShardWithoutLeader => {
                "Writes have stopped and queries may fail, because a shard has no leader."
            }
            Self::ConfigurationRejected => {
                "A resource of prometheus-operator, a list of clusters or a hub's configuration is invalid, and is not in force."
            }
            Self::RetentionDroppedMuch => {
                "A change of the retention has removed much history. Undo that change now, or the samples are deleted for good."
            }
        }
    }

    /// Returns the alert, without external labels. `base_url` is that of a process of the cluster, which serves the runbook.
    pub fn notice(
        self,
        description: &str,
        base_url: &str,
        starts_at_ms: TimestampMs,
        ends_at_ms: TimestampMs,
    ) -> AlertNotice {
        let annotations = BTreeMap::from([
            ("summary".to_owned(), self.summary().to_owned()),
            ("description".to_owned(), description.to_owned()),
            ("runbook_url".to_owned(), format!("{base_url}/runbooks/{}.md", self.name())),
        ]);
        AlertNotice {
            labels: LabelSet::from_pairs([("alertname", self.name()), ("severity", self.severity())]),
            annotations: Arc::new(annotations),
            starts_at_ms,
            ends_at_ms,
        }
    }
}
