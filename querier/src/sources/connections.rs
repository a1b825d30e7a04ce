//! The connections to the servers of one entry, and reads that are repeated over them.
//!
//! An address is not a server: behind a load balancer each new connection may lead to another one, and a proxy retires connections
//! while nothing is broken. So attempts are counted in connections, and an entry with one address is treated like any other.
//!
//! - A read whose connection fails is repeated at the next address, or on a new connection to the same one.
//! - A read that is slow, or whose server seems lost, is hedged on a connection that was opened just now.
//! - A read that stays silent is hedged again and again, up to its [`SilenceLimit`]: a balancer may choose the dead server each time.
//! - An error that Norn itself reports is final.
//!
//! Every attempt begins anew and owns what it has received, so a stream that breaks halfway contributes nothing.

mod silence;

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

use self::silence::hedge_silences;
pub(crate) use self::silence::{LastHeard, SilenceLimit};
use crate::data_nodes::CallError;
use crate::data_nodes::hedge::{CallPace, HedgePolicy, call_with_hedge};
use crate::metrics::EntryCounters;

/// How many connections a read tries, unless the entry has more addresses than that. A single address gets two before the pause
/// and two after it, since a shared connection that a proxy has retired only fails when it is used.
const ATTEMPTS_MIN: usize = 4;
/// How many connections are tried before an entry counts as unreachable. A balancer may choose the dead one of two
/// servers several times.
const GREETINGS_MIN: usize = 8;
/// The time between the starts of two greetings.
const GREETING_INTERVAL: Duration = Duration::from_millis(75);
/// How often a read is repeated after a status that may be a proxy's. It may also be a server's, which has done the work.
const ANSWERED_RETRIES_MAX: usize = 1;
/// The pause before a read tries an address a third time. A load balancer needs a moment to notice a server that has stopped.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(250);
/// How long hedges share a spare connection. An older spare may have died together with the usual connection, or may be
/// the one on which the read's last hedge is stuck.
const SPARE_AGE_MAX: Duration = Duration::from_secs(1);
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
    counters: EntryCounters,
    /// When a read last succeeded.
    answered_at: Mutex<Option<Instant>>,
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
        counters: EntryCounters,
        dial: impl Fn(&str) -> Result<Channel, AddressError> + Send + Sync + 'static,
    ) -> Self {
        Self {
            dial: Box::new(dial),
            pings,
            usual: Mutex::default(),
            spare: Mutex::default(),
            pace: CallPace::default(),
            counters,
            answered_at: Mutex::default(),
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

    /// Makes later reads of an address use the channel of an earlier greeting again.
    pub(crate) fn return_to(&self, address: &str, channel: Channel) {
        self.adopt(ServerConnection::new(address, channel));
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

    /// Returns whether a read has succeeded since then.
    pub(crate) fn has_answered_since(&self, since: Instant) -> bool {
        self.answered_at.lock().is_some_and(|answered_at| answered_at > since)
    }

    /// Greets servers on new connections, and returns the address and the response of the first that answers. Reads then use its
    /// connection. Attempts overlap, so silent servers cost little more than one timeout of `greet`.
    ///
    /// # Errors
    /// The last reason of each address.
    pub(crate) async fn reach<'a, T, E: std::fmt::Display, Fut: Future<Output = Result<T, E>>>(
        &self,
        addresses: &'a [String],
        greet: impl Fn(Channel) -> Fut,
    ) -> Result<(&'a str, T), Vec<String>> {
        let mut pending = FuturesUnordered::new();
        for (number, address) in attempts(addresses, GREETINGS_MIN).enumerate() {
            let greet = &greet;
            pending.push(async move {
                sleep(GREETING_INTERVAL * number as u32).await;
                let greeted = match self.dial(address) {
                    Ok(channel) => match greet(channel.clone()).await {
                        Ok(response) => Ok((channel, response)),
                        Err(error) => Err(format!("{address}: {error}")),
                    },
                    Err(error) => Err(format!("{address}: {}", service::chain(&error))),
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
                Err(reason) => reasons[position] = reason,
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
        (policy, silence): (HedgePolicy, SilenceLimit),
        lost: impl Future<Output = ()>,
        call: impl Fn(Channel) -> Fut,
    ) -> Result<T, FailedRead> {
        let usual = self.usual(&addresses[0])?;
        let heard = LastHeard::now();
        let call = |channel| call(heard.observing(channel));
        let begun = Arc::new(Notify::new());
        // A response that has begun is waited for only where pings would find a dead connection.
        let noticed = (self.pings == Pings::Sent).then_some(&begun);
        let first =
            self.try_in_order(Arc::clone(&usual), addresses, |channel| call(noticing(channel, noticed)));
        let second = async {
            let (response, connection) = self.hedge(1, &usual, addresses, &call).await?;
            // Under the other policy the first server may only have been slow.
            if policy == HedgePolicy::WhenLost {
                self.replace(&usual, Arc::clone(&connection));
            }
            Ok((response, connection))
        };
        let lost = async {
            usual.overtaken.run_until_cancelled(lost).await;
        };
        // Boxed, because the futures are large.
        let usual_way = call_with_hedge(&self.pace, policy, &begun, lost, Box::pin(first), Box::pin(second));
        let rescue = hedge_silences(silence, &heard, |number| self.hedge(number, &usual, addresses, &call));
        let response = tokio::select! {
            biased;
            outcome = usual_way => outcome?.0,
            (response, connection) = rescue => {
                self.replace(&usual, connection);
                response
            }
        };
        *self.answered_at.lock() = Some(Instant::now());
        Ok(response)
    }

    /// Reads on a recent connection other than `slow`. A read's hedges are numbered from 1, and each begins at the next address.
    async fn hedge<T, Fut: Future<Output = Result<T, CallError>>>(
        &self,
        number: usize,
        slow: &Arc<ServerConnection>,
        addresses: &[String],
        call: impl Fn(Channel) -> Fut,
    ) -> Result<(T, Arc<ServerConnection>), FailedRead> {
        self.counters.hedges.inc();
        let mut others = addresses.to_vec();
        others.rotate_left(number % addresses.len());
        self.try_in_order(self.spare(&others[0], slow)?, &others, call).await
    }

    /// Moves the reads of a silent connection to one that has answered.
    fn replace(&self, silent: &Arc<ServerConnection>, answering: Arc<ServerConnection>) {
        self.retire(silent);
        self.adopt(answering);
        silent.overtaken.cancel();
    }

    /// Calls on `connection`, which leads to the first address, and then on others. Returns the response with its connection.
    async fn try_in_order<T, Fut: Future<Output = Result<T, CallError>>>(
        &self,
        mut connection: Arc<ServerConnection>,
        addresses: &[String],
        call: impl Fn(Channel) -> Fut,
    ) -> Result<(T, Arc<ServerConnection>), FailedRead> {
        let mut next = attempts(addresses, ATTEMPTS_MIN).enumerate().skip(1);
        let mut answered_retries = 0;
        loop {
            let error = match call(connection.channel.clone()).await {
                Ok(response) => return Ok((response, connection)),
                Err(error) => error,
            };
            let is_repeated = match &error {
                CallError::Status(status) if is_unreachable(status) => {
                    debug!(address = connection.address, error = status.message(), "connection failed");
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
            self.counters.retries.inc();
            if number == 2 * addresses.len() {
                sleep(ATTEMPT_PAUSE).await;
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
fn attempts(addresses: &[String], count_min: usize) -> impl Iterator<Item = &String> {
    addresses.iter().cycle().take(addresses.len().max(count_min))
}

#[cfg(test)]
mod tests;
