//! Finds the leader of a Raft group and calls it, for the control group and for shards alike.
//!
//! 1. The last known leader is asked; if none is known, one replica after the other.
//! 2. A replica that does not lead names the leader, which is asked at once.
//! 3. If no replica knows the leader, as during an election, the next replica is asked after a pause, until the deadline.
//!
//! Not here: what is sent, and how long one attempt may take.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

/// Maximum number of redirects in a row: two replicas may name each other.
const REDIRECTS_MAX: usize = 3;
/// Pause before the next replica is asked while no leader is known.
const ELECTION_PAUSE: Duration = Duration::from_millis(50);

/// Result of asking one replica.
#[derive(Debug, PartialEq)]
pub enum LeaderAttempt<T, E> {
    /// The leader responded.
    Done(T),
    /// The replica does not lead and follows the leader at this address.
    Redirect(String),
    /// Another replica, or the same one later, may respond.
    Retry(String),
    /// Asking again does not help.
    Final(E),
}

/// Why a call has no result.
#[derive(Debug, PartialEq)]
pub enum LeaderError<E> {
    /// No leader was found; contains the result of the last attempt.
    NoLeader(String),
    /// The leader, or this process, refused the call for good.
    Final(E),
}

impl<T, E> LeaderAttempt<T, E> {
    /// Returns the result for a caller that does not follow a redirect to the leader.
    ///
    /// # Errors
    /// [`LeaderError::NoLeader`] unless the replica at `address` responded.
    pub fn without_redirect(self, address: &str) -> Result<T, LeaderError<E>> {
        match self {
            Self::Done(response) => Ok(response),
            Self::Final(error) => Err(LeaderError::Final(error)),
            Self::Redirect(leader) => {
                Err(LeaderError::NoLeader(format!("{address} names {leader} as the leader")))
            }
            Self::Retry(reason) => Err(LeaderError::NoLeader(format!("{address}: {reason}"))),
        }
    }
}

/// The last known leader of each group. Bounded by the number of groups.
#[derive(Debug)]
pub struct GroupLeaders<G>(Mutex<HashMap<G, String>>);

impl<G> Default for GroupLeaders<G> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<G: Copy + Eq + Hash> GroupLeaders<G> {
    /// Returns the address of a group's last known leader.
    pub fn get(&self, group: G) -> Option<String> {
        self.0.lock().get(&group).cloned()
    }

    /// Remembers the leader of a group.
    pub fn set(&self, group: G, address: String) {
        self.0.lock().insert(group, address);
    }

    /// Forgets that this replica leads anything, because it does not respond.
    pub fn forget(&self, address: &str) {
        self.0.lock().retain(|_, leader| leader != address);
    }

    /// Asks one replica, then the leader that it names.
    ///
    /// # Errors
    /// [`LeaderError::NoLeader`] if neither leads.
    pub async fn follow<T, E, F, Fut>(
        &self,
        group: G,
        first: String,
        attempt: &F,
    ) -> Result<T, LeaderError<E>>
    where
        F: Fn(String) -> Fut,
        Fut: Future<Output = LeaderAttempt<T, E>>,
    {
        let mut address = first;
        let mut redirects = 0;
        loop {
            let response = match attempt(address.clone()).await {
                LeaderAttempt::Redirect(leader) if leader != address && redirects < REDIRECTS_MAX => {
                    redirects += 1;
                    self.set(group, leader.clone());
                    address = leader;
                    continue;
                }
                response => response.without_redirect(&address),
            };
            match response {
                Ok(_) => self.set(group, address),
                Err(_) => drop(self.0.lock().remove(&group)),
            }
            return response;
        }
    }

    /// Calls the leader of a group, and waits during elections.
    ///
    /// # Errors
    /// [`LeaderError::NoLeader`] at the deadline.
    pub async fn call<T, E, F, Fut>(
        &self,
        group: G,
        replicas: impl Fn() -> Vec<String>,
        deadline: Instant,
        attempt: F,
    ) -> Result<T, LeaderError<E>>
    where
        F: Fn(String) -> Fut,
        Fut: Future<Output = LeaderAttempt<T, E>>,
    {
        let mut last = "no replica is known".to_owned();
        for round in 0.. {
            let first = self.get(group).or_else(|| {
                let mut replicas = replicas();
                let next = round % replicas.len().max(1);
                (next < replicas.len()).then(|| replicas.swap_remove(next))
            });
            if let Some(first) = first {
                let asked = first.clone();
                match timeout_at(deadline, self.follow(group, first, &attempt)).await {
                    Ok(Err(LeaderError::NoLeader(reason))) => last = reason,
                    Ok(response) => return response,
                    Err(_) => last = format!("{asked}: no response in time"),
                }
            }
            if Instant::now() + ELECTION_PAUSE >= deadline {
                break;
            }
            sleep(ELECTION_PAUSE).await;
        }
        Err(LeaderError::NoLeader(last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Response = LeaderAttempt<&'static str, &'static str>;

    /// Calls a group of three replicas, which answer by their address and how often anyone was asked before. Returns the
    /// replicas that the call asked.
    async fn check(
        response: impl Fn(&str, usize) -> Response,
        expected: Result<&str, LeaderError<&str>>,
        asked: &[&str],
    ) {
        let leaders = GroupLeaders::default();
        let log = Mutex::new(Vec::new());
        let replicas = || ["a:1", "b:1", "c:1"].map(str::to_owned).into();
        let attempt = |address: String| {
            let mut log = log.lock();
            let response = response(&address, log.len());
            log.push(address);
            async move { response }
        };
        let deadline = Instant::now() + ELECTION_PAUSE * 4;
        assert_eq!(leaders.call((), replicas, deadline, attempt).await, expected);
        assert_eq!(*log.lock(), asked);
        assert_eq!(leaders.get(()).is_some(), expected.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_names_the_leader() {
        let respond = |address: &str, _| match address {
            "c:1" => Response::Done("yes"),
            _ => Response::Redirect("c:1".to_owned()),
        };
        check(respond, Ok("yes"), &["a:1", "c:1"]).await;
    }

    #[tokio::test(start_paused = true)]
    async fn an_election_is_waited_for() {
        let respond = |address: &str, asked| match (address, asked) {
            ("b:1", 4..) => Response::Done("yes"),
            ("b:1", _) => Response::Redirect("b:1".to_owned()),
            _ => Response::Retry("an election is held".to_owned()),
        };
        let error = LeaderError::NoLeader("a:1: an election is held".to_owned());
        check(respond, Err(error), &["a:1", "b:1", "c:1", "a:1"]).await;
        let respond =
            |address: &str, asked| if asked == 3 { Response::Done("yes") } else { respond(address, asked) };
        check(respond, Ok("yes"), &["a:1", "b:1", "c:1", "a:1"]).await;
    }

    #[tokio::test(start_paused = true)]
    async fn two_that_name_each_other_are_left_after_some_rounds() {
        let respond = |address: &str, _| match address {
            "a:1" => Response::Redirect("b:1".to_owned()),
            "b:1" => Response::Redirect("a:1".to_owned()),
            _ => Response::Done("yes"),
        };
        let both = ["a:1", "b:1", "a:1", "b:1", "b:1", "a:1", "b:1", "a:1", "c:1"];
        check(respond, Ok("yes"), &both).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_is_final() {
        check(|_, _| Response::Final("no"), Err(LeaderError::Final("no")), &["a:1"]).await;
    }
}
