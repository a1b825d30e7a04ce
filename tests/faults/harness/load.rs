//! The load during the faults: writers that send on a schedule, readers that query the latest samples.
//!
//! Each writer has its own series, enough to reach every shard, and sends their next samples in one request, repeatedly
//! until it is acknowledged: always to the same ingester, and to the next one if that fails. So an outage causes a
//! backlog that is sent afterwards.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tests::history::{
    BrokenPromise, HistoryMoment, NumberScheme, QueryRead, ReaderSession, SampleStream, WriteHistory,
};
use tokio::task::JoinSet;

use crate::harness::{
    ApiClient, FaultsCluster, RemoteWriter, ResultLabels, ResultSample, WrittenSeries, now_ms, series, until,
};

const WRITERS: u32 = 4;
/// Number of series per writer.
const STREAMS: u32 = 16;
/// Time between two samples, in their timestamps and in reality.
const STEP: Duration = Duration::from_millis(100);
/// Number of steps that a reader queries.
const NUMBERS_READ: u64 = 100;
/// The pause between two queries of a reader.
const READ_PAUSE: Duration = Duration::from_millis(100);
/// Timeout of a request, after which a client tries another server.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause before a failed request is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Maximum number of violations to print.
const DISPLAYED_MAX: usize = 10;

/// A running load.
pub(crate) struct ClusterLoad {
    shared: Arc<LoadShared>,
    tasks: Mutex<JoinSet<()>>,
}

struct LoadShared {
    began: Instant,
    remotes: Vec<RemoteWriter>,
    api: ApiClient,
    stop: AtomicBool,
    /// Why writes had to be repeated.
    refusals: Mutex<Vec<String>>,
    history: Mutex<WriteHistory>,
    violations: Mutex<Vec<BrokenPromise>>,
    writers: Mutex<BTreeMap<u32, WriterProgress>>,
    reads: Mutex<ReadStatistics>,
}

/// Progress of a writer.
#[derive(Clone, Copy, Debug, Default)]
struct WriterProgress {
    /// When the last acknowledged request was sent for the first time.
    sent: HistoryMoment,
    acknowledged: HistoryMoment,
    /// The longest time from the first attempt of a request to its acknowledgement.
    wait_max: Duration,
}

/// Prefix with which the client reports warnings; they are judged here.
const WARNED: &str = "warnings: ";

/// Statistics of the readers.
#[derive(Debug, Default)]
struct ReadStatistics {
    answered: usize,
    /// Answered with a warning, so possibly stale.
    old: usize,
    failed: usize,
    /// Start and error of the first failed query since the last success.
    failing: Option<(HistoryMoment, String)>,
    /// Duration of each outage, and the error of its first query.
    outages: Vec<(Duration, String)>,
    /// The longest time until an answer, failed attempts included.
    wait_max: Duration,
}

impl ClusterLoad {
    /// Starts writing to all ingesters of a cluster, and reading from its querier.
    pub(crate) fn start(cluster: &FaultsCluster) -> Self {
        let scheme = NumberScheme { start_ms: now_ms(), step_ms: STEP.as_millis() as i64 };
        let shared = Arc::new(LoadShared {
            began: Instant::now(),
            remotes: cluster.write_addresses().iter().map(|address| RemoteWriter::new(address)).collect(),
            api: cluster.api(),
            stop: AtomicBool::new(false),
            refusals: Mutex::default(),
            history: Mutex::new(WriteHistory::new(scheme)),
            violations: Mutex::default(),
            writers: Mutex::default(),
            reads: Mutex::default(),
        });
        let mut tasks = JoinSet::new();
        for writer in 0..WRITERS {
            tasks.spawn(shared.clone().write(writer));
        }
        tasks.spawn(shared.clone().read(ReaderSession(0)));
        Self { shared, tasks: Mutex::new(tasks) }
    }

    /// Returns the current time.
    pub(crate) fn now(&self) -> HistoryMoment {
        self.shared.now()
    }

    /// Waits until every writer got an acknowledgement for a request first sent after a moment; returns the delay.
    pub(crate) async fn writable_since(&self, moment: HistoryMoment) -> Duration {
        until("every writer's next acknowledged sample", async || {
            self.check();
            let writers = self.shared.writers.lock();
            let late = writers.values().filter(|writer| writer.sent < moment).count();
            if late > 0 || writers.len() < WRITERS as usize {
                return Err(format!("{late} of {WRITERS} writers wait"));
            }
            let last = writers.values().map(|writer| writer.acknowledged.0).max().unwrap_or_default();
            Ok(Duration::from_micros(last - moment.0))
        })
        .await
    }

    /// Stops, and checks that all replicas have exactly the acknowledged samples.
    pub(crate) async fn finish(mut self, cluster: &FaultsCluster) -> LoadSummary {
        self.shared.stop.store(true, Ordering::Relaxed);
        while let Some(ended) = self.tasks.get_mut().join_next().await {
            ended.expect("writers and readers do not fail");
        }
        let newest = self.shared.number_now();
        until("the answer to a query for everything", async || {
            self.shared.ask(ReaderSession(1), 0..newest + 1).await
        })
        .await;
        self.check();
        cluster.agree().await;
        let history = self.shared.history.lock();
        let reads = self.shared.reads.lock();
        let writers = self.shared.writers.lock();
        LoadSummary {
            acknowledged: history.acknowledged(),
            refusals: RepeatedRequests(self.shared.refusals.lock().clone()),
            reads: reads.answered,
            reads_old: reads.old,
            reads_failed: reads.failed,
            outage: reads.outages.iter().max().cloned(),
            write_wait_max: writers.values().map(|writer| writer.wait_max).max().unwrap_or_default(),
            read_wait_max: reads.wait_max,
        }
    }

    /// Fails the test if a response was wrong, or a writer gave up.
    fn check(&self) {
        if let Some(ended) =
            self.tasks.lock().try_join_next().filter(|_| !self.shared.stop.load(Ordering::Relaxed))
        {
            panic!("the load ended by itself: {ended:?}");
        }
        let violations = self.shared.violations.lock();
        let displayed: Vec<String> = violations.iter().take(DISPLAYED_MAX).map(ToString::to_string).collect();
        assert!(
            violations.is_empty(),
            "{} wrong answers, such as:\n{}",
            violations.len(),
            displayed.join("\n")
        );
    }
}

/// The errors of all requests that were repeated.
#[derive(Clone, Debug)]
pub(crate) struct RepeatedRequests(pub(crate) Vec<String>);

impl Display for RepeatedRequests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} requests sent again", self.0.len())?;
        self.0.last().map_or(Ok(()), |last| write!(f, " (last: {last:.200})"))
    }
}

/// Results of a load.
#[derive(Clone, Debug)]
pub(crate) struct LoadSummary {
    /// Number of acknowledged samples.
    pub(crate) acknowledged: usize,
    /// Why requests of writers had to be repeated.
    pub(crate) refusals: RepeatedRequests,
    /// Number of successful queries.
    pub(crate) reads: usize,
    /// Number of queries with a warning.
    pub(crate) reads_old: usize,
    pub(crate) reads_failed: usize,
    /// Longest outage for a reader, and the error of its first query.
    pub(crate) outage: Option<(Duration, String)>,
    /// The longest waits for an acknowledgement and for an answer, failed attempts included.
    pub(crate) write_wait_max: Duration,
    pub(crate) read_wait_max: Duration,
}

impl Display for LoadSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acknowledged, refusals, reads, reads_old, reads_failed, outage, .. } = self;
        write!(f, "{acknowledged} samples acknowledged and found, {refusals}, ")?;
        write!(f, "{reads} queries answered, {reads_old} with a warning")?;
        match outage {
            Some((time, why)) => write!(f, ", {reads_failed} failed, at most for {time:.1?}: {why}"),
            None => write!(f, ", none failed"),
        }
    }
}

impl LoadShared {
    fn now(&self) -> HistoryMoment {
        HistoryMoment(self.began.elapsed().as_micros() as u64)
    }

    /// Returns the number of the step for the current time.
    fn number_now(&self) -> u64 {
        (self.began.elapsed().as_micros() / STEP.as_micros()) as u64
    }

    async fn write(self: Arc<Self>, writer: u32) {
        let mut round = writer as usize;
        for number in 0u64.. {
            tokio::time::sleep_until((self.began + STEP * number as u32).into()).await;
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            let sent = self.now();
            let streams = (writer * STREAMS..(writer + 1) * STREAMS).map(SampleStream);
            let request = self.request(streams.clone(), number, sent);
            // The caller that waits for the writers limits the duration.
            while let Err(refusal) = self.attempt(round, &request).await {
                assert!(!refusal.starts_with("400"), "nothing is wrong with this request: {refusal}");
                self.refusals.lock().push(refusal);
                round += 1;
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            let acknowledged = self.now();
            let mut history = self.history.lock();
            streams.for_each(|stream| history.acknowledge(stream, number, acknowledged));
            let mut writers = self.writers.lock();
            let progress = writers.entry(writer).or_default();
            let wait_max = progress.wait_max.max(Duration::from_micros(acknowledged.0 - sent.0));
            *progress = WriterProgress { sent, acknowledged, wait_max };
        }
    }

    fn request(
        &self,
        streams: impl Iterator<Item = SampleStream>,
        number: u64,
        at: HistoryMoment,
    ) -> Vec<WrittenSeries> {
        let mut history = self.history.lock();
        let one = |stream: SampleStream| {
            history.send(stream, number, at);
            series(
                "load",
                &[("stream", &stream.0.to_string())],
                vec![history.scheme().sample(stream, number)],
            )
        };
        streams.map(one).collect()
    }

    async fn attempt(&self, round: usize, request: &[WrittenSeries]) -> Result<(), String> {
        let response = self.remotes[round % self.remotes.len()].write(request);
        tokio::time::timeout(ATTEMPT_TIMEOUT, response).await.map_err(|_| "no answer in time".to_owned())?
    }

    async fn read(self: Arc<Self>, session: ReaderSession) {
        while !self.stop.load(Ordering::Relaxed) {
            let began = self.now();
            let newest = self.number_now();
            let response = self.ask(session, newest.saturating_sub(NUMBERS_READ)..newest + 1).await;
            self.reads.lock().note(began, self.now(), response);
            tokio::time::sleep(READ_PAUSE).await;
        }
    }

    /// Queries the samples of some steps and checks the response.
    async fn ask(&self, session: ReaderSession, numbers: std::ops::Range<u64>) -> Result<(), String> {
        let fresh_to = self.now();
        let scheme = self.history.lock().scheme();
        // A range selector excludes its start.
        let range_ms = (numbers.end - numbers.start) as i64 * scheme.step_ms;
        let query = format!("load[{range_ms}ms]");
        let response = self.api.raw(&query, scheme.time_ms(numbers.end - 1));
        let response = tokio::time::timeout(ATTEMPT_TIMEOUT * 10, response).await;
        let response = response.map_err(|_| "no answer in time".to_owned())??;
        let found: BTreeMap<SampleStream, Vec<ResultSample>> = response.into_iter().map(stream_of).collect();
        let read = QueryRead { session, fresh_to, numbers, found };
        let violations = self.history.lock().judge(&read);
        self.violations.lock().extend(violations);
        Ok(())
    }
}

fn stream_of((labels, samples): (ResultLabels, Vec<ResultSample>)) -> (SampleStream, Vec<ResultSample>) {
    (SampleStream(labels["stream"].parse().expect("a number")), samples)
}

impl ReadStatistics {
    fn note(&mut self, began: HistoryMoment, ended: HistoryMoment, response: Result<(), String>) {
        let is_old = response.as_ref().is_err_and(|why| why.starts_with(WARNED));
        match response {
            Err(why) if !is_old => {
                assert!(!why.starts_with("400"), "an outage looks like the client's mistake: {why}");
                self.failed += 1;
                self.failing.get_or_insert((began, why));
            }
            _ => {
                self.answered += 1;
                self.old += usize::from(is_old);
                let asked = self.failing.as_ref().map_or(began, |(since, _)| *since);
                self.wait_max = self.wait_max.max(Duration::from_micros(ended.0 - asked.0));
                if let Some((since, why)) = self.failing.take() {
                    self.outages.push((Duration::from_micros(ended.0 - since.0), why));
                }
            }
        }
    }
}
