//! The label change: an external label is added, changed and removed, each by reloading one process after the other.

use serde_json::json;

use super::{expect_equal, wait_for};
use crate::fault::{ROLES, Site};
use crate::fleet::Fleet;
use crate::harness::{ApiClient, ResultLabels, now_ms};

/// The external label that a cluster has only during its label change.
pub(crate) const ADDED_LABEL: &str = "region";

pub(super) async fn change(fleet: &Fleet, site: Site) -> Result<(), String> {
    let changed = async {
        set_label(fleet, site, Some("north")).await?;
        set_label(fleet, site, Some("south")).await
    };
    changed.await.and(set_label(fleet, site, None).await)
}

async fn set_label(fleet: &Fleet, site: Site, value: Option<&str>) -> Result<(), String> {
    let added: ResultLabels =
        value.map(|value| (ADDED_LABEL.to_owned(), value.to_owned())).into_iter().collect();
    let mut labels = added.clone();
    labels.insert("cluster".to_owned(), site.to_string());
    let names =
        ROLES.into_iter().filter(|role| site.runs_norn_as(role)).flat_map(|role| site.processes(role));
    let queriers = fleet.queriers();
    for (name, (reader, querier)) in names.zip(queriers.iter().rev().cycle()) {
        fleet.edit_file(&name, |file| file["global"]["external_labels"] = json!(labels));
        let response = fleet.api(&name).post("/-/reload", &[]).await?;
        if response.0 != 200 {
            return Err(format!("the reload of {name} gave {response:?}"));
        }
        let counted = check_counted_once(fleet, querier).await;
        counted.map_err(|reason| format!("{reader}, after the reload of {name}: {reason}"))?;
    }
    let query = format!("sum by (cluster, {ADDED_LABEL}) (fleet_history{{cluster=\"{site}\"}})");
    let selected = format!(
        "sum by (cluster, {ADDED_LABEL}) (fleet_history{{cluster=\"{site}\", {ADDED_LABEL}=\"{}\"}})",
        value.unwrap_or_default()
    );
    let expected = vec![(labels, fleet.history.sums(&[site]))];
    for (name, querier) in &queriers {
        for query in [&query, &selected] {
            let look = async || expect_equal(query, &fleet.history.ask(querier, query).await?, &expected);
            wait_for(&format!("the labels at {name}"), look).await?;
        }
        check_counted_once(fleet, querier).await.map_err(|reason| format!("{name}: {reason}"))?;
    }
    wait_until_paged(fleet, site, value.unwrap_or_default()).await
}

/// Checks the first responses about history and about live series. The queries are always the same, so the result cache has its say.
async fn check_counted_once(fleet: &Fleet, querier: &ApiClient) -> Result<(), String> {
    let query = "sum(fleet_history)";
    let found = wait_for(query, async || fleet.history.ask(querier, query).await).await?;
    expect_equal(query, &found, &vec![(ResultLabels::new(), fleet.history.sums(&Site::BOTH))])?;
    let query = "sum(fleet_weight)";
    let found = wait_for(query, async || querier.instant(query, None).await).await?;
    expect_equal(query, &found, &vec![(ResultLabels::new(), Site::total_weight())])
}

/// Waits until an alert that begins now is paged with this value of the label.
async fn wait_until_paged(fleet: &Fleet, site: Site, value: &str) -> Result<(), String> {
    let around = fleet.site(site);
    let since_ms = now_ms();
    around.target.add_probe();
    let id = around.target.probes().pop().expect("it was just added").id;
    wait_for(&format!("a page with {ADDED_LABEL}={value:?}"), async || {
        around.receivers.with_pages(|pages| {
            let since = pages.iter().filter(|page| page.at_ms >= since_ms && page.is_firing);
            let values: Vec<&str> =
                since.filter(|page| page.label("id") == id).map(|page| page.label(ADDED_LABEL)).collect();
            if values.contains(&value) { Ok(()) } else { Err(format!("it was paged with {values:?}")) }
        })
    })
    .await
}
