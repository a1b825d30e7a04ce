//! Two mistakes that remove a cluster's history, and how each is undone (`docs/operations/undo.md`).

use serde_json::json;

use super::{expect_equal, retry_unavailable, wait_for};
use crate::configuration::RETENTION;
use crate::fault::Site;
use crate::fleet::Fleet;
use crate::harness::{ResultLabels, now_ms};
use crate::reference;

const HISTORY_SUM: &str = "sum(fleet_history)";
/// Leaves out the samples of a catch-up, which lie between the minutes. They stay in late heads, and retention removes only blocks.
const PUBLISHED_HISTORY_SUM: &str = "sum(last_over_time(fleet_history[1ms]))";

/// Sets six minutes for six months, and corrects that.
pub(super) async fn mistype_retention(fleet: &Fleet, site: Site) -> Result<(), String> {
    allow_missing(fleet, site, i64::MAX);
    set_retention(fleet, site, "6m").await;
    let removed = wait_for_history(fleet, PUBLISHED_HISTORY_SUM, &[site.other()]).await;
    set_retention(fleet, site, RETENTION).await;
    let restored = wait_for_history(fleet, HISTORY_SUM, &Site::BOTH).await;
    allow_missing(fleet, site, now_ms());
    removed.and(restored)?;
    reference::check_nothing_lost(fleet, site).await
}

async fn set_retention(fleet: &Fleet, site: Site, retention: &str) {
    for name in site.processes("compactor") {
        fleet.edit_file(&name, |file| file["norn"]["storage"]["retention_time"] = json!(retention));
        fleet.restart(&name).await;
    }
}

/// Deletes the history, in blocks and heads, at one querier, and cancels that at the other.
pub(super) async fn delete_and_cancel(fleet: &Fleet, site: Site) -> Result<(), String> {
    let queriers = &fleet.site(site).queriers;
    allow_missing(fleet, site, i64::MAX);
    let mut attempts = 0;
    retry_unavailable("the delete", async || {
        attempts += 1;
        match queriers[0].post("/api/v1/admin/tsdb/delete_series", &[("match[]", "fleet_history")]).await? {
            (204, _) => Ok(()),
            (status, text) => Err(format!("the delete failed: {status} {text}")),
        }
    })
    .await?;
    let removed = wait_for_history(fleet, HISTORY_SUM, &[site.other()]).await;
    let listed = queriers[1].data("/api/v1/admin/tsdb/deletes", &[]).await?;
    let deletes = listed.as_array().ok_or("no list of deletes")?;
    if deletes.len() > attempts || deletes.iter().all(|delete| delete["state"] != "undoable") {
        return Err(format!(
            "{attempts} attempts left too many deletes, or none that can be undone: {listed}"
        ));
    }
    // An attempt that failed may be done in part, so it is cancelled too.
    for id in deletes.iter().filter_map(|delete| delete["id"].as_str()) {
        let line = format!("admin deletes cancel {id} --url={}", queriers[1].url());
        retry_unavailable("the cancel", async || fleet.command(site, &line).await).await?;
    }
    allow_missing(fleet, site, now_ms());
    removed?;
    let whole = vec![(ResultLabels::new(), fleet.history.sums(&Site::BOTH))];
    for (name, querier) in fleet.queriers() {
        let first = wait_for(HISTORY_SUM, async || fleet.history.ask(&querier, HISTORY_SUM).await).await?;
        expect_equal(&format!("after the cancel, {name}"), &first, &whole)?;
    }
    reference::check_nothing_lost(fleet, site).await
}

/// Tells the panels of both clusters until when this one's history may be missing, and reloads them.
fn allow_missing(fleet: &Fleet, site: Site, until_ms: i64) {
    for reader in Site::BOTH {
        fleet.site(reader).dashboards.allow_missing(site, until_ms);
        fleet.site(reader).dashboards.reload();
    }
}

/// Waits until every querier shows the history of exactly these clusters.
async fn wait_for_history(fleet: &Fleet, query: &str, sites: &[Site]) -> Result<(), String> {
    let expected = vec![(ResultLabels::new(), fleet.history.sums(sites))];
    for (name, querier) in fleet.queriers() {
        let look = async || expect_equal(&name, &fleet.history.ask(&querier, query).await?, &expected);
        wait_for(&format!("the history of {sites:?}"), look).await?;
    }
    Ok(())
}
