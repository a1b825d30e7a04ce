//! The checks at the end of a run: stored samples against the ledger, counter resets, the scope of rules, and answers against
//! a Prometheus that is given the ledger's samples.

use std::collections::BTreeMap;

use crate::fault::Site;
use crate::fleet::Fleet;
use crate::harness::{
    ApiClient, ResultLabels, ResultSample, WrittenSeries, api_at, clock, now_ms, until, writer_to,
};
use crate::ledger::SentSamples;

/// `SCOPE` stands for a matcher of one cluster, or for nothing.
const QUERIES: [&str; 6] = [
    "fleet_errors_total{SCOPE}",
    "sum by (id) (rate(fleet_errors_total{SCOPE}[1m]))",
    "sum by (cluster) (count_over_time(fleet_weight{SCOPE}[1m]))",
    "count(fleet_probe{SCOPE}) + count(fleet_weight{SCOPE})",
    "sum(increase(fleet_history{SCOPE}[1h]))",
    "quantile(0.6, fleet_history{SCOPE})",
];
/// How far from a sample of the elected replica that of a standby may be which is stored in its place.
const STAND_IN_MS_MAX: i64 = 10_000;
const STEPS_PER_QUERY: i64 = 60;
/// Sums may be added in another order.
const RELATIVE_ERROR_MAX: f64 = 1e-9;

type Matrix = BTreeMap<ResultLabels, Vec<ResultSample>>;

/// Ends the writes, and returns the violations.
pub(crate) async fn compare(fleet: &Fleet) -> Vec<String> {
    let address = fleet.start_reference().await;
    let mut violations = Vec::new();
    for site in Site::BOTH {
        let sent = fleet.site(site).ledger.close().await;
        let stored = stored_samples(fleet, site, "fleet_.*").await;
        let found = [
            lost_samples(&sent, &stored),
            check_resets(fleet, site).await.err(),
            unsent_samples(&sent, &stored),
            rule_scope(fleet, site).await,
            find_partial_sum(fleet, site).await,
        ];
        violations.extend(found.into_iter().flatten().map(|violation| format!("{site}: {violation}")));
        writer_to(&address)
            .write(&expected_series(&sent, &stored))
            .await
            .expect("the reference takes samples");
    }
    let reference = api_at(&address);
    let end_ms = now_ms();
    for site in Site::BOTH {
        let queriers = fleet.site(site).queriers.iter().cycle();
        let scopes = [format!("cluster=\"{site}\""), String::new()];
        let queries = scopes.iter().flat_map(|scope| QUERIES.map(|query| query.replace("SCOPE", scope)));
        for (query, querier) in queries.zip(queriers) {
            let start_ms = if query.contains("history") { fleet.history.start_ms } else { fleet.started_ms };
            let expected = evaluate(&reference, &query, start_ms, end_ms).await;
            assert!(!expected.is_empty(), "{query} selects nothing in the reference");
            let found = evaluate(querier, &query, start_ms, end_ms).await;
            if !is_same(&found, &expected) {
                violations.push(format!("{site}: {query} gave {found:?}, the reference {expected:?}"));
            }
        }
    }
    violations
}

/// Returns an error unless every sample that was acknowledged so far can be read.
pub(crate) async fn check_nothing_lost(fleet: &Fleet, site: Site) -> Result<(), String> {
    let sent = fleet.site(site).ledger.sent();
    lost_samples(&sent, &stored_samples(fleet, site, "fleet_.*").await).map_or(Ok(()), Err)
}

/// Returns an error if a counter of the target went down in this run.
pub(crate) async fn check_resets(fleet: &Fleet, site: Site) -> Result<(), String> {
    let range_ms = now_ms() - fleet.history.start_ms;
    let query = format!("sum(resets(fleet_errors_total{{cluster=\"{site}\"}}[{range_ms}ms]))");
    let querier = &fleet.site(site).queriers[0];
    match until(&query, async || querier.instant(&query, None).await).await.as_slice() {
        [(_, 0.0)] => Ok(()),
        response => Err(format!("false counter resets: {query} gave {response:?}")),
    }
}

async fn stored_samples(fleet: &Fleet, site: Site, names: &str) -> Matrix {
    let end_ms = now_ms();
    let range_ms = end_ms - fleet.history.start_ms + 1;
    let selector = format!("{{__name__=~\"{names}\", cluster=\"{site}\"}}[{range_ms}ms]");
    let querier = &fleet.site(site).queriers[0];
    until(&selector, async || querier.raw(&selector, end_ms).await).await.into_iter().collect()
}

/// Returns whether a standby's sample stands in for that of the elected replica, since the standby had taken the series over.
fn is_replaced(sent: &SentSamples, stored: &Matrix, labels: &ResultLabels, time_ms: i64) -> bool {
    let mut near = sent[labels].range(time_ms - STAND_IN_MS_MAX..=time_ms + STAND_IN_MS_MAX);
    near.any(|(at_ms, sample)| sample.is_from_standby && stored_value(stored, labels, *at_ms).is_some())
}

fn lost_samples(sent: &SentSamples, stored: &Matrix) -> Option<String> {
    let mut lost = sent.iter().flat_map(|(labels, samples)| {
        let is_lost = move |time_ms, value| {
            stored_value(stored, labels, time_ms) != Some(value)
                && !is_replaced(sent, stored, labels, time_ms)
        };
        let lost = samples
            .iter()
            .filter(move |(at, sample)| sample.acknowledged_ms.is_some() && is_lost(**at, sample.value));
        lost.map(move |(time_ms, _)| (labels, *time_ms))
    });
    let (labels, time_ms) = lost.next()?;
    Some(format!(
        "{} acknowledged samples are lost, such as {labels:?} at {}",
        lost.count() + 1,
        clock(time_ms)
    ))
}

fn unsent_samples(sent: &SentSamples, stored: &Matrix) -> Option<String> {
    stored.iter().find_map(|(labels, samples)| {
        let sent_value = |time_ms| Some(sent.get(labels)?.get(time_ms)?.value);
        let (time_ms, value) = samples.iter().find(|(time_ms, value)| sent_value(time_ms) != Some(*value))?;
        Some(format!("{labels:?} has {value} at {}, which no replica sent", clock(*time_ms)))
    })
}

/// Checks that the recording rule summed its own cluster alone, and that no alert of the other one was paged.
async fn rule_scope(fleet: &Fleet, site: Site) -> Option<String> {
    let recorded: Vec<ResultSample> =
        stored_samples(fleet, site, "fleet:weight").await.into_values().flatten().collect();
    if recorded.is_empty() {
        return Some("the recording rule stored nothing".to_owned());
    }
    if let Some((time_ms, value)) = recorded.iter().find(|(_, value)| *value != site.weight()) {
        let own = site.weight();
        return Some(format!("a rule recorded {value} at {}; its own cluster has {own}", clock(*time_ms)));
    }
    fleet.site(site).receivers.with_pages(|pages| {
        let page = pages.iter().find(|page| page.label("job") == site.other().name())?;
        Some(format!("an alert of the other cluster was paged: {page:?}"))
    })
}

/// Checks that the global rule recorded only sums of both clusters, from the time at which both had samples.
async fn find_partial_sum(fleet: &Fleet, site: Site) -> Option<String> {
    let is_partial = |(_, value): &ResultSample| *value != Site::total_weight();
    let stored = stored_samples(fleet, site, "fleet:total_weight").await;
    let mut sums = stored.into_values().flatten().skip_while(is_partial);
    if sums.next().is_none() {
        return Some("the global rule never recorded the sum of both clusters".to_owned());
    }
    let (time_ms, value) = sums.find(is_partial)?;
    Some(format!("the global rule recorded {value} at {}, not {}", clock(time_ms), Site::total_weight()))
}

/// Returns the acknowledged samples that no standby's replace, and those of standbys and failed writes that were stored all the same.
fn expected_series(sent: &SentSamples, stored: &Matrix) -> Vec<WrittenSeries> {
    let series = sent.iter().map(|(labels, samples)| WrittenSeries {
        labels: labels.clone().into_iter().collect(),
        samples: samples
            .iter()
            .filter(|(time_ms, sample)| {
                sample.acknowledged_ms.is_some() && !is_replaced(sent, stored, labels, **time_ms)
                    || stored_value(stored, labels, **time_ms).is_some()
            })
            .map(|(time_ms, sample)| (*time_ms, sample.value))
            .collect(),
    });
    series.collect()
}

fn stored_value(stored: &Matrix, labels: &ResultLabels, time_ms: i64) -> Option<f64> {
    let samples = stored.get(labels)?;
    samples.binary_search_by_key(&time_ms, |(time_ms, _)| *time_ms).ok().map(|index| samples[index].1)
}

async fn evaluate(api: &ApiClient, query: &str, start_ms: i64, end_ms: i64) -> Matrix {
    let step_ms = (end_ms - start_ms) / STEPS_PER_QUERY / 1000 * 1000 + 1000;
    until(query, async || api.range(query, start_ms, end_ms, step_ms).await).await.into_iter().collect()
}

fn is_same(found: &Matrix, expected: &Matrix) -> bool {
    let is_close = |(found, expected): (&ResultSample, &ResultSample)| {
        found.0 == expected.0 && (found.1 - expected.1).abs() <= expected.1.abs() * RELATIVE_ERROR_MAX
    };
    found.keys().eq(expected.keys())
        && found.values().zip(expected.values()).all(|(found, expected)| {
            found.len() == expected.len() && found.iter().zip(expected).all(is_close)
        })
}
