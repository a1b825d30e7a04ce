//! Keeps the spans of HA pairs through a recovery, so that a standby's retries do not fill time that the shipped logs have.
//!
//! The last span of a pair grows all the time, which is not worth a manifest. So a log is shipped only after a manifest that has
//! the start of every span, and a recovery lets the last one reach as far as the logs do.

use std::collections::BTreeMap;

use cluster::ElectedReplica;
use model::TimestampMs;

type HaPairs = BTreeMap<String, ElectedReplica>;

/// Returns whether both have the same spans, wherever these end.
pub(super) fn begin_alike(one: &HaPairs, other: &HaPairs) -> bool {
    starts(one).eq(starts(other))
}

/// Lets the last span of each pair reach at least until a time.
pub(crate) fn extend(pairs: &mut HaPairs, until_ms: TimestampMs) {
    for last in pairs.values_mut().filter_map(|pair| pair.spans.last_mut()) {
        last.until_ms = last.until_ms.max(until_ms);
    }
}

fn starts(pairs: &HaPairs) -> impl Iterator<Item = (&String, &String, TimestampMs)> {
    pairs
        .iter()
        .flat_map(|(name, pair)| pair.spans.iter().map(move |span| (name, &span.replica, span.from_ms)))
}

#[cfg(test)]
mod tests {
    use cluster::HaReport;

    use super::*;

    /// Sends the samples of a range of seconds at its end.
    fn send(pairs: &mut HaPairs, replica: &str, from: i64, until: i64) {
        let at_ms = TimestampMs(until * 1000);
        let oldest_ms = TimestampMs(from * 1000);
        let report = HaReport { replica: replica.to_owned(), at_ms, oldest_ms, newest_ms: at_ms };
        let pair = pairs.entry("eu".to_owned()).or_default();
        *pair = pair.after(&report).expect("it claims time");
    }

    #[test]
    fn a_failover_needs_a_manifest_and_a_steady_sender_does_not() {
        let mut pairs = HaPairs::new();
        send(&mut pairs, "a", 100, 100);
        let manifest = pairs.clone();
        send(&mut pairs, "a", 120, 120);
        assert!(begin_alike(&manifest, &pairs));
        send(&mut pairs, "b", 160, 160);
        assert!(!begin_alike(&manifest, &pairs));
    }

    #[test]
    fn a_standby_continues_after_the_shipped_logs() {
        let mut pairs = HaPairs::new();
        send(&mut pairs, "a", 100, 100);
        extend(&mut pairs, TimestampMs(500_000));
        send(&mut pairs, "b", 490, 560);
        let stored = pairs["eu"].times_of("b");
        assert!(!stored.contains(TimestampMs(510_000)) && stored.contains(TimestampMs(511_000)));
    }
}
