//! A compactor that stops after any step of a merge neither loses nor duplicates samples.

use super::*;

/// Merges to one block per window, or two if split.
async fn stopped_after(reached: JobProgress, split: SplitLimits) {
    let mut bench = MergeBench::new();
    bench.split = split;
    for window in 0..5 {
        bench.publish(1, window).await;
    }
    let parts = if split == SplitLimits::DEFAULT { 1 } else { 2 };
    let mut merged = vec![(1, 0, 4, 5)];
    merged.extend(vec![(1, 1, 0, 4); parts]);
    let zombie = bench.worker("c-0").await;
    let claim = zombie.claim_first(&bench).await;
    let blocks = zombie.run_until(&claim, reached).await;
    assert_eq!(bench.seen().await, bench.published, "after {reached:?}");
    bench.control.expire(zombie.membership().node);
    let next = bench.worker("c-1").await;
    let node = next.membership().node;
    // The second compactor merges without garbage collection, so that the first one's uploads come earlier.
    let retention = next.retention;
    next.context.spawn("merge", next.merger.run(next.context.shutdown()));
    bench.wait_active(&merged).await;
    assert_eq!(bench.seen().await, bench.published, "{node} went on after {reached:?}");
    // The first compactor was only slow. Its remaining steps must have no effect.
    for block in &blocks {
        block::upload_merged(&*bench.objects, block).await.expect("the store answers");
    }
    if !blocks.is_empty() {
        let metas = blocks.iter().map(|block| block.meta.clone()).collect();
        let committed = zombie.merger.commit(&claim, metas).await;
        match reached {
            JobProgress::Commit => committed.expect("the commit of before"),
            _ => {
                let Err(CompactorError::Commit {
                    source: SessionError::Refused(StateError::Fenced(_)), ..
                }) = committed
                else {
                    panic!("a deposed worker committed after {reached:?}: {committed:?}")
                };
            }
        }
    }
    assert_eq!(bench.active(), merged);
    assert_eq!(bench.seen().await, bench.published);
    next.context.spawn("retention", retention.run(next.context.shutdown()));
    bench.wait_clean().await;
    assert_eq!(bench.seen().await, bench.published);
    stop(next.context).await;
    stop(zombie.context).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compactor_killed_after_its_claim_loses_and_doubles_nothing() {
    stopped_after(JobProgress::Claim, SplitLimits::DEFAULT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compactor_killed_after_its_merge_loses_and_doubles_nothing() {
    stopped_after(JobProgress::Parts(0), SplitLimits::DEFAULT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compactor_killed_after_its_upload_loses_and_doubles_nothing() {
    stopped_after(JobProgress::Parts(1), SplitLimits::DEFAULT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compactor_killed_after_its_commit_loses_and_doubles_nothing() {
    stopped_after(JobProgress::Commit, SplitLimits::DEFAULT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compactor_killed_after_one_of_two_parts_loses_and_doubles_nothing() {
    stopped_after(JobProgress::Parts(1), HALVES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compactor_killed_after_the_last_of_two_parts_loses_and_doubles_nothing() {
    stopped_after(JobProgress::Parts(2), HALVES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compactor_killed_after_it_committed_two_parts_loses_and_doubles_nothing() {
    stopped_after(JobProgress::Commit, HALVES).await;
}
