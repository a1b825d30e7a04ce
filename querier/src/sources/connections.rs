//! The connections to the servers of one entry, and reads that are repeated over them.
//!
//! An address is not a server: behind a load balancer each new connection may lead to another one, and a proxy retires connections
//! while nothing is broken. So attempts are counted in connections, and an entry with one address is treated like any other.
//!
//! - A read whose connection fails is repeated at the next address, or on a new connection to the same one.
//! - A read that is slow, or whose server seems lost, is hedged on a connection that was opened just now.
//! - An error that Norn itself reports is final.
//!
//! Every attempt begins anew and owns what it has received, so a stream that breaks halfway contributes nothing.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use proto::connect::{AddressError, Channel, noticing};
use proto::error::{is_unreachable, may_come_from_proxy};
use proto::foreign::Pings;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tracing::debug;

use crate::fleet::CallError;
use crate::fleet::hedge::{CallPace, HedgePolicy, hedged};

/// How many connections are tried before an entry counts as unreachable, unless it has more addresses than that.
const ATTEMPTS_MIN: usize = 3;
/// How often a read is repeated after a status that may be a proxy's. It may also be a server's, which has done the work.
const ANSWERED_RETRIES_MAX: usize = 1;
/// The time between the starts of two attempts to reach an entry, and the pause before a read tries an address a third time. A
/// load balancer needs a moment to notice a server that has stopped.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(250);
/// How long hedges share a connection. An older one may have died together with the usual one.
const SPARE_AGE_MAX: Duration = Duration::from_secs(2);
/// How long a connection is kept after its last use. Pods come back under new addresses.
const IDLE_MAX: Duration = Duration::from_secs(600);

type DialChannel = dyn Fn(&str) -> Result<Channel, AddressError> + Send + Sync;

/// The connections of one entry.
pub(crate) struct EntryConnections {
    dial: Box<DialChannel>,
    pings: Pings,
    /// By address: the connection that reads use, with the time of its last use.
    usual: Mutex<HashMap<String, (Arc<ServerConnection>, Instant)>>,
    /// The connection of the latest hedge, with the time when it was opened.
    spare: Mutex<Option<(Arc<ServerConnection>, Instant)>>,
    pace: CallPace,
}

struct ServerConnection {
    address: String,
    channel: Channel,
    /// Cancelled once another connection has answered in its place. The reads that still wait on it are then hedged.
    overtaken: CancellationToken,
}

/// Why a read failed, and at which address it was tried last.
pub(crate) struct FailedRead {
    pub(crate) address: String,
    pub(crate) error: CallError,
}

impl EntryConnections {
    /// `dial` returns a new channel each time.
    pub(crate) fn new(
        pings: Pings,
        dial: impl Fn(&str) -> Result<Channel, AddressError> + Send + Sync + 'static,
    ) -> Self {
        Self {
            dial: Box::new(dial),
            pings,
            usual: Mutex::default(),
            spare: Mutex::default(),
            pace: CallPace::default(),
        }
    }

    /// Returns a channel with a connection of its own.
    pub(crate) fn dial(&self, address: &str) -> Result<Channel, AddressError> {
        (self.dial)(address)
    }

    fn open(&self, address: &str) -> Result<Arc<ServerConnection>, FailedRead> {
        let channel = self.dial(address).map_err(|error| FailedRead {
            address: address.to_owned(),
            error: Status::from_error(error.into()).into(),
        })?;
        Ok(ServerConnection::new(address, channel))
    }

    fn usual(&self, address: &str) -> Result<Arc<ServerConnection>, FailedRead> {
        let mut usual = self.usual.lock();
        if let Some((connection, used_at)) = usual.get_mut(address) {
            *used_at = Instant::now();
            return Ok(Arc::clone(connection));
        }
        usual.retain(|_, (_, used_at)| used_at.elapsed() < IDLE_MAX);
        let connection = self.open(address)?;
        usual.insert(address.to_owned(), (Arc::clone(&connection), Instant::now()));
        Ok(connection)
    }

    /// Returns a recent connection other than `slow`.
    fn spare(
        &self,
        address: &str,
        slow: &Arc<ServerConnection>,
    ) -> Result<Arc<ServerConnection>, FailedRead> {
        let mut spare = self.spare.lock();
        if let Some((connection, opened_at)) = &*spare
            && connection.address == address
            && opened_at.elapsed() < SPARE_AGE_MAX
            && !Arc::ptr_eq(connection, slow)
        {
            return Ok(Arc::clone(connection));
        }
        let connection = self.open(address)?;
        *spare = Some((Arc::clone(&connection), Instant::now()));
        Ok(connection)
    }

    /// Makes later reads use this connection.
    fn adopt(&self, connection: Arc<ServerConnection>) {
        self.usual.lock().insert(connection.address.clone(), (connection, Instant::now()));
    }

    /// Gives a connection no further reads. Its successor stays, so reads that fail together share one new connection.
    fn retire(&self, failed: &Arc<ServerConnection>) {
        self.usual.lock().retain(|_, (connection, _)| !Arc::ptr_eq(connection, failed));
        self.spare.lock().take_if(|(connection, _)| Arc::ptr_eq(connection, failed));
    }

    /// Makes the next read of an address open a new connection.
    pub(crate) fn disconnect(&self, address: &str) {
        self.usual.lock().remove(address);
    }

    /// Greets servers on new connections, and returns the address and the response of the first that answers. Reads then use its
    /// connection. Attempts overlap, so silent servers cost little more than one timeout of `greet`.
    ///
    /// # Errors
    /// The last reason of each address.
    pub(crate) async fn reach<'a, T, Fut: Future<Output = Result<T, String>>>(
        &self,
        addresses: &'a [String],
        greet: impl Fn(Channel) -> Fut,
    ) -> Result<(&'a str, T), Vec<String>> {
        let mut pending = FuturesUnordered::new();
        for (number, address) in attempts(addresses).enumerate() {
            let greet = &greet;
            pending.push(async move {
                sleep(ATTEMPT_INTERVAL * number as u32).await;
                let greeted = match self.dial(address) {
                    Ok(channel) => greet(channel.clone()).await.map(|response| (channel, response)),
                    Err(error) => Err(error.into()),
                };
                (number % addresses.len(), greeted)
            });
        }
        let mut reasons = vec![String::new(); addresses.len()];
        while let Some((position, greeted)) = pending.next().await {
            let address = &addresses[position];
            match greeted {
                Ok((channel, response)) => {
                    self.adopt(ServerConnection::new(address, channel));
                    return Ok((address, response));
                }
                Err(reason) => reasons[position] = format!("{address}: {reason}"),
            }
        }
        Err(reasons)
    }

    /// Reads from one of the servers at `addresses`, preferably the first. `lost` completes when that seems unreachable. `call` may
    /// run several times, also at once. Cancel-safe.
    ///
    /// # Panics
    /// Without an address.
    pub(crate) async fn read<T, Fut: Future<Output = Result<T, CallError>>>(
        &self,
        addresses: &[String],
        policy: HedgePolicy,
        lost: impl Future<Output = ()>,
        call: impl Fn(Channel) -> Fut,
    ) -> Result<T, FailedRead> {
        let usual = self.usual(&addresses[0])?;
        let begun = Arc::new(Notify::new());
        // A response that has begun is waited for only where pings would find a dead connection.
        let noticed = Some(&begun).filter(|_| self.pings == Pings::Sent);
        let first =
            self.try_in_order(Arc::clone(&usual), addresses, |channel| call(noticing(channel, noticed)));
        let second = async {
            let others = [&addresses[1..], &addresses[..1]].concat();
            let spare = self.spare(&others[0], &usual)?;
            let (response, connection) = self.try_in_order(spare, &others, &call).await?;
            // Under the other policy the first server may only have been slow.
            if policy == HedgePolicy::WhenLost {
                self.retire(&usual);
                self.adopt(Arc::clone(&connection));
                usual.overtaken.cancel();
            }
            Ok((response, connection))
        };
        let lost = async {
            usual.overtaken.run_until_cancelled(lost).await;
        };
        // Boxed, because the futures are large.
        let (response, _) =
            hedged((&self.pace, policy), &begun, lost, Box::pin(first), Box::pin(second)).await?;
        Ok(response)
    }

    /// Calls on `connection`, which leads to the first address, and then on others. Returns the response with its connection.
    async fn try_in_order<T, Fut: Future<Output = Result<T, CallError>>>(
        &self,
        mut connection: Arc<ServerConnection>,
        addresses: &[String],
        call: impl Fn(Channel) -> Fut,
    ) -> Result<(T, Arc<ServerConnection>), FailedRead> {
        let mut next = attempts(addresses).enumerate().skip(1);
        let mut answered_retries = 0;
        loop {
            let error = match call(connection.channel.clone()).await {
                Ok(response) => return Ok((response, connection)),
                Err(error) => error,
            };
            let is_repeated = match &error {
                CallError::Status(status) if is_unreachable(status) => {
                    debug!(address = connection.address, reason = status.message(), "connection failed");
                    self.retire(&connection);
                    true
                }
                // The connection works, and a proxy chooses a server for each request.
                CallError::Status(status) if may_come_from_proxy(status) => {
                    answered_retries += 1;
                    answered_retries <= ANSWERED_RETRIES_MAX
                }
                CallError::Status(_) | CallError::Local(_) => false,
            };
            let Some((number, address)) = next.next().filter(|_| is_repeated) else {
                return Err(FailedRead { address: connection.address.clone(), error });
            };
            if number > addresses.len() {
                sleep(ATTEMPT_INTERVAL).await;
            }
            connection = self.usual(address)?;
        }
    }
}

impl ServerConnection {
    fn new(address: &str, channel: Channel) -> Arc<Self> {
        Arc::new(Self { address: address.to_owned(), channel, overtaken: CancellationToken::new() })
    }
}

/// Returns the address of each attempt.
fn attempts(addresses: &[String]) -> impl Iterator<Item = &String> {
    addresses.iter().cycle().take(addresses.len().max(ATTEMPTS_MIN))
}

#[cfg(test)]
mod tests;
