//! Reports the changeable settings of this ingester's file to the control group, which changes them once they have a majority.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use cluster::growth::GrowthRule;
use cluster::{ClusterSettings, ControlCommand, SeriesLimits, WantedSettings};
use model::TimestampMs;
use session::{ClusterSession, KnownSession, NumberSetting};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use crate::IngesterConfig;

/// The pause after a report, so that its effect is seen before the next one, or before it is retried.
const REPORT_PAUSE: Duration = Duration::from_millis(200);

/// What the configuration of an ingester says about the changeable settings.
#[derive(Clone, Debug)]
pub struct SettingsRequest {
    /// `None` keeps those in force.
    pub external_labels: Option<BTreeMap<String, String>>,
    /// Whether the cluster forgets its former labels.
    pub forgets_former_labels: bool,
    /// `None` keeps the window in force, and `Some(None)` asks for the default.
    pub out_of_order_window_ms: Option<Option<i64>>,
    /// Replicas per shard.
    pub replicas: u32,
}

impl SettingsRequest {
    /// Completes the request with the settings in force.
    fn complete(self, in_force: &ClusterSettings) -> WantedSettings {
        WantedSettings {
            external_labels: self.external_labels.unwrap_or_else(|| in_force.external_labels.clone()),
            forgets_former_labels: self.forgets_former_labels,
            out_of_order_window_ms: self.out_of_order_window_ms.unwrap_or(in_force.given_window_ms()),
            replicas: Some(self.replicas),
        }
    }
}

/// Reports the settings that this ingester applies to a whole group while it leads it.
pub(crate) fn report_shared(config: &IngesterConfig, session: &ClusterSession) {
    let settings = session.shared_settings();
    settings.report_limits(&config.limits);
    settings.report("norn.storage.read_only_bucket", &config.bucket.is_read_only.to_string());
    settings.report("norn.cluster.election_timeout", &config.election_timeout().as_millis().to_string());
    let millis = |duration: Duration| duration.as_millis() as u64;
    let split_series = config.norn.cluster.split_series.unwrap_or(cluster::split::SERIES_MAX);
    for (setting, value) in [
        (NumberSetting::ReplaceAfterMs, millis(config.replace_after())),
        (NumberSetting::RaiseLevelAfterMs, millis(config.raise_level_after())),
        (NumberSetting::SplitSeries, if split_series == 0 { NumberSetting::NEVER } else { split_series }),
        (NumberSetting::Shards, u64::from(config.norn.cluster.shards.unwrap_or(0))),
        (NumberSetting::SeriesLabelsBytes, config.series_labels_bytes_max as u64),
        (
            NumberSetting::ShippingIntervalMs,
            config.bucket.shipping_interval.map_or(NumberSetting::NEVER, millis),
        ),
    ] {
        settings.report_number(setting, value);
    }
}

/// Returns when shards are split; `None` while that is unknown, since shards never merge.
pub(crate) fn find_growth_rule(session: &ClusterSession) -> Option<GrowthRule> {
    let settings = session.shared_settings();
    Some(GrowthRule {
        series_max: settings.number(NumberSetting::SplitSeries)?,
        shards_min: settings.number(NumberSetting::Shards).unwrap_or(0) as usize,
    })
}

/// Returns how large the labels of a new series may be: this ingester's own limit, until that of the cluster is known.
pub(crate) fn find_labels_limit(session: &ClusterSession, own_bytes_max: usize) -> usize {
    let in_force = session.shared_settings().number(NumberSetting::SeriesLabelsBytes);
    in_force.map_or(own_bytes_max, |bytes| bytes as usize)
}

/// Proposes this ingester's series limits whenever they have a majority and are not in force, until shutdown. The control leader
/// cannot do that, since it may have other limits and knows only the digest of these.
pub(crate) async fn propose_limits(
    session: Arc<ClusterSession>,
    limits: Arc<ArcSwap<SeriesLimits>>,
    shutdown: CancellationToken,
) -> Result<(), crate::IngesterError> {
    let differs = |session: &KnownSession| {
        let state = session.state();
        // A new cluster takes the limits of its first leader.
        let is_new = state.shard_map.shards.is_empty();
        !is_new && limits.load_full() != state.series_limits
    };
    let follow = async {
        let session = session.wait_joined().await;
        loop {
            session
                .shared_settings()
                .wait_until(|settings| settings.is_agreed(SeriesLimits::KEY) && differs(&session))
                .await;
            let own = limits.load_full();
            let command = ControlCommand::SetSeriesLimits { limits: (*own).clone() };
            match session.propose(&command).await {
                Ok(_) => {
                    info!(label = own.label, series = own.series, total = own.total, "series limits set")
                }
                Err(error) => debug!(%error, "cannot set the series limits; retrying"),
            }
            tokio::time::sleep(REPORT_PAUSE).await;
        }
    };
    shutdown.run_until_cancelled(follow).await;
    Ok(())
}

/// Reports until shutdown. `wanted` is `None` while this node asks for nothing.
pub(crate) async fn report(
    session: Arc<ClusterSession>,
    mut wanted: watch::Receiver<Option<SettingsRequest>>,
    shutdown: CancellationToken,
) -> Result<(), crate::IngesterError> {
    let mut joins = session.watch_joins();
    let follow = async {
        let mut states = session.known().await.watch();
        loop {
            let state = states.borrow_and_update().clone();
            let request = wanted.borrow_and_update().clone();
            let own =
                request.zip(state.settings.as_deref()).map(|(request, in_force)| request.complete(in_force));
            let node = session.config().claimed;
            let due = own.filter(|own| node.is_some_and(|node| state.awaits_settings_of(node, own)));
            let Some(own) = due else {
                tokio::select! {
                    Ok(()) = states.changed() => continue,
                    Ok(()) = wanted.changed() => continue,
                    else => return,
                }
            };
            if let Some(member) = session.membership() {
                let command = ControlCommand::WantSettings {
                    node: member.node,
                    epoch: member.epoch,
                    wanted: own,
                    at_ms: Some(TimestampMs::now()),
                };
                if let Err(error) = session.propose(&command).await {
                    debug!(%error, "cannot report settings; retrying");
                }
            }
            tokio::select! {
                () = tokio::time::sleep(REPORT_PAUSE) => {}
                Ok(()) = joins.changed() => {}
            }
        }
    };
    shutdown.run_until_cancelled(follow).await;
    Ok(())
}
