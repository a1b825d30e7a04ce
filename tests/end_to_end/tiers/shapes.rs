//! Generated fleets of two tiers, whose processes are killed, whose links are cut and slowed, and whose names and lists change.
//!
//! 1. `leaves` starts the clusters, which all fleets share. `fleet` puts hubs of each shape over them.
//! 2. Each step makes a change of one kind in all fleets at once, so that they wait for timeouts together.
//! 3. `checks` asks the top until it shows that change. At any time, a success without a warning must be true.
//! 4. One more fleet loses two clusters at the start and then stays as it is, so that its alarms come before the end.
//!
//! `NORN_TEST_SEED` tries another seed.

mod checks;
mod fleet;
mod leaves;
mod proxy;

use std::path::Path;

use futures::future::join_all;

use self::fleet::{Change, EarlierHub, Fleet, Shape};
use self::leaves::Leaves;
use crate::harness::{RandomNumbers, choose_seed};
use crate::releases::{last_release, released_binary};

/// Each seed makes all of these, in an order of its own.
const CHANGES: [Change; 8] = [
    Change::CutLink,
    Change::CutLink,
    Change::SlowLink,
    Change::KillLeaf,
    Change::LoseRegion,
    Change::RestartWithEmptyList,
    Change::EditList,
    Change::MoveName,
];

async fn run_steps(leaves: &mut Leaves, fleets: &mut [Fleet], random: &mut RandomNumbers) {
    let mut changes = CHANGES.to_vec();
    while !changes.is_empty() {
        let change = changes.swap_remove(random.below(changes.len()));
        if random.percent(50) {
            leaves.revive().await;
        }
        if change == Change::KillLeaf {
            leaves.kill(random.below(2));
        }
        let leaves = &*leaves;
        join_all(fleets.iter_mut().map(|fleet| Box::pin(fleet.change_and_settle(change, leaves)))).await;
    }
}

/// Runs one seed. With `earlier`, one leaf and one hub of each fleet run that binary.
async fn run_fleets(shapes: &[Shape], earlier: Option<&Path>) {
    let mut random = RandomNumbers::new(choose_seed(1));
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let mut leaves = Leaves::start(dir, earlier).await;
    let old_hub = |position| earlier.map(|binary| EarlierHub { position, binary });
    let mut paging =
        Fleet::start(&dir.join("paging"), Shape::Tiers, old_hub(0), &leaves, random.bits()).await;
    let lost = paging.lose_one_leaf_in_each_region(&leaves).await;
    let mut fleets = Vec::new();
    let first = random.below(2);
    for (number, shape) in shapes.iter().enumerate() {
        // In turn, the earlier hub is below and above.
        let earlier = old_hub([0, fleet::TOP][(first + number) % 2]);
        fleets
            .push(Fleet::start(&dir.join(number.to_string()), *shape, earlier, &leaves, random.bits()).await);
    }
    run_steps(&mut leaves, &mut fleets, &mut random).await;
    paging.check_each_pages_once(lost).await;
    for fleet in &fleets {
        fleet.check_alarms();
    }
}

#[tokio::test]
async fn the_top_reads_what_can_be_reached_and_names_the_rest() {
    let shapes = [Shape::Tiers, Shape::Diamond, Shape::Mesh, Shape::Replicas, Shape::ProxiedReplicas];
    Box::pin(run_fleets(&shapes, None)).await;
}

#[tokio::test]
#[ignore = "needs the released binaries: NORN_TEST_RELEASED"]
async fn fleets_work_with_members_of_the_last_release() {
    let binary = released_binary(last_release());
    let shapes = [Shape::Tiers, Shape::Tiers, Shape::Diamond, Shape::Diamond];
    Box::pin(run_fleets(&shapes, Some(&binary))).await;
}
