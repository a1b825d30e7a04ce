//! Three nodes on one thread in virtual time: a seed determines everything and replays exactly.

use std::collections::BTreeSet;
use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use crate::support::{SeededRandom, TestCluster};
use consensus::NodeId;
use tokio::time::Instant;
use wal::disk::Disk;

/// Writes, kills and slows disks according to the seed; returns a hash of everything observable: leaders over time,
/// acknowledgements with their times and indices, the states, and every byte on the disks.
async fn schedule(seed: u64) -> u64 {
    let mut seen = DefaultHasher::new();
    let mut random = SeededRandom(seed.wrapping_mul(3));
    let began = Instant::now();
    let mut cluster = TestCluster::simulate(3, seed).await;
    let mut acknowledged = Vec::new();
    for round in 0..8 {
        let victim = random.below(3) + 1;
        cluster.disks[&victim].set_sync_delay(Duration::from_millis(random.below(200)));
        for number in 0..random.below(12) + 1 {
            let command = format!("round {round} number {number}");
            let applied = cluster.propose(&command).await;
            (applied.index, began.elapsed()).hash(&mut seen);
            acknowledged.push(command);
        }
        if random.below(3) == 0 {
            cluster.nodes[&victim].group.snapshot().await.unwrap();
        }
        cluster.kill(victim, || random.below(2) == 0).await;
        let command = format!("round {round} without {victim}");
        cluster.propose(&command).await;
        acknowledged.push(command);
        cluster.bring_up(victim).await;
        let status = cluster.nodes[&victim].group.status();
        (status.term, status.last_log_index, cluster.leader().await, began.elapsed()).hash(&mut seen);
    }
    cluster.agree_on(&acknowledged).await.hash(&mut seen);
    for disk in cluster.disks.values() {
        for part in
            [disk.directory("wal").unwrap(), disk.directory("snapshots").unwrap().directory("1").unwrap()]
        {
            for name in part.list().unwrap() {
                let file = part.open(&name).unwrap();
                let mut bytes = vec![0; file.length().unwrap() as usize];
                file.read_at(&mut bytes, 0).unwrap();
                (name, crc32c::crc32c(&bytes)).hash(&mut seen);
            }
        }
    }
    began.elapsed().hash(&mut seen);
    seen.finish()
}

/// Runs on one thread with paused time. Panics if it takes more than five virtual minutes.
pub(crate) fn in_virtual_time<T>(what: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let limited = async { tokio::time::timeout(Duration::from_secs(300), what).await };
    runtime.unwrap().block_on(limited).expect("it ends")
}

/// Replaces the C library's random source with a constant one: tokio and hash maps then start alike in each process.
///
/// # Safety
/// `buffer` must point to `length` bytes that may be written.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, _: u32) -> isize {
    // SAFETY: the caller guarantees that this many bytes are writable.
    unsafe { buffer.write_bytes(7, length) };
    isize::try_from(length).unwrap()
}

/// Each schedule runs in its own process, since tokio derives random numbers from a counter of runtimes.
#[test]
fn a_seed_replays_exactly() {
    const SEED: &str = "SCHEDULE_SEED";
    if let Ok(seed) = std::env::var(SEED) {
        println!("observed {:x}", in_virtual_time(schedule(seed.parse().unwrap())));
        return;
    }
    let run = |seed: u64| {
        let mut program = std::process::Command::new(std::env::current_exe().unwrap());
        program
            .args(["--exact", "simulation::a_seed_replays_exactly", "--nocapture"])
            .env(SEED, seed.to_string());
        let printed = String::from_utf8(program.output().unwrap().stdout).unwrap();
        let observed = printed.split("observed ").nth(1).unwrap_or_else(|| panic!("seed {seed}: {printed}"));
        observed.lines().next().unwrap().to_owned()
    };
    let first: Vec<String> = (0..6).map(run).collect();
    let again: Vec<String> = (0..6).map(run).collect();
    assert_eq!(first, again);
    assert_ne!(first[0], first[1], "another seed is another schedule");
}

/// A leader dies during a membership change; the next leader must finish it.
async fn half_done_change(seed: u64) -> bool {
    let mut random = SeededRandom(seed);
    let mut cluster = TestCluster::simulate(3, seed).await;
    cluster.propose("before").await;
    cluster.bring_up(4).await;
    let leader = cluster.leader().await;
    let group = cluster.nodes[&leader].group.clone();
    group.add_learner(NodeId(4)).await.unwrap();
    cluster.until(|| group.lag_of(NodeId(4)) == Some(0)).await;
    let before = group.members();
    let removed = (1..=3).find(|node| *node != leader).unwrap();
    let voters: BTreeSet<NodeId> = (1..=4).filter(|node| *node != removed).map(NodeId).collect();
    let changed = group.clone();
    let wanted = voters.clone();
    let change = tokio::spawn(async move { changed.change_members(&wanted, &before).await });
    tokio::time::sleep(Duration::from_micros(random.below(20_000))).await;
    let was_joint = group.members().is_joint;
    cluster.kill(leader, || random.below(2) == 0).await;
    let _ = change.await.unwrap();
    let next = cluster.leader().await;
    let group = cluster.nodes[&next].group.clone();
    cluster.until(|| !group.members().is_joint && group.members().is_committed).await;
    cluster.bring_up(leader).await;
    // A removed node receives no more messages.
    if !group.members().contains(NodeId(removed)) {
        cluster.kill(removed, || false).await;
    }
    cluster.propose("after").await;
    cluster.agree_on(&["before", "after"].map(str::to_owned)).await;
    was_joint
}

#[test]
fn no_group_stays_between_two_memberships() {
    let joint = (0..40).filter(|seed| in_virtual_time(half_done_change(*seed))).count();
    assert!(joint > 3, "the leader died within {joint} of 40 changes");
}

/// All nodes lose power while bootstrapping the group, and the first candidate never returns.
async fn bootstrapped_without_the_first(seed: u64) {
    let mut random = SeededRandom(seed);
    let mut cluster = TestCluster::simulate(3, seed).await;
    tokio::time::sleep(Duration::from_micros(random.below(30_000))).await;
    for node in 1..=3 {
        cluster.kill(node, || random.below(2) == 0).await;
    }
    cluster.bring_up(2).await;
    cluster.bring_up(3).await;
    cluster.propose("after").await;
}

#[test]
fn a_group_begins_without_the_one_that_was_first() {
    (0..40).for_each(|seed| in_virtual_time(bootstrapped_without_the_first(seed)));
}

/// Reads on all replicas while nodes are isolated, slow or killed: none may lack what its barrier or staleness
/// promises.
async fn reads(seed: u64) -> (usize, usize) {
    let mut random = SeededRandom(seed);
    let mut cluster = TestCluster::simulate(3, seed).await;
    cluster.propose("0").await;
    let mut acknowledged = vec![Instant::now()];
    let mut aged = 0;
    let mut fresh = 0;
    for _ in 0..150 {
        let node = random.below(3) + 1;
        match random.below(12) {
            0 => cluster.isolate(node),
            1 => cluster.cut_inbound(node),
            2..5 => cluster.heal(),
            5 => cluster.disks[&node].set_sync_delay(Duration::from_millis(random.below(300))),
            6 => {
                cluster.heal();
                cluster.kill(node, || random.below(2) == 0).await;
                cluster.bring_up(node).await;
            }
            _ => {}
        }
        let command = acknowledged.len().to_string();
        // A command without a response may have been applied; repeating it does no harm here.
        let proposing = tokio::time::timeout(Duration::from_millis(500), cluster.propose(&command));
        if proposing.await.is_ok() {
            acknowledged.push(Instant::now());
        }
        tokio::time::sleep(Duration::from_millis(random.below(200))).await;
        for (number, replica) in &cluster.nodes {
            let held = || {
                let ledger = replica.ledger.borrow();
                let commands =
                    ledger.iter().map(|(_, command)| std::str::from_utf8(command).unwrap().parse().unwrap());
                commands.max().map_or(0, |last: usize| last + 1)
            };
            if let Some(age) = replica.group.staleness() {
                let needed = acknowledged.partition_point(|time| time.elapsed() > age);
                assert!(
                    held() >= needed,
                    "seed {seed}: node {number} says {age:?}, has {} of {needed}",
                    held()
                );
                aged += usize::from(age < Duration::from_secs(1));
            }
            let asking = tokio::time::timeout(Duration::from_millis(300), replica.group.read_barrier());
            if let Ok(Ok(())) = asking.await {
                assert!(
                    held() >= acknowledged.len(),
                    "seed {seed}: node {number} lacks what was acknowledged"
                );
                fresh += 1;
            }
        }
    }
    (aged, fresh)
}

#[test]
fn no_replica_says_that_it_is_newer_than_it_is() {
    for seed in 0..4 {
        let (aged, fresh) = in_virtual_time(reads(seed));
        assert!(
            aged > 100 && fresh > 100,
            "seed {seed}: {aged} young states and {fresh} fresh reads are few"
        );
    }
}

/// A follower's streams break a few times while commands are committed, and then writes stop.
async fn catches_up_after_broken_streams(seed: u64) -> bool {
    let mut random = SeededRandom(seed);
    let mut cluster = TestCluster::simulate(3, seed).await;
    cluster.propose("before").await;
    let follower = cluster.leader().await % 3 + 1;
    for round in 0..10 {
        let command = format!("command {round}");
        let breaks = async {
            for _ in 0..random.below(6) {
                tokio::time::sleep(Duration::from_micros(random.below(3000))).await;
                cluster.isolate(follower);
                tokio::time::sleep(Duration::from_micros(random.below(3000))).await;
                cluster.heal();
            }
        };
        tokio::join!(cluster.propose(&command), breaks);
        if random.below(2) == 0 {
            cluster.kill(follower, || false).await;
            tokio::time::sleep(Duration::from_millis(random.below(8).pow(3))).await;
            cluster.bring_up(follower).await;
        }
        if tokio::time::timeout(Duration::from_secs(30), cluster.agree_on(&[command])).await.is_err() {
            return false;
        }
    }
    true
}

#[test]
fn a_follower_catches_up_in_an_idle_group() {
    let stuck: Vec<u64> =
        (0..150).filter(|seed| !in_virtual_time(catches_up_after_broken_streams(*seed))).collect();
    assert_eq!(stuck, [0u64; 0]);
}
