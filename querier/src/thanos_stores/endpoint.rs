//! One configured source: the addresses of its stores, and what each announces.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use config::norn::ThanosSource;
use futures::future::join_all;
use model::{Matcher, TimeRange};
use parking_lot::RwLock;
use proto::connect::{Channel, Connector, MESSAGE_BYTES_MAX};
use proto::foreign::Pings;
use proto::thanos::LabelSet;
use proto::thanos::info::info_client::InfoClient;
use proto::thanos::info::{InfoRequest, InfoResponse};
use proto::thanos::store_client::StoreClient;
use service::ServiceContext;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::callers::CalledEntry;
use crate::clusters::look_up;

/// How often each store is asked what it has.
const ASK_INTERVAL: Duration = Duration::from_secs(5);
/// How long it may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of rounds between name lookups.
const LOOK_UP_ROUNDS: u32 = 6;

/// A store, or a Querier over several stores.
#[derive(Clone, Debug)]
pub(super) struct StoreEndpoint {
    pub(super) address: String,
    /// Its last announcement; `None` until the first.
    reported: Option<Arc<InfoResponse>>,
    /// Why it does not answer.
    pub(super) fault: Option<Arc<str>>,
}

impl StoreEndpoint {
    fn new(address: String) -> Self {
        Self { address, reported: None, fault: None }
    }

    /// Returns whether the store may have samples in a range that match a selector, under a label set that is in use.
    pub(super) fn may_have(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        counts: impl Fn(&LabelSet) -> bool,
    ) -> bool {
        let Some(reported) = &self.reported else { return true };
        // An endpoint without the StoreAPI has no series.
        let Some(store) = &reported.store else { return false };
        let matches = |set: &LabelSet| {
            set.labels.iter().all(|label| {
                let value = String::from_utf8_lossy(&label.value);
                matchers.iter().filter(|m| m.name.as_bytes() == label.name).all(|m| m.matches(&value))
            })
        };
        store.min_time <= range.end.0
            && range.start.0 <= store.max_time
            && (reported.label_sets.is_empty()
                || reported.label_sets.iter().any(|set| matches(set) && counts(set)))
    }
}

/// A source that is followed.
pub(super) struct FollowedSource {
    pub(super) config: ThanosSource,
    connector: Connector,
    endpoints: RwLock<Arc<Vec<StoreEndpoint>>>,
    /// Cancelled once every store has answered or failed.
    looked_at: CancellationToken,
}

impl FollowedSource {
    pub(super) fn new(context: &ServiceContext, config: ThanosSource) -> Result<Self, String> {
        let called = CalledEntry {
            place: format!("norn.global.thanos: {}", config.name),
            addresses: &config.addresses,
            tls: config.tls.as_ref(),
            // Thanos servers disconnect callers that send keepalive pings as often as Norn does.
            pings: Pings::Left,
        };
        let connector = called.connector(context, context.shutdown())?;
        Ok(Self { config, connector, endpoints: RwLock::default(), looked_at: CancellationToken::new() })
    }

    pub(super) fn endpoints(&self) -> Arc<Vec<StoreEndpoint>> {
        Arc::clone(&self.endpoints.read())
    }

    /// Returns once every store has answered or failed.
    pub(super) async fn looked_at(&self) {
        self.looked_at.cancelled().await;
    }

    pub(super) fn client(&self, address: &str) -> Result<StoreClient<Channel>, String> {
        Ok(StoreClient::new(self.connector.channel(address)?).max_decoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// Polls the stores for their contents every few seconds, until shutdown.
    pub(super) async fn follow(self: Arc<Self>, shutdown: CancellationToken) -> Result<(), Infallible> {
        let mut round = 0_u32;
        loop {
            if round.is_multiple_of(LOOK_UP_ROUNDS) || self.endpoints().is_empty() {
                self.find().await;
            }
            round = round.wrapping_add(1);
            let endpoints = self.endpoints();
            let asked = join_all(endpoints.iter().map(|endpoint| self.ask(endpoint))).await;
            *self.endpoints.write() = Arc::new(asked);
            self.looked_at.cancel();
            if shutdown.run_until_cancelled(tokio::time::sleep(ASK_INTERVAL)).await.is_none() {
                return Ok(());
            }
        }
    }

    /// Resolves names; a name that fails to resolve keeps its last addresses.
    async fn find(&self) {
        let (found, faults) = look_up(&self.config.addresses).await;
        let known = self.endpoints();
        for fault in &faults {
            warn!(source = self.config.name, fault, "stores of Thanos cannot be looked up");
        }
        if !faults.is_empty() && !known.is_empty() {
            return;
        }
        let endpoint = |address: String| {
            let same = known.iter().find(|endpoint| endpoint.address == address);
            same.cloned().unwrap_or_else(|| StoreEndpoint::new(address))
        };
        *self.endpoints.write() = Arc::new(found.into_iter().map(endpoint).collect());
    }

    async fn ask(&self, endpoint: &StoreEndpoint) -> StoreEndpoint {
        let StoreEndpoint { address, .. } = endpoint;
        let ask = async {
            let mut client = InfoClient::new(self.connector.channel(address)?);
            let answer = tokio::time::timeout(ANSWER_TIMEOUT, client.info(InfoRequest {})).await;
            let answer = answer.map_err(|_| format!("no answer within {} s", ANSWER_TIMEOUT.as_secs()))?;
            answer.map(tonic::Response::into_inner).map_err(|status| status.message().to_owned())
        };
        match ask.await {
            Ok(reported) => {
                if endpoint.reported.is_none() || endpoint.fault.is_some() {
                    info!(source = self.config.name, address, "a store of Thanos can be reached");
                }
                StoreEndpoint { address: address.clone(), reported: Some(Arc::new(reported)), fault: None }
            }
            Err(reason) => {
                if endpoint.fault.is_none() {
                    warn!(source = self.config.name, address, reason, "a store of Thanos cannot be reached");
                }
                StoreEndpoint { fault: Some(reason.into()), ..endpoint.clone() }
            }
        }
    }
}
