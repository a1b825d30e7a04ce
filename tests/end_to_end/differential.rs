//! Norn against a live Prometheus 3 that holds the same samples: thousands of generated queries, each with one response.
//!
//! 1. Both get the samples of [`data`] by remote write.
//! 2. [`grammar`] makes queries from a seed: instant and over a range, on and off the grid of the samples.
//! 3. Both are asked over HTTP. What is compared ([`response`]): status, error texts, the type of the result, labels, times,
//!    values (to the last digit, or within 1e-9 of the larger one or 1e-12, which is counted apart), warnings, infos, and the
//!    order where it means something.
//! 4. A difference must be on the list of [`allowed`] ones; a single other one fails the test.
//!
//! Norn must also give these answers with tiny slices, in which all but the shortest windows are then evaluated.
//!
//! Two releases are compared with. `NORN_TEST_PROMETHEUS` names the binary of a Prometheus 3.5, which is easily had; native
//! histograms are compared with it by the test `histograms`. `NORN_TEST_PROMETHEUS_NEWEST` names that of the release whose
//! language Norn speaks, 3.16: it is asked for everything.
//! `NORN_TEST_SEED` tries another seed. How the next release is taken up: `docs/releasing.md`.

mod allowed;
mod clusters;
pub(crate) mod data;
mod grammar;
mod long_windows;
mod response;
mod tenants;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use self::allowed::AllowedDifference;
use self::grammar::{QueryGrammar, QueryLanguage};
use self::response::{EvaluationTimes, QueryCase, QueryResponse, ResponseVerdict};
use crate::harness::{ApiClient, NornProcess, choose_seed, free_ports, until};
use crate::real_programs::{PROMETHEUS, RunningProgram, required_path};

const SEED: u64 = 3;
/// Of 100 queries, this many at least must yield something: errors and empty responses show little.
const TELLING_PERCENT_MIN: usize = 50;
/// How many queries are under way at a time: fewer than either server takes.
const TOGETHER: usize = 8;
/// How many unexplained differences are printed.
const PRINTED_MAX: usize = 25;
pub(crate) const FEATURES: &str = "--enable-feature=promql-experimental-functions,promql-duration-expr";

/// A release that Norn is compared with.
struct ComparedRelease {
    /// The variable that names its binary.
    variable: &'static str,
    language: QueryLanguage,
    /// Features besides [`FEATURES`], each behind a comma.
    features: &'static str,
    queries: usize,
    allowed: &'static [AllowedDifference],
    /// Further flags of Norn.
    flags: &'static [&'static str],
}

const OLDER: ComparedRelease = ComparedRelease {
    variable: PROMETHEUS,
    language: QueryLanguage::Older,
    features: "",
    queries: 4000,
    allowed: allowed::OLDER,
    flags: &[],
};
const OLDER_IN_SLICES: ComparedRelease = ComparedRelease {
    queries: 500,
    flags: &["--query.slice-duration=2m", "--query.slice-size=1KB"],
    ..OLDER
};
const NEWEST: ComparedRelease = ComparedRelease {
    variable: "NORN_TEST_PROMETHEUS_NEWEST",
    language: QueryLanguage::Newest,
    features: ",promql-binop-fill-modifiers,use-start-timestamps",
    queries: 5000,
    allowed: allowed::NEWEST,
    flags: &[],
};

fn cases(peer: &ComparedRelease, seed: u64) -> Vec<QueryCase> {
    let mut grammar = QueryGrammar::new(seed, peer.language);
    let mut cases = Vec::new();
    for _ in 0..peer.queries {
        let query = if grammar.random.percent(4) { grammar.broken() } else { grammar.query() };
        cases.push(QueryCase { query, when: when(&mut grammar) });
    }
    cases
}

fn when(grammar: &mut QueryGrammar) -> EvaluationTimes {
    let random = &mut grammar.random;
    // On the grid of the samples, or not.
    let grid = if random.percent(60) { 15_000 } else { 1 };
    let mut time = |before: i64, after: i64| {
        let ms = data::START_MS + random.between(-before, data::LENGTH_MS + after);
        ms / grid * grid
    };
    if time(0, 0) % 5 < 2 {
        return EvaluationTimes::At(time(300_000, 600_000));
    }
    let start = time(600_000, 0);
    let step = [15_000, 60_000, 30_000, 7_123, 61_500, 300_000, 780_000][random.below(7)];
    let end = start + step * random.between(0, 30) + random.between(0, step);
    EvaluationTimes::Steps { start, end, step }
}

/// Starts a Prometheus with [`FEATURES`] and more, each behind a comma, and waits until it is ready.
pub(crate) async fn prometheus(more_features: &str, dir: &Path) -> (RunningProgram, String) {
    prometheus_with("global: {}\n", more_features, dir).await
}

/// The same, with a configuration of one's own, in which `OWN_ADDRESS` stands for where it listens.
pub(crate) async fn prometheus_with(
    config: &str,
    more_features: &str,
    dir: &Path,
) -> (RunningProgram, String) {
    start_prometheus(&required_path(PROMETHEUS), config, more_features, dir).await
}

async fn start_prometheus(
    binary: &str,
    config: &str,
    more_features: &str,
    dir: &Path,
) -> (RunningProgram, String) {
    let address = format!("127.0.0.1:{}", free_ports(1));
    fs::write(dir.join("prometheus.yml"), config.replace("OWN_ADDRESS", &address)).expect("a file");
    let listen = format!("--web.listen-address={address}");
    let features = &format!("{FEATURES}{more_features}");
    let arguments = [
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=prometheus-data",
        "--storage.tsdb.retention.time=50y",
        "--web.enable-remote-write-receiver",
        "--web.enable-admin-api",
        features,
        &listen,
    ];
    let guard = RunningProgram::start(binary, &arguments, dir);
    let api = ApiClient::new(&address);
    until("Prometheus to be ready", async || api.ready().await).await;
    (guard, address)
}

/// What came of all queries.
#[derive(Default)]
struct QueryTally {
    equal: usize,
    close: usize,
    telling: usize,
    errors: usize,
    allowed: BTreeMap<&'static str, usize>,
    unexplained: Vec<String>,
}

impl QueryTally {
    fn count(
        &mut self,
        allowed: &[AllowedDifference],
        case: &QueryCase,
        ours: &QueryResponse,
        theirs: &QueryResponse,
    ) {
        self.telling += usize::from(!theirs.series.is_empty());
        self.errors += usize::from(theirs.status != 200);
        match ours.compare(theirs, case) {
            ResponseVerdict::Equal => self.equal += 1,
            ResponseVerdict::Close => self.close += 1,
            ResponseVerdict::Different(what) => {
                match allowed.iter().find(|allowed| (allowed.covers)(case, ours, theirs)) {
                    Some(allowed) => *self.allowed.entry(allowed.reason).or_default() += 1,
                    None => self.unexplained.push(format!("{what:?} {}", show(case, ours, theirs))),
                }
            }
        }
    }
}

/// Shows a case and what differs in its responses.
fn show(case: &QueryCase, ours: &QueryResponse, theirs: &QueryResponse) -> String {
    let head = |response: &QueryResponse, other: &QueryResponse| {
        let status = format!("{} {} {}", response.status, response.error_type, response.error);
        let notes: Vec<&String> = response.warnings.difference(&other.warnings).collect();
        let infos: Vec<&String> = response.infos.difference(&other.infos).collect();
        let series = response.by_labels();
        let others = other.by_labels();
        let only: Vec<_> = series
            .into_iter()
            .filter(|(labels, points)| others.get(labels) != Some(points))
            .take(2)
            .collect();
        format!("{status} {} {notes:?} {infos:?} {only:?}", response.result_type)
    };
    let order = |response: &QueryResponse| {
        response.series.iter().take(4).map(|(labels, _)| format!("{labels:?}")).collect::<Vec<_>>().join(" ")
    };
    let notes = |response: &QueryResponse| (response.warnings.clone(), response.infos.clone());
    if ours.by_labels() == theirs.by_labels() && notes(ours) == notes(theirs) && !ours.series.is_empty() {
        return format!("{case:?}\n    norn:       {}\n    prometheus: {}", order(ours), order(theirs));
    }
    format!("{case:?}\n    norn:       {}\n    prometheus: {}", head(ours, theirs), head(theirs, ours))
}

#[tokio::test]
#[ignore = "needs Prometheus 3"]
async fn generated_queries_have_one_answer() {
    compare_with(&OLDER).await;
}

#[tokio::test]
#[ignore = "needs Prometheus 3"]
async fn tiny_slices_give_the_answers_of_prometheus() {
    compare_with(&OLDER_IN_SLICES).await;
}

#[tokio::test]
#[ignore = "needs Prometheus 3.16"]
async fn generated_queries_have_the_answer_of_the_newest() {
    compare_with(&NEWEST).await;
}

async fn compare_with(peer: &ComparedRelease) {
    let variable = peer.variable;
    let binary = required_path(variable);
    let dir = tempfile::tempdir().expect("a directory");
    let (_guard, theirs) = start_prometheus(&binary, "global: {}\n", peer.features, dir.path()).await;
    fs::write(dir.path().join("norn.yml"), "global: {}\n").expect("a file");
    let features = format!("{FEATURES}{}", peer.features);
    let flags =
        [&["--config.file=norn.yml", "--storage.tsdb.retention.time=50y", &features], peer.flags].concat();
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    for address in [&theirs, &norn.address] {
        match peer.language {
            QueryLanguage::Older => data::send(address).await,
            QueryLanguage::Newest => data::send_with_native(address).await,
        }
    }
    let seed = choose_seed(SEED);
    let tally = run(cases(peer, seed), peer.allowed, norn.api(), ApiClient::new(&theirs)).await;
    let equal = tally.equal;
    let close = tally.close;
    let telling = tally.telling;
    let queries = peer.queries;
    println!(
        "differential beside {variable} (seed {seed}): {queries} queries, {telling} with a result, {} refused; {equal} equal, {close} within 1e-9, {} allowed {:?}, {} unexplained",
        tally.errors,
        tally.allowed.values().sum::<usize>(),
        tally.allowed,
        tally.unexplained.len()
    );
    let displayed: Vec<_> = tally.unexplained.iter().take(PRINTED_MAX).cloned().collect();
    assert!(displayed.is_empty(), "{} differences:\n{}", tally.unexplained.len(), displayed.join("\n"));
    assert!(
        telling * 100 >= queries * TELLING_PERCENT_MIN,
        "only {telling} of {queries} answers hold anything"
    );
    norn.api().ready().await.expect("it lives on");
}

async fn run(
    cases: Vec<QueryCase>,
    allowed: &'static [AllowedDifference],
    ours: ApiClient,
    theirs: ApiClient,
) -> QueryTally {
    let cases = Arc::new(cases);
    let mut workers = tokio::task::JoinSet::new();
    for worker in 0..TOGETHER {
        let cases = Arc::clone(&cases);
        let ours = ours.clone();
        let theirs = theirs.clone();
        workers.spawn(async move {
            let mut tally = QueryTally::default();
            for case in cases.iter().skip(worker).step_by(TOGETHER) {
                let our = case.ask(&ours).await;
                let their = case.ask(&theirs).await;
                tally.count(allowed, case, &our.expect("an answer"), &their.expect("an answer"));
            }
            tally
        });
    }
    let mut all = QueryTally::default();
    while let Some(tally) = workers.join_next().await {
        let tally = tally.expect("no worker panics");
        all.equal += tally.equal;
        all.close += tally.close;
        all.telling += tally.telling;
        all.errors += tally.errors;
        all.unexplained.extend(tally.unexplained);
        for (name, count) in tally.allowed {
            *all.allowed.entry(name).or_default() += count;
        }
    }
    all
}
