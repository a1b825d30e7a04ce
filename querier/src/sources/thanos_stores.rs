//! Thanos stores that queries read alongside Norn's clusters: sidecars, receivers, store gateways, and Queriers over them.
//!
//! 1. [`FollowedSource`] follows an entry of `norn.global.thanos`: where its stores are, and what each has (`endpoint`).
//! 2. [`QueriedStores`] decides what one query uses of them (`queried`). A cluster that Norn holds is dropped from their responses, or
//!    cut off at the time from which Norn holds it ([`HeldCluster`]), so that nothing is counted twice.
//! 3. A selector is sent to the stores that may have matching data (`select`). Replicas become one series by Thanos's own rule,
//!    so that a query gives the same result in Norn and Thanos (`samples`, `selection::merge_replicas`). `lists` asks for labels.
//! 4. A store that does not answer is not missed while its replica does (`twins`).

mod endpoint;
mod finest;
mod lists;
mod queried;
mod samples;
mod select;
mod twins;

use std::sync::Arc;
use std::time::Duration;

use api::{OtherCluster, QueryAdmission, ReadScope};
use config::norn::{GlobalConfig, ThanosSource};
use model::{LabelSet, TimestampMs};
use service::ServiceContext;

use self::endpoint::FollowedSource;
pub(crate) use self::queried::QueriedStores;
use super::HeldCluster;
use crate::ClusterConfigError;
use crate::metrics::EntryMetrics;

/// Thanos endpoints whose series are read.
pub(crate) struct ThanosStores {
    sources: Vec<Arc<FollowedSource>>,
    /// The time from which the local cluster's samples are used, if stores have older ones, ms.
    pub(crate) own_since_ms: Option<TimestampMs>,
}

impl ThanosStores {
    /// Follows the sources of the configuration. A query that may be partial waits `timeout` for a store.
    ///
    /// # Errors
    /// A message that names the source and the certificate that is invalid.
    pub(crate) fn new(
        context: &ServiceContext,
        config: &GlobalConfig,
        timeout: Duration,
        metrics: &EntryMetrics,
    ) -> Result<Self, ClusterConfigError> {
        let follow = |config: &ThanosSource| {
            let source = Arc::new(FollowedSource::new(context, config.clone(), timeout, metrics)?);
            let following = Arc::clone(&source).follow(context.shutdown());
            context.spawn(format!("thanos {}", config.name), following);
            Ok(source)
        };
        let sources = config.thanos.iter().map(follow).collect::<Result<Vec<_>, ClusterConfigError>>()?;
        Ok(Self { sources, own_since_ms: config.since_ms })
    }

    /// Returns once every store has answered or failed.
    pub(crate) async fn looked_at(&self) {
        for source in &self.sources {
            source.looked_at().await;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sources.is_empty()
    }

    /// Returns whether a source has this name.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.sources.iter().any(|source| source.config.name == name)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.sources.iter().map(|source| &source.config.name)
    }

    /// Returns the name of each source with the external labels of its stores; `None` for a store that has not answered yet.
    pub(crate) fn labels(&self) -> Vec<(&str, Option<LabelSet>)> {
        let mut found = Vec::new();
        for source in &self.sources {
            let name = source.config.name.as_str();
            for endpoint in source.endpoints().iter() {
                match endpoint.announced_labels() {
                    [] => found.push((name, None)),
                    sets => found.extend(sets.iter().map(|set| (name, Some(set.clone())))),
                }
            }
        }
        found
    }

    /// Returns the sources, for display.
    pub(crate) fn displayed(&self) -> impl Iterator<Item = OtherCluster> {
        self.sources.iter().map(|source| source.displayed())
    }

    /// Returns the stores as one query reads them.
    pub(crate) fn queried(
        &self,
        held: Arc<[HeldCluster]>,
        scope: &ReadScope,
        admission: QueryAdmission,
    ) -> QueriedStores {
        QueriedStores::new(&self.sources, held, scope, admission)
    }
}
