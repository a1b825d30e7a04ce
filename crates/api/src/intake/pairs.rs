//! HA pairs: finds the pair and the replica that sent each series, and keeps only the series of elected replicas.
//!
//! Each series is judged by its own labels, since a relay mixes senders in one request. Not here: the election.
//! Reasons: `docs/decisions/0046-ha-pairs-per-series.md`.

use std::collections::HashMap;
use std::fmt;
use std::sync::LazyLock;

use async_trait::async_trait;
use memchr::memmem::Finder;
use model::ErrorKind;
use storage::{SeriesLabels, SeriesWrite, StorageError};

use super::{PointCounts, PushRefusal, RefusalReason};
use crate::write::labels::values_of;

/// A series with both of these labels comes from an HA pair.
pub(crate) const CLUSTER: &str = "cluster";
/// This one is not stored then.
pub(crate) const REPLICA: &str = "__replica__";
/// The Prometheus operator sets this label to the namespace and name of the resource.
const PROMETHEUS: &str = "prometheus";
/// Maximum number of replicas in one request: each may cost an entry in the control group's log.
const SENDERS_MAX: usize = 2_000;

static REPLICA_FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(REPLICA));

/// Elects the replica whose samples are accepted in each HA pair: Prometheus servers that send the same series.
#[async_trait]
pub trait HaPairs: Send + Sync {
    /// Records that a replica of a pair sent samples, and returns the pair's elected replica.
    ///
    /// # Errors
    /// Kind `Invalid` when there are too many pairs; `Unavailable` when it cannot be known now.
    async fn hear(&self, pair: HaPair<'_>, replica: &str) -> Result<String, StorageError>;
}

/// What the replicas of one HA pair have in common. It displays as the pair's name in the control state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct HaPair<'a> {
    /// The label `cluster`.
    pub cluster: &'a str,
    prometheus: &'a str,
    /// Empty for the first shard, and without sharding.
    shard: &'a str,
}

impl fmt::Display for HaPair<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.cluster)?;
        for (name, value) in [(PROMETHEUS, self.prometheus), ("shard", self.shard)] {
            if !value.is_empty() {
                write!(f, ", {name}={value}")?;
            }
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Sender<'a> {
    pair: HaPair<'a>,
    replica: &'a str,
}

/// The series that were taken out of a request.
#[derive(Default)]
pub(super) struct DroppedSeries {
    /// The points that standbys sent.
    pub(super) standby: PointCounts,
    /// One for each reason.
    pub(super) refusals: Vec<PushRefusal>,
}

impl DroppedSeries {
    /// Returns the index of a reason's refusal, and adds it if it is new.
    fn index_of(&mut self, reason: RefusalReason, example: impl FnOnce() -> String) -> usize {
        self.refusals.iter().position(|refusal| refusal.reason == reason).unwrap_or_else(|| {
            self.refusals.push(PushRefusal { reason, samples: 0, example: example() });
            self.refusals.len() - 1
        })
    }

    /// Returns the index of the refusal for a sender's series; `None` if it is elected.
    async fn judge(
        &mut self,
        pairs: &dyn HaPairs,
        sender: Sender<'_>,
    ) -> Result<Option<usize>, StorageError> {
        let Sender { pair, replica } = sender;
        match pairs.hear(pair, replica).await {
            Ok(elected) if elected == replica => Ok(None),
            Ok(elected) => Ok(Some(self.index_of(RefusalReason::HaStandby, || {
                format!("replicas did not match, rejecting sample: replica={replica}, elected={elected}")
            }))),
            Err(error) if error.kind == ErrorKind::Invalid => {
                let example = || format!("HA pair \"{pair}\" is refused: {error}");
                Ok(Some(self.index_of(RefusalReason::HaPairLimit, example)))
            }
            Err(error) => Err(error),
        }
    }
}

/// Removes the series of replicas that are not elected, and the label `__replica__` from the others.
///
/// # Errors
/// When the elected replica of a pair cannot be known now.
pub(super) async fn keep_elected(
    pairs: &dyn HaPairs,
    series: &mut Vec<SeriesWrite>,
) -> Result<DroppedSeries, StorageError> {
    let mut dropped = DroppedSeries::default();
    let mut judged = HashMap::new();
    let mut previous = None;
    // The position of each series that comes from a pair, and the index of its refusal.
    let mut verdicts: Vec<(usize, Option<usize>)> = Vec::new();
    for (position, one) in series.iter().enumerate() {
        let Some(sender) = sender_of(&one.labels) else { continue };
        let known = match previous {
            Some((same, verdict)) if same == sender => Some(verdict),
            _ => judged.get(&sender).copied(),
        };
        let verdict = match known {
            Some(verdict) => verdict,
            None if judged.len() >= SENDERS_MAX => Some(dropped.index_of(RefusalReason::HaPairLimit, || {
                format!(
                    "the request names more than {SENDERS_MAX} replicas of HA pairs: send smaller batches"
                )
            })),
            None => {
                let verdict = dropped.judge(pairs, sender).await?;
                judged.insert(sender, verdict);
                verdict
            }
        };
        previous = Some((sender, verdict));
        verdicts.push((position, verdict));
    }
    let mut verdicts = verdicts.into_iter().peekable();
    let mut positions = 0_usize..;
    series.retain_mut(|one| {
        let position = positions.next();
        let Some((_, verdict)) = verdicts.next_if(|(at, _)| Some(*at) == position) else { return true };
        if let Some(index) = verdict {
            let refusal = &mut dropped.refusals[index];
            refusal.samples += (one.samples.len() + one.histograms.len()) as u64;
            if refusal.reason == RefusalReason::HaStandby {
                dropped.standby.add(one);
            }
        } else if let SeriesLabels::Set(labels) = &mut one.labels {
            // Labels of remote write lose it when they are decoded, which most never are.
            *labels = labels.without(&[REPLICA]);
        }
        verdict.is_none()
    });
    Ok(dropped)
}

/// Returns the replica of an HA pair that sent a series; `None` when it names none.
fn sender_of(labels: &SeriesLabels) -> Option<Sender<'_>> {
    const NAMES: [&str; 3] = [CLUSTER, PROMETHEUS, REPLICA];
    let [cluster, prometheus, replica] = match labels {
        SeriesLabels::Set(set) => {
            REPLICA_FINDER.find(set.as_bytes())?;
            NAMES.map(|name| set.get(name))
        }
        SeriesLabels::Sent(sent) => {
            REPLICA_FINDER.find(&sent.bytes)?;
            values_of(&sent.bytes, NAMES)?
        }
    };
    if cluster.is_empty() || replica.is_empty() {
        return None;
    }
    let shard = shard_of(replica).unwrap_or_default();
    Some(Sender { pair: HaPair { cluster, prometheus, shard }, replica })
}

/// Returns the shard in a name that ends in `-shard-<number>-<replica>`, as those of the Prometheus operator's pods do.
fn shard_of(replica: &str) -> Option<&str> {
    let (rest, _) = replica.rsplit_once('-')?;
    let (rest, shard) = rest.rsplit_once('-')?;
    (rest.ends_with("-shard") && shard.bytes().all(|byte| byte.is_ascii_digit())).then_some(shard)
}

#[cfg(test)]
mod tests {
    use model::LabelSet;

    use super::*;
    use crate::write::labels::tests::series;

    #[test]
    fn a_pair_is_named_by_cluster_resource_and_shard() {
        for (cluster, prometheus, replica, expected) in [
            ("eu", "", "a", Some("eu")),
            ("eu", "", "prom-1-0", Some("eu")),
            ("eu", "", "prom-shard-a-0", Some("eu")),
            ("eu", "", "prom-shard-1", Some("eu")),
            ("eu", "", "prom-shard-12-b", Some("eu, shard=12")),
            ("eu", "m/k8s", "prometheus-k8s-1", Some("eu, prometheus=m/k8s")),
            ("eu", "m/k8s", "prometheus-k8s-shard-1-0", Some("eu, prometheus=m/k8s, shard=1")),
            ("", "m/k8s", "a", None),
            ("eu", "__replica__", "", None),
        ] {
            let pairs =
                [("__name__", "up"), (CLUSTER, cluster), (PROMETHEUS, prometheus), (REPLICA, replica)];
            for labels in [series(&pairs), LabelSet::from_pairs(pairs).into()] {
                let found = sender_of(&labels).map(|sender| (sender.pair.to_string(), sender.replica));
                assert_eq!(found, expected.map(|name| (name.to_owned(), replica)), "{pairs:?}");
            }
        }
    }
}
