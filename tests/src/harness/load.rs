//! A steady load of writes, of which every acknowledged sample is checked in the end.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;

use crate::harness::{
    ApiClient, LocalCluster, RemoteWriter, ResultSample, WrittenSeries, now_ms, series, until,
};

/// Writers, each with series of its own. All send a step at once, and the next one when the last of them is acknowledged:
/// so none falls behind by more than the cluster allows for late samples.
const WRITERS: usize = 4;
/// Series of one writer; enough that each writer reaches every shard.
const SERIES: usize = 25;
/// Steps that must be acknowledged between two events of the test.
const STEPS_BETWEEN: i64 = 25;
/// Time between two steps' samples; so short that a fast machine does not reach the future.
const STEP_MS: i64 = 250;
/// Steps begin at most this often, so that the load leaves processor time to other tests.
const PACE: Duration = Duration::from_millis(50);
/// The pause before a request that was not acknowledged is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// What is written, and how far it is.
pub struct SteadyLoad {
    remotes: Vec<RemoteWriter>,
    stop: AtomicBool,
    /// How many steps were acknowledged as a whole.
    steps: AtomicI64,
    start_ms: i64,
}

impl SteadyLoad {
    /// Makes a load on the ingesters of these names; it begins 20 minutes ago.
    pub fn on(cluster: &LocalCluster, names: &[&str]) -> Arc<Self> {
        Arc::new(Self {
            remotes: names.iter().map(|name| cluster.remote(name)).collect(),
            stop: AtomicBool::new(false),
            steps: AtomicI64::new(0),
            start_ms: now_ms() - 1_200_000,
        })
    }

    /// Writes step after step until told to stop.
    pub async fn run(self: Arc<Self>) {
        while !self.stop.load(Ordering::Relaxed) {
            let step = self.steps.load(Ordering::Relaxed);
            let mut parts = JoinSet::new();
            for writer in 0..WRITERS {
                let load = self.clone();
                parts.spawn(async move { load.send(writer, step).await });
            }
            tokio::join!(parts.join_all(), tokio::time::sleep(PACE));
            self.steps.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Ends [`SteadyLoad::run`] after the step under way.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    /// Returns the sample of a step: its value says whose it is.
    fn sample(&self, writer: usize, index: usize, step: i64) -> ResultSample {
        (self.start_ms + step * STEP_MS, (writer * 1_000_000 + index * 10_000) as f64 + step as f64)
    }

    fn request(&self, writer: usize, step: i64) -> Vec<WrittenSeries> {
        let one = |index: usize| {
            let labels = [("index", index.to_string()), ("writer", writer.to_string())];
            let labels: Vec<(&str, &str)> =
                labels.iter().map(|(name, value)| (*name, value.as_str())).collect();
            series("load", &labels, vec![self.sample(writer, index, step)])
        };
        (0..SERIES).map(one).collect()
    }

    /// Sends one writer's part of a step until it is acknowledged, each time to another ingester.
    async fn send(&self, writer: usize, step: i64) {
        let request = self.request(writer, step);
        let mut round = writer;
        // How long this takes is bounded by whoever waits for steps.
        while let Err(refusal) = self.remotes[round % self.remotes.len()].write(&request).await {
            assert!(!refusal.starts_with("400"), "nothing is wrong with this request: {refusal}");
            round += 1;
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns how many steps were acknowledged as a whole.
    pub fn steps(&self) -> i64 {
        self.steps.load(Ordering::Relaxed)
    }

    /// Waits until some more steps were acknowledged.
    pub async fn more(&self) {
        let goal = self.steps.load(Ordering::Relaxed) + STEPS_BETWEEN;
        until("acknowledged steps", async || {
            let now = self.steps.load(Ordering::Relaxed);
            if now >= goal { Ok(()) } else { Err(format!("{now} of {goal}")) }
        })
        .await;
    }

    /// Checks that exactly what was acknowledged is answered: every sample, each value, nothing else.
    pub async fn check(&self, api: &ApiClient) {
        self.check_apart_from(api, 0..0).await;
    }

    /// As [`SteadyLoad::check`], but samples of the steps in `lost` may be missing.
    pub async fn check_apart_from(&self, api: &ApiClient, lost: Range<i64>) {
        let steps = self.steps.load(Ordering::Relaxed);
        let found =
            until("an answer", async || api.raw("load[1h]", self.start_ms + steps * STEP_MS).await).await;
        let mut by_series: BTreeMap<(usize, usize), Vec<ResultSample>> = BTreeMap::new();
        for (labels, samples) in found {
            let number = |name: &str| labels[name].parse::<usize>().expect("a number");
            by_series.insert((number("writer"), number("index")), samples);
        }
        assert_eq!(by_series.len(), WRITERS * SERIES);
        for ((writer, index), samples) in by_series {
            let is_due =
                |step: &i64| !lost.contains(step) || samples.contains(&self.sample(writer, index, *step));
            let expected: Vec<ResultSample> =
                (0..steps).filter(is_due).map(|step| self.sample(writer, index, step)).collect();
            assert_eq!(samples, expected, "writer {writer}, series {index}");
        }
    }
}
