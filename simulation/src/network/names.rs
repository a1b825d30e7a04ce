//! Names that resolve to the wrong machine, because another one has got the IP that they still stand for.
//!
//! As with TCP, a connection outlives the correction of its name: a channel reaches the wrong process until that one ends, or
//! the channel is dropped. Runs are shorter than the age at which a real channel renews its connection.

use std::collections::BTreeMap;

use super::{MachineNumber, SimulatedNetwork};
use crate::environment::{address_of, http_address_of};

/// The names that are stale, and what is needed to tell whether a connection still stands.
#[derive(Default)]
pub(super) struct NameService {
    /// For each stale name the machine that it means, and the address at which its callers arrive.
    stale: BTreeMap<String, (MachineNumber, String)>,
    crashes: BTreeMap<MachineNumber, u64>,
    wrong_connections: u64,
}

/// A connection to another process than its name means.
pub(super) struct WrongConnection {
    address: String,
    machine: MachineNumber,
    /// How often that machine had crashed before.
    crashes: u64,
}

impl NameService {
    pub(super) fn note_crash(&mut self, machine: MachineNumber) {
        *self.crashes.entry(machine).or_default() += 1;
    }

    fn count_crashes(&self, machine: MachineNumber) -> u64 {
        self.crashes.get(&machine).copied().unwrap_or_default()
    }
}

impl SimulatedNetwork {
    /// Makes new connections to the machine `meant` arrive at the machine `reached`.
    pub(crate) fn misdirect(&self, meant: MachineNumber, reached: MachineNumber) {
        let stale = &mut self.0.lock().names.stale;
        stale.insert(address_of(meant), (meant, address_of(reached)));
        stale.insert(http_address_of(meant), (meant, http_address_of(reached)));
    }

    /// Makes all names resolve rightly again. Open connections stay.
    pub(crate) fn correct_names(&self) {
        self.0.lock().names.stale.clear();
    }

    /// Returns how many connections have reached a wrong machine.
    pub(crate) fn count_wrong_connections(&self) -> u64 {
        self.0.lock().names.wrong_connections
    }

    /// Returns the address at which a call to `name` arrives. `connection` is what the caller's channel keeps between calls.
    pub(super) fn resolve(
        &self,
        client: MachineNumber,
        name: &str,
        connection: &mut Option<WrongConnection>,
    ) -> String {
        let state = &mut *self.0.lock();
        connection.take_if(|open| open.crashes != state.names.count_crashes(open.machine));
        if let Some(open) = connection {
            return open.address.clone();
        }
        // A real process calls its own services without the network.
        let Some((_, address)) = state.names.stale.get(name).filter(|(meant, _)| *meant != client).cloned()
        else {
            return name.to_owned();
        };
        if let Some(machine) = state.listeners.get(&address).map(|listener| listener.machine) {
            let crashes = state.names.count_crashes(machine);
            *connection = Some(WrongConnection { address: address.clone(), machine, crashes });
            state.names.wrong_connections += 1;
            state.trace.note("wrong connection", &[client as u64, machine as u64], name.as_bytes());
        }
        address
    }
}
