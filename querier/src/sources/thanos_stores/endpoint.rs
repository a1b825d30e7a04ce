//! One configured source: the addresses of its stores, and what each announces.

use std::convert::Infallible;
use std::future::pending;
use std::sync::{Arc, Once};
use std::time::Duration;

use api::{OtherCluster, ReadCluster};
use config::norn::ThanosSource;
use futures::future::join_all;
use model::{ErrorKind, LabelSet, Matcher, TimeRange};
use proto::connect::{Channel, MESSAGE_BYTES_MAX};
use proto::foreign::Pings;
use proto::thanos as wire;
use proto::thanos::info::info_client::InfoClient;
use proto::thanos::info::{InfoRequest, InfoResponse};
use proto::thanos::store_client::StoreClient;
use service::ServiceContext;
use storage::StorageError;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::ClusterConfigError;
use crate::data_nodes::hedge::HedgePolicy;
use crate::data_nodes::{CallError, kind_of};
use crate::metrics::EntryMetrics;
use crate::sources::callers::CalledEntry;
use crate::sources::connections::EntryConnections;
use crate::sources::connections::SilenceLimit;
use crate::sources::names::EntryNames;

/// A store says nothing while it works.
const WITHOUT_HEARTBEATS: (HedgePolicy, SilenceLimit) = (HedgePolicy::WhenLost, SilenceLimit::NONE);
/// How often each store is asked what it has.
const ASK_INTERVAL: Duration = Duration::from_secs(5);
/// How long it may take to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// After this time it is also asked on a new connection. If that answers first, the reads on the old one are hedged too.
const HEDGE_AFTER: Duration = Duration::from_secs(2);
/// The number of rounds between name lookups.
const LOOK_UP_ROUNDS: u32 = 6;
/// What errors call a store while the names of its source have no address.
const NO_ADDRESS: &str = "no address";

/// A store, or a Querier over several stores.
#[derive(Clone, Debug)]
pub(super) struct StoreEndpoint {
    pub(super) address: String,
    /// The times of its samples; `None` if it has no StoreAPI.
    pub(super) times: Option<TimeRange>,
    /// The external labels of its series. An empty set stands for any.
    label_sets: Arc<[LabelSet]>,
    /// Whether it is a receiver, which has only a share of the series with its labels.
    pub(super) is_receiver: bool,
    /// When it last answered, and how long that took.
    heard: Option<(Instant, Duration)>,
    /// Why it does not answer.
    pub(super) error: Option<Arc<str>>,
}

impl StoreEndpoint {
    /// Returns a store of which nothing is known, so that it may have anything.
    pub(super) fn new(address: String) -> Self {
        Self {
            address,
            times: Some(TimeRange::ALL),
            label_sets: [LabelSet::empty()].into(),
            is_receiver: false,
            heard: None,
            error: None,
        }
    }

    /// Returns the external labels of its series; none while it has not answered.
    pub(super) fn announced_labels(&self) -> &[LabelSet] {
        if self.heard.is_some() { &self.label_sets } else { &[] }
    }

    fn unresolved() -> Self {
        Self { error: Some("nothing is known yet".into()), ..Self::new(NO_ADDRESS.to_owned()) }
    }

    pub(super) fn announced(address: String, info: &InfoResponse, requested_at: Instant) -> Self {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let labels = |set: &wire::LabelSet| {
            LabelSet::from_pairs(set.labels.iter().map(|label| (text(&label.name), text(&label.value))))
        };
        let any = info.label_sets.is_empty().then(LabelSet::empty);
        Self {
            address,
            times: info.store.as_ref().map(|store| TimeRange::from_ms(store.min_time, store.max_time)),
            label_sets: info.label_sets.iter().map(labels).chain(any).collect(),
            is_receiver: info.component_type == "receive",
            heard: Some((Instant::now(), requested_at.elapsed())),
            error: None,
        }
    }

    /// Returns the label sets under which the store may have samples in a range that match a selector.
    pub(super) fn label_sets<'a>(
        &'a self,
        matchers: &'a [Matcher],
        range: TimeRange,
    ) -> impl Iterator<Item = &'a LabelSet> {
        let has_times = self.times.is_some_and(|times| times.start <= range.end && range.start <= times.end);
        let accepts = |set: &LabelSet, matcher: &Matcher| {
            let value = set.get(&matcher.name);
            value.is_empty() || matcher.matches(value)
        };
        self.label_sets
            .iter()
            .filter(move |set| has_times && matchers.iter().all(|matcher| accepts(set, matcher)))
    }
}

/// A source that is followed.
pub(super) struct FollowedSource {
    pub(super) config: ThanosSource,
    /// How long a query that may be partial waits for a store.
    pub(super) timeout: Duration,
    /// Logs once that the stores have history which is not read.
    pub(super) history_warning: Once,
    connections: EntryConnections,
    names: EntryNames,
    /// Never empty: without an address there is one that stands for all, and has an error.
    endpoints: watch::Sender<Arc<Vec<StoreEndpoint>>>,
    /// Cancelled once every store has answered or failed.
    looked_at: CancellationToken,
}

impl FollowedSource {
    pub(super) fn new(
        context: &ServiceContext,
        config: ThanosSource,
        timeout: Duration,
        metrics: &EntryMetrics,
    ) -> Result<Self, ClusterConfigError> {
        let called = CalledEntry {
            location: format!("norn.global.thanos: {}", config.name),
            addresses: &config.addresses,
            tls: config.tls.as_ref(),
            // Thanos servers disconnect callers that send keepalive pings as often as Norn does.
            pings: Pings::Left,
            counters: metrics.counters(&config.name),
        };
        let connections = called.connections(context, context.shutdown())?;
        let endpoints = watch::Sender::new(Arc::new(vec![StoreEndpoint::unresolved()]));
        Ok(Self {
            names: EntryNames::new(&config.addresses),
            config,
            timeout,
            history_warning: Once::new(),
            connections,
            endpoints,
            looked_at: CancellationToken::new(),
        })
    }

    pub(super) fn endpoints(&self) -> Arc<Vec<StoreEndpoint>> {
        Arc::clone(&self.endpoints.borrow())
    }

    fn is_resolved(&self) -> bool {
        self.endpoints().iter().all(|endpoint| endpoint.address != NO_ADDRESS)
    }

    /// Returns once a store has stopped answering, with the reason. Cancel-safe.
    pub(super) async fn lost(&self, address: &str) -> Arc<str> {
        let mut changes = self.endpoints.subscribe();
        loop {
            let endpoints = Arc::clone(&changes.borrow_and_update());
            let endpoint = endpoints.iter().find(|endpoint| endpoint.address == address);
            if let Some(error) = endpoint.and_then(|endpoint| endpoint.error.clone()) {
                return error;
            }
            changes.changed().await.expect("the source holds the sender");
        }
    }

    /// Returns the source's status, for display: that of its worst store, and the labels that all stores share.
    pub(super) fn displayed(&self) -> OtherCluster {
        let endpoints = self.endpoints();
        let to_error =
            |endpoint: &StoreEndpoint| Some(format!("{}: {}", endpoint.address, endpoint.error.as_ref()?));
        let mut sets = endpoints.iter().flat_map(|endpoint| endpoint.label_sets.iter());
        let first = sets.next().cloned().unwrap_or_else(LabelSet::empty);
        let shared =
            sets.fold(first, |shared, set| shared.filtered(|name| shared.get(name) == set.get(name)));
        let start_ms = endpoints.iter().filter_map(|endpoint| Some(endpoint.times?.start)).min();
        let heard = || endpoints.iter().filter_map(|endpoint| endpoint.heard);
        OtherCluster {
            name: self.config.name.clone(),
            error: endpoints.iter().find_map(to_error).unwrap_or_default(),
            clusters: vec![ReadCluster {
                name: self.config.name.clone(),
                labels: shared.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
                start_ms: start_ms.filter(|start_ms| (1..i64::MAX).contains(&start_ms.0)),
            }],
            release: String::new(),
            silent_for: heard().map(|(at, _)| at.elapsed()).max(),
            round_trip: heard().map(|(_, took)| took).max(),
        }
    }

    /// Returns once every store has answered or failed.
    pub(super) async fn looked_at(&self) {
        self.looked_at.cancelled().await;
    }

    /// Reads from the store at an address. `call` may run several times, also at once.
    pub(super) async fn read<T, Fut: Future<Output = Result<T, CallError>>>(
        &self,
        address: &String,
        call: impl Fn(StoreClient<Channel>) -> Fut,
    ) -> Result<T, StorageError> {
        let call = |channel| call(StoreClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX));
        let read = self.connections.read(std::slice::from_ref(address), WITHOUT_HEARTBEATS, pending(), call);
        read.await.map_err(|failed| match failed.error {
            CallError::Status(status) => self.error(address, kind_of(&status), status.message()),
            CallError::Local(error) => error,
        })
    }

    /// Asks a store what it has. Its connection has no pings, so this is also what finds a dead one.
    async fn ask_info(&self, address: &String) -> Result<InfoResponse, StorageError> {
        let call = |channel| async { Ok(InfoClient::new(channel).info(InfoRequest {}).await?.into_inner()) };
        let is_late = tokio::time::sleep(HEDGE_AFTER);
        let read = self.connections.read(std::slice::from_ref(address), WITHOUT_HEARTBEATS, is_late, call);
        let Ok(response) = tokio::time::timeout(RESPONSE_TIMEOUT, read).await else {
            self.connections.disconnect(address);
            let text = format!("no answer within {} s", RESPONSE_TIMEOUT.as_secs());
            return Err(StorageError::new(ErrorKind::Timeout, text));
        };
        response.map_err(|failed| match failed.error {
            CallError::Status(status) => {
                StorageError::with_source(kind_of(&status), status.message().to_owned(), status)
            }
            CallError::Local(error) => error,
        })
    }

    /// Polls the stores for their contents every few seconds, until shutdown.
    pub(super) async fn follow(self: Arc<Self>, shutdown: CancellationToken) -> Result<(), Infallible> {
        let mut round = 0_u32;
        loop {
            if round.is_multiple_of(LOOK_UP_ROUNDS) || !self.is_resolved() {
                self.find().await;
            }
            round = round.wrapping_add(1);
            if self.is_resolved() {
                let endpoints = self.endpoints();
                let calls = join_all(endpoints.iter().map(|endpoint| self.ask(endpoint))).await;
                self.endpoints.send_replace(Arc::new(calls));
            }
            self.looked_at.cancel();
            if shutdown.run_until_cancelled(tokio::time::sleep(ASK_INTERVAL)).await.is_none() {
                return Ok(());
            }
        }
    }

    /// Resolves names; a name that fails to resolve keeps its last addresses.
    async fn find(&self) {
        let (found, errors) = self.names.look_up().await;
        let known = self.endpoints();
        for error in &errors {
            warn!(source = self.config.name, error = error.to_string(), "cannot resolve Thanos stores");
        }
        let endpoint = |address: String| {
            let same = known.iter().find(|endpoint| endpoint.address == address);
            same.cloned().unwrap_or_else(|| StoreEndpoint::new(address))
        };
        let none = found.is_empty().then(StoreEndpoint::unresolved);
        self.endpoints.send_replace(Arc::new(found.into_iter().map(endpoint).chain(none).collect()));
    }

    async fn ask(&self, endpoint: &StoreEndpoint) -> StoreEndpoint {
        let StoreEndpoint { address, .. } = endpoint;
        let requested_at = Instant::now();
        match self.ask_info(address).await {
            Ok(reported) => {
                if endpoint.heard.is_none() || endpoint.error.is_some() {
                    info!(source = self.config.name, address, "Thanos store reachable");
                }
                StoreEndpoint::announced(address.clone(), &reported, requested_at)
            }
            Err(error) => {
                if endpoint.error.is_none() {
                    warn!(
                        source = self.config.name,
                        address,
                        error = error.message,
                        "Thanos store unreachable"
                    );
                }
                StoreEndpoint { error: Some(error.message.into()), ..endpoint.clone() }
            }
        }
    }
}
