//! How many entries the batches of senders become, in virtual time.

use std::time::Duration;

use storage::WRITE_TICK;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{interval_at, sleep};

use super::*;

const RUN: Duration = Duration::from_secs(20);

/// Sends a small batch, and waits for its answer.
async fn send_batch(queue: &mpsc::Sender<BatchSubmission>, is_on_tick: bool) {
    let (response, answered) = oneshot::channel();
    let submission = BatchSubmission {
        batch: Bytes::from_static(b"a batch"),
        declaring: None,
        newest: ShardId(1),
        is_on_tick,
        response,
        span: Span::none(),
        _room: Arc::new(Semaphore::new(1)).acquire_owned().await.unwrap(),
    };
    drop(queue.send(submission).await);
    // Dropping a submission answers it here.
    answered.await.unwrap_err();
}

async fn send_with_pauses(queue: mpsc::Sender<BatchSubmission>, pause: Duration) {
    while !queue.is_closed() {
        sleep(pause).await;
        send_batch(&queue, false).await;
    }
}

async fn send_on_ticks(queue: mpsc::Sender<BatchSubmission>, clock_offset: Duration) {
    let mut ticks = interval_at(Instant::now() + clock_offset, WRITE_TICK);
    while !queue.is_closed() {
        ticks.tick().await;
        send_batch(&queue, true).await;
    }
}

/// Returns the entries and the batches of senders with these pauses, and of writers whose clocks are behind by these offsets.
async fn entries_and_batches(pauses_ms: &[u64], offsets_ms: &[u64], commit_ms: u64) -> (usize, usize) {
    let (queue, mut submissions) = mpsc::channel(BATCHES_MAX);
    for pause_ms in pauses_ms {
        tokio::spawn(send_with_pauses(queue.clone(), Duration::from_millis(*pause_ms)));
    }
    let (tick_queue, on_tick) = mpsc::channel(BATCHES_MAX);
    for offset_ms in offsets_ms {
        tokio::spawn(send_on_ticks(tick_queue.clone(), Duration::from_millis(*offset_ms)));
    }
    tokio::spawn(hold_tick_batches(on_tick, queue));
    let began = Instant::now();
    let commit_time = Duration::from_millis(commit_ms);
    let mut pace = EntryPace::default();
    let mut in_flight = EntriesInFlight::new();
    let mut entries = 0;
    let mut batches = 0;
    while began.elapsed() < RUN {
        tokio::select! {
            biased;
            Some(entry) = in_flight.next() => pace.record_answer(entry, submissions.len()),
            Some(first) = submissions.recv(), if in_flight.len() < ENTRIES_IN_FLIGHT_MAX => {
                let gathered = gather_batches(first, &mut submissions, &mut in_flight, &mut pace).await;
                entries += 1;
                batches += gathered.len();
                in_flight.push(Box::pin(async move {
                    sleep(commit_time).await;
                    AnsweredEntry { senders: count_senders(&gathered), commit_time }
                }));
            }
        }
    }
    (entries, batches)
}

#[tokio::test(start_paused = true)]
async fn one_sender_never_waits() {
    // A pause and a commit take 5 ms together.
    assert_eq!(entries_and_batches(&[1], &[], 4).await, (4000, 4000));
}

#[tokio::test(start_paused = true)]
async fn a_few_senders_share_their_entries_and_keep_their_rate() {
    let (entries, batches) = entries_and_batches(&[1, 2, 3, 4], &[], 5).await;
    assert!(batches * 10 > entries * 38, "{batches} batches in {entries} entries");
    // Without waiting for one another they would take turns, in 10 ms.
    assert!(batches >= 8000, "{batches} batches");
}

#[tokio::test(start_paused = true)]
async fn many_independent_senders_share_their_entries() {
    let pauses_ms: Vec<u64> = (0..20).map(|sender| 70 + sender * 3).collect();
    let (entries, batches) = entries_and_batches(&pauses_ms, &[], 1).await;
    assert!(batches * 10 > entries * 14, "{batches} batches in {entries} entries");
}

#[tokio::test(start_paused = true)]
async fn a_rare_sender_hardly_delays_a_fast_one() {
    let (_, batches) = entries_and_batches(&[1, 200], &[], 4).await;
    assert!(batches > 3500, "{batches} batches");
}

#[tokio::test(start_paused = true)]
async fn slow_commits_make_larger_entries() {
    let pauses_ms: Vec<u64> = (1..=24).map(|sender| sender * 7).collect();
    let (entries, batches) = entries_and_batches(&pauses_ms, &[], 200).await;
    assert!(batches > entries * 8, "{batches} batches in {entries} entries");
}

#[tokio::test(start_paused = true)]
async fn the_writers_of_a_tick_share_one_entry() {
    assert_eq!(entries_and_batches(&[], &[0, 3, 7, 12, 19], 2).await, (101, 505));
}

#[tokio::test(start_paused = true)]
async fn a_sender_keeps_its_rate_beside_writers_on_ticks() {
    let (_, batches) = entries_and_batches(&[1], &[0, 3, 7, 12, 19], 4).await;
    // Alone it sends 4,000 batches, and the writers add 500.
    assert!(batches > 4350, "{batches} batches");
}
