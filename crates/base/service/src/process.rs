//! `process_*` metrics with Prometheus's names, read from `/proc/self` at each scrape, and `norn_build_info`.
//!
//! A value that cannot be read is left out. Source: proc_pid_stat(5), proc_pid_limits(5).

use std::fmt;

use procfs::process::{LimitValue, Process, Stat};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::info::Info;

use crate::MetricsRegistry;

pub(crate) fn register(metrics: &MetricsRegistry, role: &'static str) {
    let metadata = [
        ("version", env!("CARGO_PKG_VERSION")),
        ("rustversion", env!("CARGO_PKG_RUST_VERSION")),
        ("role", role),
    ];
    metrics.register(|registry| {
        registry.register("norn_build", "Build information of this process", Info::new(metadata));
        let help =
            "Secrets and settings that keep their previous value, because their changed files are invalid";
        registry.register("norn_files_rejected", help, crate::files::REJECTED_FILES.clone());
        work_pool::WorkPool::register(registry);
        registry.register_collector(Box::new(ProcessCollector));
    });
}

#[derive(Debug)]
struct ProcessCollector;

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        let Ok(process) = Process::myself() else { return Ok(()) };
        let stat = process.stat().ok();
        let stat = stat.as_ref();
        if let Some(seconds) = stat.map(|stat| ticks_to_seconds(stat.utime + stat.stime)) {
            let counter = ConstCounter::new(seconds);
            let help = "Total user and system CPU time spent in seconds";
            let metric =
                encoder.encode_descriptor("process_cpu_seconds", help, None, counter.metric_type())?;
            counter.encode(metric)?;
        }
        let gauges = [
            (
                "process_start_time_seconds",
                "Start time of the process since the Unix epoch in seconds",
                stat.and_then(start_seconds),
            ),
            (
                "process_resident_memory_bytes",
                "Resident memory size in bytes",
                stat.map(|stat| (stat.rss * procfs::page_size()) as f64),
            ),
            (
                "process_virtual_memory_bytes",
                "Virtual memory size in bytes",
                stat.map(|stat| stat.vsize as f64),
            ),
            ("process_threads", "Number of threads", stat.map(|stat| stat.num_threads as f64)),
            (
                "process_open_fds",
                "Number of open file descriptors",
                process.fd_count().ok().map(|count| count as f64),
            ),
            ("process_max_fds", "Maximum number of open file descriptors", open_files_max(&process)),
        ];
        for (name, help, value) in gauges {
            let Some(value) = value else { continue };
            let gauge = ConstGauge::new(value);
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
        }
        Ok(())
    }
}

fn ticks_to_seconds(ticks: u64) -> f64 {
    ticks as f64 / procfs::ticks_per_second() as f64
}

fn start_seconds(stat: &Stat) -> Option<f64> {
    Some(procfs::boot_time_secs().ok()? as f64 + ticks_to_seconds(stat.starttime))
}

fn open_files_max(process: &Process) -> Option<f64> {
    match process.limits().ok()?.max_open_files.soft_limit {
        LimitValue::Value(files) => Some(files as f64),
        LimitValue::Unlimited => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_is_in_seconds_since_the_unix_epoch() {
        let started = start_seconds(&Process::myself().unwrap().stat().unwrap()).unwrap();
        let age = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64() - started;
        // The kernel gives the time of its boot in whole seconds.
        assert!((-1.0..3600.0).contains(&age), "{age}");
    }

    #[test]
    fn own_metrics_have_prometheus_names() {
        let metrics = MetricsRegistry::default();
        register(&metrics, "test");
        let text = metrics.encode();
        for name in [
            "\nprocess_cpu_seconds_total ",
            "\nprocess_resident_memory_bytes ",
            "\nprocess_virtual_memory_bytes ",
            "\nprocess_threads ",
            "\nprocess_start_time_seconds ",
            "\nprocess_open_fds ",
            "\nprocess_max_fds ",
            "\nnorn_build_info{version=\"",
        ] {
            assert!(text.contains(name), "{name} in {text}");
        }
    }
}
