//! Faults of real processes: a cluster of the binary under load, with failures around it.
//!
//! Each test injects several faults into one cluster, one after another. Writers and readers run all the time; the
//! responses of readers, and finally all samples, are compared with the acknowledged writes (`tests::history`).
//! Durations are printed but not checked, since two cores run everything at once; only [`kills`] checks them in long
//! runs.
//!
//! Read [`harness`] first, then any test.

mod harness;

mod alerts;
mod crashes;
mod deltas;
mod disasters;
mod disks;
mod full_disks;
mod half_alive;
mod kills;
mod membership;
mod network;
mod splits;
mod surroundings;
