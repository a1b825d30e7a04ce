//! The checker of histories is fed with broken ones: it must find what is wrong, and nothing else.

use std::collections::BTreeMap;

use super::{
    BrokenPromise, HistoryMoment, NumberScheme, QueryRead, ReaderSession, SampleStream, WriteHistory,
};

const SCHEME: NumberScheme = NumberScheme { start_ms: 1_000, step_ms: 10 };
const A: SampleStream = SampleStream(1);
const B: SampleStream = SampleStream(2);
const READER: ReaderSession = ReaderSession(0);

/// Ten samples of two streams: number `n` is sent at moment `10 n` and acknowledged at `10 n + 5`. Number 3 of A was refused,
/// and nobody knows what became of number 9.
fn history() -> WriteHistory {
    let mut history = WriteHistory::new(SCHEME);
    for number in 0..10 {
        for stream in [A, B] {
            history.send(stream, number, HistoryMoment(number * 10));
            match (stream, number) {
                (A, 3) => history.refuse(stream, number),
                (_, 9) => {}
                _ => history.acknowledge(stream, number, HistoryMoment(number * 10 + 5)),
            }
        }
    }
    history
}

/// What a right answer has of a stream that was read at its end.
fn all(stream: SampleStream) -> Vec<(i64, f64)> {
    let numbers = (0..9).filter(|number| (stream, *number) != (A, 3));
    numbers.map(|number| SCHEME.sample(stream, number)).collect()
}

fn read(fresh_to: u64, a: Vec<(i64, f64)>, b: Vec<(i64, f64)>) -> QueryRead {
    let found = BTreeMap::from([(A, a), (B, b)]);
    QueryRead { session: READER, fresh_to: HistoryMoment(fresh_to), numbers: 0..10, found }
}

/// Judges a response at the end that has everything of B, and of A what `change` makes of everything.
fn judge(change: impl FnOnce(&mut Vec<(i64, f64)>)) -> Vec<BrokenPromise> {
    let mut a = all(A);
    change(&mut a);
    history().judge(&read(100, a, all(B)))
}

#[test]
fn right_answers_are_right() {
    assert_eq!(judge(|_| {}), []);
    assert_eq!(judge(|a| a.push(SCHEME.sample(A, 9))), [], "an unanswered sample may be there");
    assert_eq!(history().acknowledged(), 17);
}

#[test]
fn a_lost_sample_is_found() {
    let lost = |number, count| BrokenPromise::Lost { stream: A, number, count };
    assert_eq!(judge(|a| a.truncate(7)), [lost(8, 1)]);
    assert_eq!(judge(Vec::clear), [lost(0, 8)], "a whole series");
    let missing = judge(|a| *a = a.split_off(1));
    assert_eq!(missing, [lost(0, 1), BrokenPromise::BackInTime { stream: A, missing: 0, found: 8 }]);
    let mut without_series = read(100, all(A), Vec::new());
    without_series.found.remove(&B);
    assert_eq!(history().judge(&without_series), [BrokenPromise::Lost { stream: B, number: 0, count: 9 }]);
}

#[test]
fn a_stale_answer_may_lack_the_end_and_no_more() {
    let stale = |fresh_to, length| {
        let mut b = all(B);
        b.truncate(length);
        history().judge(&read(fresh_to, all(A), b))
    };
    assert_eq!(stale(46, 5), [], "numbers 0 to 4 were acknowledged before moment 46");
    assert_eq!(stale(46, 4), [BrokenPromise::Lost { stream: B, number: 4, count: 1 }]);
}

#[test]
fn a_phantom_is_found() {
    let phantom = |stream, number| [BrokenPromise::Phantom { stream, number }];
    assert_eq!(judge(|a| a.insert(3, SCHEME.sample(A, 3))), phantom(A, 3), "it was refused");
    assert_eq!(judge(|a| a.push(SCHEME.sample(A, 10))), phantom(A, 10), "it was never sent");
    let mut with_stranger = read(100, all(A), all(B));
    with_stranger.found.insert(SampleStream(5), vec![SCHEME.sample(SampleStream(5), 0)]);
    assert_eq!(history().judge(&with_stranger), phantom(SampleStream(5), 0), "nobody writes this series");
}

#[test]
fn an_altered_sample_is_found() {
    let violations = judge(|a| a[1].1 += 0.5);
    let (time_ms, value) = SCHEME.sample(A, 1);
    assert_eq!(violations[0], BrokenPromise::Altered { stream: A, time_ms, value: value + 0.5 });
    assert_eq!(violations[1], BrokenPromise::Lost { stream: A, number: 1, count: 1 });
    let of_another = judge(|a| a[1] = SCHEME.sample(B, 1));
    let value = SCHEME.sample(B, 1).1;
    assert_eq!(of_another[0], BrokenPromise::Altered { stream: A, time_ms, value });
}

#[test]
fn doubles_and_disorder_are_found() {
    let disordered = |number| [BrokenPromise::Disordered { stream: A, time_ms: SCHEME.time_ms(number) }];
    assert_eq!(judge(|a| a.insert(1, SCHEME.sample(A, 0))), disordered(0));
    assert_eq!(judge(|a| a.swap(0, 1)), disordered(0));
}

#[test]
fn an_answer_of_parts_of_different_age_is_found_even_when_it_may_be_stale() {
    let mut history = history();
    let mut b = all(B);
    b.remove(4);
    let found = history.judge(&read(0, all(A), b));
    assert_eq!(found, [BrokenPromise::BackInTime { stream: B, missing: 4, found: 8 }]);
}

#[test]
fn a_reader_never_sees_less_than_before() {
    let mut history = history();
    let shorter = |length: usize| read(0, all(A), all(B)[..length].to_vec());
    assert_eq!(history.judge(&shorter(5)), []);
    assert_eq!(history.judge(&shorter(7)), []);
    let forgotten = BrokenPromise::Forgotten { session: READER, stream: B, number: 6 };
    assert_eq!(history.judge(&shorter(6)), [forgotten]);
    let other = QueryRead { session: ReaderSession(1), ..shorter(6) };
    assert_eq!(history.judge(&other), [], "another reader's first look may be stale");
    let later = QueryRead { numbers: 0..6, ..shorter(6) };
    assert_eq!(history.judge(&later), [], "it did not ask for what is missing");
}

#[test]
#[should_panic(expected = "stream 1 12 was answered and never sent")]
fn an_answer_without_a_request_is_the_writers_fault() {
    history().acknowledge(A, 12, HistoryMoment(200));
}
