//! What a fleet must show, given what has happened to it.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;

use super::fleet::{Contents, Fleet, HUBS, Link, Shape, TOP, Trouble};
use super::leaves::{ASIA, LEAVES, LOADS, Leaves, REBUILT_LOAD, SPOKE_LOAD};
use crate::harness::until;
use crate::sources::{ask, value};

/// The pause between two looks at a fleet that has not settled. It keeps the queries from taking all of the processor.
const PAUSE: Duration = Duration::from_millis(700);

/// Each query, with the values of `cluster` that it takes.
const QUERIES: [(&str, &[&str]); 5] = [
    ("sum(load)", &["eu", "edge", "us", "asia"]),
    ("sum(load{cluster='us'})", &["us"]),
    ("sum(load{cluster=~'edge|us'})", &["edge", "us"]),
    ("sum(load{cluster=~'us|asia'})", &["us", "asia"]),
    ("sum(load{cluster!='eu'})", &["edge", "us", "asia"]),
];

/// The leaves that the top reads.
type ReadLeaves = BTreeSet<usize>;

impl Contents {
    fn listed(self) -> ReadLeaves {
        (0..LEAVES.len()).filter(|leaf| Some(*leaf) != self.unlisted).collect()
    }

    /// Returns a leaf's part in the sum over some values of `cluster`.
    fn share(self, leaf: usize, values: &[&str]) -> u32 {
        let load = if leaf == ASIA && self.is_rebuilt { REBUILT_LOAD } else { LOADS[leaf] };
        let spoke = if LEAVES[leaf] == "eu" && values.contains(&"edge") { SPOKE_LOAD } else { 0 };
        spoke + if values.contains(&LEAVES[leaf]) { load } else { 0 }
    }

    fn sum(self, leaves: &ReadLeaves, values: &[&str]) -> String {
        leaves.iter().map(|leaf| self.share(*leaf, values)).sum::<u32>().to_string()
    }
}

fn is_unqualified(response: &Value) -> bool {
    response["status"] == "success" && response["warnings"].is_null()
}

fn names_leaf(text: &str, leaf: usize) -> bool {
    text.replace('\\', "").contains(&format!("cluster \"{}\"", LEAVES[leaf]))
}

impl Fleet {
    /// Returns whether the top can read a leaf over a link.
    fn leads_through(&self, link: &Link, leaves: &Leaves) -> bool {
        let is_heard = match self.trouble.filter(|(region, _)| *region == link.region) {
            Some((_, trouble)) => trouble == Trouble::Unheard && self.shape == Shape::Mesh,
            None => true,
        };
        is_heard && link.is_open && leaves.is_up(link.leaf)
    }

    /// Returns each set of leaves that the top may read once the fleet has settled.
    fn list_outcomes(&self, leaves: &Leaves) -> Vec<ReadLeaves> {
        let [west, east]: [ReadLeaves; 2] = [0, 1].map(|region| {
            self.list(region).filter(|link| self.leads_through(link, leaves)).map(|link| link.leaf).collect()
        });
        if self.shape.has_replicas() {
            // One replica answers for the entry.
            let count = west.len().max(east.len());
            return [west, east].into_iter().filter(|read| read.len() == count).collect();
        }
        vec![&west | &east]
    }

    /// Returns whether a text names each missing leaf that is `needed`, or the region that is to blame, and no leaf that is read.
    fn names_the_missing(&self, text: &str, read: &ReadLeaves, is_needed: impl Fn(usize) -> bool) -> bool {
        let blames_region = |leaf: usize| {
            self.trouble.is_some_and(|(region, _)| {
                text.contains(HUBS[region]) && self.list(region).any(|link| link.leaf == leaf)
            })
        };
        (0..LEAVES.len()).all(|leaf| {
            if read.contains(&leaf) || self.contents.unlisted == Some(leaf) {
                !names_leaf(text, leaf)
            } else {
                !is_needed(leaf) || names_leaf(text, leaf) || blames_region(leaf)
            }
        })
    }

    /// Fails the test for an answer that is wrong and does not say so.
    fn assert_true(&self, query: &str, values: &[&str], response: &Value) {
        let truths =
            [self.contents, self.former_contents].map(|contents| contents.sum(&contents.listed(), values));
        assert!(
            !is_unqualified(response) || truths.iter().any(|truth| truth == value(response).unwrap_or("0")),
            "{query} should be one of {truths:?}: {response} after {:#?}",
            self.history
        );
    }

    async fn check_query(&self, (query, values): (&str, &[&str]), leaves: &Leaves) -> Result<(), String> {
        let top = &self.hubs[TOP];
        let strict = ask(&top.norn, query, &[("time", &leaves.time)]).await;
        self.assert_true(query, values, &strict);
        let partial = ask(&top.norn, query, &[("time", &leaves.time), ("partial_response", "true")]).await;
        self.assert_true(query, values, &partial);
        let listed = self.contents.listed();
        let is_needed = |leaf: usize| self.contents.share(leaf, values) > 0;
        let is_shown = |read: &ReadLeaves| {
            let spells_read_leaves = values.iter().all(|name| read.iter().any(|leaf| LEAVES[*leaf] == *name));
            let is_complete = *read == listed || (self.has_labels && spells_read_leaves);
            let must_be_plain = is_complete && self.trouble.is_none();
            partial["status"] == "success"
                && value(&partial).unwrap_or("0") == self.contents.sum(read, values)
                && self.names_the_missing(&partial["warnings"].to_string(), read, is_needed)
                && (!must_be_plain || (is_unqualified(&strict) && is_unqualified(&partial)))
        };
        let outcomes = self.list_outcomes(leaves);
        if outcomes.iter().any(is_shown) {
            return Ok(());
        }
        Err(format!("{query} should read one of {outcomes:?}: {partial}, and strictly {strict}"))
    }

    async fn check_status(&self, leaves: &Leaves) -> Result<(), String> {
        let stores = self.hubs[TOP].norn.api().data("/api/v1/stores", &[]).await?;
        let failing =
            stores["query"].as_array().into_iter().flatten().filter(|store| !store["lastError"].is_null());
        let errors: String =
            failing.map(|store| format!("{} {}", store["name"], store["lastError"])).collect();
        let is_shown = |read: &ReadLeaves| self.names_the_missing(&errors, read, |_| true);
        if self.list_outcomes(leaves).iter().any(is_shown) {
            Ok(())
        } else {
            Err(format!("the top's status: {errors}"))
        }
    }

    /// Checks that a region has its present list, and knows which leaves answer. The top may turn to it at any time.
    async fn check_region(&self, region: usize, leaves: &Leaves) -> Result<(), String> {
        if self.trouble.is_some_and(|(troubled, trouble)| troubled == region && trouble != Trouble::Unheard) {
            return Ok(());
        }
        let norn = &self.hubs[region].norn;
        let stores = norn.api().data("/api/v1/stores", &[]).await?;
        for (leaf, name) in LEAVES.into_iter().enumerate() {
            let store = stores["query"].as_array().into_iter().flatten().find(|store| store["name"] == name);
            let expected = self
                .list(region)
                .find(|link| link.leaf == leaf)
                .map(|link| link.is_open && leaves.is_up(leaf));
            if store.map(|store| store["lastError"].is_null()) != expected {
                return Err(format!("{name} at {}: {stores}", HUBS[region]));
            }
        }
        if self.contents.is_rebuilt != self.former_contents.is_rebuilt
            && self.list(region).any(|link| link.leaf == ASIA)
        {
            let response = ask(norn, "load", &[("time", &leaves.time), ("clusters", "asia")]).await;
            if value(&response) != Some(&REBUILT_LOAD.to_string()) {
                return Err(format!("the rebuilt cluster at {}: {response}", HUBS[region]));
            }
        }
        Ok(())
    }

    async fn check(&self, turn: usize, leaves: &Leaves) -> Result<(), String> {
        // One query comes first, so that answers are judged while the change spreads.
        let mut queries = QUERIES;
        queries.rotate_left(turn % QUERIES.len());
        self.check_query(queries[0], leaves).await?;
        self.check_region(0, leaves).await?;
        self.check_region(1, leaves).await?;
        self.check_status(leaves).await?;
        for query in &queries[1..] {
            self.check_query(*query, leaves).await?;
        }
        Ok(())
    }

    /// Waits until the top reads each leaf that can be reached, and its warnings and status name the others.
    pub(super) async fn settle(&mut self, leaves: &Leaves) {
        let mut turn = self.history.len();
        let fleet = &*self;
        until("a fleet that has settled", async || {
            turn += 1;
            let Err(reason) = Box::pin(fleet.check(turn, leaves)).await else { return Ok(()) };
            tokio::time::sleep(PAUSE).await;
            Err(format!("{reason} after {:#?}", fleet.history))
        })
        .await;
        self.former_contents = self.contents;
    }

    /// Returns the labels `entry` of the alarms that a hub has sent about lost clusters.
    fn list_paged(&self, hub: usize) -> BTreeSet<String> {
        let alarms = self.inboxes[hub].alerts().into_iter().map(|(_, alarm)| alarm);
        let lost = alarms.filter(|alarm| alarm["labels"]["alertname"] == "NornClusterUnreachable");
        lost.map(|alarm| alarm["labels"]["entry"].as_str().unwrap_or_default().to_owned()).collect()
    }

    /// Checks that no alarm has named a leaf that was never lost.
    pub(super) fn check_alarms(&self) {
        for leaf in LEAVES.into_iter().filter(|leaf| !self.ever_lost.contains(leaf)) {
            let is_behind_lost_region = self
                .links
                .iter()
                .any(|link| LEAVES[link.leaf] == leaf && self.ever_lost.contains(HUBS[link.region]));
            let is_paged = (0..HUBS.len()).any(|hub| self.list_paged(hub).contains(leaf));
            assert!(!is_paged || is_behind_lost_region, "{leaf} has paged after {:#?}", self.history);
        }
    }

    /// Checks the alarms for the leaves that `west` and then `east` have lost. Only `west` can tell of its own.
    pub(super) async fn check_each_pages_once(&self, [of_west, of_east]: [&str; 2]) {
        let paged = until("both alarms", async || {
            let paged = [0, TOP].map(|hub| Vec::from_iter(self.list_paged(hub)));
            let has_both = !paged[0].is_empty() && paged[1].iter().any(|entry| entry == of_east);
            if has_both { Ok(paged) } else { Err(format!("{paged:?}")) }
        })
        .await;
        assert_eq!(paged, [[of_west], [of_east]]);
        let listed = self.hubs[TOP].norn.api().json("/api/v1/rules").await.expect("it answers");
        let alarms = listed["data"]["alarms"].to_string();
        for entry in [of_west, of_east] {
            assert!(alarms.contains(&format!(r#""entry":"{entry}""#)), "{alarms}");
        }
    }
}
