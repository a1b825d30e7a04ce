//! Follows one entry of the configuration: which of its queriers answers, and which clusters are behind it.
//!
//! One querier at a time is watched and queried; when it stops responding, the next takes over. The entry is unreachable once
//! no querier has answered in a round. Its last announcement is kept.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use config::norn::{ClusterAddress, RemoteCluster};
use proto::clusters::clusters_client::ClustersClient;
use proto::clusters::{Announcement, WatchRequest};
use proto::connect::{Channel, Connector, MESSAGE_BYTES_MAX, noticing};
use proto::foreign::Pings;
use service::ServiceContext;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::DropGuard;
use tracing::{info, warn};

use super::callers::CalledEntry;
use super::known::KnownCluster;
use crate::fleet::hedge::CallPace;

/// How long a querier may be silent: it sends a keepalive every two seconds.
const SILENCE_MAX: Duration = Duration::from_secs(8);
/// After this silence (two missed keepalives) a querier seems unreachable, and calls to it also go to another querier.
const LOST_AFTER: Duration = Duration::from_millis(4_500);
/// How often names are resolved while a querier is watched: its cluster may have new queriers.
const LOOK_UP_INTERVAL: Duration = Duration::from_secs(30);
/// How long a querier may take to send its first message.
const FIRST_WORD_MAX: Duration = Duration::from_secs(3);
/// The pause between two rounds in which no querier answered.
const PAUSE: Duration = Duration::from_millis(500);
/// How often the round trip is measured.
const MEASURE_INTERVAL: Duration = Duration::from_secs(10);
/// A round trip that takes longer is not measured, so that silence is noticed in time.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);
/// The timeout for resolving a name.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether an entry answers.
#[derive(Clone, Debug, Default)]
pub(crate) enum EntryHealth {
    /// No querier has answered or failed yet.
    #[default]
    Unknown,
    Live,
    Away {
        reason: Arc<str>,
    },
}

/// The last known status of an entry.
#[derive(Clone, Debug, Default)]
pub(crate) struct WatchedStatus {
    pub(crate) health: EntryHealth,
    /// The addresses of its queriers, the watched one first.
    pub(crate) addresses: Arc<Vec<String>>,
    /// The clusters behind the entry; `None` until it has announced them.
    pub(crate) clusters: Option<Arc<Vec<KnownCluster>>>,
    /// The external labels that stand in for an announcement; empty if none are configured.
    pub(crate) configured_labels: Arc<BTreeMap<String, String>>,
    /// The release of the querier that announced them.
    pub(crate) release: String,
    /// When its last message arrived.
    pub(crate) heard_at: Option<Instant>,
    /// The round-trip time of an empty request.
    pub(crate) round_trip: Option<Duration>,
}

/// An entry that is followed until this value is dropped.
pub(crate) struct FollowedEntry {
    pub(crate) config: RemoteCluster,
    connector: Connector,
    status: watch::Receiver<WatchedStatus>,
    pub(crate) pace: CallPace,
    _followed: DropGuard,
}

/// The task that follows an entry.
struct EntryFollower {
    config: RemoteCluster,
    connector: Connector,
    status: watch::Sender<WatchedStatus>,
}

impl FollowedEntry {
    /// Begins to follow an entry.
    ///
    /// # Errors
    /// A message that names the entry and the certificate that is invalid.
    pub(crate) fn follow(context: &ServiceContext, config: RemoteCluster) -> Result<Arc<Self>, String> {
        let over = context.shutdown().child_token();
        let called = CalledEntry {
            location: format!("norn.global.clusters: {}", config.name),
            addresses: &config.addresses,
            tls: config.tls.as_ref(),
            pings: Pings::Sent,
        };
        let connector = called.connector(context, over.clone())?;
        let configured_labels = Arc::new(config.external_labels.clone());
        let (sender, status) =
            watch::channel(WatchedStatus { configured_labels, ..WatchedStatus::default() });
        let follower = EntryFollower { config: config.clone(), connector: connector.clone(), status: sender };
        let ended = over.clone();
        context.spawn(format!("cluster {}", config.name), async move {
            let follow = async { tokio::join!(follower.run(), follower.look_up_again()) };
            ended.run_until_cancelled(follow).await;
            Ok::<(), Infallible>(())
        });
        Ok(Arc::new(Self {
            config,
            connector,
            status,
            pace: CallPace::default(),
            _followed: over.drop_guard(),
        }))
    }

    pub(crate) fn status(&self) -> watch::Receiver<WatchedStatus> {
        self.status.clone()
    }

    /// Returns a client for a querier, which notifies when a response begins.
    pub(crate) fn client(
        &self,
        address: &str,
        begun: &Arc<Notify>,
    ) -> Result<ClustersClient<Channel>, String> {
        Ok(client(noticing(self.connector.channel(address)?, Some(begun))))
    }

    /// Returns once the watched querier seems unreachable.
    pub(crate) async fn lost(&self) {
        loop {
            let heard_at = self.status.borrow().heard_at;
            let Some(lost_at) = heard_at.map(|heard_at| heard_at + LOST_AFTER) else {
                return pending().await;
            };
            if lost_at <= Instant::now() {
                return;
            }
            tokio::time::sleep_until(lost_at).await;
        }
    }

    /// Returns the reason once the entry is unreachable.
    pub(crate) async fn away(&self) -> Arc<str> {
        let mut statuses = self.status();
        let away = statuses.wait_for(|status| matches!(status.health, EntryHealth::Away { .. })).await;
        match away.map(|status| status.health.clone()) {
            Ok(EntryHealth::Away { reason }) => reason,
            _ => "it was removed from the configuration".into(),
        }
    }
}

fn client(channel: Channel) -> ClustersClient<Channel> {
    ClustersClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

impl EntryFollower {
    /// Watches the entry's queriers, one after another.
    async fn run(&self) {
        loop {
            let mut reasons = self.look_up().await;
            let addresses = Arc::clone(&self.status.borrow().addresses);
            let mut has_heard = false;
            for address in addresses.iter() {
                match self.listen(address).await {
                    (true, reason) => {
                        info!(
                            cluster = self.config.name,
                            address, reason, "remote querier stopped responding"
                        );
                        has_heard = true;
                        break;
                    }
                    (false, reason) => reasons.push(format!("{address}: {reason}")),
                }
            }
            if !has_heard {
                self.gone(&reasons.join("; "));
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// Records that no querier answers.
    fn gone(&self, reason: &str) {
        self.status.send_if_modified(|status| {
            let is_news = !matches!(&status.health, EntryHealth::Away { .. });
            if is_news {
                warn!(cluster = self.config.name, reason, "remote cluster unreachable");
            }
            status.health = EntryHealth::Away { reason: reason.into() };
            is_news
        });
    }

    /// Resolves the queriers' addresses and returns the errors. A name that fails to resolve keeps its last addresses.
    async fn look_up(&self) -> Vec<String> {
        let (found, errors) = look_up(&self.config.addresses).await;
        if errors.is_empty() || self.status.borrow().addresses.is_empty() {
            self.status.send_if_modified(|status| {
                status.addresses = Arc::new(found);
                false
            });
        }
        errors
    }

    /// Resolves names periodically, so that other queriers are known when the watched one fails.
    async fn look_up_again(&self) {
        loop {
            tokio::time::sleep(LOOK_UP_INTERVAL).await;
            let is_live = matches!(self.status.borrow().health, EntryHealth::Live);
            if is_live {
                self.look_up().await;
            }
        }
    }

    /// Watches one querier until it stops responding; returns whether it sent anything, and why the watch ended.
    async fn listen(&self, address: &str) -> (bool, String) {
        let mut client = match self.connector.channel(address) {
            Ok(channel) => client(channel),
            Err(error) => return (false, error.into()),
        };
        let late = |_| "no answer in time".to_owned();
        let reported = |status: tonic::Status| status.message().to_owned();
        let stream = tokio::time::timeout(FIRST_WORD_MAX, client.watch(WatchRequest {})).await;
        let mut stream = match stream.map_err(late).and_then(|response| response.map_err(reported)) {
            Ok(stream) => stream.into_inner(),
            Err(reason) => return (false, reason),
        };
        let mut timeout = FIRST_WORD_MAX;
        let mut has_heard = false;
        let mut measured_at: Option<Instant> = None;
        loop {
            let next = match tokio::time::timeout(timeout, stream.message()).await {
                Ok(Ok(Some(next))) => next,
                Ok(Ok(None)) => return (has_heard, "it stopped".to_owned()),
                Ok(Err(status)) => return (has_heard, status.message().to_owned()),
                Err(_) => return (has_heard, format!("silent for {} s", timeout.as_secs())),
            };
            self.heard(address, next);
            (timeout, has_heard) = (SILENCE_MAX, true);
            if measured_at.is_none_or(|measured_at| measured_at.elapsed() >= MEASURE_INTERVAL) {
                self.measure(&mut client).await;
                measured_at = Some(Instant::now());
            }
        }
    }

    /// Measures the round trip: the connection is already open, and a querier begins to answer a watcher at once.
    async fn measure(&self, client: &mut ClustersClient<Channel>) {
        let requested_at = Instant::now();
        if let Ok(Ok(_)) = tokio::time::timeout(ROUND_TRIP_MAX, client.watch(WatchRequest {})).await {
            self.status.send_if_modified(|status| {
                status.round_trip = Some(requested_at.elapsed());
                false
            });
        }
    }

    /// Warns if the configured labels are wrong, since queries rely on them after a restart.
    fn compare_labels(&self, clusters: &[KnownCluster]) {
        let configured = &self.config.external_labels;
        let differs = |known: &&KnownCluster| {
            known.ready && configured.iter().any(|(name, value)| known.external.get(name) != Some(value))
        };
        if let Some(known) = clusters.iter().find(differs) {
            warn!(
                cluster = self.config.name,
                ?configured,
                announced = ?known.external,
                "remote cluster reports different external labels than configured: correct external_labels in norn.global.clusters"
            );
        }
    }

    fn heard(&self, address: &str, announcement: Announcement) {
        self.status.send_if_modified(|status| {
            let was_live = matches!(status.health, EntryHealth::Live);
            if !was_live {
                info!(cluster = self.config.name, release = announcement.release, "remote cluster reachable");
            }
            status.health = EntryHealth::Live;
            status.heard_at = Some(Instant::now());
            let position = status.addresses.iter().position(|known| known == address);
            if let Some(position) = position.filter(|position| *position > 0) {
                // From now on this one is asked first.
                Arc::make_mut(&mut status.addresses).rotate_left(position);
            }
            if !announcement.unchanged {
                let clusters: Vec<_> = announcement.clusters.into_iter().map(KnownCluster::from).collect();
                self.compare_labels(&clusters);
                status.clusters = Some(Arc::new(clusters));
                status.release = announcement.release;
            }
            !was_live || !announcement.unchanged
        });
    }
}

/// Resolves configured addresses; returns every `host:port` found, and an error for each name that failed.
pub(crate) async fn look_up(addresses: &[ClusterAddress]) -> (Vec<String>, Vec<String>) {
    let mut found = Vec::new();
    let mut errors = Vec::new();
    for address in addresses {
        let looked_up = match address {
            ClusterAddress::Fixed(address) => Ok(vec![address.clone()]),
            ClusterAddress::Hosts(address) => in_time(hosts(address)).await,
            ClusterAddress::Services(name) => {
                in_time(async { discovery::services(name).await.map_err(|error| error.to_string()) }).await
            }
        };
        match looked_up {
            Ok(addresses) => found.extend(addresses),
            Err(failure) => errors.push(failure),
        }
    }
    found.dedup();
    (found, errors)
}

async fn in_time<T>(look_up: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let late = |_| "DNS lookup timed out".to_owned();
    tokio::time::timeout(LOOK_UP_TIMEOUT, look_up).await.map_err(late)?
}

async fn hosts(address: &str) -> Result<Vec<String>, String> {
    let found = tokio::net::lookup_host(address).await;
    let found = found.map_err(|error| format!("could not resolve {address:?}: {error}"))?;
    Ok(found.map(|address| address.to_string()).collect())
}
