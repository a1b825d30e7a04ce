//! How ingesters agree on changed settings, and what the cluster remembers of the earlier ones.

use model::{Epoch, NodeId, TimestampMs};

use crate::settings::FORMER_LABELS_MAX;
use crate::tests::state::{bootstrapped, join, joined};
use crate::{
    ClusterLevel, ClusterSettings, ControlCommand, ControlResponse, ControlState, MemberRole, WantedSettings,
};

type Membership = (NodeId, Epoch);

fn start(state: &mut ControlState, name: &str) -> Membership {
    joined(state.apply(join(name, MemberRole::Ingester, name)))
}

fn stop(state: &mut ControlState, (node, epoch): Membership) {
    state.apply(ControlCommand::Expire { node, epoch });
}

fn cluster_of<const N: usize>(names: [&str; N]) -> (ControlState, [Membership; N]) {
    let mut state = bootstrapped();
    state.level = ClusterLevel::NEWEST;
    let members = names.map(|name| start(&mut state, name));
    (state, members)
}

fn named(value: &str) -> WantedSettings {
    WantedSettings {
        external_labels: [("cluster".to_owned(), value.to_owned())].into(),
        ..Default::default()
    }
}

/// Reports as an ingester does, and returns the settings in force.
fn report(state: &mut ControlState, (node, epoch): Membership, wanted: &WantedSettings) -> ClusterSettings {
    if state.awaits_settings_of(node, wanted) {
        let command = ControlCommand::WantSettings { node, epoch, wanted: wanted.clone(), at_ms: None };
        assert_eq!(state.apply(command), ControlResponse::Done);
    }
    assert!(!state.awaits_settings_of(node, wanted), "one report is enough");
    assert_eq!(ControlState::decode(&state.encode()).as_ref(), Ok(&*state));
    state.settings.as_deref().expect("founded").clone()
}

#[test]
fn each_setting_follows_its_own_majority() {
    let (mut state, [a, b, c]) = cluster_of(["i", "j", "k"]);
    let mut ask = |member: Membership, label: &str, window_ms: i64| {
        let wanted = WantedSettings { out_of_order_window_ms: Some(window_ms), ..named(label) };
        let command = ControlCommand::WantSettings { node: member.0, epoch: member.1, wanted, at_ms: None };
        assert_eq!(state.apply(command), ControlResponse::Done);
        let settings = state.settings.as_deref().expect("founded");
        (settings.external_labels.get("cluster").cloned(), settings.given_window_ms())
    };
    let eu = Some("eu".to_owned());
    assert_eq!(ask(a, "eu", 10), (None, Some(0)));
    assert_eq!(ask(b, "eu", 20), (eu.clone(), Some(0)));
    assert_eq!(ask(b, "eu", 20), (eu.clone(), Some(0)));
    assert_eq!(ask(c, "us", 20), (eu, Some(20)));
}

#[test]
fn a_majority_that_waited_for_the_level_has_its_way_after_the_raise() {
    let (mut state, [a, b, _]) = cluster_of(["i", "j", "k"]);
    state.level = ClusterLevel(8);
    for member in [a, b] {
        assert!(report(&mut state, member, &named("eu")).external_labels.is_empty());
    }
    state.level = ClusterLevel::SETTINGS_BY_MAJORITY;
    assert_eq!(report(&mut state, a, &named("eu")).external_labels["cluster"], "eu");
}

#[test]
fn below_level_9_settings_change_when_all_live_ingesters_agree_and_are_a_majority() {
    let (mut state, [a, b, c]) = cluster_of(["i", "j", "k"]);
    state.level = ClusterLevel(8);
    assert!(report(&mut state, a, &named("eu")).external_labels.is_empty());
    assert!(report(&mut state, b, &named("eu")).external_labels.is_empty());
    assert!(report(&mut state, c, &named("us")).external_labels.is_empty());
    stop(&mut state, c);
    assert_eq!(report(&mut state, a, &named("eu")).external_labels["cluster"], "eu");

    // All restart, and the one with the other file is the first to be back.
    stop(&mut state, a);
    stop(&mut state, b);
    let c = start(&mut state, "k");
    assert_eq!(report(&mut state, c, &named("us")).external_labels["cluster"], "eu");
    let a = start(&mut state, "i");
    assert_eq!(report(&mut state, a, &named("eu")).external_labels["cluster"], "eu");
    assert_eq!(report(&mut state, a, &named("us")).external_labels["cluster"], "us");
}

#[test]
fn only_current_ingesters_have_a_say() {
    let (mut state, [ended]) = cluster_of(["i"]);
    start(&mut state, "i");
    let querier = joined(state.apply(join("q", MemberRole::Querier, "")));
    for (node, epoch) in [ended, querier] {
        let command = ControlCommand::WantSettings { node, epoch, wanted: named("eu"), at_ms: None };
        assert!(matches!(state.apply(command), ControlResponse::Refused(_)));
    }
}

#[test]
fn a_former_label_is_forgotten_unless_stored_series_rely_on_an_earlier_release_that_remembered_it() {
    let (mut state, [one]) = cluster_of(["i"]);
    let settings = std::sync::Arc::make_mut(state.settings.as_mut().expect("bootstrapped"));
    settings.external_labels = named("first").external_labels;
    settings.bootstrap_level = ClusterLevel::MINIMUM;
    for (level, name, expected) in [
        (ClusterLevel::LAST_RELEASE, "second", &["first"][..]),
        (ClusterLevel::LAST_RELEASE, "third", &["first", "second"]),
        (ClusterLevel::NEWEST, "third", &["second"]),
        (ClusterLevel::NEWEST, "fourth", &["second"]),
    ] {
        state.level = level;
        let settings = report(&mut state, one, &named(name));
        let former: Vec<&str> = settings.former_labels().iter().map(|(_, value)| value.as_str()).collect();
        assert_eq!(former, expected, "{name} at level {level}");
    }
}

#[test]
fn the_last_release_remembers_former_labels_and_blocks_keep_those_of_the_bootstrap() {
    let (mut state, [one]) = cluster_of(["i"]);
    state.level = ClusterLevel::LAST_RELEASE;
    let mut former = |wanted: WantedSettings| -> Vec<String> {
        let settings = report(&mut state, one, &wanted);
        assert!(settings.bootstrap_labels().is_empty());
        settings.former_labels().iter().map(|(_, value)| value.clone()).collect()
    };
    assert!(former(named("a")).is_empty());
    assert_eq!(former(named("b")), ["a"]);
    assert_eq!(former(WantedSettings::default()), ["a", "b"]);
    assert_eq!(former(named("a")), ["b"]);
    let many = (0..100).map(|number| former(named(&number.to_string()))).collect::<Vec<_>>();
    assert_eq!((many[99].len(), many[99].last()), (FORMER_LABELS_MAX, Some(&"98".to_owned())));
    assert!(former(WantedSettings { forgets_former_labels: true, ..named("99") }).is_empty());
}

#[test]
fn a_window_that_is_set_keeps_its_meaning_even_if_it_equals_the_default() {
    let (mut state, [one]) = cluster_of(["i"]);
    let day_ms = 86_400_000;
    for (given_ms, open_ms, late_ms) in [
        (Some(0), 0, 0),
        (None, 250, day_ms),
        (Some(250), 250, 250),
        (Some(9000), 9000, 9000),
        (None, 250, day_ms),
    ] {
        let wanted = WantedSettings { out_of_order_window_ms: given_ms, ..Default::default() };
        let settings = report(&mut state, one, &wanted);
        assert_eq!((settings.out_of_order_window_ms, settings.late_window_ms()), (open_ms, late_ms));
    }
}

#[test]
fn a_new_label_has_a_border_and_one_that_goes_before_it_leaves_no_trace() {
    let (mut state, [(node, epoch)]) = cluster_of(["i"]);
    state.level = ClusterLevel::LAST_RELEASE;
    let mut change = |wanted: WantedSettings, at_ms: i64| {
        let command = ControlCommand::WantSettings { node, epoch, wanted, at_ms: Some(TimestampMs(at_ms)) };
        assert_eq!(state.apply(command), ControlResponse::Done);
        let settings = state.settings.clone().expect("founded");
        let former: Vec<&str> = settings.former_labels().iter().map(|(_, value)| value.as_str()).collect();
        let borders = settings.label_borders().iter();
        let borders: Vec<String> =
            borders.map(|one| format!("{} from {}", one.label.1, one.from_ms.0)).collect();
        format!("former: {}; {}", former.join(", "), borders.join(", "))
    };
    assert_eq!(change(named("eu"), 1000), "former: ; eu from 1250");
    assert_eq!(change(named("typo"), 2000), "former: eu; eu from 1250, typo from 2250");
    assert_eq!(change(named("eu"), 2249), "former: ; eu from 1250");
    assert_eq!(change(named("us"), 3000), "former: eu; eu from 1250, us from 3250");
    assert_eq!(change(named("eu"), 3250), "former: us; eu from 1250, us from 3250");
    assert_eq!(
        change(WantedSettings { forgets_former_labels: true, ..named("eu") }, 4000),
        "former: ; eu from 1250"
    );
}
