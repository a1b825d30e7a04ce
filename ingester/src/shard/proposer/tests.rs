//! How many entries the batches of senders become, in virtual time.

use std::time::Duration;

use consensus::NodeTicks;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::sleep;

use super::*;

const RUN: Duration = Duration::from_secs(20);

/// Sends a small batch, waits for its answer and pauses, again and again.
async fn send(queue: mpsc::Sender<BatchSubmission>, pause: Duration) {
    let room = Arc::new(Semaphore::new(1));
    loop {
        sleep(pause).await;
        let (response, answered) = oneshot::channel();
        let submission = BatchSubmission {
            batch: Bytes::from_static(b"a batch"),
            declaring: None,
            newest: ShardId(1),
            response,
            span: Span::none(),
            _room: Arc::clone(&room).acquire_owned().await.unwrap(),
        };
        if queue.send(submission).await.is_err() {
            return;
        }
        // Dropping a submission answers it here.
        answered.await.unwrap_err();
    }
}

/// Returns the entries and the batches of senders with these pauses.
async fn entries_and_batches(pauses_ms: &[u64], commit_ms: u64) -> (usize, usize) {
    let (queue, mut submissions) = mpsc::channel(BATCHES_MAX);
    for pause_ms in pauses_ms {
        tokio::spawn(send(queue.clone(), Duration::from_millis(*pause_ms)));
    }
    let began = Instant::now();
    let commit_time = Duration::from_millis(commit_ms);
    let mut pace = EntryPace::new(NodeTicks::new(began), began);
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
                    AnsweredEntry { batches: gathered.len(), commit_time }
                }));
            }
        }
    }
    (entries, batches)
}

#[tokio::test(start_paused = true)]
async fn one_sender_never_waits() {
    // A pause and a commit take 5 ms together.
    assert_eq!(entries_and_batches(&[1], 4).await, (4000, 4000));
}

#[tokio::test(start_paused = true)]
async fn a_few_senders_share_their_entries_and_keep_their_rate() {
    let (entries, batches) = entries_and_batches(&[1, 2, 3, 4], 5).await;
    assert!(batches * 10 > entries * 38, "{batches} batches in {entries} entries");
    // Without waiting for one another they would take turns, in 10 ms.
    assert!(batches >= 8000, "{batches} batches");
}

#[tokio::test(start_paused = true)]
async fn a_rare_sender_hardly_delays_a_fast_one() {
    let (_, batches) = entries_and_batches(&[1, 200], 4).await;
    assert!(batches > 3500, "{batches} batches");
}

#[tokio::test(start_paused = true)]
async fn slow_commits_make_larger_entries() {
    let pauses_ms: Vec<u64> = (1..=24).map(|sender| sender * 7).collect();
    let (entries, batches) = entries_and_batches(&pauses_ms, 200).await;
    assert!(batches > entries * 8, "{batches} batches in {entries} entries");
}
