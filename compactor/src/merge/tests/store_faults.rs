//! An object store that is down, slow or cuts connections only delays a merge.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_is_away_delays_a_merge_and_nothing_else() {
    let mut bench = MergeBench::new();
    for window in 0..4 {
        bench.publish(1, window).await;
    }
    bench.s3.faults().slow_down();
    let context = bench.worker("c-0").await.start();
    // Aborted at least once: its planned output is an orphan, which cannot be deleted now either.
    bench.control.wait(|state| state.catalogue.orphans().next().is_some()).await;
    assert_eq!(bench.active(), [(1, 0, 0, 1), (1, 0, 1, 2), (1, 0, 2, 3), (1, 0, 3, 4)]);
    assert_eq!(
        bench.control.state().catalogue.active_quarantined().count(),
        0,
        "nothing is wrong with the blocks"
    );
    bench.s3.faults().clear();
    bench.wait_active(&[(1, 1, 0, 4)]).await;
    assert_eq!(bench.seen().await, bench.published);
    bench.wait_clean().await;
    stop(context).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_cut_after_the_upload_doubles_nothing() {
    let mut bench = MergeBench::new();
    for window in 0..4 {
        bench.publish(1, window).await;
    }
    bench.s3.faults().drop_after_put_next(2);
    let context = bench.worker("c-0").await.start();
    bench.wait_active(&[(1, 1, 0, 4)]).await;
    assert_eq!(bench.seen().await, bench.published);
    bench.wait_clean().await;
    stop(context).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_cut_after_a_put_was_done_doubles_nothing() {
    let mut bench = MergeBench::new();
    bench.split = HALVES;
    for window in 0..4 {
        bench.publish(1, window).await;
    }
    // All four objects are stored, but the uploader gets no response.
    bench.s3.faults().drop_after_put_next(4);
    let context = bench.worker("c-0").await.start();
    bench.wait_active(&[(1, 1, 0, 4), (1, 1, 0, 4)]).await;
    assert_eq!(bench.seen().await, bench.published);
    bench.wait_clean().await;
    let metrics = context.metrics().encode();
    assert!(metrics.contains("norn_compactor_merge_jobs_done_total 1\n"), "{metrics}");
    stop(context).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_store_that_says_slow_down_now_and_then_costs_time_only() {
    let mut bench = MergeBench::new();
    bench.s3.faults().delay(Duration::from_millis(20));
    let context = bench.worker("c-0").await.start();
    for window in 0..12 {
        bench.publish(1, window).await;
        bench.s3.faults().slow_down_next(2);
    }
    bench.wait_active(&[(1, 2, 0, 12)]).await;
    bench.s3.faults().clear();
    assert_eq!(bench.seen().await, bench.published);
    bench.wait_clean().await;
    stop(context).await;
}
