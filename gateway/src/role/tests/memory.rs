//! Selects, lists and caches within the memory of the process.

use storage::{MemoryAccount, MemoryCache};

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn selects_share_the_memory_of_the_process() {
    let bench = GatewayBench::new(GatewayConfig::default()).await;
    let built = block_of(4, "a", 50);
    bench.publish(&built).await;
    let (response, _) = bench.select(select_all(&[&built.meta])).await.expect("healthy");
    assert_eq!(bench.gateway.service.engine.memory().used(), 0, "given back with the last frame");

    let total = built.meta.chunks_object.size_bytes * 3 / 2;
    let config = promql::EngineConfig { memory_bytes_total_max: total, ..Default::default() };
    let objects = Arc::clone(&bench.objects);
    let state = bench.catalogue.borrow().clone();
    let small =
        GatewayBench::with_engine(GatewayConfig::default(), objects, state, Engine::new(config)).await;
    let pool = Arc::clone(small.gateway.service.engine.memory());
    let other = pool.query(u64::MAX).reserve(total / 2).expect("there is room");
    let error = small.select(select_all(&[&built.meta])).await.expect_err("no room for both");
    assert_eq!(error.code(), Code::Unavailable, "{error:?}");
    assert!(error.message().contains("--query.max-total-memory-bytes"), "{}", error.message());
    assert!(proto::error::is_memory_busy(&error), "{error:?}");
    assert_eq!(pool.used(), other.bytes());
    drop(other);
    assert!(small.select(select_all(&[&built.meta])).await.expect("alone").0 == response);
}

#[tokio::test]
async fn lists_share_it_too() {
    let config = promql::EngineConfig { memory_bytes_total_max: 10_000, ..Default::default() };
    let objects = Arc::new(InMemory::new());
    let bench =
        GatewayBench::with_engine(GatewayConfig::default(), objects, Arc::default(), Engine::new(config))
            .await;
    let built = block_of(4, "a", 200);
    bench.publish(&built).await;
    let all = LabelsRequest {
        scope: scope(&[&built.meta], 0),
        end_ms: 5 * HOUR_MS,
        name: "pod".into(),
        ..Default::default()
    };
    let mut client = bench.client.clone();
    for refusal in [
        client.label_values(all.clone()).await.map(drop),
        client.series(all.clone()).await.map(drop),
        client.series_frames(all.clone()).await.map(drop),
    ] {
        let refusal = refusal.expect_err("the list is too long");
        assert!(refusal.message().contains("--query.max-total-memory-bytes"), "{refusal:?}");
    }
    client.series(LabelsRequest { limit: 3, ..all }).await.expect("a short one fits");
    assert_eq!(bench.gateway.service.engine.memory().used(), 0);
}

#[tokio::test]
async fn open_blocks_give_way_to_a_query() {
    const BYTES_MAX: u64 = 200_000;
    let blocks = Arc::new(std::sync::OnceLock::<Arc<OpenBlocks>>::new());
    let measured = Arc::clone(&blocks);
    let account =
        MemoryAccount::new(BYTES_MAX, move || measured.get().map_or(0, |blocks| blocks.size_bytes()));
    let objects = Arc::new(InMemory::new());
    let bench = GatewayBench::with_engine(
        GatewayConfig { cache_memory_bytes: 0, ..GatewayConfig::default() },
        objects,
        Arc::default(),
        engine().within(&account),
    )
    .await;
    let blocks = blocks.get_or_init(|| Arc::clone(&bench.gateway.service.blocks));
    let built = block_of(4, "a", 5);
    bench.publish(&built).await;
    let (response, _) = bench.select(select_all(&[&built.meta])).await.expect("healthy");
    assert!(blocks.size_bytes() > 0);
    let whole_share = bench.gateway.service.engine.memory_up_to(u64::MAX).reserve(BYTES_MAX / 4 * 3);
    drop(whole_share.expect("the caches give way"));
    assert_eq!(blocks.size_bytes(), 0);
    assert!(bench.select(select_all(&[&built.meta])).await.expect("it opens the block again").0 == response);
}
