//! The positions of receivers, through the state machine of a shard.

use config::HttpUrl;
use consensus::StateMachine;
use model::LabelSet;

use super::*;
use crate::shard::command::ShardCommand;
use crate::shard::late::tests::TestShard;
use crate::shard::machine::tests::{NoFiles, SnapshotStream};

fn command(change: PositionChange) -> ShardCommand {
    ShardCommand::Position { receiver: "far".to_owned(), change }
}

/// Returns a shard with a receiver. Its last cut is at 9000, and the series `live` had a sample at 10,000 before.
fn start_shard() -> TestShard {
    let mut shard = TestShard::new(Some(5000));
    shard.apply(&ShardCommand::StrictRules);
    shard.apply(&command(PositionChange::Add));
    shard
}

fn begin_round(shard: &mut TestShard) -> Option<SendRound> {
    shard.apply(&command(PositionChange::Begin));
    shard.shared.positions.borrow().0["far"].round.clone()
}

fn list_spans(round: &SendRound, name: &str) -> Vec<(i64, i64)> {
    let hash = LabelSet::from_pairs([("__name__", name)]).stable_hash();
    round.spans.of_series(hash, TimeRange::ALL).map(|span| (span.start.0, span.end.0)).collect()
}

fn take_snapshot(shard: &mut TestShard) -> Vec<u8> {
    let stream = SnapshotStream::default();
    let mut frozen = shard.machine.freeze(Box::new(stream.clone())).expect("memory takes it");
    while frozen.step().expect("memory takes it") {}
    stream.0.lock().clone()
}

#[test]
fn a_round_has_what_was_stored_before_it_began() {
    let mut shard = start_shard();
    shard.append("live", &[10_000, 1, 99_999]);
    assert_eq!(begin_round(&mut shard), None, "duplicates and refused samples are not sent");
    shard.append("live", &[10_100, 10_200, 9500, 8000]);
    shard.append("slow", &[9100]);
    let first = begin_round(&mut shard).expect("samples wait");
    assert_eq!(list_spans(&first, "live"), [(10_100, 10_200), (8000, 9500)]);
    assert_eq!(list_spans(&first, "slow"), [(9100, 9100)]);

    shard.append("live", &[10_300]);
    shard.apply(&command(PositionChange::Add));
    assert_eq!(begin_round(&mut shard).as_ref(), Some(&first), "a new leader continues the round");
    let end = command(PositionChange::Advance { round: first.index, next_ms: None, skipped: None });
    shard.apply(&end);
    let second = begin_round(&mut shard).expect("a sample waits");
    assert_eq!(list_spans(&second, "live"), [(10_300, 10_300)]);
    assert_eq!(list_spans(&second, "slow"), []);
    shard.apply(&end);
    assert_eq!(begin_round(&mut shard), Some(second), "a repeated entry ends no other round");
}

#[test]
fn only_a_shard_with_a_receiver_has_positions_in_its_snapshot() {
    let mut shard = start_shard();
    shard.append("live", &[10_100, 8000]);
    let round = begin_round(&mut shard).expect("samples wait").index;
    let skipped = Some((TimestampMs(8000), TimestampMs(8000)));
    shard.apply(&command(PositionChange::Advance { round, next_ms: Some(TimestampMs(9000)), skipped }));
    shard.append("live", &[10_200]);
    let written = take_snapshot(&mut shard);
    let mut restored = TestShard::empty();
    restored.machine.restore(&mut written.as_slice(), &NoFiles).expect("as written");
    assert_eq!(*restored.shared.positions.borrow(), *shard.shared.positions.borrow());
    shard.apply(&command(PositionChange::Remove));
    assert_eq!(take_snapshot(&mut shard)[0], 7);
}

#[test]
fn a_mark_lasts_until_its_round_advances() {
    let mut shard = start_shard();
    shard.append("live", &[10_100, 10_200]);
    let round = begin_round(&mut shard).expect("samples wait").index;
    let [start_ms, end_ms] = [10_100, 10_150].map(TimestampMs);
    let mark = SliceMark { start_ms, end_ms, sources: 1, first: 2, last: 3, fingerprint: u64::MAX };
    shard.apply(&command(PositionChange::Mark { round: round + 1, mark, skipped: None }));
    assert_eq!(take_snapshot(&mut shard)[0], 11, "the last release reads a snapshot without marks");
    shard.apply(&command(PositionChange::Mark { round, mark, skipped: Some((start_ms, start_ms)) }));
    let written = take_snapshot(&mut shard);
    assert_eq!(written[0], 12);
    let mut restored = TestShard::empty();
    restored.machine.restore(&mut written.as_slice(), &NoFiles).expect("as written");
    assert_eq!(*restored.shared.positions.borrow(), *shard.shared.positions.borrow());
    assert_eq!(begin_round(&mut restored).and_then(|round| round.mark), Some(mark));
    assert_eq!(restored.shared.positions.borrow().0["far"].next_in_order_ms(), start_ms);
    assert_eq!(
        restored.shared.positions.borrow().0["far"].skipped.extent(),
        Some(TimeRange::new(start_ms, start_ms))
    );
    shard.apply(&command(PositionChange::Advance { round, next_ms: Some(end_ms + 1), skipped: None }));
    assert_eq!(begin_round(&mut shard).and_then(|round| round.mark), None);
}

#[test]
fn a_receiver_inherits_a_backlog_only_if_it_has_no_position() {
    let mut shard = start_shard();
    shard.append("live", &[10_100]);
    let inherit = ShardCommand::Position {
        receiver: "heir".to_owned(),
        change: PositionChange::Inherit("far".to_owned()),
    };
    shard.apply(&inherit);
    shard.apply(&command(PositionChange::Remove));
    shard.apply(&inherit);
    assert_eq!(shard.shared.positions.borrow().0["heir"].first_due_ms(), TimestampMs(10_100));
}

#[test]
fn stored_snapshots_of_versions_8_to_11_are_read() {
    let mut shard = start_shard();
    let written = take_snapshot(&mut shard);
    shard.apply(&command(PositionChange::Remove));
    let without_positions = take_snapshot(&mut shard);
    // The shard has no late head, so only the flags and numbers of late heads follow the positions.
    let (front, late) = without_positions[1..].split_at(without_positions.len() - 1 - 67);
    let mut positions = Vec::new();
    for (version, added) in [
        (8, &b"\x01\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0far\0\0\0\0"[..]),
        (9, &[0; 10]),
        (10, &[0; 9]),
        (11, &[0; 8]),
    ] {
        positions.extend_from_slice(added);
        let stored = [&[version], front, &positions, late].concat();
        let mut restored = TestShard::empty();
        restored.machine.restore(&mut stored.as_slice(), &NoFiles).expect("as specified");
        assert!(take_snapshot(&mut restored) == written, "version {version}");
    }
}

#[test]
fn series_beyond_the_limit_take_no_memory_and_are_still_sent() {
    let sample = |number| StoredSample {
        series_hash: number as u64,
        time_ms: TimestampMs(number),
        is_out_of_order: false,
    };
    let mut spans = UnsentSpans::new(TimestampMs::ZERO);
    spans.add(&(0..1000).map(sample).collect::<Vec<_>>(), 2);
    for number in 0..1000 {
        assert!(spans.of_series(number as u64, TimeRange::from_ms(number, number)).next().is_some());
    }
    let mut written = Vec::new();
    spans.write(&mut written).expect("memory takes it");
    assert_eq!(written.len(), 40 + 2 * 24);
}

#[test]
fn the_bytes_stay_as_specified() {
    let advance = PositionChange::Advance {
        round: 5,
        next_ms: Some(TimestampMs(7)),
        skipped: Some((TimestampMs(1), TimestampMs(2))),
    };
    let mut positions = SendPositions::default();
    for (change, json) in [
        (PositionChange::Remove, r#"["far","remove"]"#),
        (PositionChange::Add, r#"["far","add"]"#),
        (PositionChange::Begin, r#"["far","begin"]"#),
        (advance, r#"["far",{"advance":{"round":5,"next_ms":7,"skipped":[1,2]}}]"#),
    ] {
        let bytes = [&[1, 13, 0, 0, 0, 0, 0, 0, 0, 0], json.as_bytes()].concat();
        assert_eq!(command(change.clone()).encode(), bytes);
        assert_eq!(ShardCommand::decode(&bytes), Ok(command(change.clone())));
        positions.apply(5, "far".to_owned(), change);
        let sample = StoredSample { series_hash: 42, time_ms: TimestampMs(8), is_out_of_order: false };
        positions.add_samples(TimestampMs(9), &[sample], 1);
    }
    let numbers =
        |numbers: &[i64]| numbers.iter().flat_map(|number| number.to_le_bytes()).collect::<Vec<u8>>();
    let spans = numbers(&[9, i64::MAX, i64::MIN, 1, 42, 8, 8, 0]);
    let golden =
        [numbers(&[1, 3]), b"far\x01\x01\x01\x01".to_vec(), numbers(&[1, 2, 5, 7]), spans.clone(), spans]
            .concat();
    assert_eq!(SendPositions::read(&mut golden.as_slice()).expect("as specified"), positions);
    for length in 0..golden.len() {
        assert!(SendPositions::read(&mut &golden[..length]).is_err(), "cut after {length} bytes");
    }
}

#[test]
fn orders_survive_a_snapshot() {
    let mut shard = start_shard();
    shard.append("live", &[10_100]);
    begin_round(&mut shard);
    shard.append("live", &[10_200]);
    for (change, json) in [
        (PositionChange::Resend(TimestampMs(1), TimestampMs(9)), r#"["far",{"resend":[1,9]}]"#),
        (PositionChange::Skip(TimestampMs(2), TimestampMs(3)), r#"["far",{"skip":[2,3]}]"#),
        (PositionChange::ExpectCounts, r#"["far","expect_counts"]"#),
    ] {
        let bytes = command(change.clone()).encode();
        assert_eq!(&bytes[10..], json.as_bytes());
        assert_eq!(ShardCommand::decode(&bytes), Ok(command(change.clone())));
        shard.apply(&command(change));
        let written = take_snapshot(&mut shard);
        let mut restored = TestShard::empty();
        restored.machine.restore(&mut written.as_slice(), &NoFiles).expect("as written");
        assert_eq!(*restored.shared.positions.borrow(), *shard.shared.positions.borrow());
    }
}

fn hash_url(text: &str) -> UrlHash {
    UrlHash::from_url(&HttpUrl::parse(text).expect("a URL"))
}

#[test]
fn a_url_with_counts_survives_a_snapshot() {
    let mut shard = start_shard();
    let hash = xxhash_rust::xxh3::xxh3_64(b"https://far:9090/write");
    let change =
        PositionChange::ExpectCountsFrom(hash_url("https://user:secret@far:9090/write?token=secret"));
    let bytes = command(change.clone()).encode();
    assert_eq!(&bytes[10..], format!(r#"["far",{{"expect_counts_from":{hash}}}]"#).as_bytes());
    assert_eq!(ShardCommand::decode(&bytes), Ok(command(change.clone())));
    shard.apply(&command(change));
    let written = take_snapshot(&mut shard);
    let golden = [1, hash].map(u64::to_le_bytes).concat();
    assert!(written.windows(golden.len()).any(|bytes| bytes == golden), "as specified");
    let mut restored = TestShard::empty();
    restored.machine.restore(&mut written.as_slice(), &NoFiles).expect("as written");
    assert_eq!(*restored.shared.positions.borrow(), *shard.shared.positions.borrow());
}

#[test]
fn counts_bind_every_url_until_one_is_named() {
    let urls = ["http://first/write", "http://second/write", "http://first/other"].map(hash_url);
    let mut positions = SendPositions::default();
    positions.apply(1, "far".to_owned(), PositionChange::Add);
    assert_eq!(urls.map(|url| positions.0["far"].expects_counts_from(url)), [false; 3]);
    positions.apply(2, "far".to_owned(), PositionChange::ExpectCounts);
    assert_eq!(urls.map(|url| positions.0["far"].expects_counts_from(url)), [true; 3]);
    for (url, entry, expected) in [
        (urls[0], Some(PositionChange::ExpectCountsFrom(urls[0])), [true, false, false]),
        (urls[1], Some(PositionChange::ExpectCountsFrom(urls[1])), [true, true, false]),
        (urls[0], None, [true, true, false]),
    ] {
        assert_eq!(positions.0["far"].plan_counts_entry(url), entry);
        if let Some(change) = entry.clone() {
            positions.apply(3, "far".to_owned(), change);
        }
        assert_eq!(urls.map(|url| positions.0["far"].expects_counts_from(url)), expected, "{entry:?}");
    }
}

#[test]
fn a_seventeenth_url_with_counts_replaces_the_first() {
    let urls: Vec<_> = (0..17).map(|number| hash_url(&format!("http://far/{number}"))).collect();
    let mut position = SendPosition::default();
    for url in &urls {
        // Both senders of a receiver may propose the entry.
        position.add_url_with_counts(*url);
        position.add_url_with_counts(*url);
    }
    assert_eq!(position.urls_with_counts, &urls[1..]);
}

#[test]
fn a_second_resend_keeps_the_rest_of_the_first() {
    let mut position = SendPosition::default();
    position.skipped.insert(TimeRange::from_ms(10, 50));
    position.begin_resend(1, TimeRange::from_ms(0, 30));
    assert_eq!(position.skipped.extent(), Some(TimeRange::from_ms(31, 50)));
    position.advance(1, Some(TimestampMs(20)), None);
    position.begin_resend(2, TimeRange::from_ms(40, 60));
    // The sender of the first may not have noticed yet.
    position.advance(1, None, None);
    assert_eq!((position.resend_rest(), position.skipped.extent()), (Some(TimeRange::from_ms(20, 60)), None));
    position.advance(2, None, None);
    assert_eq!(position, SendPosition::default());
}

fn list_skipped(skipped: &SkippedSpans) -> Vec<(i64, i64)> {
    skipped.as_slice().iter().map(|span| (span.start.0, span.end.0)).collect()
}

#[test]
fn skipped_spans_stay_apart_only_after_their_entry() {
    let mut skipped = SkippedSpans::default();
    skipped.insert(TimeRange::from_ms(10, 20));
    skipped.insert(TimeRange::from_ms(80, 90));
    skipped.remove(TimeRange::from_ms(30, 70));
    assert_eq!(list_skipped(&skipped), [(10, 90)], "as in the logs of 0.7.0");

    skipped.is_separate = true;
    skipped.remove(TimeRange::from_ms(30, 70));
    skipped.insert(TimeRange::from_ms(200, 200));
    assert_eq!(list_skipped(&skipped), [(10, 29), (71, 90), (200, 200)]);
    skipped.remove(TimeRange::ALL);
    assert_eq!(skipped.extent(), None);
}

#[test]
fn a_ninth_skipped_span_joins_the_nearest_two() {
    let mut skipped = SkippedSpans::default();
    skipped.is_separate = true;
    for time_ms in [0, 100, 200, 210, 300, 400, 500, 600, 700] {
        skipped.insert(TimeRange::from_ms(time_ms, time_ms));
    }
    assert_eq!(skipped.as_slice().len(), 8);
    assert_eq!(list_skipped(&skipped)[..4], [(0, 0), (100, 100), (200, 210), (300, 300)]);
}

#[test]
fn an_acknowledgement_survives_a_snapshot() {
    let mut shard = start_shard();
    shard.append("live", &[10_100, 10_900]);
    let round = begin_round(&mut shard).expect("samples wait").index;
    let skipped = Some((TimestampMs(10_100), TimestampMs(10_900)));
    shard.apply(&command(PositionChange::Advance { round, next_ms: None, skipped }));
    for (change, json) in [
        (PositionChange::SeparateSkips, r#"["far","separate_skips"]"#),
        (
            PositionChange::Acknowledge(TimestampMs(10_200), TimestampMs(10_800)),
            r#"["far",{"acknowledge":[10200,10800]}]"#,
        ),
    ] {
        let bytes = command(change.clone()).encode();
        assert_eq!(&bytes[10..], json.as_bytes());
        assert_eq!(ShardCommand::decode(&bytes), Ok(command(change.clone())));
        shard.apply(&command(change));
    }
    let written = take_snapshot(&mut shard);
    let numbers = [2, 10_100, 10_199, 10_801, 10_900].map(i64::to_le_bytes).concat();
    let golden = [vec![1], numbers].concat();
    assert!(written.windows(golden.len()).any(|bytes| bytes == golden), "as specified");
    let mut restored = TestShard::empty();
    restored.machine.restore(&mut written.as_slice(), &NoFiles).expect("as written");
    assert_eq!(*restored.shared.positions.borrow(), *shard.shared.positions.borrow());
}
