//! Finds the new leader when the old one stops responding.
//!
//! A suspended process, or one whose network is cut, keeps its connections open: no error shows that the others have
//! elected a new leader. A slow disk looks the same, but then waiting is right. The other replicas know which it is.

use std::time::Duration;

use tokio::time::{sleep, timeout};

/// How long a leader may be silent before another replica is asked, and the timeout of that question.
const SILENCE: Duration = Duration::from_millis(500);

/// Asks the other replicas in turn for the leader, and returns an address once it is not `old_leader`. Cancel-safe.
///
/// `probe` returns the leader that a replica follows, itself if it leads; `None` if it knows none.
pub(crate) async fn wait_for_successor<F: Future<Output = Option<String>>>(
    old_leader: &str,
    replicas: impl FnOnce() -> Vec<String>,
    probe: impl Fn(String) -> F,
) -> String {
    sleep(SILENCE).await;
    let others: Vec<String> = replicas().into_iter().filter(|replica| replica != old_leader).collect();
    // A shard with a single replica has no other leader to find.
    if others.is_empty() {
        return std::future::pending().await;
    }
    for other in others.iter().cycle() {
        // This replica may be cut off together with the old leader, so it must not hold up the probe of the next.
        let response = timeout(SILENCE, probe(other.clone())).await;
        if let Some(leader) = response.ok().flatten().filter(|leader| leader != old_leader) {
            return leader;
        }
        sleep(SILENCE).await;
    }
    unreachable!("a cycle of replicas never ends")
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    fn replicas() -> Vec<String> {
        ["a:1", "b:1", "c:1"].map(str::to_owned).into()
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_leader_is_left_once_another_is_elected() {
        let questions = AtomicUsize::new(0);
        let probe =
            async |replica: String| match (replica.as_str(), questions.fetch_add(1, Ordering::Relaxed)) {
                ("a:1", _) => panic!("it is known to be silent"),
                // One replica does not respond either, the other still follows the old leader.
                ("b:1", _) => std::future::pending().await,
                (_, ..4) => Some("a:1".to_owned()),
                _ => Some("c:1".to_owned()),
            };
        assert_eq!(wait_for_successor("a:1", replicas, probe).await, "c:1");
        assert_eq!(questions.into_inner(), 6);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_leader_is_waited_for() {
        let minute = Duration::from_secs(60);
        let still_led = wait_for_successor("a:1", replicas, async |_| Some("a:1".to_owned()));
        assert!(timeout(minute, still_led).await.is_err());
        let alone =
            wait_for_successor("a:1", || vec!["a:1".to_owned()], async |_| panic!("there is nobody to ask"));
        assert!(timeout(minute, alone).await.is_err());
    }
}
