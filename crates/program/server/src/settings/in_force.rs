//! The effective values of flags: from the command line, from the configuration file, or by default.
//!
//! Clients read the retention time and the storage path from here, under Prometheus's names.

use std::collections::BTreeMap;

use compactor::plan::DownsampleAge;
use model::time::format_duration_ms;

use super::ProcessSettings;
use crate::memory;

impl ProcessSettings {
    /// Returns all flags with the values in force.
    pub(crate) fn flags_in_force(&self) -> BTreeMap<String, String> {
        // In flags, zero means "for ever" or "never".
        let duration = |ms: Option<u64>| format_duration_ms(ms.unwrap_or_default());
        let or_zero = |ms: Option<u64>| if ms.is_none() { "0d".to_owned() } else { duration(ms) };
        let age = |age: DownsampleAge| match age {
            DownsampleAge::BeforeExpiry => String::new(),
            DownsampleAge::After(after_ms) => duration(Some(after_ms.unsigned_abs())),
            DownsampleAge::Never => or_zero(None),
        };
        let data_dir = self.data_dir.display().to_string();
        let memory_total = self.query.memory_bytes_total_max.unwrap_or_else(memory::for_queries_bytes);
        let interval = self.reload_interval.map(|interval| interval.as_millis() as u64);
        let route_prefix = match self.web.route_prefix() {
            "" => "/",
            prefix => prefix,
        };
        let known = [
            ("config.auto-reload-interval", duration(interval)),
            ("data.dir", data_dir.clone()),
            ("downsampling.1h-after", age(self.downsampling.hour)),
            ("downsampling.5m-after", age(self.downsampling.five_minutes)),
            ("query.max-memory-bytes", self.query.memory_bytes_max.unwrap_or(memory_total / 2).to_string()),
            ("query.max-total-memory-bytes", memory_total.to_string()),
            ("storage.block-duration", duration(Some(self.cluster.block_duration_ms))),
            (
                "storage.log-shipping-interval",
                duration(self.bucket.shipping_interval.map(|time| time.as_millis() as u64)),
            ),
            ("storage.read-only-bucket", self.bucket.is_read_only.to_string()),
            ("storage.scrub-interval", or_zero(self.retention.scrub_interval_ms)),
            ("storage.tsdb.path", data_dir),
            ("web.external-url", self.external_url.clone()),
            ("web.listen-address", self.node.http.address.clone()),
            ("web.max-request-memory-bytes", self.request_memory_bytes_max.to_string()),
            ("web.route-prefix", route_prefix.to_owned()),
        ];
        let known = known.into_iter().map(|(name, value)| (name.to_owned(), value));
        self.flags.clone().into_iter().chain(known).chain(self.retention.status().flags).collect()
    }
}
