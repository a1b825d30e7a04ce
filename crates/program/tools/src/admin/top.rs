//! `norn top`: the cluster in the terminal, refreshed until Ctrl-C.

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Write};
use std::time::Instant;

use api::{ClusterStatus, ReplicaStatus, ShardStatus};
use model::TimestampMs;

use super::{AdminClient, tables};
use crate::cli::{OutputFormat, TopFlags};
use crate::tools::EarlyStop;
use crate::tools::screen::TerminalScreen;
use crate::tools::table::time;

/// With more shards than this, their squares do not fit beside one another.
const DRAWN_SHARDS_MAX: usize = 60;

/// The samples of each shard at one moment.
type SampleCounts = (Instant, BTreeMap<u32, u64>);

/// Shows the cluster until the process is stopped; only once if the output is not a terminal.
pub(super) async fn run(
    admin: &AdminClient<'_>,
    flags: &TopFlags,
    out: &mut dyn Write,
) -> Result<(), EarlyStop> {
    let first = admin.status().await?;
    if !std::io::stdout().is_terminal() {
        return Ok(out.write_all(view(&first, None)?.as_bytes())?);
    }
    let mut screen = TerminalScreen::open(out)?;
    let mut counted: SampleCounts = (Instant::now(), samples(&first));
    let mut displayed = view(&first, None)?;
    let mut since = TimestampMs::now();
    screen.draw(out, &displayed)?;
    while screen.pause(flags.interval).await {
        match admin.status().await {
            Ok(status) => {
                let now = (Instant::now(), samples(&status));
                displayed = view(&status, Some(rate(&counted, &now)))?;
                (counted, since) = (now, TimestampMs::now());
                screen.draw(out, &displayed)?;
            }
            Err(EarlyStop::Fatal(error)) => {
                let since = time(since.align_down(1000));
                screen.draw(out, &format!("◆ not updated since {since}: {error}\n{displayed}"))?;
            }
            Err(stop) => return Err(stop),
        }
    }
    Ok(screen.close(out)?)
}

/// Returns the samples per second between two polls.
fn rate((then, before): &SampleCounts, (now, samples): &SampleCounts) -> f64 {
    let grown = samples
        .iter()
        .map(|(shard, count)| count.saturating_sub(before.get(shard).copied().unwrap_or(*count)));
    grown.sum::<u64>() as f64 / now.duration_since(*then).as_secs_f64()
}

/// Returns everything that is shown.
fn view(status: &ClusterStatus, rate: Option<f64>) -> Result<String, EarlyStop> {
    let mut out = Vec::new();
    writeln!(out, "{}\n", headline(status, rate))?;
    for warning in &status.warnings {
        writeln!(out, "◆ {warning}")?;
    }
    for member in &status.members {
        for problem in member.health.iter().flat_map(|health| &health.problems) {
            writeln!(out, "▲ {}: {problem}", member.name)?;
        }
    }
    for table in [tables::members, tables::health, tables::shards] {
        marked(table(status)).print(&mut out, OutputFormat::Table)?;
        writeln!(out)?;
    }
    out.extend(placement(status).bytes());
    Ok(String::from_utf8_lossy(&out).into_owned())
}

/// Puts the web page's marks before states and missing leaders.
fn marked(mut displayed: tables::AdminTable) -> tables::AdminTable {
    let states =
        displayed.heading.iter().enumerate().filter(|(_, title)| ["STATE", "LEADER"].contains(title));
    for (column, _) in states {
        for row in &mut displayed.rows {
            let mark = match row[column].as_str() {
                "live" | "settled" => '●',
                "draining" | "changing" | "degraded" | "under-replicated" => '▲',
                "dead" | "no answer" | "none" | "unavailable" => '◆',
                _ => continue,
            };
            row[column] = format!("{mark} {}", row[column]);
        }
    }
    displayed
}

/// Returns one line per ingester with a square for each shard, as on the web page.
fn placement(status: &ClusterStatus) -> String {
    let ingesters: Vec<_> = status.members.iter().filter(|member| member.role == "ingester").collect();
    if ingesters.len() < 2 || !(2..=DRAWN_SHARDS_MAX).contains(&status.shards.len()) {
        return String::new();
    }
    let width = ingesters.iter().map(|member| member.name.chars().count()).max().unwrap_or_default();
    let mut text = String::new();
    for ingester in ingesters {
        let squares = status.shards.iter().map(|shard| {
            let replica = shard.replicas.iter().find(|replica| replica.node == ingester.node);
            replica.map_or(" ", square)
        });
        text.push_str(&format!("{:<width$}  {}\n", ingester.name, squares.collect::<Vec<_>>().join(" ")));
    }
    text + "■ leads  □ follows  ▨ does not answer\n"
}

fn square(replica: &ReplicaStatus) -> &'static str {
    match &replica.raft {
        Some(raft) if replica.live && raft.state == "leader" => "■",
        Some(_) if replica.live => "□",
        _ => "▨",
    }
}

/// Returns how many samples the head of each shard has.
fn samples(status: &ClusterStatus) -> BTreeMap<u32, u64> {
    status.shards.iter().map(|shard| (shard.shard, newest(shard, |raft| raft.samples))).collect()
}

/// Returns a value from the status of the replica that has applied the most.
fn newest(shard: &ShardStatus, number: fn(&api::RaftStatus) -> u64) -> u64 {
    let reported = shard.replicas.iter().filter_map(|replica| replica.raft.as_ref());
    reported.max_by_key(|raft| raft.applied_index).map(number).unwrap_or_default()
}

fn headline(status: &ClusterStatus, rate: Option<f64>) -> String {
    let live =
        tables::members(status).rows.iter().filter(|row| row.iter().any(|cell| cell == "live")).count();
    let series: u64 = status.shards.iter().map(|shard| newest(shard, |raft| raft.series)).sum();
    let rate = rate.map(|rate| format!(", {rate:.0} samples/s")).unwrap_or_default();
    format!("{}: {live} of {} members live, {series} series{rate}", status.name, status.members.len())
}

#[cfg(test)]
mod tests {
    use api::{MemberStatus, RaftStatus, ReplicaStatus};

    use super::*;

    #[test]
    fn a_slow_disk_and_a_cut_link_are_named() {
        let millis = std::time::Duration::from_millis;
        let health = api::IngesterHealth {
            fsync: millis(800),
            round_trips: BTreeMap::from([("b".to_owned(), None), ("c".to_owned(), Some(millis(1)))]),
            problems: vec!["it does not reach b".to_owned()],
        };
        let member = MemberStatus { name: "a".to_owned(), health: Some(health), ..Default::default() };
        let status = ClusterStatus { members: vec![member], ..Default::default() };
        assert_eq!(tables::health(&status).rows, [["a", "800.0 ms", "b", "no answer"]]);
        assert!(view(&status, None).is_ok_and(|text| text.contains("▲ a: it does not reach b\n")));
    }

    #[test]
    fn the_replica_that_is_furthest_is_counted() {
        let replica = |applied_index, series| ReplicaStatus {
            raft: Some(RaftStatus { applied_index, series, samples: series * 10, ..Default::default() }),
            ..Default::default()
        };
        let shard =
            ShardStatus { shard: 4, replicas: vec![replica(9, 5), replica(7, 9)], ..Default::default() };
        let status = ClusterStatus {
            name: "eu".to_owned(),
            members: vec![MemberStatus { live: true, ..Default::default() }, MemberStatus::default()],
            shards: vec![shard],
            ..Default::default()
        };
        assert_eq!(samples(&status), BTreeMap::from([(4, 50)]));
        assert_eq!(headline(&status, Some(12.6)), "eu: 1 of 2 members live, 5 series, 13 samples/s");
    }
}
