//! What `norn admin` shows, as tables for people and as JSON for programs. Pure: from the cluster's status to rows.

use std::io::Write;
use std::time::Duration;

use api::{ClusterStatus, HaPairStatus, MemberStatus, RaftStatus, ReplicaStatus, ShardStatus};
use cluster::ClusterLevel;
use cluster::settings::REPLICAS;
use model::TimestampMs;
use serde_json::{Map, Value};

use crate::cli::OutputFormat;
use crate::tools::table::{TextTable, time};
use crate::tools::{EarlyStop, print_json};

/// Rows under a heading.
pub(super) struct AdminTable {
    pub(super) heading: &'static [&'static str],
    pub(super) rows: Vec<Vec<String>>,
}

impl AdminTable {
    /// Prints a table, or a JSON array with one object per row, whose keys are the headings in lower case.
    pub(super) fn print(self, out: &mut dyn Write, output: OutputFormat) -> Result<(), EarlyStop> {
        if output == OutputFormat::Json {
            return print_json(out, &self.objects());
        }
        let mut table = TextTable::new(self.heading);
        self.rows.into_iter().for_each(|row| table.row(row));
        Ok(table.print(out)?)
    }

    fn objects(&self) -> Vec<Map<String, Value>> {
        let key = |name: &&str| name.to_lowercase().replace(' ', "_");
        let value =
            |cell: &String| cell.parse::<u64>().map_or_else(|_| Value::from(cell.as_str()), Value::from);
        let object = |row: &Vec<String>| self.heading.iter().map(key).zip(row.iter().map(value)).collect();
        self.rows.iter().map(object).collect()
    }
}

/// The groups of a cluster with their replicas; the control group first.
fn groups(status: &ClusterStatus) -> impl Iterator<Item = (String, &[ReplicaStatus])> {
    let shards = status.shards.iter().map(|shard| (shard.shard.to_string(), &shard.replicas[..]));
    [("control".to_owned(), &status.control[..])].into_iter().chain(shards)
}

/// Returns the replica that leads: a majority, itself included, follows it. One that lost the others still reports itself as
/// leader, and can neither write nor answer; a deposed one that has not noticed has an older term.
pub(crate) fn leader(replicas: &[ReplicaStatus]) -> Option<&ReplicaStatus> {
    let rafts = || replicas.iter().filter_map(|replica| Some((replica, replica.raft.as_ref()?)));
    let followers = |node: u64| rafts().filter(|(_, raft)| raft.leader == node).count();
    let leaders = rafts().filter(|(_, raft)| raft.state == "leader");
    let leaders = leaders.filter(|(replica, _)| followers(replica.node) * 2 > replicas.len());
    leaders.max_by_key(|(_, raft)| raft.term).map(|(replica, _)| replica)
}

/// Returns whether a replica has answered, and has no fault.
pub(crate) fn is_working(replica: &ReplicaStatus) -> bool {
    replica.raft.as_ref().is_some_and(|raft| raft.fault.is_empty())
}

/// Returns whether an ingester reported the status of its replicas.
fn responds(status: &ClusterStatus, node: u64) -> bool {
    groups(status)
        .flat_map(|(_, replicas)| replicas)
        .any(|replica| replica.node == node && replica.raft.is_some())
}

fn names(replicas: &[ReplicaStatus]) -> String {
    let mark = |replica: &ReplicaStatus| match (replica.live, replica.leaving) {
        (false, _) => format!("{} (dead)", replica.name),
        (true, true) => format!("{} (leaving)", replica.name),
        (true, false) => replica.name.clone(),
    };
    replicas.iter().map(mark).collect::<Vec<_>>().join(", ")
}

pub(super) fn ha_pairs(pairs: &[HaPairStatus]) -> AdminTable {
    // Senders choose the names, and must not control the terminal.
    let text = |name: &str| name.replace(char::is_control, "\u{fffd}");
    let row = |pair: &HaPairStatus| {
        vec![text(&pair.name), text(&pair.elected), time(pair.elected_ms), time(pair.last_seen_ms)]
    };
    AdminTable {
        heading: &["PAIR", "ELECTED", "ELECTED AT", "LAST SEEN"],
        rows: pairs.iter().map(row).collect(),
    }
}

pub(super) fn members(status: &ClusterStatus) -> AdminTable {
    let row = |member: &MemberStatus| {
        let holds = |shard: &&ShardStatus| shard.replicas.iter().any(|replica| replica.node == member.node);
        let leads = |(_, replicas): &(String, &[ReplicaStatus])| {
            leader(replicas).is_some_and(|leader| leader.node == member.node)
        };
        let of_ingester =
            |count: usize| if member.role == "ingester" { count.to_string() } else { String::new() };
        let state = match (member.live, member.draining) {
            (false, _) => "dead",
            _ if member.role == "ingester" && !responds(status, member.node) => "no answer",
            (true, true) => "draining",
            (true, false) => "live",
        };
        let (release, level) = match &member.software {
            Some((release, level)) => (release.clone(), level.to_string()),
            None => Default::default(),
        };
        vec![
            member.node.to_string(),
            member.name.clone(),
            member.role.clone(),
            member.zone.clone(),
            state.to_owned(),
            release,
            level,
            of_ingester(status.shards.iter().filter(holds).count()),
            of_ingester(groups(status).filter(leads).count()),
            member.grpc_address.clone(),
            member.http_address.clone(),
        ]
    };
    AdminTable {
        heading: &[
            "NODE", "NAME", "ROLE", "ZONE", "STATE", "RELEASE", "LEVEL", "SHARDS", "LEADS", "GRPC", "HTTP",
        ],
        rows: status.members.iter().map(row).collect(),
    }
}

/// Returns the disk of each ingester, and its slowest link.
pub(super) fn health(status: &ClusterStatus) -> AdminTable {
    let millis = |time: Duration| format!("{:.1} ms", time.as_secs_f64() * 1000.0);
    let mut rows = Vec::new();
    for member in &status.members {
        let Some(health) = &member.health else { continue };
        let slowest = health.round_trips.iter().max_by_key(|(_, time)| time.unwrap_or(Duration::MAX));
        let (peer, round_trip) = match slowest {
            Some((peer, time)) => (peer.clone(), time.map_or("no answer".to_owned(), millis)),
            None => Default::default(),
        };
        rows.push(vec![member.name.clone(), millis(health.fsync), peer, round_trip]);
    }
    AdminTable { heading: &["INGESTER", "FSYNC", "SLOWEST PEER", "ROUND TRIP"], rows }
}

pub(super) fn level(status: &ClusterStatus) -> AdminTable {
    let release = ClusterLevel(status.level).first_release().unwrap_or("a newer release");
    let next =
        if status.next_level.is_empty() { "no member supports a higher one" } else { &status.next_level };
    AdminTable {
        heading: &["LEVEL", "READ SINCE RELEASE", "NEXT"],
        rows: vec![vec![status.level.to_string(), release.to_owned(), next.to_owned()]],
    }
}

fn state(status: &ClusterStatus, shard: &ShardStatus) -> &'static str {
    if leader(&shard.replicas).is_none() {
        "unavailable"
    } else if !shard.settled {
        "changing"
    } else if shard.replicas.iter().any(|replica| !replica.live || !is_working(replica)) {
        "degraded"
    } else if status.lacks_redundancy && shard.replicas.len() < REPLICAS as usize {
        "under-replicated"
    } else {
        "settled"
    }
}

pub(super) fn shards(status: &ClusterStatus) -> AdminTable {
    let row = |shard: &ShardStatus| {
        let leader = leader(&shard.replicas);
        let raft = leader.and_then(|leader| leader.raft.as_ref());
        vec![
            shard.shard.to_string(),
            shard.slots.to_string(),
            leader.map_or_else(|| "none".to_owned(), |leader| leader.name.clone()),
            names(&shard.replicas),
            state(status, shard).to_owned(),
            raft.map(|raft| raft.series.to_string()).unwrap_or_default(),
            raft.map(|raft| raft.samples.to_string()).unwrap_or_default(),
            shard.blocks.to_string(),
            shard.published_until_ms.map(time).unwrap_or_default(),
        ]
    };
    AdminTable {
        heading: &[
            "SHARD",
            "SLOTS",
            "LEADER",
            "REPLICAS",
            "STATE",
            "SERIES",
            "SAMPLES",
            "BLOCKS",
            "PUBLISHED UNTIL",
        ],
        rows: status.shards.iter().map(row).collect(),
    }
}

pub(super) fn leaders(status: &ClusterStatus) -> AdminTable {
    let row = |(group, replicas): (String, &[ReplicaStatus])| {
        let leader = leader(replicas);
        let drains = |node: u64| status.members.iter().any(|member| member.node == node && member.draining);
        let may_lead = |replica: &&ReplicaStatus| replica.live && !replica.leaving && !drains(replica.node);
        // No preferred leader is shown for the control group: its leader stays.
        let preferred = replicas.iter().find(may_lead).filter(|_| group != "control");
        let term = leader.and_then(|leader| leader.raft.as_ref()).map(|raft| raft.term.to_string());
        vec![
            group,
            leader.map_or_else(|| "none".to_owned(), |leader| leader.name.clone()),
            term.unwrap_or_default(),
            preferred.map(|replica| replica.name.clone()).unwrap_or_default(),
        ]
    };
    AdminTable { heading: &["GROUP", "LEADER", "TERM", "PREFERRED"], rows: groups(status).map(row).collect() }
}

pub(super) fn lag(status: &ClusterStatus) -> AdminTable {
    let mut rows = Vec::new();
    for (group, replicas) in groups(status) {
        let last = leader(replicas).and_then(|leader| leader.raft.as_ref()).map(|raft| raft.last_log_index);
        for replica in replicas {
            let mut row = vec![group.clone(), replica.name.clone()];
            match &replica.raft {
                None => row.push("no answer".to_owned()),
                Some(raft) => row.extend([
                    if raft.reason.is_empty() {
                        raft.state.clone()
                    } else {
                        format!("{}: {}", raft.state, raft.reason)
                    },
                    raft.last_log_index.to_string(),
                    raft.applied_index.to_string(),
                    last.map(|last| last.saturating_sub(raft.applied_index).to_string()).unwrap_or_default(),
                ]),
            }
            rows.push(row);
        }
    }
    AdminTable { heading: &["GROUP", "NODE", "STATE", "LOG", "APPLIED", "BEHIND"], rows }
}

/// Returns the answer of the replica that has applied most of a shard's log.
pub(crate) fn newest_report(shard: &ShardStatus) -> Option<&RaftStatus> {
    shard.replicas.iter().filter_map(|replica| replica.raft.as_ref()).max_by_key(|raft| raft.applied_index)
}

pub(crate) fn format_span(span: Option<(TimestampMs, TimestampMs)>) -> String {
    span.map_or_else(|| "nothing".to_owned(), |(from, until)| format!("{} to {}", time(from), time(until)))
}

pub(crate) fn format_spans(spans: &[(TimestampMs, TimestampMs)]) -> String {
    if spans.is_empty() {
        return format_span(None);
    }
    spans.iter().map(|span| format_span(Some(*span))).collect::<Vec<_>>().join(", ")
}

pub(super) fn receivers(status: &ClusterStatus) -> AdminTable {
    let mut rows = Vec::new();
    for shard in &status.shards {
        let Some(newest) = newest_report(shard) else {
            rows.push(vec![shard.shard.to_string(), "no answer".to_owned()]);
            continue;
        };
        for receiver in &newest.receivers {
            rows.push(vec![
                shard.shard.to_string(),
                receiver.name.clone(),
                model::time::format_duration_ms(receiver.behind_seconds * 1000),
                format_span(receiver.skipped),
                format_span(receiver.resending),
                format_spans(&receiver.skipped_spans),
            ]);
        }
    }
    AdminTable { heading: &["SHARD", "RECEIVER", "BEHIND", "SKIPPED", "RESENDING", "SPANS"], rows }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a replica of a group that node 1 leads.
    fn replica(node: u64, state: &str, term: u64, applied_index: u64) -> ReplicaStatus {
        let raft = RaftStatus {
            state: state.to_owned(),
            leader: 1,
            term,
            applied_index,
            last_log_index: 9,
            ..Default::default()
        };
        ReplicaStatus { node, name: format!("i{node}"), live: true, raft: Some(raft), ..Default::default() }
    }

    fn status() -> ClusterStatus {
        let member = |node: u64| MemberStatus {
            node,
            name: format!("i{node}"),
            role: "ingester".to_owned(),
            live: node != 3,
            ..Default::default()
        };
        let dead = ReplicaStatus { node: 3, name: "i3".to_owned(), ..Default::default() };
        let shard = ShardStatus {
            shard: 1,
            slots: 4096,
            replicas: vec![replica(1, "leader", 4, 9), replica(2, "leader", 3, 7), dead],
            ..Default::default()
        };
        let mut control = replica(2, "leader", 1, 9);
        control.raft.as_mut().expect("it answers").leader = 2;
        ClusterStatus {
            members: (1..=3).map(member).collect(),
            control: vec![control],
            shards: vec![shard],
            ..Default::default()
        }
    }

    fn text(displayed: AdminTable) -> String {
        let mut out = Vec::new();
        displayed.print(&mut out, OutputFormat::Table).expect("memory");
        String::from_utf8(out).expect("text")
    }

    #[test]
    fn tables_tell_who_leads_who_lags_and_who_is_dead() {
        assert_eq!(
            text(leaders(&status())),
            "GROUP    LEADER  TERM  PREFERRED\ncontrol  i2         1\n1        i1         4  i1\n"
        );
        assert_eq!(
            text(lag(&status())),
            "GROUP    NODE  STATE      LOG  APPLIED  BEHIND\ncontrol  i2    leader       9        9       0\n\
             1        i1    leader       9        9       0\n1        i2    leader       9        7       2\n\
             1        i3    no answer\n"
        );
        assert!(
            text(shards(&status())).contains("i1, i2, i3 (dead)  changing"),
            "{}",
            text(shards(&status()))
        );
        let members = members(&status()).objects();
        assert_eq!(members[0]["shards"], 1);
        assert_eq!((&members[2]["state"], &members[1]["leads"]), (&"dead".into(), &1.into()));
    }

    #[test]
    fn a_shard_is_settled_only_when_all_replicas_answer() {
        let mut shard = ShardStatus { settled: true, ..status().shards.remove(0) };
        assert_eq!(state(&status(), &shard), "degraded");
        shard.replicas[2] = replica(3, "follower", 4, 9);
        assert_eq!(state(&status(), &shard), "settled");
        let mut hung = shard.clone();
        hung.replicas[2].raft.as_mut().expect("it answers").fault = "has a hung disk".to_owned();
        assert_eq!(state(&status(), &hung), "degraded");
        shard.replicas[0].raft = None;
        assert_eq!(state(&status(), &shard), "unavailable");
    }

    #[test]
    fn who_lost_the_others_leads_nobody() {
        let mut status = status();
        status.shards[0].replicas[1].raft = None;
        status.control.clear();
        assert!(text(shards(&status)).contains("4096  none"), "{}", text(shards(&status)));
        let members = members(&status).objects();
        assert_eq!((&members[0]["state"], &members[1]["state"]), (&"live".into(), &"no answer".into()));
    }
}
