//! One replica of one shard, and the host of all of them on this node.
//!
//! Order: [`command`] is what the log holds, [`machine`] applies it to the head, [`deletes`] and [`handover`] among them, and answers with [`outcomes`],
//! [`replica`] is the handle others use, [`proposer`] gathers appends into entries, [`cutter`] turns windows into blocks,
//! [`late`], [`late_budget`] and [`late_cutter`] do the same for samples from before the last cut,
//! [`snapshotter`] with [`frozen`] lets the log be shortened, [`splitter`] gives slots to a new shard, [`digests`] show whether replicas are
//! equal, [`changes`] which results of queries still hold, [`host`] starts what the control state places here, [`catch_up`]
//! reports when all of it is up to date, [`skipping`] gets past an entry at which apply panics, [`positions`] and [`unsent`]
//! say what receivers of remote write lack.

pub(crate) mod builds;
pub(crate) mod catch_up;
pub(crate) mod changes;
pub(crate) mod command;
pub(crate) mod cutter;
pub(crate) mod delete_copies;
pub(crate) mod deletes;
pub(crate) mod digests;
pub(crate) mod early_cut;
pub(crate) mod frozen;
mod full_disk;
pub(crate) mod handover;
pub(crate) mod host;
pub(crate) mod installs;
pub(crate) mod late;
pub(crate) mod late_budget;
pub(crate) mod late_cutter;
pub(crate) mod machine;
pub(crate) mod outcomes;
pub(crate) mod pace;
pub(crate) mod positions;
pub(crate) mod proposer;
pub(crate) mod replica;
pub(crate) mod skipping;
pub(crate) mod snapshotter;
pub(crate) mod splitter;
pub(crate) mod unsent;

pub(crate) use host::{HostedShards, ShardHost};
