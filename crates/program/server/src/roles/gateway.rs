//! The gateway of this process.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use ::gateway::{Gateway, GatewayConfig};
use block::ObjectStoreConfig;
use cluster::MemberRole;
use route_table::RouteTable;

use super::{BuiltRole, RoleBuilder};
use crate::fatal::FatalError;
use crate::memory;

pub(super) async fn build(builder: &RoleBuilder<'_>) -> Result<BuiltRole, FatalError> {
    let settings = builder.settings;
    let session = builder.session(builder.session_config(MemberRole::Gateway));
    let default = GatewayConfig::default();
    let given = &settings.config.norn.gateway;
    let cache_dir = settings.cache_dir.as_path();
    let is_second_copy = match &settings.objects {
        Some(ObjectStoreConfig::Local { dir }) => are_on_one_disk(dir, cache_dir),
        _ => false,
    };
    let caches_bytes = memory::for_gateway_caches_bytes(settings.mode);
    let config = GatewayConfig {
        cache_dir: (!is_second_copy).then(|| cache_dir.to_owned()),
        cache_size_bytes: given.cache_size_bytes.unwrap_or(default.cache_size_bytes),
        cache_memory_bytes: given.cache_memory_bytes.unwrap_or(caches_bytes / 4),
        open_blocks_bytes_max: given.index_memory_bytes.unwrap_or(caches_bytes / 4 * 3),
        norn: Arc::new(settings.config.norn.clone()),
        ..default
    };
    let gateway =
        Gateway::build(config, builder.context, session, builder.objects(), builder.engine.clone()).await;
    let gateway = gateway.map_err(|error| FatalError::from_error("gateway", &error))?;
    Ok(BuiltRole {
        http: RouteTable::default(),
        grpc: Some(gateway.grpc_routes()),
        clusters: None,
        role: Box::new(gateway),
        ingester: None,
    })
}

/// Returns whether two directories are on one file system, where a cache of one in the other would only be a second copy. For a
/// directory that does not exist, its nearest ancestor counts.
fn are_on_one_disk(one: &Path, other: &Path) -> bool {
    let disk = |path: &Path| {
        let path = std::path::absolute(path).ok()?;
        path.ancestors().find_map(|path| path.metadata().ok()).map(|metadata| metadata.dev())
    };
    disk(one).is_some_and(|one| Some(one) == disk(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_of_one_disk_are_told_from_others() {
        let dir = tempfile::tempdir().expect("a directory");
        assert!(are_on_one_disk(dir.path(), &dir.path().join("not/made/yet")));
        assert!(!are_on_one_disk(dir.path(), Path::new("/proc/self")));
    }
}
