//! Starts a cluster's processes in any order, and watches global answers while processes do not know their cluster.

use std::cell::RefCell;
use std::convert::Infallible;
use std::time::Duration;

use futures::future::join_all;

use crate::fault::{Action, Part, Site};
use crate::fleet::Fleet;
use crate::harness::{ApiClient, RandomNumbers, clock, now_ms, tell};
use crate::schedule::Step;

/// The time over which the starts are spread; it fits into a short step.
const RESTART_DURATION: Duration = Duration::from_secs(18);
/// Panels refresh too rarely to see a cluster that vanishes for seconds.
const QUERY_PAUSE: Duration = Duration::from_millis(250);
/// A call that hangs must not keep its querier from being asked for the rest of the step.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const GLOBAL_SUM: &str = "sum(last_over_time(fleet_weight[30m]))";

/// The successes without a warning of one step.
#[derive(Default)]
pub(crate) struct GlobalSums {
    pub(crate) right: usize,
    pub(crate) first_wrong: Option<String>,
}

/// Starts the processes that the step's restarts have killed.
pub(crate) async fn start_in_any_order(fleet: &Fleet, step: &Step, random: &mut RandomNumbers) {
    let restarts = step.faults.iter().filter(|fault| fault.action == Action::Restart);
    let mut names: Vec<String> = restarts.flat_map(|fault| fault.processes().to_vec()).collect();
    if names.is_empty() {
        return;
    }
    for index in 1..names.len() {
        names.swap(index, random.below(index + 1));
    }
    tell(format_args!("starting {}", names.join(", ")));
    for name in &names {
        tokio::time::sleep(RESTART_DURATION / names.len() as u32).await;
        fleet.spawn(name);
    }
}

/// Asks all queriers for a sum over both clusters until it is dropped, if the step has a restart or cuts a querier off.
pub(crate) async fn watch_sums(fleet: &Fleet, step: &Step, sums: &RefCell<GlobalSums>) -> Infallible {
    if step
        .faults
        .iter()
        .any(|fault| fault.action == Action::Restart || matches!(fault.part, Part::IngesterLink(_)))
    {
        join_all(fleet.queriers().iter().map(|(name, api)| watch_querier(name, api, sums))).await;
    }
    std::future::pending().await
}

/// Asks for strict and partial responses in turn, without end.
async fn watch_querier(name: &str, api: &ApiClient, sums: &RefCell<GlobalSums>) {
    let truth = Site::total_weight().to_string();
    for is_partial in ["false", "true"].into_iter().cycle() {
        let parameters = [("query", GLOBAL_SUM), ("partial_response", is_partial)];
        if let Ok(Ok(data)) =
            tokio::time::timeout(QUERY_TIMEOUT, api.data("/api/v1/query", &parameters)).await
        {
            if data["result"][0]["value"][1] == truth {
                sums.borrow_mut().right += 1;
            } else {
                let text =
                    format!("at {} {name} gave {data} for {parameters:?}, not {truth}", clock(now_ms()));
                sums.borrow_mut().first_wrong.get_or_insert(text);
            }
        }
        tokio::time::sleep(QUERY_PAUSE).await;
    }
}
