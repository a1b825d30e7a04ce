//! Keeps the own list of dropped series extended by the recorded series whose input is dropped, here or in another cluster.
//!
//! The warnings then reach the readers of those series, also at hubs. Each step of a chain of rules takes an evaluation and a round.

use std::sync::Arc;
use std::time::Duration;

use api::{AlertList, Rule};
use drops::DropList;
use tokio::time::Instant;

use super::rules::{RulersPort, group_from_wire};
use crate::clusters::{ClusterSet, OwnCluster};

/// The pause after a round is this many times as long as the round, within the two limits below.
const PAUSE_FACTOR: u32 = 200;
const PAUSE_MIN: Duration = Duration::from_secs(3);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Runs until it is dropped. It asks no ruler while no cluster drops anything.
pub(crate) async fn follow(clusters: Arc<ClusterSet>, rulers: RulersPort) {
    let Some(own) = &clusters.own else { return };
    let mut configured = own.configured_drops.subscribe();
    let mut rules = Vec::new();
    loop {
        let began = Instant::now();
        let list = Arc::clone(&configured.borrow_and_update());
        let mut lists = clusters.list_remote_drops();
        let mut extended = Arc::clone(&list);
        if !lists.is_empty() || !list.entries().is_empty() {
            update_rules(own, &rulers, &mut rules).await;
            lists.push(Arc::clone(&list));
            let known = rules.clone();
            let extend = move || {
                let entries = [list.entries(), &api::list_recorded_losses(&known, lists)].concat();
                Arc::new(DropList::new(entries, Default::default()))
            };
            // A panic has been logged, and the configured entries still warn.
            extended = service::blocking(extend).await.unwrap_or(extended);
        }
        // A reload during the round has put its own list there.
        if configured.has_changed().is_ok_and(|has_changed| !has_changed) {
            *own.dropped_series.write() = extended;
        }
        let pause = (began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
        _ = tokio::time::timeout(pause, configured.changed()).await;
    }
}

/// Replaces the rules that have warnings. While a ruler does not answer, those from before stay, so that no warning ends for that.
async fn update_rules(own: &OwnCluster, rulers: &RulersPort, rules: &mut Vec<Rule>) {
    let Ok(state) = own.state() else { return };
    let (groups, missing) = rulers.reported(&state, AlertList::LeftOut).await;
    let all = groups.into_iter().flat_map(|group| group_from_wire(group, None, AlertList::LeftOut).rules);
    let mut warned: Vec<Rule> = all.filter(|rule| !rule.blind_spots.warnings.is_empty()).collect();
    if !missing.is_empty() {
        rules.retain(|old| {
            warned
                .iter()
                .all(|new| (&new.name, &new.query, &new.labels) != (&old.name, &old.query, &old.labels))
        });
        warned.append(rules);
    }
    *rules = warned;
}
