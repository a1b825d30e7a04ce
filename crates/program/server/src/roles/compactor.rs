//! The compactor of this process.

use std::sync::Arc;
use std::time::Duration;

use ::compactor::{Compactor, CompactorConfig, IsBlockSent};
use ::ingester::bucket::GuardedStore;
use cluster::MemberRole;
use route_table::RouteTable;

use super::{BuiltRole, RoleBuilder, StartRole};
use crate::fatal::FatalError;
use crate::settings::{RetentionSettings, selector_rules};

/// The compactor of a read-only cluster: its retention would hide blocks, and its merges could not be stored.
struct IdleCompactor;

impl StartRole for IdleCompactor {
    fn start(&self) {}
}

pub(super) async fn build(builder: &RoleBuilder<'_>) -> Result<BuiltRole, FatalError> {
    let session = builder.session(builder.session_config(MemberRole::Compactor));
    let RetentionSettings { configured, scrub_interval_ms, deletion_delay } = builder.settings.retention;
    let deletion_delay = deletion_delay.unwrap_or(CompactorConfig::DELETION_DELAY);
    let spool_dir = builder.settings.data_dir.join("compactor");
    let objects = GuardedStore::for_member(builder.objects(), session.clone());
    let ingester = builder.reloaded().ingester.clone().filter(|_| builder.settings.is_agent);
    let config = CompactorConfig {
        backlog: ingester.map(|ingester| Arc::new(move |block: &_| ingester.has_sent(block)) as IsBlockSent),
        selector_rules: selector_rules(&builder.settings.config.norn)?,
        downsampling: builder.settings.downsampling,
        scrub_interval: scrub_interval_ms.map(Duration::from_millis),
        deletion_delay,
        interval: CompactorConfig::INTERVAL.min(deletion_delay),
        ..CompactorConfig::new(objects, configured, spool_dir)
    };
    let compactor = Compactor::build(config, builder.context, session).await;
    let compactor = compactor.map_err(|error| FatalError::from_error("compactor", &error))?;
    Ok(BuiltRole {
        http: RouteTable::default(),
        grpc: compactor.grpc_routes(),
        clusters: None,
        role: if builder.settings.bucket.is_read_only {
            Box::new(IdleCompactor)
        } else {
            Box::new(compactor)
        },
        ingester: None,
    })
}
