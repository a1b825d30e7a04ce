//! The control group's replica on this node: its state machine, its service, and the duties of its leader.
//!
//! Order: [`machine`] applies, [`feed`] and [`alert_feed`] publish what was applied, [`service`] answers members and watchers,
//! [`alerts`] rulers, and [`notifications`] notifiers; [`leases`] remembers heartbeats, [`level`] decides when members may
//! write something new, [`key_rule`] when they refuse calls without the cluster key, [`rights`] which member may propose what,
//! [`leader`] founds the cluster, places shards and expires memberships, [`manifest`] writes the state to the bucket,
//! [`pod_watch`] reports unreachable pods to Kubernetes, [`settings`] what this node's file asks of the cluster.

pub(crate) mod alert_feed;
pub(crate) mod alerts;
pub mod bucket_content;
pub(crate) mod feed;
pub mod founding;
mod ha_spans;
pub(crate) mod key_rule;
pub(crate) mod leader;
pub(crate) mod leases;
pub(crate) mod level;
pub(crate) mod machine;
pub(crate) mod manifest;
pub(crate) mod notifications;
pub(crate) mod pod_watch;
mod rights;
pub(crate) mod service;
pub(crate) mod settings;
