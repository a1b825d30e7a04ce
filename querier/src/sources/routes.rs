//! Chooses the entry through which each cluster is read. Pure.
//!
//! 1. [`choose_routes`] gives each cluster to one entry. It assumes a cluster for each entry that has never answered, and for each
//!    cluster that has the id of another one.
//! 2. `same_labels` applies `mirror_of` and `since`.
//! 3. [`replace_cut_off`] lets a live hub's assumption stand for a cluster that is only known through a hub that is away.
//! 4. [`drop_answered_assumptions`] drops an assumed cluster that is known by another route.

use std::collections::{BTreeMap, BTreeSet};

use model::labels::quote;

use super::known::{KnownCluster, NOT_ANSWERED, Presence};
use super::watch::WatchedStatus;

/// Finds each cluster that has the id of the local cluster or of a nearer one, but other external labels, and replaces
/// it by an assumed cluster, which is reported as missing. Requests name clusters by their ids, so only one of the two
/// could be read, and the other would silently vanish from answers.
fn refuse_copies(name: &str, own: Option<&KnownCluster>, candidates: &mut [(usize, KnownCluster)]) {
    // A fixed order, so that the same cluster counts as the copy even when one of the two fails.
    candidates.sort_by_key(|(entry, known)| (known.path.len(), *entry));
    let mut originals: BTreeMap<&str, &KnownCluster> =
        own.into_iter().filter(|own| own.ready).map(|own| (own.uuid.as_str(), own)).collect();
    let mut copies = Vec::new();
    for (position, (_, known)) in candidates.iter().enumerate() {
        if !known.ready || known.is_assumed() {
            continue;
        }
        let original = *originals.entry(known.uuid.as_str()).or_insert(known);
        if original.external != known.external {
            let reason = format!(
                "it has the id of {}, but other external labels: if it began with a copy of that cluster's disk, give it an empty one",
                quote(original.title())
            );
            let uuid = format!("{name}/{}/{:?}", known.uuid, known.external);
            copies.push((position, KnownCluster::assume(uuid, &known.name, &known.external, reason.into())));
        }
    }
    for (position, assumed) in copies {
        candidates[position].1 = assumed;
    }
}

/// Returns the clusters that are read through each entry. `name` is this querier's name in paths, and `own` its cluster.
/// No route leads through this querier, or through one that the request has `passed`.
///
/// Prefers the route on which a cluster is live, then one whose error [names it](names_absence), then one without an outage, then
/// the shorter path, then the first entry.
pub(crate) fn choose_routes(
    name: &str,
    own: Option<&KnownCluster>,
    passed: &[String],
    entries: &[(&str, WatchedStatus)],
) -> Vec<Vec<KnownCluster>> {
    let mut candidates = Vec::new();
    for (entry, (entry_name, status)) in entries.iter().enumerate() {
        let absence = status.health.absence();
        let Some(clusters) = &status.clusters else {
            let reason = absence.unwrap_or_else(|| NOT_ANSWERED.into());
            let uuid = format!("{name}/{entry_name}");
            candidates
                .push((entry, KnownCluster::assume(uuid, entry_name, &status.configured_labels, reason)));
            continue;
        };
        let is_loop = |known: &KnownCluster| known.path.iter().any(|hop| hop == name || passed.contains(hop));
        // The queriers of a copy of the own cluster have this querier's name.
        let has_own_id = |known: &KnownCluster| known.is_announced_by_member() && known.uuid == name;
        for known in clusters.iter().filter(|known| !is_loop(known) || has_own_id(known)) {
            let mut known = known.clone();
            if let Some(reason) = absence.clone() {
                known.presence =
                    if known.is_assumed() { Presence::Assumed { reason } } else { Presence::Away { reason } };
                known.is_reported = false;
            }
            candidates.push((entry, known));
        }
    }
    refuse_copies(name, own, &mut candidates);
    candidates.sort_by_key(|(entry, known)| {
        let is_absent = known.absence().is_some();
        let is_unnamed = is_absent && !names_absence(&entries[*entry].1, known);
        (is_absent, is_unnamed, known.outage.is_some(), known.path.len(), *entry)
    });
    let mut routes = vec![Vec::new(); entries.len()];
    let mut taken: BTreeSet<String> = own.into_iter().map(|own| own.uuid.clone()).collect();
    for (entry, known) in candidates {
        if taken.insert(known.uuid.clone()) {
            routes[entry].push(known);
        }
    }
    routes
}

/// Returns the querier in whose configuration a cluster is an entry; `None` for this one.
fn find_lister(known: &KnownCluster) -> Option<&String> {
    known.path.iter().rev().find(|hop| **hop != known.uuid)
}

/// Returns whether an entry's error would be about this very cluster: it is the entry's own, or the entry is live and has it in its
/// own list. The error of a hub that is away stands for all its clusters, and names none.
fn names_absence(status: &WatchedStatus, known: &KnownCluster) -> bool {
    known.path.is_empty()
        || known.is_announced_by_member()
        || (status.health.absence().is_none() && find_lister(known) == known.path.first())
}

/// Returns whether an assumed cluster is the same as another: that has its labels and time range, and another querier lists it.
/// Two entries of one querier's list are different clusters, even with equal labels.
fn stands_for(assumed: &KnownCluster, other: &KnownCluster) -> bool {
    assumed.is_assumed()
        && !assumed.external.is_empty()
        && other.external == assumed.external
        && other.times() == assumed.times()
        && find_lister(other) != find_lister(assumed)
}

/// Drops each cluster behind an entry that is away, if a live hub assumes the same one, so that errors name it.
pub(crate) fn replace_cut_off(routes: &mut [Vec<KnownCluster>], entries: &[(&str, WatchedStatus)]) {
    let (live, away): (Vec<usize>, Vec<usize>) =
        (0..entries.len()).partition(|entry| entries[*entry].1.health.absence().is_none());
    for entry in away {
        let mut route = std::mem::take(&mut routes[entry]);
        route.retain(|known| {
            if names_absence(&entries[entry].1, known) {
                return true;
            }
            for &hub in &live {
                let is_same = |assumed: &&mut KnownCluster| {
                    stands_for(assumed, known) && names_absence(&entries[hub].1, assumed)
                };
                if let Some(assumed) = routes[hub].iter_mut().find(is_same) {
                    // Queries about its spokes must still miss it.
                    assumed.own_values = known.own_values.clone();
                    assumed.own_metrics = known.own_metrics.clone();
                    return false;
                }
            }
            true
        });
        routes[entry] = route;
    }
}

/// Drops each assumed cluster that [stands for](stands_for) another.
pub(crate) fn drop_answered_assumptions(own: Option<&KnownCluster>, routes: &mut [Vec<KnownCluster>]) {
    // One at a time, so that one of several equal assumptions stays.
    for entry in (0..routes.len()).rev() {
        for position in (0..routes[entry].len()).rev() {
            let assumed = &routes[entry][position];
            if assumed.is_assumed()
                && own.into_iter().chain(routes.iter().flatten()).any(|other| stands_for(assumed, other))
            {
                routes[entry].remove(position);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::TimestampMs;

    use super::*;
    use crate::sources::watch::EntryHealth;

    fn known(uuid: &str, path: &[&str]) -> KnownCluster {
        KnownCluster {
            uuid: uuid.to_owned(),
            ready: true,
            external: [("cluster".to_owned(), "eu".to_owned())].into(),
            path: path.iter().map(|hop| (*hop).to_owned()).collect(),
            ..KnownCluster::default()
        }
    }

    fn entry(health: EntryHealth, clusters: Vec<KnownCluster>) -> (&'static str, WatchedStatus) {
        ("e", WatchedStatus { health, clusters: Some(Arc::new(clusters)), ..WatchedStatus::default() })
    }

    fn live(clusters: Vec<KnownCluster>) -> (&'static str, WatchedStatus) {
        entry(EntryHealth::Live, clusters)
    }

    fn list_ids(routes: &[Vec<KnownCluster>]) -> Vec<Vec<&str>> {
        routes.iter().map(|route| route.iter().map(|known| known.uuid.as_str()).collect()).collect()
    }

    #[test]
    fn each_cluster_is_read_by_one_route() {
        let check = |entries: &[(&str, WatchedStatus)], expected: &[&[&str]]| {
            let routes = choose_routes("me", Some(&known("own", &[])), &["caller".to_owned()], entries);
            assert_eq!(list_ids(&routes), expected);
        };
        let near = || vec![known("1", &["x"])];
        let away = || entry(EntryHealth::Away { reason: "gone".into() }, near());
        // A diamond: the shorter path wins, then the first entry; the local cluster is never read through an entry.
        let far = || vec![known("1", &["t", "x"]), known("2", &["t", "y"]), known("own", &["t", "z"])];
        check(&[live(far()), live(near())], &[&["2"], &["1"]]);
        check(&[live(far()), away()], &[&["1", "2"], &[]]);
        check(&[live(near()), live(near())], &[&["1"], &[]]);
        check(&[("new", WatchedStatus::default())], &[&["me/new"]]);
        // A hub that has lost a cluster is no route to it, unless there is no other.
        let lost = || {
            vec![KnownCluster {
                presence: Presence::Away { reason: "gone".into() },
                ..known("1", &["r", "x"])
            }]
        };
        check(&[live(lost()), live(far())], &[&[], &["1", "2"]]);
        check(&[live(lost()), away()], &[&[], &["1"]]);
        check(&[live(lost())], &[&["1"]]);
        // Loops: a path may include neither this querier nor its caller.
        check(&[live(vec![known("1", &["t", "me"]), known("2", &["t"])])], &[&["2"]]);
        check(&[live(vec![known("1", &["caller", "x"])]), away()], &[&[], &["1"]]);
    }

    #[test]
    fn an_assumption_gives_way_only_to_the_same_cluster_in_another_list() {
        let assumed = |uuid: &str, path: &[&str]| KnownCluster {
            presence: Presence::Assumed { reason: "gone".into() },
            ..known(uuid, path)
        };
        let rebuilt = KnownCluster { since_ms: Some(TimestampMs(5)), ..known("1", &["x", "1"]) };
        for (first, second, expected) in [
            (assumed("me/eu", &[]), known("1", &["x", "1"]), vec!["1"]),
            (assumed("x/eu", &["x"]), known("1", &["1"]), vec!["1"]),
            (assumed("x/eu", &["x"]), assumed("y/eu", &["y"]), vec!["x/eu"]),
            (assumed("me/eu", &[]), known("1", &["1"]), vec!["me/eu", "1"]),
            (assumed("x/eu", &["x"]), known("1", &["x", "1"]), vec!["x/eu", "1"]),
            (assumed("me/eu", &[]), rebuilt, vec!["me/eu", "1"]),
        ] {
            let mut routes = [vec![first], vec![second]];
            drop_answered_assumptions(None, &mut routes);
            assert_eq!(list_ids(&routes).concat(), expected);
        }
        let mut routes = [vec![assumed("x/eu", &["x"])]];
        drop_answered_assumptions(Some(&known("own", &[])), &mut routes);
        assert!(routes[0].is_empty(), "a neighbour assumes this very cluster");
    }

    #[test]
    fn a_lost_cluster_takes_the_route_whose_error_names_it() {
        let spokes = BTreeMap::from([("cluster".to_owned(), Some(["edge".to_owned()].into()))]);
        let cut_off = KnownCluster { own_values: spokes.clone(), ..known("1", &["west", "1"]) };
        let lost = |path: &[&str]| KnownCluster {
            presence: Presence::Away { reason: "gone".into() },
            own_values: spokes.clone(),
            ..known("1", path)
        };
        let assumed = |path: &[&str]| KnownCluster {
            presence: Presence::Assumed { reason: "gone".into() },
            ..known("x/eu", path)
        };
        let cases: [(KnownCluster, [&[&str]; 2]); 4] = [
            (lost(&["east", "1"]), [&[], &["1"]]),
            (assumed(&["east"]), [&[], &["x/eu"]]),
            // These say nothing about the cluster: `east` only repeats what it has heard.
            (lost(&["east", "west", "1"]), [&["1"], &[]]),
            (assumed(&["east", "far"]), [&["1"], &[]]),
        ];
        for (announced, expected) in cases {
            let west = entry(EntryHealth::Away { reason: "gone".into() }, vec![cut_off.clone()]);
            let entries = [west, live(vec![announced])];
            let mut routes = choose_routes("me", None, &[], &entries);
            replace_cut_off(&mut routes, &entries);
            drop_answered_assumptions(None, &mut routes);
            assert_eq!(list_ids(&routes), expected);
            assert_eq!(routes.concat()[0].own_values, spokes);
        }
    }

    #[test]
    fn a_copy_with_other_labels_counts_as_absent_on_every_route() {
        let copy = |path: &[&str]| KnownCluster {
            external: [("cluster".to_owned(), "us".to_owned())].into(),
            ..known("1", path)
        };
        let gone = || EntryHealth::Away { reason: "gone".into() };
        let own = known("1", &[]);
        for (own, original, copied) in [
            (None, live(vec![known("1", &["1"])]), copy(&["1"])),
            (None, live(vec![known("1", &["west", "1"])]), copy(&["east", "1"])),
            (None, entry(gone(), vec![known("1", &["1"])]), copy(&["east", "1"])),
            (Some(&own), live(Vec::new()), copy(&["1"])),
        ] {
            let entries = [original, live(vec![copied.clone()]), live(vec![copied])];
            let routes = choose_routes(own.map_or("me", |own| own.uuid.as_str()), own, &[], &entries);
            let titles: Vec<&str> =
                own.into_iter().chain(routes.iter().flatten()).map(KnownCluster::title).collect();
            assert_eq!(titles, ["eu", "us"]);
            assert!(
                routes[1][0].absence().is_some_and(|reason| reason.starts_with("it has the id of \"eu\""))
            );
        }
    }
}
