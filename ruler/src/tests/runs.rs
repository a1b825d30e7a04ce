//! Independent rules append their results together, and fail alone.

use std::sync::Arc;

use async_trait::async_trait;
use model::ErrorKind;
use proto::query::query_server::{Query, QueryServer};
use proto::query::{InstantRequest, InstantResponse, ReachRequest, ReachResponse, Sample};
use storage::{AppendOutcome, Appender, StorageError, WriteRequest};
use tokio::sync::watch;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::clock::within_deadline;
use super::support::{RulerBench, set, stop, until};
use crate::RuleHealth;

/// Notes which appends were in flight together, and refuses the metric `bad`.
#[derive(Default)]
struct OverlapRecorder {
    in_flight: watch::Sender<Vec<String>>,
    together: watch::Sender<Vec<Vec<String>>>,
}

#[async_trait]
impl Appender for OverlapRecorder {
    async fn append(&self, request: WriteRequest) -> Result<AppendOutcome, StorageError> {
        let name = request.series[0].labels.decode().expect("a set").metric_name().to_owned();
        self.in_flight.send_modify(|names| names.push(name.clone()));
        tokio::task::yield_now().await;
        let mut names = self.in_flight.send_replace(Vec::new());
        names.sort();
        self.together.send_modify(|together| together.push(names));
        if name == "bad" {
            return Err(StorageError::new(ErrorKind::Unavailable, "no leader"));
        }
        Ok(AppendOutcome { accepted: 1, ..AppendOutcome::default() })
    }
}

#[tokio::test(start_paused = true)]
async fn independent_rules_append_together_and_fail_alone() {
    let mut bench = RulerBench::new(
        "groups: [{name: g, rules: [{record: a, expr: up}, {record: bad, expr: up}, {record: c, expr: up}, {record: d, expr: a}]}]",
    ).await;
    let recorder = Arc::new(OverlapRecorder::default());
    bench.appender = Some(recorder.clone());
    bench.add_querier("q", |_, _| Ok(vec![(set(&[]), 1.0)])).await;
    let (context, ruler) = bench.start("r").await;
    let count =
        |together: &[Vec<String>], names: &[&str]| together.iter().filter(|one| *one == names).count();
    let mut together = recorder.together.subscribe();
    let has_repeated =
        |together: &Vec<_>| count(together, &["a", "bad", "c"]) > 1 && count(together, &["d"]) > 1;
    within_deadline(together.wait_for(has_repeated)).await.expect("the recorder lives");
    assert!(together.borrow().iter().all(|names| names.len() == 1 || !names.contains(&"d".to_owned())));
    let health: Vec<_> = ruler.groups()[0].rules.iter().map(|rule| rule.health.as_str()).collect();
    assert_eq!(health, ["ok", "err", "ok", "ok"]);
    stop(context).await;
}

/// Never answers the query `endless`.
struct HangingQuerier;

#[tonic::async_trait]
impl Query for HangingQuerier {
    async fn instant(&self, request: Request<InstantRequest>) -> Result<Response<InstantResponse>, Status> {
        if request.get_ref().query == "endless" {
            std::future::pending::<()>().await;
        }
        Ok(Response::new(InstantResponse { samples: vec![Sample::default()], ..InstantResponse::default() }))
    }

    async fn reach(&self, _: Request<ReachRequest>) -> Result<Response<ReachResponse>, Status> {
        Ok(Response::new(ReachResponse {}))
    }
}

#[tokio::test(start_paused = true)]
async fn a_result_is_stored_while_the_query_of_another_rule_hangs() {
    let mut bench = RulerBench::new(
        "groups: [{name: g, rules: [{record: slow, expr: endless}, {record: quick, expr: up}]}]",
    )
    .await;
    bench.serve_querier("q", Routes::new(QueryServer::new(HangingQuerier))).await;
    let (context, ruler) = bench.start("r").await;
    bench.wrote("quick", false).await;
    assert_eq!(ruler.groups()[0].rules[0].health, RuleHealth::Unknown);
    stop(context).await;
}

#[tokio::test(start_paused = true)]
async fn memory_limits_a_result_and_one_that_does_not_fit_fails_alone() {
    const SERIES: usize = 1100;
    let mut bench = RulerBench::new(
        "groups: [{name: g, rules: [{record: large, expr: many}, {record: small, expr: up}]}]",
    )
    .await;
    let account = storage::MemoryAccount::new(1 << 30, || 0);
    bench.memory = storage::MemoryPool::within(u64::MAX, &account);
    bench.appender = Some(Arc::new(OverlapRecorder::default()));
    let text = "x".repeat(proto::connect::MESSAGE_BYTES_MAX / SERIES);
    let many: Vec<_> =
        (0..SERIES).map(|id| (set(&[("id", &id.to_string()), ("text", &text)]), 1.0)).collect();
    let answer = move |query: &str, _| Ok(if query == "many" { many.clone() } else { vec![(set(&[]), 1.0)] });
    bench.add_querier("q", answer).await;
    let other_work = account.reserve_with_priority(800 << 20);
    let (context, ruler) = bench.start("r").await;
    let rule = |index: usize| ruler.groups().remove(0).rules.remove(index);
    until(|| rule(0).health == RuleHealth::Bad && rule(1).health == RuleHealth::Good).await;
    let error = rule(0).last_error;
    for part in ["the ruler has no memory for a response", "of its 1073741824 bytes", "more memory"] {
        assert!(error.contains(part), "{error}");
    }
    drop(other_work);
    until(|| rule(0).health == RuleHealth::Good).await;
    stop(context).await;
}
