//! How the recent part of a shard was read: from which replica, and how much of it may be missing; and each
//! cluster's part in a query.

use std::time::Duration;

use model::ShardId;

/// The state of the replica that answered, the most reliable first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReadBy {
    /// The leader, which has everything that was acknowledged.
    Leader,
    /// A follower that confirmed that it is up to date.
    Follower,
    /// A replica that could not confirm it: samples of the last `age` may be missing.
    Stale {
        /// How far back samples may be missing.
        age: Duration,
    },
}

impl ReadBy {
    /// Returns a word for the state.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Stale { .. } => "stale",
        }
    }

    /// Returns how far back samples may be missing.
    pub fn age(self) -> Duration {
        match self {
            Self::Leader | Self::Follower => Duration::ZERO,
            Self::Stale { age } => age,
        }
    }
}

/// How one shard was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardRead {
    /// The shard that was read.
    pub shard: ShardId,
    /// The name of the replica's node.
    pub replica: String,
    /// The least reliable state, when there were several answers.
    pub by: ReadBy,
}

impl ShardRead {
    /// Returns a warning for the user when samples may be missing.
    pub fn warning(&self) -> Option<String> {
        let Self { shard, replica, by } = self;
        let ReadBy::Stale { age } = by else { return None };
        let age = age.as_secs_f64();
        Some(format!(
            "shard {shard} has no leader at the moment: {replica} answered, and samples of the last {age:.1}s may be missing"
        ))
    }
}

/// One cluster's part in a query.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterRead {
    /// The cluster's name in the configuration.
    pub name: String,
    /// The [`crate::FragmentEvaluator::name`] of the cluster's evaluator.
    pub evaluator: String,
    /// Why it was not asked; `None` when it was.
    pub left_out: Option<String>,
    /// The cluster's data that is missing from the result, when partial results were allowed.
    pub missing: Option<String>,
    /// Bytes received from the cluster, compressed.
    pub bytes: u64,
    /// Time from the first request to the last response.
    pub took: Duration,
}
