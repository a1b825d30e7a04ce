//! Finds the times of an outage at which each rule's input is complete.
//!
//! The input must be stored without a gap when the outage has ended, and each of its series must go on afterwards. The second condition
//! rules out input that is still arriving series by series: pods `a` and `b` look complete, while nothing shows yet that `c` existed.

use std::collections::BTreeMap;
use std::time::Duration;

use config::rules::RuleConfig;
use model::{TimeRange, TimeRanges, TimestampMs};
use proto::query::InputResponse;
use service::chain;

use super::GroupCatchUp;
use super::missed::Outage;
use crate::RulerError;

/// How many of its usual steps a series gets to go on: one until its next sample, and two for that to arrive.
const GO_ON_STEPS: i64 = 3;

/// The times at which one rule must not be filled.
pub(super) struct Objection {
    pub(super) times: TimeRanges,
    pub(super) reason: String,
}

impl Objection {
    fn against_all(times: TimeRange, reason: String) -> Self {
        Self { times: TimeRanges::from_iter([times]), reason }
    }

    fn from_error(times: TimeRange, error: &RulerError) -> Self {
        Self::against_all(times, format!("its input cannot be checked: {}", chain(error)))
    }

    fn from_response(response: InputResponse, offset_ms: i64) -> Self {
        let spans = response.incomplete.iter();
        let times = spans.map(|span| TimeRange::from_ms(span.start_ms + offset_ms, span.end_ms + offset_ms));
        Self { times: times.collect(), reason: response.reason }
    }
}

/// Returns an objection for each recording rule of an outage, by its index. It has no times if the rule can be filled at all of them.
pub(super) async fn gather(
    owner: &GroupCatchUp,
    outage: &Outage,
    times: TimeRange,
) -> BTreeMap<usize, Objection> {
    let group = &owner.missed.group;
    let mut objections = BTreeMap::new();
    let mut step_ms_max = 0;
    for &index in &outage.rules {
        let RuleConfig::Recording(rule) = &group.rules[index] else { continue };
        let objection = match check_input(owner, &rule.expr, outage, times).await {
            Ok(response) => {
                step_ms_max = step_ms_max.max(response.step_ms_max);
                Objection::from_response(response, group.query_offset_ms)
            }
            Err(error) => Objection::from_error(times, &error),
        };
        objections.insert(index, objection);
    }
    let checked_ms = TimestampMs::now();
    let candidates: Vec<_> =
        objections.iter_mut().filter(|(_, objection)| !objection.times.covers(&times)).collect();
    if !candidates.is_empty() {
        tokio::time::sleep(Duration::from_millis((GO_ON_STEPS * step_ms_max) as u64)).await;
    }
    for (index, objection) in candidates {
        match check_input(owner, group.rules[*index].expr(), outage, times).await {
            // What has arrived meanwhile can add gaps, but closes none.
            Ok(response) if response.reached_ms > checked_ms.0 => {
                let later = Objection::from_response(response, group.query_offset_ms);
                if objection.times.is_empty() {
                    objection.reason = later.reason;
                }
                later.times.as_slice().iter().for_each(|span| objection.times.insert(*span));
            }
            Ok(_) => {
                *objection = Objection::against_all(
                    times,
                    "a series that it reads has stopped or is behind".to_owned(),
                )
            }
            Err(error) => *objection = Objection::from_error(times, &error),
        }
    }
    objections
}

async fn check_input(
    owner: &GroupCatchUp,
    query: &str,
    outage: &Outage,
    times: TimeRange,
) -> Result<InputResponse, RulerError> {
    let mut failures = 0;
    loop {
        let permit = owner.ports.query_permits.acquire().await.expect("nothing closes the semaphore");
        let response =
            owner.queriers.check_input(query, &owner.missed.group, outage.times.start, times).await;
        drop(permit);
        match response {
            Err(error) if owner.wait_to_retry(&error, &mut failures).await => {}
            response => return response,
        }
    }
}
