//! What happens to senders: the failover of the HA pair, and the catch-up of one that was away for hours.

use super::{expect_equal, wait_for};
use crate::fault::Site;
use crate::fleet::Fleet;
use crate::harness::{ResultSample, now_ms};
use crate::history::{MINUTE_MS, SERIES};
use crate::reference;

const HOUR_MS: i64 = 60 * MINUTE_MS;
/// The length of the published history.
const BACKLOG_HOURS: i64 = 4;

/// Kills the replica that this cluster has elected, until the cluster stores the other one's samples.
pub(super) async fn fail_over(fleet: &Fleet, site: Site) -> Result<(), String> {
    let killed = wait_for("an elected replica", async || elected(fleet, site).await).await?;
    fleet.kill(&killed);
    let query = format!("timestamp(fleet_errors_total{{cluster=\"{site}\"}}) * 1000 > {}", now_ms());
    let taken_over = wait_for("the standby", async || {
        if elected(fleet, site).await? == killed {
            return Err(format!("{killed} is still elected"));
        }
        let newer = fleet.site(site).queriers[0].instant(&query, None).await?;
        if newer.is_empty() { Err("it is elected, but has no sample".to_owned()) } else { Ok(()) }
    });
    let taken_over = taken_over.await;
    fleet.spawn(&killed);
    taken_over?;
    reference::check_resets(fleet, site).await
}

async fn elected(fleet: &Fleet, site: Site) -> Result<String, String> {
    let status = fleet.site(site).queriers[0].data("/api/v1/status/ha_pairs", &[]).await?;
    let pair = status["pairs"].as_array().into_iter().flatten().find(|pair| pair["name"] == site.name());
    pair.and_then(|pair| pair["elected"].as_str()).map(str::to_owned).ok_or_else(|| status.to_string())
}

/// Sends one more sample for each minute of the published history. The first response of every querier must have them all.
///
/// It leaves the open window alone, where an earlier delete hides late samples even if it was cancelled (`docs/not-supported.md`).
pub(super) async fn catch_up(fleet: &Fleet, site: Site) -> Result<(), String> {
    let before = hourly_counts(fleet, site).await?;
    // Differs from that of an earlier catch-up.
    let shift_ms = 1 + now_ms() % (MINUTE_MS - 1);
    fleet.history.published().write(site, &fleet.site(site).ledger, shift_ms).await;
    let added = (60 * SERIES) as f64;
    for ((what, found), (_, before)) in hourly_counts(fleet, site).await?.iter().zip(before) {
        let expected = before.iter().map(|(time_ms, count)| (*time_ms, count + added)).collect();
        expect_equal(what, found, &expected)?;
    }
    Ok(())
}

/// Counts the history's samples, of one cluster and of both, at each querier. That also fills the result caches.
async fn hourly_counts(fleet: &Fleet, site: Site) -> Result<Vec<(String, Vec<ResultSample>)>, String> {
    let start_ms = fleet.history.start_ms;
    let mut counts = Vec::new();
    for (name, querier) in fleet.queriers() {
        for scope in [format!("cluster=\"{site}\""), String::new()] {
            let query = format!("sum(count_over_time(fleet_history{{{scope}}}[1h]))");
            let what = format!("{query} at {name}");
            let ask = async || {
                querier.range(&query, start_ms + HOUR_MS, start_ms + BACKLOG_HOURS * HOUR_MS, HOUR_MS).await
            };
            let (_, samples) =
                wait_for(&what, ask).await?.pop().ok_or_else(|| format!("{what} gave nothing"))?;
            counts.push((what, samples));
        }
    }
    Ok(counts)
}
