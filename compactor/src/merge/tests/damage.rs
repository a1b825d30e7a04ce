//! A damaged block is quarantined, and the other blocks are still merged.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_block_is_quarantined_by_name_and_the_others_go_on() {
    let mut bench = MergeBench::new();
    let mut blocks = Vec::new();
    for window in 0..4 {
        blocks.push(bench.publish(1, window).await);
    }
    let bad = &blocks[2];
    let good = bench.s3.object(&bad.chunks_object.key).expect("it was uploaded");
    let mut damaged = good.to_vec();
    damaged[good.len() / 3] ^= 0x10;
    bench.s3.tamper(&bad.chunks_object.key, Some(damaged.into()));
    let context = bench.worker("c-0").await.start();
    bench.wait_active(&[(1, 0, 2, 3), (1, 1, 0, 4)]).await;
    let state = bench.control.state();
    let quarantined: Vec<(BlockId, &str)> = state
        .catalogue
        .active_quarantined()
        .map(|entry| (entry.meta.id, entry.quarantined.as_deref().unwrap_or_default()))
        .collect();
    assert_eq!(quarantined.len(), 1);
    assert_eq!(quarantined[0].0, bad.id);
    assert!(
        quarantined[0].1.contains(&bad.chunks_object.key) && quarantined[0].1.contains("rows"),
        "{}",
        quarantined[0].1
    );
    let metrics = context.metrics().encode();
    assert!(metrics.contains("norn_compactor_merge_bad_inputs_total 1\n"), "{metrics}");
    // Once it is repaired, it is merged again without further action.
    bench.s3.tamper(&bad.chunks_object.key, Some(good));
    bench.wait_active(&[(1, 1, 0, 4)]).await;
    assert_eq!(bench.control.state().catalogue.active_quarantined().count(), 0);
    assert_eq!(bench.seen().await, bench.published);
    let metrics = context.metrics().encode();
    assert!(metrics.contains("norn_compactor_merge_blocks_taken_back_total 1\n"), "{metrics}");
    bench.wait_clean().await;
    stop(context).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn whatever_of_a_block_is_damaged_only_that_block_is_quarantined() {
    let mut bench = MergeBench::new();
    let mut bad = Vec::new();
    for shard in 1..=3 {
        for window in 0..4 {
            let block = bench.publish(shard, window).await;
            if window == 2 {
                bad.push(block);
            }
        }
    }
    let flip = |key: &str, from_end: usize| {
        let mut bytes = bench.s3.object(key).expect("it was uploaded").to_vec();
        let position = bytes.len() - from_end;
        bytes[position] ^= 1;
        bench.s3.tamper(key, Some(bytes.into()));
    };
    flip(&bad[0].series_object.key, bad[0].series_object.size_bytes as usize / 2);
    flip(&bad[1].chunks_object.key, 10);
    bench.s3.tamper(&bad[2].chunks_object.key, None);
    let context = bench.worker("c-0").await.start();
    let active: Vec<_> = (1..=3).flat_map(|shard| [(shard, 0, 2, 3), (shard, 1, 0, 4)]).collect();
    bench.wait_active(&active).await;
    let state = bench.control.state();
    let quarantined: BTreeMap<BlockId, String> = state
        .catalogue
        .active_quarantined()
        .map(|entry| (entry.meta.id, entry.quarantined.clone().unwrap_or_default()))
        .collect();
    assert_eq!(quarantined.len(), 3, "{quarantined:?}");
    for (block, word) in bad.iter().zip(["series.parquet is corrupt", "footer", "does not exist"]) {
        assert!(quarantined[&block.id].contains(word), "{} should say {word}", quarantined[&block.id]);
    }
    stop(context).await;
}
