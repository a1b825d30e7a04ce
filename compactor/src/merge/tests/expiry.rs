//! Retention rules on real blocks: a crash after any step of a rewrite removes nothing else, and loses nothing for the undo.

use cluster::{HistoryChange, MatcherText, SelectorRule};

use super::*;

/// Pod 0 is kept for ever, pod 1 for 30 windows, and the others for 10.
fn rules() -> Vec<SelectorRule> {
    let pod = |value: &str| vec![MatcherText { name: "pod".into(), op: "=".into(), value: value.into() }];
    vec![
        SelectorRule { matchers: pod("0"), keep_ms: None },
        SelectorRule { matchers: pod("1"), keep_ms: Some(30 * WINDOW_MS) },
        SelectorRule { matchers: Vec::new(), keep_ms: Some(10 * WINDOW_MS) },
    ]
}

impl MergeBench {
    /// Returns a compactor that counts series, and whose other workers the test starts.
    async fn counting_worker(&self, name: &str, rules: Vec<SelectorRule>) -> SteppedCompactor {
        let mut worker = self.worker(name).await;
        worker.retention.config.selector_rules = rules;
        crate::settings::report(&worker.retention.config, worker.retention.session.shared_settings());
        let config = worker.merger.config.clone();
        let assessor = BlockAssessor { config, session: worker.merger.session.clone() };
        worker.context.spawn("assess", assessor.run(worker.context.shutdown()));
        worker
    }

    /// Waits until all blocks are counted, and that many have series to remove.
    async fn wait_due(&self, blocks: usize) {
        let is_so = |state: &ControlState| {
            let retention = state.catalogue.selector_retention();
            let progress = retention.map(|set| set.progress(&state.catalogue, TimestampMs::now()));
            progress.is_some_and(|progress| progress.blocks_uncounted == 0 && progress.blocks_due == blocks)
        };
        self.control.wait(is_so).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compactor_killed_at_any_step_removes_exactly_the_expired_series_and_all_come_back() {
    for reached in [JobProgress::Claim, JobProgress::Parts(0), JobProgress::Parts(1), JobProgress::Commit] {
        let mut bench = MergeBench::new();
        // Too far apart, or in too new a window, to be merged.
        for window in [0, 20, 40] {
            bench.publish(1, window).await;
        }
        let zombie = bench.counting_worker("c-0", rules()).await;
        let retention = RetentionWorker {
            config: zombie.retention.config.clone(),
            session: zombie.retention.session.clone(),
            metrics: CompactorMetrics::default(),
        };
        zombie.context.spawn("retention", retention.run(zombie.context.shutdown()));
        bench.wait_due(2).await;
        let version = bench.control.state().catalogue.selector_retention().expect("they are set").version;
        let change = HistoryChange::StartSelectorRules { version, at_ms: TimestampMs(0) };
        assert_eq!(bench.control.apply(ControlCommand::ChangeHistory { change }), ControlResponse::Done);
        let order = expiries(&bench.control.state().catalogue, TimestampMs::now(), &[]).remove(0);
        let claim = zombie.merger.claim(zombie.membership(), order).await.expect("the control group answers");
        zombie.run_until(&claim.expect("nobody else has it"), reached).await;
        // It stops first: a running session would join again, and keep its share of the blocks to count.
        let node = zombie.membership().node;
        stop(zombie.context).await;
        bench.control.expire(node);

        let context = bench.counting_worker("c-1", rules()).await.start();
        bench.wait_due(0).await;
        let mut expected = bench.published.clone();
        expected.retain(|(labels, time), _| match time / WINDOW_MS {
            0 => labels.contains("pod=\"0\""),
            20 => !labels.contains("pod=\"2\""),
            _ => true,
        });
        assert_eq!(expected.len(), 6 * 40);
        assert_eq!(bench.seen().await, expected, "after {reached:?}");
        stop(context).await;

        let context = bench.counting_worker("c-2", Vec::new()).await.start();
        bench.wait_active(&[(1, 0, 40, 41), (1, 1, 0, 1), (1, 1, 20, 21)]).await;
        assert_eq!(bench.seen().await, bench.published, "undone after {reached:?}");
        bench.wait_clean().await;
        stop(context).await;
    }
}
