//! A series with several senders is written by one at a time.

use batch::{AppendBatch, BatchBuilder, SampleSender};
use model::{LabelSet, Samples, TimeRange, TimestampMs};

use crate::{Head, HeadConfig};

const NOW: TimestampMs = TimestampMs(1_000_000);

fn new_head() -> Head {
    let head = Head::new(HeadConfig {
        out_of_order_window_ms: 0,
        future_ms_max: 600_000,
        series_max: 9,
        exemplars_max: 0,
    });
    head.set_late_window(NOW.0);
    head.enable_strict_rules();
    head
}

/// Applies samples such as `a15`, of the sender `a` at second 15, and returns those that the series then has.
fn store(sent: &str, sender_of: impl Fn(char) -> SampleSender) -> String {
    let head = new_head();
    let labels = LabelSet::from_pairs([("__name__", "m")]);
    for sample in sent.split(' ') {
        let name = sample.chars().next().expect("a sender");
        let time_ms = TimestampMs(sample[1..].parse::<i64>().expect("a number") * 1000);
        let value = f64::from(u32::from(name));
        let mut builder = BatchBuilder::new();
        if let Some(series) = head.refs_of(std::slice::from_ref(&labels))[0] {
            builder.push_ref(series, time_ms, value);
        } else {
            let index = builder.declare(&labels);
            builder.push_declared(index, time_ms, value);
        }
        builder.with_sender(sender_of(name)).widen_last(TimestampMs::ZERO, None);
        let batch = AppendBatch::decode(&builder.finish()).expect("a builder writes batches");
        let is_screened = !head.find_standby_copies(&batch).is_empty();
        let outcome = head.apply(NOW, &batch);
        assert!(!is_screened || outcome.duplicate == 1, "the leader drops {sample}, and an apply would not");
        // Each step also goes through a snapshot.
        let mut bytes = Vec::new();
        head.write_senders(&mut bytes).expect("memory takes it");
        head.restore_senders(&mut bytes.as_slice()).expect("as written");
    }
    let mut samples = Samples::default();
    for series in head.select(&[], TimeRange::ALL, TimestampMs::MIN, 1).expect("nothing is dropped") {
        chunk::read_merged(&series.chunks, TimestampMs::MIN, TimestampMs::MAX, &mut samples)
            .expect("undamaged");
    }
    let text =
        |(time_ms, value): (&TimestampMs, &f64)| format!("{}{}", char::from(*value as u8), time_ms.0 / 1000);
    samples.timestamps.iter().zip(&samples.floats).map(text).collect::<Vec<_>>().join(" ")
}

/// `a` has long been elected, `b` and `c` are standbys, and `B` is `b` just after its election. `s` is a standby of a pair without a recent failover.
fn replica(name: char) -> SampleSender {
    let replica = if name == 'a' { 0 } else { u32::from(name.to_ascii_lowercase()) };
    SampleSender {
        replica,
        is_standby: matches!(name, 'b' | 'c' | 's'),
        is_near_failover: matches!(name, 'b' | 'c'),
        relabeled_from: 0,
    }
}

#[test]
fn a_standby_writes_only_where_the_series_lacks_the_elected_replica() {
    for (sent, expected) in [
        ("a0 b5 a15 b20 a30 b35", "a0 a15 a30"),
        ("a0 b50 a60 b110 a120 b170", "a0 a60 a120"),
        // Another pair's series.
        ("b0 c1 b15 c16 b30 c31", "b0 b15 b30"),
        ("b0 b15 c16 c31 c46 c61", "b0 b15 c46 c61"),
        // Whichever standby is first, the same one goes on.
        ("c1 b0 c16 b15 c31 b30", "c1 b15 b30"),
        ("c0 b12 c15 b27", "c0 b12 b27"),
        ("c0 c15 c30 b3 b18 c45 b33 b48 c60 b63", "c0 c15 c30 c45 b63"),
        // A queue of the elected replica lags, and then the series has moved to another pair.
        ("a0 a15 s20 s50 s80 s110 a30 a45", "a0 a15 a30 a45"),
        ("a0 a15 s245 s260 s275", "a0 a15 s260 s275"),
        // A failover, before and with the election.
        ("a0 a15 b20 b35 b50 b65 B66 B67", "a0 a15 b50 b65 B66 B67"),
        // The elected replica gets a new series back, without two close samples.
        ("b0 a1 b15 a16 b30 a31", "b0 a16 a31"),
        ("b1 a0 b2 a2 a3", "b1 a2 a3"),
        // It was only late: its backlog fills the gap, and does not interrupt the run.
        ("a0 a15 b50 b65 b80 a30 a45 a60 b95 a75 a90 b110 a105 a120", "a0 a15 a30 b50 b65 b80 b95 a105 a120"),
        // The short step of its return does not make it look silent.
        ("a0 a60 b225 a240 b285 a300 b345 a360", "a0 a60 b225 a240 a300 a360"),
        // A clock that is ahead.
        ("a975 a990 b1300 a1005", "a975 a990 a1005"),
    ] {
        assert_eq!(store(sent, replica), expected, "{sent}");
    }
}

#[test]
fn of_series_that_relabeling_made_equal_the_first_goes_on() {
    let source = |name: char| SampleSender {
        relabeled_from: if name == '_' { 0 } else { u32::from(name) },
        ..SampleSender::default()
    };
    for (sent, expected) in [
        ("a0 b3 a15 b18 a30 b33", "a0 b3 a15 a30"),
        ("a0 _3 a15 _18", "a0 _3 a15"),
        ("_0 a3 _15 a18", "_0 a3 _15"),
        ("a0 a15 b20 b35 b50 b65 b80", "a0 a15 b20 b35 b50 b65 b80"),
    ] {
        assert_eq!(store(sent, source), expected, "{sent}");
    }
}
