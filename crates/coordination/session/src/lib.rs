//! The part of a process in its cluster: joins, renews its membership, and follows the control state.
//!
//! Life cycle:
//! 1. [`ClusterSession::new`] knows only the seeds (addresses of ingesters).
//! 2. [`ClusterSession::run`] joins through the control leader, renews the membership, and follows the stream of commands,
//!    so that [`KnownSession::state`] is a complete copy of the control state that lags by one network trip.
//!    [`ClusterSession::known`] waits for the first copy from a cluster in which this release works; before that, there is no state to read.
//! 3. [`ClusterSession::membership`] is `None` as soon as the membership may have expired, or the copy has been behind for
//!    as long: the process then stops acting, before the cluster gives its rights to another one.
//! 4. On shutdown it leaves the cluster; the membership of a killed process expires.
//!
//! [`GroupLeaders`] finds leaders, and [`PeerPaths`] avoids broken links. [`ClusterSession::follow_alerts`] is for notifiers and rulers.
//! An [`AlarmCheck`] reports what is wrong in a process, and [`ClusterAlarms`] makes alerts of that. Not here: the
//! work of the roles, listening sockets, and sending samples (the crate `writer`).

mod alarms;
mod alert_reads;
mod alert_states;
mod causes;
mod control_client;
mod error;
mod follow;
mod freshness;
mod identity;
mod known_state;
mod leaders;
mod leases;
mod loss_log;
mod membership;
mod metrics;
mod notifications;
mod old_cluster;
mod paths;
mod pins;
mod replica_survey;
mod room_reports;
mod sample_changes;
mod sample_times;
mod shard_metadata;
mod shard_reads;
mod shared_settings;
mod state_stream;
mod usage_client;

pub use alarms::ClusterAlarms;
pub use alert_states::{AlertCommandError, AlertStates};
pub use causes::{AlarmCheck, AlarmMetrics, bounded_causes};
pub use control_client::ControlClient;
pub use error::SessionError;
pub use identity::{compile_delete, external_labels, labels_of_delete, omitted_labels};
pub use known_state::{KnownSession, KnownState, UnknownState, WhenKnown};
pub use leaders::{GroupLeaders, LeaderAttempt, LeaderError};
pub use leases::HeldLease;
pub use loss_log::LossLog;
pub use membership::{ClusterSession, LiveMembership, SessionConfig};
pub use metrics::SessionMetrics;
pub use notifications::{KnownAlerts, NOTIFIER_LEASE};
pub use old_cluster::{check_releases, knows_all_releases};
pub use paths::{PeerPath, PeerPaths};
pub use pins::VersionPin;
pub use proto::timers;
pub use replica_survey::{REPLICA_LAG_MAX, ReplicaSurvey};
pub use room_reports::{decode_room, encode_room};
pub use sample_changes::{ChangesError, ChangesSince, ShardMark};
pub use sample_times::{SampleTimesError, SeriesTimes};
pub use shared_settings::{NumberSetting, SharedSettings};
pub use state_stream::{StateStream, StateStreamError, StateUpdate};
