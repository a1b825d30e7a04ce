//! What the gateway keeps in memory and on its disk, and what it fetches ahead.

use super::*;

/// All files below the cache directory.
fn files(dir: &Path) -> Vec<std::path::PathBuf> {
    let folders = std::fs::read_dir(dir).expect("exists").map(|entry| entry.expect("readable").path());
    let files = folders.flat_map(|folder| std::fs::read_dir(folder).expect("a folder"));
    files.map(|entry| entry.expect("readable").path()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_cache_survives_a_restart_and_heals_when_damaged() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let bench = GatewayBench::new(with_cache(dir.path())).await;
    let built = block_of(4, "a", 50);
    bench.publish(&built).await;
    let (expected, _) = bench.select(select_all(&[&built.meta])).await.expect("healthy");
    assert_eq!(expected.len(), 50);
    let [0, 0, missed] = bench.cache_reads() else { panic!("{:?}", bench.cache_reads()) };
    let pages = missed - 2;
    assert!(pages > 1, "{pages} pages");
    assert_eq!(bench.store_reads(), 3, "the pages lie together");
    assert_eq!(files(dir.path()).len(), 2, "pages are not kept before their second use");
    for more in [1, 2] {
        let (again, _) = bench.select(select_all(&[&built.meta])).await.expect("healthy");
        assert!(again == expected);
        assert_eq!((bench.store_reads(), bench.cache_reads()), (3, [more * pages, 0, missed]));
        assert_eq!(files(dir.path()).len() as u64, missed);
    }

    let restarted = bench.restarted(with_cache(dir.path())).await;
    assert_eq!(restarted.metrics.cache.entries.get() as u64, missed);
    let (again, _) = restarted.select(select_all(&[&built.meta])).await.expect("healthy");
    assert!(again == expected);
    assert_eq!((restarted.store_reads(), restarted.cache_reads()), (0, [0, missed, 0]));

    for file in files(dir.path()) {
        let mut bytes = std::fs::read(&file).expect("readable");
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(&file, bytes).expect("writable");
    }
    let healed = bench.restarted(with_cache(dir.path())).await;
    let (again, _) = healed.select(select_all(&[&built.meta])).await.expect("fetched anew");
    assert!(again == expected);
    assert_eq!((healed.store_reads(), healed.cache_reads()), (3, [0, 0, missed]));
    assert_eq!(healed.metrics.cache.corrupt.get(), missed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_pages_that_are_missing_are_read() {
    let bench = GatewayBench::new(GatewayConfig::default()).await;
    let built = block_of(4, "a", 200);
    bench.publish(&built).await;
    let request = |pods: &str| {
        let pod = Matcher { op: 2, name: "pod".into(), value: pods.into() };
        SelectRequest { matchers: vec![pod], ..select_all(&[&built.meta]) }
    };
    let (some, _) = bench.select(request("pod-0[89].")).await.expect("healthy");
    let read = || bench.metrics.store.bytes.get();
    let opened_and_some = read();
    let reads = bench.store_reads();
    assert_eq!((some.len(), reads), (20, 3));
    let (all, _) = bench.select(request(".+")).await.expect("healthy");
    assert_eq!((all.len(), bench.store_reads()), (200, reads + 1), "what is missing lies together");
    let (again, _) = bench.select(request("pod-0[89].")).await.expect("healthy");
    assert!(
        again == some && all.len() == 200 && some.iter().all(|(labels, samples)| all[labels] == *samples)
    );
    assert_eq!(bench.store_reads(), reads + 1);
    let both = built.meta.series_object.size_bytes + built.meta.chunks_object.size_bytes;
    assert!(read() <= both + (256 << 10), "{} of {both}, at first {opened_and_some}", read());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_cache_stays_within_its_bytes() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let built: Vec<BuiltBlock> = (4..9).map(|hour| block_of(hour, "a", 20)).collect();
    let size_of =
        |built: &BuiltBlock| built.meta.series_object.size_bytes + built.meta.chunks_object.size_bytes;
    let limit = size_of(&built[0]) * 2;
    let config =
        GatewayConfig { cache_size_bytes: limit, cache_memory_bytes: limit, ..with_cache(dir.path()) };
    let bench = GatewayBench::new(config).await;
    for built in &built {
        bench.publish(built).await;
        for _ in 0..2 {
            assert_eq!(bench.select(select_all(&[&built.meta])).await.expect("healthy").0.len(), 20);
        }
    }
    let on_disk = || files(dir.path()).iter().map(|file| file.metadata().expect("there").len()).sum::<u64>();
    assert_eq!(on_disk(), bench.metrics.cache.bytes.get() as u64);
    assert!(on_disk() <= limit && on_disk() > limit / 4, "{} of {limit}", on_disk());
    assert!(bench.metrics.cache.evictions.get() > 0);
    let in_memory = bench.metrics.cache.memory_bytes.get() as u64;
    assert!(in_memory <= limit && in_memory > limit / 4, "{in_memory} of {limit}");

    let config = GatewayConfig { cache_size_bytes: limit / 4, ..with_cache(dir.path()) };
    let smaller = bench.restarted(config).await;
    assert_eq!(on_disk(), smaller.metrics.cache.bytes.get() as u64);
    assert!(on_disk() <= limit / 4, "{} of {limit}", on_disk());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_cache_that_cannot_be_used_costs_only_speed() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("file");
    std::fs::write(&file, "in the way").expect("writable");
    let bench = GatewayBench::new(with_cache(&file.join("cache"))).await;
    let built = block_of(4, "a", 5);
    bench.publish(&built).await;
    assert_eq!(bench.select(select_all(&[&built.meta])).await.expect("served without it").0.len(), 5);
    assert_eq!(bench.metrics.cache.write_failures.get(), 1);

    // Breaks while in use.
    let cache = dir.path().join("cache");
    let bench = bench.restarted(with_cache(&cache)).await;
    std::fs::remove_dir_all(&cache).expect("there");
    std::fs::write(&cache, "in the way").expect("writable");
    for _ in 0..2 {
        assert_eq!(bench.select(select_all(&[&built.meta])).await.expect("served without it").0.len(), 5);
    }
    assert_eq!(bench.metrics.cache.write_failures.get(), 3, "both reads of opening, and the page");
    assert_eq!(bench.metrics.cache.entries.get(), 0);
    assert!(bench.metrics.cache.memory_bytes.get() > 0, "memory goes on");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn equal_queries_at_the_same_time_read_once() {
    let bench = GatewayBench::new(GatewayConfig::default()).await;
    let built = block_of(4, "a", 5);
    bench.publish(&built).await;
    let queries = (0..8).map(|_| bench.select(select_all(&[&built.meta])));
    for result in futures::future::join_all(queries).await {
        assert_eq!(result.expect("healthy").0.len(), 5);
    }
    let opens = bench.metrics.blocks.opens.get_or_create(&ResultLabel { result: "ok" }).get();
    assert_eq!(opens, 1);
    assert_eq!(bench.metrics.blocks.open.get(), 1);
    assert_eq!(bench.metrics.selects_in_flight.get(), 0);
}

#[tokio::test]
async fn blocks_published_while_it_runs_are_opened_ahead_by_their_owner() {
    let mut norn = ::config::norn::NornConfig::default();
    norn.gateway.replication_factor = 1;
    let bench = GatewayBench::new(GatewayConfig { norn: Arc::new(norn), ..GatewayConfig::default() }).await;
    bench.found();
    assert_eq!(bench.join(MemberRole::Gateway, OWN).0, NodeId(1));
    assert_eq!(bench.join(MemberRole::Gateway, "other").0, NodeId(2));
    let built: Vec<BuiltBlock> = (4..24).map(|hour| block_of(hour, "a", 1)).collect();
    let (before, after) = built.split_at(4);
    for built in before {
        bench.publish(built).await;
    }
    bench.gateway.start();
    // There is only one thread: the worker sees the current state and waits for the next before this continues.
    tokio::task::yield_now().await;
    let owned = |built: &&BuiltBlock| {
        cluster::rendezvous::for_shard(built.meta.shard, [1, 2].map(NodeId))[0] == NodeId(1)
    };
    for built in after {
        bench.publish(built).await;
    }
    let expected = after.iter().filter(owned).count();
    assert!((1..after.len()).contains(&expected), "both own some");
    let opened = || bench.metrics.blocks.open.get() as usize;
    while opened() < expected {
        tokio::task::yield_now().await;
    }
    assert_eq!(opened(), expected);
    // A block that leaves the active ones is closed, though there is room for it.
    bench.tombstone(&after.iter().find(owned).expect("it owns some").meta);
    while opened() == expected {
        tokio::task::yield_now().await;
    }
    assert_eq!(opened(), expected - 1);
    assert_eq!(bench.gateway.context.stop(std::time::Duration::from_secs(60)).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn what_was_published_before_is_fetched_within_a_part_of_the_cache_newest_first() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let built: Vec<BuiltBlock> = (4..24).map(|hour| block_of(hour, "a", 1)).collect();
    let bytes_of =
        |built: &BuiltBlock| built.meta.series_object.size_bytes + built.meta.chunks_object.tail_bytes;
    // Half of the cache has room for seven of them.
    let config = GatewayConfig {
        cache_size_bytes: built[13..].iter().map(bytes_of).sum::<u64>() * 2,
        ..with_cache(dir.path())
    };
    let bench = GatewayBench::new(config).await;
    bench.found();
    bench.join(MemberRole::Gateway, OWN);
    for built in &built {
        bench.publish(built).await;
    }
    bench.gateway.start();
    while bench.metrics.cache.entries.get() < 14 {
        tokio::task::yield_now().await;
    }
    assert_eq!(bench.gateway.context.stop(std::time::Duration::from_secs(60)).await, [""; 0]);
    assert_eq!((bench.store_reads(), bench.metrics.blocks.open.get()), (14, 0));
    assert_eq!(bench.select(select_all(&[&built[13].meta])).await.expect("healthy").0.len(), 1);
    assert_eq!((bench.store_reads(), bench.cache_reads()[1]), (15, 2), "only its page is read");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_temporary_file_that_cannot_be_written_is_counted() {
    // Label values go to a file when they exceed 8 MiB together.
    let built = block_with_labels(4, "a", 1100, |pod| {
        LabelSet::from_pairs([("__name__", "a".to_owned()), ("pod", format!("{pod:08192}"))])
    });
    for is_broken in [false, true] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let cache_dir = dir.path().join("cache");
        let bench = GatewayBench::new(with_cache(&cache_dir)).await;
        if is_broken {
            // The cache would create a missing directory again.
            std::fs::remove_dir_all(&cache_dir).expect("removable");
            std::fs::write(&cache_dir, b"").expect("writable");
        }
        bench.publish(&built).await;
        bench.gateway.service.blocks.get(&built.meta).await.expect("it opens without a disk too");
        assert_eq!(bench.metrics.cache.spool_failures.get() > 0, is_broken);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn pages_in_repeated_use_are_kept_unpacked_and_answer_alike() {
    let bench = GatewayBench::new(GatewayConfig::default()).await;
    let built = block_of(4, "a", 200);
    bench.publish(&built).await;
    let mut sizes = Vec::new();
    let (expected, _) = bench.select(select_all(&[&built.meta])).await.expect("healthy");
    for _ in 0..4 {
        assert!(bench.select(select_all(&[&built.meta])).await.expect("healthy").0 == expected);
        sizes.push(bench.metrics.cache.memory_bytes.get());
    }
    assert!(sizes[0] != sizes[1] && sizes[1] == sizes[3], "they are unpacked at the third use: {sizes:?}");
}
