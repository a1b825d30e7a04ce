//! A runner of scripts in Prometheus's promqltest format: `clear`, `load`, `eval instant`, `eval range`.
//!
//! [`promql_script`] reads a script, and `promql::notation` its series, which are held in
//! memory with the native twins of classic histograms; [`check`] compares results with expectations by the
//! rules of [`same`], [`rerun`] says which other queries must yield the same. A script is evaluated case by
//! case: a case that fails does not stop those after it.

pub(crate) mod check;
mod rerun;
pub(crate) mod same;

use std::sync::Arc;

use model::TimestampMs;
use promql::notation::MemoryStorage;
use promql::{Engine, EngineConfig, ParserOptions, QueryOptions};
use promql_script::{EvalCase, EvalKind, ScriptCommand};
use storage::Queryable;

/// The outcome of a script.
#[derive(Debug, Default)]
pub(crate) struct ScriptReport {
    /// Cases that passed.
    pub(crate) passed: usize,
    /// `line: query: what was wrong` of the others.
    pub(crate) failures: Vec<String>,
}

impl ScriptReport {
    pub(crate) fn total(&self) -> usize {
        self.passed + self.failures.len()
    }
}

/// Returns the settings that Prometheus's own scripts assume.
pub(crate) fn settings(delayed_name_removal: bool) -> EngineConfig {
    EngineConfig {
        delayed_name_removal,
        use_start_timestamps: true,
        samples_max: 10_000,
        parser: ParserOptions::everything(),
        annotations_max: usize::MAX,
        ..EngineConfig::default()
    }
}

/// A function that rearranges loaded data before it is queried.
pub(crate) type Arrange = fn(Arc<dyn Queryable>, &Engine) -> Arc<dyn Queryable>;

/// The subject that a script's queries run against.
struct TestSubject<'a> {
    engine: &'a Engine,
    arrange: Arrange,
}

impl TestSubject<'_> {
    fn data(&self, memory: &MemoryStorage) -> Arc<dyn Queryable> {
        (self.arrange)(memory.snapshot(), self.engine)
    }
}

/// Runs a script.
pub(crate) async fn run(text: &str, engine: &Engine, arrange: Arrange) -> ScriptReport {
    let subject = TestSubject { engine, arrange };
    let mut report = ScriptReport::default();
    let mut memory = MemoryStorage::default();
    for command in promql_script::parse(text).expect("the script is well formed") {
        match command {
            ScriptCommand::Clear => memory = MemoryStorage::default(),
            ScriptCommand::Load(series) => memory.load(TimestampMs(0), series),
            ScriptCommand::Eval(eval) => match run_eval(&eval, &memory, &subject).await {
                Ok(()) => report.passed += 1,
                Err(problem) => {
                    report.failures.push(format!("line {}: {}: {problem}", eval.line, eval.query));
                }
            },
        }
    }
    report
}

async fn run_eval(eval: &EvalCase, memory: &MemoryStorage, subject: &TestSubject<'_>) -> Result<(), String> {
    let options = QueryOptions::default();
    match eval.kind {
        EvalKind::Instant { time_ms } => {
            instant(eval, &eval.query, time_ms, memory, subject).await?;
            let Some((query, times)) = rerun::pinned(&eval.query, time_ms)? else {
                return Ok(());
            };
            for time_ms in times {
                let outcome = instant(eval, &query, time_ms, memory, subject).await;
                outcome.map_err(|problem| format!("as {query} at {time_ms} ms: {problem}"))?;
            }
            Ok(())
        }
        EvalKind::Range { start_ms, end_ms, step_ms } => {
            let data = subject.data(memory);
            let result = subject
                .engine
                .range(data, &eval.query, TimestampMs(start_ms), TimestampMs(end_ms), step_ms, &options)
                .await;
            check::eval(eval, result)
        }
    }
}

/// Evaluates an instant query, and again as the middle of a range query.
async fn instant(
    eval: &EvalCase,
    query: &str,
    time_ms: i64,
    memory: &MemoryStorage,
    subject: &TestSubject<'_>,
) -> Result<(), String> {
    let options = QueryOptions::default();
    check::eval(
        eval,
        subject.engine.instant(subject.data(memory), query, TimestampMs(time_ms), &options).await,
    )?;
    if !eval.repeats_as_range() {
        return Ok(());
    }
    let around = 60_000;
    let start_ms = time_ms - around;
    let end_ms = time_ms + around;
    match subject
        .engine
        .range(subject.data(memory), query, TimestampMs(start_ms), TimestampMs(end_ms), around, &options)
        .await
    {
        Ok(result) => check::middle_of_range(eval, time_ms, &result.value),
        Err(error) => Err(format!("as a range query: {error}")),
    }
}
