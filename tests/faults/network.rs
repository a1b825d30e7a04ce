//! Networks that are partitioned, lose packets, or are slow.

use crate::harness::{ClusterLoad, FaultsCluster, INGESTERS, NetworkLab, SHARDS, tell};

/// Percentage of packets to all ingesters that are lost.
const LOST_PERCENT: u32 = 10;
/// Percentage of packets to a single ingester that are lost.
const LOST_BY_ONE_PERCENT: u32 = 30;
/// Number of samples per writer after which no further effect is expected.
const SAMPLES_OF_QUIET: usize = 40;

/// Waits until all writers succeed despite the fault, repairs the network, and waits again.
async fn ride_out(lab: &mut NetworkLab, cluster: &FaultsCluster, load: &ClusterLoad, what: &str) {
    let broken = load.now();
    let gap = load.writable_since(broken).await;
    tell(format_args!("faults: {what}: writable after {gap:.2?}"));
    lab.heal();
    load.writable_since(load.now()).await;
    for index in 0..INGESTERS {
        cluster.caught_up(index).await;
    }
}

fn others(of: usize) -> impl Iterator<Item = usize> {
    (0..INGESTERS).filter(move |other| *other != of)
}

#[test]
#[ignore = "needs root, ip and nft"]
fn parted_networks_lose_nothing() {
    NetworkLab::run(async |lab| {
        let dir = tempfile::tempdir().expect("a directory");
        let cluster = FaultsCluster::start(dir.path(), lab.hosts()).await;
        let load = ClusterLoad::start(&cluster);
        load.writable_since(load.now()).await;

        lab.isolate(cluster.leader(1).await);
        ride_out(lab, &cluster, &load, "leader isolated").await;

        let leader = cluster.leader(1).await;
        others(leader).for_each(|other| lab.cut(other, leader));
        ride_out(lab, &cluster, &load, "leader sends and hears no other").await;

        let leader = cluster.leader(1).await;
        others(leader).for_each(|other| lab.cut(leader, other));
        ride_out(lab, &cluster, &load, "leader hears and is not heard").await;

        let leader = cluster.leader(1).await;
        let follower = (leader + 1) % INGESTERS;
        lab.cut(leader, follower);
        lab.cut(follower, leader);
        ride_out(lab, &cluster, &load, "leader and one follower parted").await;
        tell(format_args!("faults: parted networks: {}", load.finish(&cluster).await));
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
fn bad_networks_lose_nothing() {
    NetworkLab::run(async |lab| {
        let dir = tempfile::tempdir().expect("a directory");
        let cluster = FaultsCluster::start(dir.path(), lab.hosts()).await;
        let load = ClusterLoad::start(&cluster);
        load.writable_since(load.now()).await;

        a_lonely_follower_keeps_its_terms(lab, &cluster, &load).await;

        (0..INGESTERS).for_each(|host| lab.lose(host, LOST_PERCENT));
        for _sample in 0..SAMPLES_OF_QUIET {
            load.writable_since(load.now()).await;
        }
        ride_out(lab, &cluster, &load, "packets lost everywhere").await;

        lab.lose(cluster.leader(1).await, LOST_BY_ONE_PERCENT);
        for _sample in 0..SAMPLES_OF_QUIET {
            load.writable_since(load.now()).await;
        }
        ride_out(lab, &cluster, &load, "packets lost by a leader").await;

        let follower = (cluster.leader(1).await + 1) % INGESTERS;
        lab.throttle(follower, 256);
        ride_out(lab, &cluster, &load, "a follower sends 256 kbit/s").await;
        lab.unthrottle(follower);
        tell(format_args!("faults: bad networks: {}", load.finish(&cluster).await));
    });
}

/// A follower that was isolated must not disturb the others when it returns: it asks for pre-votes before it starts a
/// term.
async fn a_lonely_follower_keeps_its_terms(
    lab: &mut NetworkLab,
    cluster: &FaultsCluster,
    load: &ClusterLoad,
) {
    let follower = (cluster.leader(1).await + 1) % INGESTERS;
    for other in others(follower) {
        lab.cut(follower, other);
        lab.cut(other, follower);
    }
    // The follower's lease expires long before this many samples are written.
    let term_of = async |group| cluster.group(follower, group).await.expect("the test still reaches it").term;
    let mut terms = Vec::new();
    for group in 1..=SHARDS {
        terms.push(term_of(group).await);
    }
    for _sample in 0..SAMPLES_OF_QUIET {
        load.writable_since(load.now()).await;
    }
    for (group, term) in (1..=SHARDS).zip(terms) {
        assert_eq!(term_of(group).await, term, "nobody can have told it of another term in group {group}");
    }
    ride_out(lab, cluster, load, "a follower alone").await;
}
