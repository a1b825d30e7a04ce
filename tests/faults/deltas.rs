//! The same events give the same counts as deltas and as totals, through retries, cuts, splits and killed leaders. What cannot be counted
//! is refused and named.
//!
//! The ticks begin in the past and catch up with the clock, at which shards split.

mod senders;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use futures::future::join_all;
use tests::harness::{RandomNumbers, choose_seed, exact_now_ms, now_ms};

use self::senders::{Habit, Report, Sender, TICK_MS, list_senders};
use crate::harness::{ApiClient, ClusterOptions, FaultsCluster, PROCESSES, ProcessHost, SHARDS, tell, until};

/// The senders' 72 series are about 24 per shard, so shards are split.
const SHAPE: ClusterOptions =
    ClusterOptions { block_duration: "10s", split_series: 18, ..ClusterOptions::USUAL };
const BLOCK_MS: i64 = 10_000;
/// How long a window stays open after its end.
const ALLOWANCE_MS: i64 = BLOCK_MS / 4;
const PAST_TICKS: i64 = 30;

/// The values of a query, by sender and tick.
type TickValues = BTreeMap<(String, i64), f64>;

/// The senders, and what they know of their events.
struct DeltaRun {
    random: RandomNumbers,
    ingesters: Vec<ApiClient>,
    senders: Vec<Sender>,
    /// The end of tick 0.
    first_ms: i64,
    /// The next one.
    tick: i64,
    counted: TickValues,
    refused: TickValues,
    /// The ticks after which some of a sender's deltas so far were still to come, or may have been moved to a cut.
    unsettled: BTreeSet<(String, i64)>,
    /// When the last tick began to be sent.
    last_sent: Instant,
    /// A shard that gets no samples cuts its window by the clock, so a busy machine can make all senders late until this time.
    cut_until_ms: i64,
}

impl DeltaRun {
    fn end_ms(&self, tick: i64) -> i64 {
        self.first_ms + tick * TICK_MS
    }

    /// Lets all senders send what is due at the next tick, at the same time.
    async fn send_tick(&mut self, is_last: bool) {
        let tick = self.tick;
        let quiet_since = std::mem::replace(&mut self.last_sent, Instant::now());
        let mut due = Vec::new();
        for sender in &mut self.senders {
            due.push((
                sender.advance(tick, is_last, &mut self.random),
                self.random.below(self.ingesters.len()),
            ));
        }
        let sends = self.senders.iter().zip(&due).map(|(sender, (reports, ingester))| {
            send_reports(&self.ingesters, *ingester, sender, self.first_ms, reports)
        });
        let verdicts = join_all(sends).await;
        let end_ms = self.end_ms(tick);
        let reached_ms = end_ms + quiet_since.elapsed().as_millis() as i64 - ALLOWANCE_MS;
        self.cut_until_ms = self.cut_until_ms.max(reached_ms / BLOCK_MS * BLOCK_MS);
        for (sender, verdicts) in self.senders.iter().zip(verdicts) {
            if verdicts.is_empty() || end_ms < self.cut_until_ms {
                self.unsettled.insert((sender.name.clone(), tick));
            }
            for (report, is_counted) in verdicts.into_iter().filter(|(report, _)| !report.is_retry) {
                let key = (sender.name.clone(), report.tick);
                let is_before_cut = self.first_ms + report.tick * TICK_MS < self.cut_until_ms;
                assert!(is_counted || sender.habit == Habit::Queue || is_before_cut, "{key:?} is refused");
                let counts = if is_counted { &mut self.counted } else { &mut self.refused };
                *counts.entry(key).or_default() += report.count as f64;
            }
        }
        self.tick += 1;
    }

    /// Evaluates a query between each of some ticks and the next one.
    async fn evaluate(
        &self,
        api: &ApiClient,
        query: &str,
        (first, last): (i64, i64),
        pushdown: &str,
    ) -> TickValues {
        let [start, end] = [first, last].map(|tick| format_seconds(self.end_ms(tick) + TICK_MS / 2));
        let parameters = [
            ("query", query),
            ("start", start.as_str()),
            ("end", end.as_str()),
            ("step", "1s"),
            // As with exports each minute and the default, an anchored range does not look back across a pause.
            ("lookback_delta", "5s"),
            ("pushdown", pushdown),
        ];
        let data = until("an answer", async || api.data("/api/v1/query_range", &parameters).await).await;
        let mut values = TickValues::new();
        for series in data["result"].as_array().expect("a matrix") {
            let sender = series["metric"]["sender"].as_str().expect("a sender");
            for point in series["values"].as_array().expect("points") {
                let time_ms = (point[0].as_f64().expect("a time") * 1000.0) as i64;
                let value = point[1].as_str().expect("a value").parse().expect("a number");
                values.insert((sender.to_owned(), (time_ms - self.first_ms) / TICK_MS), value);
            }
        }
        values
    }

    /// Compares the windows of a length that end at some ticks, and returns how many. It leaves out those with a border that is unsettled.
    async fn compare_windows(&self, api: &ApiClient, length: i64, ends: (i64, i64), pushdown: &str) -> usize {
        let exact = build_query(length);
        let deltas = self.evaluate(api, &exact, ends, pushdown).await;
        let totals = self.evaluate(api, &exact.replace("_delta", "_cumulative"), ends, pushdown).await;
        let names: BTreeSet<&String> = self.senders.iter().map(|sender| &sender.name).collect();
        let mut compared = 0;
        for (name, last) in names.into_iter().flat_map(|name| (ends.0..=ends.1).map(move |last| (name, last)))
        {
            let key = |tick: i64| (name.clone(), tick);
            if [last - length, last].iter().any(|border| self.unsettled.contains(&key(*border))) {
                continue;
            }
            let sum = |counts: &TickValues| -> f64 {
                counts.range(key(last - length + 1)..=key(last)).map(|(_, count)| count).sum()
            };
            let found = [&deltas, &totals].map(|values| values.get(&key(last)).copied().unwrap_or(0.0));
            let expected = [sum(&self.counted), sum(&self.counted) + sum(&self.refused)];
            let place = format!("{name} until tick {last}, with tick 0 at {}", self.first_ms);
            assert_eq!(found, expected, "as deltas and as totals: {place}; {exact}, pushdown={pushdown}");
            compared += 1;
        }
        compared
    }
}

fn format_seconds(time_ms: i64) -> String {
    format!("{}.{:03}", time_ms / 1000, time_ms % 1000)
}

fn build_query(length: i64) -> String {
    format!(
        "sum by (sender) (increase(events_delta_total[{length}s] anchored) or histogram_count(increase(sizes_delta[{length}s] anchored)))"
    )
}

/// Sends reports one after the other, each to the next ingester until one answers. Returns for each whether all of it was accepted.
async fn send_reports(
    ingesters: &[ApiClient],
    mut next: usize,
    sender: &Sender,
    first_ms: i64,
    reports: &[Report],
) -> Vec<(Report, bool)> {
    let mut verdicts = Vec::new();
    for report in reports {
        let request = sender.build_request(first_ms, *report);
        let text = until("an answer that is final", async || {
            next += 1;
            match ingesters[next % ingesters.len()].post_json("/v1/metrics", &request).await? {
                (200, text) => Ok(text),
                (503, text) => Err(text),
                other => panic!("{other:?}"),
            }
        })
        .await;
        let is_named = text.contains("\"rejectedDataPoints\":\"1\"") && text.contains("_delta");
        assert!(text == "{}" || is_named, "{text}");
        verdicts.push((*report, text == "{}"));
    }
    verdicts
}

/// Returns how many shards have published a block.
async fn count_publishing_shards(api: &ApiClient) -> Result<usize, String> {
    let status = api.data("/api/v1/status/cluster", &[]).await?;
    let shards = status["shards"].as_array().ok_or("no shards")?;
    Ok(shards.iter().filter(|shard| shard["publishedUntil"].is_i64()).count())
}

/// Sends ticks until a shard that was split off has published a block. Twice on the way, a leader is killed during a tick.
async fn send_through_faults(run: &mut DeltaRun, cluster: &mut FaultsCluster) {
    let kills = [run.random.between(3, PAST_TICKS), run.random.between(PAST_TICKS + 5, PAST_TICKS + 25)];
    let mut restarted: Option<usize> = None;
    until("a block of a new shard", async || {
        if run.end_ms(run.tick) > exact_now_ms() {
            return Err("the next tick is not over".to_owned());
        }
        if kills.contains(&run.tick) {
            if let Some(index) = restarted {
                cluster.ready(index).await;
            }
            let shard = run.random.between(1, i64::from(SHARDS) + 1) as u32;
            let leader = cluster.leader(shard).await;
            tokio::join!(run.send_tick(false), async {
                // After one round trip, the requests of the tick are under way.
                until("the leader's status", async || cluster.status(leader).await).await;
                cluster.kill(leader);
            });
            cluster.begin(leader);
            restarted = Some(leader);
        }
        run.send_tick(false).await;
        let is_done = run.tick > kills[1] && count_publishing_shards(&cluster.api()).await? > SHARDS as usize;
        is_done.then_some(()).ok_or_else(|| format!("none at tick {}", run.tick))
    })
    .await;
    run.send_tick(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_events_count_alike_as_deltas_and_as_totals() {
    let mut random = RandomNumbers::new(choose_seed(116));
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = FaultsCluster::start_as(SHAPE, dir.path(), ProcessHost::local(PROCESSES)).await;
    let api = cluster.api();
    // With half of the seeds, deltas end just where windows and shards begin.
    let phase_ms = if random.percent(50) { 0 } else { random.between(1, TICK_MS) };
    let mut run = DeltaRun {
        random,
        ingesters: cluster.write_addresses().iter().map(|address| ApiClient::new(address)).collect(),
        senders: list_senders(),
        first_ms: now_ms() / TICK_MS * TICK_MS - PAST_TICKS * TICK_MS + phase_ms,
        tick: 0,
        counted: TickValues::new(),
        refused: TickValues::new(),
        unsettled: BTreeSet::new(),
        last_sent: Instant::now(),
        cut_until_ms: 0,
    };
    send_through_faults(&mut run, &mut cluster).await;

    // This window has all deltas, wherever they were moved.
    let after = run.tick.max((run.cut_until_ms - run.first_ms) / TICK_MS + 1);
    let mut windows = 0;
    for pushdown in ["true", "false"] {
        assert_eq!(
            run.compare_windows(&api, after + 1, (after, after), pushdown).await,
            10,
            "the counts of all senders"
        );
        for length in [5, 25] {
            windows += run.compare_windows(&api, length, (1, run.tick - 1), pushdown).await;
        }
    }
    assert!(windows > 0, "no window was compared");
    let [counted, refused] = [&run.counted, &run.refused].map(|counts| counts.values().sum::<f64>() as u64);
    tell(format!(
        "faults: deltas: {} ticks, {counted} events counted and {refused} refused, {windows} windows compared",
        run.tick
    ));
}
