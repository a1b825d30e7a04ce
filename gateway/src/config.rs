//! Configuration of the gateway.

use std::path::PathBuf;
use std::sync::Arc;

use config::norn::NornConfig;

/// Limits of the gateway. Start from [`GatewayConfig::default`] and change what the operator set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayConfig {
    /// Directory of the disk cache; `None` disables it.
    pub cache_dir: Option<PathBuf>,
    /// Maximum size of the disk cache.
    pub cache_size_bytes: u64,
    /// Maximum memory for cached pages; 0 disables them.
    pub cache_memory_bytes: u64,
    /// The section `norn`, as the process started with it.
    pub norn: Arc<NornConfig>,
    /// Maximum memory for open blocks; the block in use stays open even if it alone is larger.
    pub open_blocks_bytes_max: u64,
    /// Maximum number of selects that run or stream their response; others wait.
    pub selects_in_flight_max: usize,
    /// Maximum bytes of one select; larger ones fail with kind `LimitExceeded`.
    pub select_bytes_max: u64,
    /// Maximum number of series of one select if the caller sets no limit.
    pub select_series_max: usize,
}

impl Default for GatewayConfig {
    fn default() -> Self {
        Self {
            cache_dir: None,
            cache_size_bytes: 10 << 30,
            cache_memory_bytes: 256 << 20,
            norn: Arc::default(),
            open_blocks_bytes_max: 1 << 30,
            selects_in_flight_max: 16,
            select_bytes_max: 512 << 20,
            select_series_max: 5_000_000,
        }
    }
}
