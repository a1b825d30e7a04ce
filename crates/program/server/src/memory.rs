//! How much memory this process may use: what the machine has, or less where a control group sets a limit.
//!
//! The shares here limit single users. They add up to more than there is, since few are full at once; the process's
//! [account](crate::memory_account) limits their sum.
//!
//! Source: proc_meminfo(5), cgroups(7), and the kernel's documents of `memory.max` (v2) and `memory.limit_in_bytes` (v1).

use std::fs;

use crate::settings::ProcessMode;

/// The default memory limit of all queries together, in percent of what the process may use.
pub(crate) const QUERIES_PERCENT: u64 = 40;
/// The default memory limit of heads, in percent.
const HEADS_PERCENT: u64 = 50;
/// The memory that an ingester keeps free for building blocks, in percent.
const BUILDS_PERCENT: u64 = 20;
/// The default memory limit of incoming requests, in percent. Storing a push copies its samples, which takes as much again.
pub(crate) const REQUESTS_PERCENT: u64 = 5;
/// The default memory limit of a scraper's series cache, in percent: if all roles run in one process, caching as many series as
/// the heads hold takes a quarter.
const SCRAPED_SERIES_PERCENT: u64 = 25;
/// The memory limit of the bodies that a scraper receives, in percent; decompressed, they may take as much again.
const SCRAPED_BODIES_PERCENT: u64 = 15;
/// Twice the largest body; more would only serve targets that never end their response.
const SCRAPED_BODIES_BYTES_MAX: u64 = 1 << 30;
/// The memory limit of the scraped samples that wait for their shards, in percent. Few wait while the cluster is healthy.
const WAITING_SAMPLES_PERCENT: u64 = 25;
/// The same beside heads in one process.
const STANDALONE_WAITING_SAMPLES_PERCENT: u64 = 10;
/// The memory limit of the dropped targets in one list of a scraper, in percent.
const LISTED_TARGETS_PERCENT: u64 = 2;
/// The default memory limit of a gateway's caches, in percent: with that of queries it leaves a fifth.
const GATEWAY_CACHES_PERCENT: u64 = 40;
/// The same beside heads in one process.
const STANDALONE_CACHES_PERCENT: u64 = 12;
/// Summaries get one in this many bytes of what queries have. kube-prometheus's rules need 370 MB at a million series, which 4 GiB then give.
const SUMMARIES_SHARE: u64 = 4;
pub(crate) const SUMMARIES_BYTES_MIN: u64 = 64 << 20;
/// The assumed memory limit if the system reports none.
const UNKNOWN_BYTES: u64 = 8 << 30;

/// Returns the default memory limit of all queries together.
pub(crate) fn for_queries_bytes() -> u64 {
    share_bytes(QUERIES_PERCENT)
}

/// Returns the default size of the cache of summaries, given the memory of all queries.
pub(crate) fn for_summaries_bytes(queries_bytes: u64) -> u64 {
    (queries_bytes / SUMMARIES_SHARE).max(SUMMARIES_BYTES_MIN)
}

/// Returns the default memory limit of an ingester's heads.
pub(crate) fn for_heads_bytes() -> u64 {
    share_bytes(HEADS_PERCENT)
}

/// Returns the memory that an ingester keeps free for building blocks.
pub(crate) fn for_builds_bytes() -> u64 {
    share_bytes(BUILDS_PERCENT)
}

/// Returns the memory limit of a scraper's series cache.
pub(crate) fn for_scraped_series_bytes(is_alone: bool) -> u64 {
    let percent = if is_alone { HEADS_PERCENT } else { SCRAPED_SERIES_PERCENT };
    share_bytes(percent)
}

/// Returns the memory limit of the scraped samples that wait for their shards.
pub(crate) fn for_waiting_samples_bytes(mode: ProcessMode) -> u64 {
    share_bytes(if mode == ProcessMode::Standalone {
        STANDALONE_WAITING_SAMPLES_PERCENT
    } else {
        WAITING_SAMPLES_PERCENT
    })
}

/// Returns the memory limit of the dropped targets in one list of a scraper.
pub(crate) fn for_listed_targets_bytes() -> u64 {
    share_bytes(LISTED_TARGETS_PERCENT)
}

/// Returns the memory limit of the bodies that a scraper receives.
pub(crate) fn for_scraped_bodies_bytes() -> u64 {
    share_bytes(SCRAPED_BODIES_PERCENT).min(SCRAPED_BODIES_BYTES_MAX)
}

/// Returns the default memory limit of a gateway's indexes and pages together.
pub(crate) fn for_gateway_caches_bytes(mode: ProcessMode) -> u64 {
    share_bytes(if mode == ProcessMode::Standalone {
        STANDALONE_CACHES_PERCENT
    } else {
        GATEWAY_CACHES_PERCENT
    })
}

/// Returns the default memory limit of all incoming requests together.
pub(crate) fn for_requests_bytes() -> u64 {
    share_bytes(REQUESTS_PERCENT)
}

/// Returns the memory that this process may use.
pub(crate) fn limit_bytes() -> u64 {
    usable_bytes(&|path| fs::read_to_string(path).ok()).unwrap_or(UNKNOWN_BYTES)
}

fn share_bytes(percent: u64) -> u64 {
    limit_bytes() / 100 * percent
}

/// Returns the memory that this process may use; `None` if the system does not report it.
fn usable_bytes(read: &dyn Fn(&str) -> Option<String>) -> Option<u64> {
    let machine = read("/proc/meminfo").and_then(|text| total_bytes(&text));
    let groups = read("/proc/self/cgroup").unwrap_or_default();
    let limits = groups.lines().flat_map(limit_files).filter_map(|file| read(&file)?.trim().parse().ok());
    machine.into_iter().chain(limits).min()
}

fn total_bytes(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
}

/// Returns the files that may limit a control group, given as `id:controllers:path`, and the groups above it.
fn limit_files(line: &str) -> Vec<String> {
    let mut parts = line.splitn(3, ':').skip(1);
    let Some(controllers) = parts.next() else { return Vec::new() };
    let Some(path) = parts.next() else { return Vec::new() };
    let (root, name) = match controllers {
        "" => ("/sys/fs/cgroup", "memory.max"),
        list if list.split(',').any(|one| one == "memory") => {
            ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
        }
        _ => return Vec::new(),
    };
    // Within a container the path is often the host's, and the container's own group is at the root.
    let above = path.match_indices('/').map(|(at, _)| &path[..at]).chain([path.trim_end_matches('/')]);
    above.map(|path| format!("{root}{path}/{name}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usable(files: &[(&str, &str)]) -> Option<u64> {
        usable_bytes(&|path| files.iter().find(|(name, _)| *name == path).map(|(_, text)| (*text).to_owned()))
    }

    #[test]
    fn the_tightest_limit_counts() {
        let machine = ("/proc/meminfo", "MemTotal:       1000 kB\nMemFree: 1 kB\n");
        let two = ("/proc/self/cgroup", "0::/a/b\n");
        let one = ("/proc/self/cgroup", "5:cpu:/x\n4:hugetlb,memory:/docker/7\n");
        for (files, expected) in [
            (&[][..], None),
            (&[machine][..], Some(1_024_000)),
            (&[machine, two, ("/sys/fs/cgroup/a/b/memory.max", "max\n")], Some(1_024_000)),
            (&[machine, two, ("/sys/fs/cgroup/a/memory.max", "5000\n")], Some(5000)),
            (&[machine, two, ("/sys/fs/cgroup/memory.max", "9000\n")], Some(9000)),
            (&[machine, one, ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "7000\n")], Some(7000)),
            (&[machine, one, ("/sys/fs/cgroup/memory/x/memory.limit_in_bytes", "1\n")], Some(1_024_000)),
            (&[machine, one, ("/sys/fs/cgroup/memory/docker/7/memory.limit_in_bytes", "8\n")], Some(8)),
        ] {
            assert_eq!(usable(files), expected, "{files:?}");
        }
    }

    #[test]
    fn queries_get_a_part_of_this_machine() {
        assert!(for_queries_bytes() > 0);
    }
}
