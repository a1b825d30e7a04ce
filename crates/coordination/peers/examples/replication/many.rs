//! Measures the cost of many idle groups, and how soon all have a leader again after their leader's node is killed.

use std::path::Path;
use std::time::{Duration, Instant};

use consensus::NodeId;

use crate::nodes;

const GROUPS: u32 = 64;
const IDLE: Duration = Duration::from_secs(20);
/// Elections and first snapshots are over by then.
const SETTLE: Duration = Duration::from_secs(3);
/// Linux counts processor time in hundredths of a second.
const TICKS_PER_SECOND: f64 = 100.0;

/// Prints processor time per node, and the times until groups had a leader.
pub(crate) async fn run(directory: &Path) {
    let mut nodes = nodes::start(&directory.join("nodes"), GROUPS).await;
    tokio::time::sleep(SETTLE).await;
    let before = processor_seconds();
    tokio::time::sleep(IDLE).await;
    let share = (processor_seconds() - before) / IDLE.as_secs_f64() / nodes.len() as f64;
    println!("{GROUPS} idle groups: {:.1} % of a core for each of {} nodes", share * 100.0, nodes.len());

    let led = nodes[0].groups.iter().filter(|group| group.is_leader()).count();
    println!("node 1 leads {led} groups and is killed");
    let gone = nodes.remove(0);
    let began = Instant::now();
    let killing = tokio::spawn(gone.kill());
    let groups = nodes[0].groups.clone();
    let led_again = groups.into_iter().map(|group| async move {
        let mut leadership = group.leadership();
        let term = leadership.borrow().term;
        let is_new = |now: &consensus::GroupLeader| {
            now.term > term && now.leader.is_some_and(|leader| leader != NodeId(1))
        };
        leadership.wait_for(is_new).await.expect("the group runs");
        (began.elapsed(), leadership.borrow().term - term)
    });
    let mut taken = futures::future::join_all(led_again).await;
    taken.sort_unstable();
    let terms: u64 = taken.iter().map(|(_, terms)| terms).sum();
    let at = |position: usize| taken[position].0.as_secs_f64();
    println!(
        "a new leader after {:.2} s for half of them, {:.2} s for all, {:.1} terms each",
        at(taken.len() / 2),
        at(taken.len() - 1),
        terms as f64 / taken.len() as f64
    );
    killing.await.expect("no panic");
}

/// Returns how much processor time this process has used.
fn processor_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").expect("Linux has it");
    let fields = stat.rsplit(')').next().expect("the name is in parentheses");
    let ticks: f64 =
        fields.split_whitespace().skip(11).take(2).map(|ticks| ticks.parse().unwrap_or(0.0)).sum();
    ticks / TICKS_PER_SECOND
}
