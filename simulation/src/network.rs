//! The network between machines: listeners, latencies, and current faults.
//!
//! It forwards HTTP requests like a proxy, so real generated clients and servers use it (`line`), or carries bytes
//! (`byte_stream`). A message takes at least [`DELAY_MIN`]: machines can therefore run one after the other for that long
//! without missing a message.
//!
//! A link is one direction between two machines. While it is cut, messages wait, as if TCP retransmitted them; after
//! [`KEEPALIVE`] the connection breaks and they are lost. Raft messages may also be lost or duplicated.
//!
//! An address is a name. It may resolve to another machine for a while (`names`), as after a restart with a reused IP.

mod byte_stream;
mod line;
mod names;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use http_client::StreamDialer;
use parking_lot::Mutex;
use proto::connect::Connector;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::service::Routes;

use self::names::NameService;
use crate::random::SplitMix;
use crate::trace::EventTrace;

/// Minimum latency of a message.
pub(crate) const DELAY_MIN: Duration = Duration::from_millis(4);
/// Maximum additional latency without faults.
const JITTER_MS: u64 = 4;
/// How long a connection survives a cut link before both ends close it.
const KEEPALIVE: Duration = Duration::from_secs(9);
/// Timeout of connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Number of a machine, from 0.
pub(crate) type MachineNumber = usize;

/// Faults of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LinkFaults {
    /// Whether no messages arrive.
    pub(crate) cut: bool,
    /// Maximum additional latency of a message, ms.
    pub(crate) slow_ms: u64,
    /// Number of lost Raft messages per thousand; as many are duplicated.
    pub(crate) lossy_per_mille: u64,
}

/// The services that listen at an address.
#[derive(Clone)]
struct ServiceListener {
    machine: MachineNumber,
    handle: Handle,
    routes: Routes,
}

/// One direction between two machines.
struct NetworkLink {
    faults: LinkFaults,
    /// Time of the cut, if any.
    cut_since: watch::Sender<Option<Instant>>,
}

struct NetworkState {
    random: SplitMix,
    trace: EventTrace,
    listeners: BTreeMap<String, ServiceListener>,
    names: NameService,
    links: BTreeMap<(MachineNumber, MachineNumber), NetworkLink>,
    /// Pairs of client and server with an open connection.
    connected: BTreeSet<(MachineNumber, MachineNumber)>,
    /// Number of frames that each machine has sent since they were last taken.
    frames: BTreeMap<MachineNumber, u64>,
}

/// The network; clones share it.
#[derive(Clone)]
pub(crate) struct SimulatedNetwork(Arc<Mutex<NetworkState>>);

impl SimulatedNetwork {
    pub(crate) fn new(seed: u64, trace: EventTrace) -> Self {
        Self(Arc::new(Mutex::new(NetworkState {
            random: SplitMix::new(seed, "network"),
            trace,
            listeners: BTreeMap::new(),
            names: NameService::default(),
            links: BTreeMap::new(),
            connected: BTreeSet::new(),
            frames: BTreeMap::new(),
        })))
    }

    /// Returns the connector for a process on a machine.
    pub(crate) fn connector(&self, from: MachineNumber) -> Connector {
        let network = self.clone();
        Connector::dialing(move |address| Ok(line::channel(network.clone(), from, address.to_owned())))
    }

    /// Returns the dialer for the HTTP clients on a machine.
    pub(crate) fn dialer(&self, from: MachineNumber) -> StreamDialer {
        let network = self.clone();
        StreamDialer::dialing(move |url| {
            Ok(Box::new(byte_stream::dial(network.clone(), from, url.address.clone())))
        })
    }

    /// Serves calls to an address by services of a machine, on the current runtime.
    pub(crate) fn listen(&self, machine: MachineNumber, address: &str, routes: Routes) {
        let listener = ServiceListener { machine, handle: Handle::current(), routes: routes.prepare() };
        self.0.lock().listeners.insert(address.to_owned(), listener);
    }

    /// Removes the listeners and connections of a crashed machine.
    pub(crate) fn disconnect(&self, machine: MachineNumber) {
        let state = &mut *self.0.lock();
        state.names.note_crash(machine);
        state.listeners.retain(|_, listener| listener.machine != machine);
        state.connected.retain(|(client, server)| *client != machine && *server != machine);
    }

    /// Sets the faults of a link.
    pub(crate) fn set_faults(
        &self,
        from: MachineNumber,
        to: MachineNumber,
        faults: LinkFaults,
        now: Instant,
    ) {
        let mut state = self.0.lock();
        let link = state.link(from, to);
        link.faults = faults;
        let was_cut = link.cut_since.borrow().is_some();
        if was_cut != faults.cut {
            link.cut_since.send_replace(faults.cut.then_some(now));
        }
    }

    /// Removes all faults.
    pub(crate) fn heal(&self) {
        for link in self.0.lock().links.values_mut() {
            link.faults = LinkFaults::default();
            link.cut_since.send_replace(None);
        }
    }

    /// Returns how many frames each machine has sent since the last call.
    pub(crate) fn take_frames(&self) -> BTreeMap<MachineNumber, u64> {
        std::mem::take(&mut self.0.lock().frames)
    }

    fn listener(&self, address: &str) -> Option<ServiceListener> {
        self.0.lock().listeners.get(address).cloned()
    }

    /// Returns the arrival time of a message sent now.
    fn arrival(&self, from: MachineNumber, to: MachineNumber) -> Instant {
        let mut state = self.0.lock();
        let slow_ms = state.link(from, to).faults.slow_ms;
        let extra_ms = state.random.below(JITTER_MS + 1) + state.random.below(slow_ms + 1);
        crate::ambient::true_now() + DELAY_MIN + Duration::from_millis(extra_ms)
    }

    /// Draws whether a fault affects a Raft message.
    fn is_affected(&self, from: MachineNumber, to: MachineNumber) -> bool {
        let mut state = self.0.lock();
        let per_mille = state.link(from, to).faults.lossy_per_mille;
        per_mille > 0 && state.random.chance(per_mille)
    }

    fn cut_since(&self, from: MachineNumber, to: MachineNumber) -> watch::Receiver<Option<Instant>> {
        self.0.lock().link(from, to).cut_since.subscribe()
    }

    fn is_connected(&self, client: MachineNumber, server: MachineNumber) -> bool {
        self.0.lock().connected.contains(&(client, server))
    }

    fn set_connected(&self, client: MachineNumber, server: MachineNumber, is: bool) {
        let mut state = self.0.lock();
        if is {
            state.connected.insert((client, server));
        } else {
            state.connected.remove(&(client, server));
        }
    }

    fn note(&self, what: &str, from: MachineNumber, to: MachineNumber, detail: &[u8]) {
        self.0.lock().trace.note(what, &[from as u64, to as u64], detail);
    }
}

impl NetworkState {
    fn link(&mut self, from: MachineNumber, to: MachineNumber) -> &mut NetworkLink {
        let new = || NetworkLink { faults: LinkFaults::default(), cut_since: watch::Sender::new(None) };
        self.links.entry((from, to)).or_insert_with(new)
    }
}
