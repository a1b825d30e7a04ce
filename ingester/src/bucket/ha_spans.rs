//! The spans of HA pairs in a manifest.
//!
//! After a recovery, the spans must cover the recovered samples, or a standby's retries would fill the same time. They must cover
//! no more, or its backlog would be dropped. The last span of a pair grows all the time, which is not worth a manifest, so
//! shipped entries bring the pairs along. Those of the manifest serve when no entries do.

use std::collections::BTreeMap;

use cluster::ElectedReplica;
use cluster::ha_pair::FAILOVER_MS;
use model::TimestampMs;

/// The pairs by name, as the control state has them.
pub(crate) type HaPairs = BTreeMap<String, ElectedReplica>;

/// Returns whether both have the same spans, wherever these end. A recovery relies on those of the manifest if shipped entries are damaged.
pub(super) fn begin_alike(one: &HaPairs, other: &HaPairs) -> bool {
    starts(one).eq(starts(other))
}

/// Returns the pairs without their claims after a time; none if that is `TimestampMs::MIN`.
pub(crate) fn cut(mut pairs: HaPairs, until_ms: TimestampMs) -> HaPairs {
    pairs.retain(|_, pair| {
        pair.heard_ms = pair.heard_ms.min(until_ms);
        if pair.spans.is_empty() {
            // It was elected before level 4, and owns the time until it was heard.
            return until_ms > TimestampMs::MIN;
        }
        pair.spans.retain(|span| span.from_ms < until_ms);
        let Some(last) = pair.spans.last_mut() else { return false };
        last.until_ms = last.until_ms.min(until_ms);
        // The last span is always that of the elected replica.
        pair.replica.clone_from(&last.replica);
        true
    });
    pairs
}

/// Lets the next replica that sends be elected, however quick the recovery was: the elected one may not return, and until a
/// failover the other's backlog would be dropped. The spans still keep their samples apart.
pub(crate) fn end_elections(pairs: &mut HaPairs, now_ms: TimestampMs) {
    for pair in pairs.values_mut().filter(|pair| !pair.spans.is_empty()) {
        pair.heard_ms = pair.heard_ms.min(now_ms.saturating_sub(FAILOVER_MS));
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
    fn any_replica_may_fill_the_time_after_the_recovered_samples() {
        let mut pairs = HaPairs::new();
        send(&mut pairs, "a", 100, 1000);
        send(&mut pairs, "b", 2000, 3000);
        for (until_ms, replica, first_stored) in [
            (TimestampMs(500_000), "b", 511),
            (TimestampMs(2_500_000), "a", 2511),
            (TimestampMs(9_000_000), "a", 3026),
            (TimestampMs::MIN, "b", 0),
        ] {
            let mut recovered = cut(pairs.clone(), until_ms);
            send(&mut recovered, replica, 0, 10_000);
            let stored = recovered["eu"].times_of(replica);
            let last_dropped = (0..10_000).rfind(|second| !stored.contains(TimestampMs(second * 1000)));
            assert_eq!(
                last_dropped.map_or(0, |second| second + 1),
                first_stored,
                "{replica} after {until_ms}"
            );
        }
    }
}
