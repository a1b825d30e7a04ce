//! Compares a planner whose routes are edited with one whose routes stay.

use std::collections::BTreeSet;

use seeded_random::{RandomNumbers, choose_seed};

use super::*;

const INHIBITION: &str =
    "inhibit_rules: [{source_matchers: [alertname=cause], target_matchers: [level=low]}]";
const TEAMS: [&str; 4] = ["w", "x", "y", "z"];
const RELOAD_AT: i64 = 60;

/// The receiver, and the key of the group.
type Destination = (String, String);

/// Returns a route whose key no other one has.
fn draw_route(random: &mut RandomNumbers, number: usize) -> String {
    let team = random.pick(&TEAMS);
    let receiver = random.pick(&["a", "b", "pager"]);
    let group_by = random.pick(&["[]", "[alertname]", "[level]"]);
    let continues = random.percent(30);
    format!(
        "{{matchers: [team={team}, n!={number}], receiver: {receiver}, group_by: {group_by}, continue: {continues}}}"
    )
}

fn edit(random: &mut RandomNumbers, routes: &mut Vec<String>) {
    let position = random.below(routes.len());
    match random.below(5) {
        0 => routes.insert(position, draw_route(random, 9)),
        1 => drop(routes.remove(position)),
        2 => routes.swap(0, position),
        3 => routes[position] = draw_route(random, position),
        _ => routes[position] = routes[position].replace("receiver: a", "receiver: pager"),
    }
}

fn write(routes: &[String]) -> String {
    format!("  routes: [{}]\n{INHIBITION}", routes.join(", "))
}

/// Lets the same happen in both worlds.
fn draw_event(random: &mut RandomNumbers, worlds: &mut [PlannerWorld; 2], now: i64, all: &mut Vec<LabelSet>) {
    let length = random.between(1, 40);
    let name = format!("n{now}");
    let labels = [
        ("alertname", name.as_str()),
        ("team", random.pick(&TEAMS)),
        ("level", random.pick(&["low", "high"])),
    ];
    let silenced = format!("n{}", now - random.between(0, 10));
    let kind = random.below(12);
    for world in worlds {
        match kind {
            0 => world.post(now, now + length / 3, &[("alertname", "cause")]),
            1..4 => world.silence(now, now + length, &silenced),
            _ => world.post(now, now + length, &labels),
        }
    }
    all.push(LabelSet::from_pairs(labels));
}

fn destinations(world: &PlannerWorld, labels: &LabelSet) -> BTreeSet<Destination> {
    let routes = world.routes.for_alert(labels).into_iter().map(|index| world.routes.route(index));
    let name = |receiver: usize| world.config.receivers[receiver].name.clone();
    routes.map(|route| (name(route.receiver), route.group_key(&route.group_labels(labels)))).collect()
}

/// Returns how many messages were compared, and how many went to groups that the edit changed.
fn check_edit(random: &mut RandomNumbers) -> [usize; 2] {
    let mut routes: Vec<String> = (0..3).map(|number| draw_route(random, number)).collect();
    let mut worlds = [PlannerWorld::new(&write(&routes)), PlannerWorld::new(&write(&routes))];
    edit(random, &mut routes);
    let mut all = vec![LabelSet::from_pairs([("alertname", "cause")])];
    for now in 0..200 {
        if now < 80 && random.percent(40) {
            draw_event(random, &mut worlds, now, &mut all);
        }
        if now == RELOAD_AT {
            worlds[1].reload(&write(&routes));
        }
        worlds.iter_mut().for_each(|world| drop(world.look(now)));
    }
    let [kept, edited] = &worlds;
    let mut changed = BTreeSet::new();
    for labels in &all {
        changed
            .extend(destinations(kept, labels).symmetric_difference(&destinations(edited, labels)).cloned());
    }
    let is_changed =
        |sent: &&SentMessage| changed.contains(&(sent.key.receiver.clone(), sent.key.group.clone()));
    let [ours, theirs] =
        [edited, kept].map(|world| world.sent.iter().filter(|sent| !is_changed(sent)).collect::<Vec<_>>());
    assert_eq!(ours, theirs, "{routes:?}");
    let mut open = BTreeSet::new();
    for sent in &edited.sent {
        assert!(sent.is_about_audible_alerts, "{sent:?} after {routes:?}");
        if sent.key.receiver != "b" {
            open.extend(sent.firing.iter().map(|name| (&sent.key, name)));
            assert!(sent.resolved.iter().all(|name| open.remove(&(&sent.key, name))), "{sent:?}");
        }
    }
    assert!(open.is_empty(), "{open:?} after {routes:?}");
    [ours.len(), edited.sent.len() - ours.len()]
}

#[test]
fn an_edit_changes_only_the_groups_whose_alerts_it_moves() {
    let mut random = RandomNumbers::new(choose_seed(1));
    let counts: Vec<[usize; 2]> = (0..40).map(|_| check_edit(&mut random)).collect();
    assert!(
        [0, 1].iter().all(|kind| counts.iter().map(|count| count[*kind]).sum::<usize>() > 100),
        "{counts:?}"
    );
}

#[test]
fn a_new_route_or_a_fail_over_does_not_page_about_alerts_that_have_ended() {
    for is_reload in [true, false] {
        let routes = ["{matchers: [alertname=cause], receiver: nobody}".to_owned()];
        let mut world = PlannerWorld::new(&write(&routes));
        world.post(0, 16, &[("alertname", "cause")]);
        world.post(3, 15, &[("alertname", "a"), ("level", "low")]);
        assert!(world.run(0..18).is_empty());
        assert_eq!(world.state.alerts().count(), 1, "what inhibited the alert at its last step is forgotten");
        if is_reload {
            world.reload(&write(&["{matchers: [level=low], receiver: pager}".to_owned()]));
        } else {
            world.steps = LastSteps::default();
        }
        assert!(world.run(18..60).is_empty());
    }
}
