//! Which samples of an HA pair are accepted. The control state records it, and is changed only when a request needs that.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use cluster::{ClusterLevel, ControlCommand, ControlResponse, ElectedReplica, HaReport};
use config::norn::HaPairLabels;
use consensus::RaftGroup;
use intake::{HaSender, HaVerdict};
use model::{ErrorKind, TimeRange, TimestampMs};
use parking_lot::Mutex;
use session::{ClusterSession, KnownSession, SessionError, WhenKnown};
use storage::StorageError;

use super::now_ms;

/// Implements the interface by which the push intake elects replicas.
pub(super) struct HaPairsPort {
    control: RaftGroup,
    pub(super) labels: ArcSwap<HaPairLabels>,
    elections: WhenKnown<PairElections>,
}

/// The elections as this ingester knows them.
struct PairElections {
    session: KnownSession,
    /// Held during a proposal, since a sender has many requests in flight.
    asking: tokio::sync::Mutex<()>,
    /// The latest responses, which the local control state may not have yet.
    responses: Mutex<BTreeMap<String, ElectedReplica>>,
    /// What elected replicas stored while the control group did not answer, by pair.
    unrecorded: Mutex<BTreeMap<String, HaReport>>,
}

impl HaPairsPort {
    pub(super) fn new(control: RaftGroup, session: Arc<ClusterSession>, labels: HaPairLabels) -> Self {
        let elections = WhenKnown::new(session, |session| PairElections {
            session,
            asking: tokio::sync::Mutex::default(),
            responses: Mutex::default(),
            unrecorded: Mutex::default(),
        });
        Self { control, labels: ArcSwap::from_pointee(labels), elections }
    }
}

impl PairElections {
    /// Returns the state of a pair, if known.
    fn known(&self, pair: &str) -> Option<ElectedReplica> {
        let agreed = self.session.state().ha_pairs.get(pair).cloned();
        let answered = self.responses.lock().get(pair).cloned();
        [answered, agreed].into_iter().flatten().max_by_key(recency)
    }

    /// Returns the state of a pair, if a report would not change it.
    fn unchanged_election(&self, pair: &str, report: &HaReport) -> Option<ElectedReplica> {
        self.known(pair).filter(|known| known.after(report).is_none())
    }

    /// Returns the state of a pair with a report, which is proposed if it changes anything.
    async fn elect(&self, pair: &str, report: &HaReport) -> Result<ElectedReplica, StorageError> {
        if let Some(elected) = self.unchanged_election(pair, report) {
            return Ok(elected);
        }
        // A refused command would still be an entry in the log, for each request of each surplus pair.
        let room = self.session.state().check_room_for_pair(pair, report.at_ms);
        room.map_err(|failure| StorageError::new(ErrorKind::Invalid, failure.to_string()))?;
        let _guard = self.asking.lock().await;
        match self.record(pair, report).await {
            Ok(ControlResponse::HaPair(elected)) => Ok(elected),
            Ok(other) => {
                let message = format!("unexpected response to an HA pair election: {other:?}");
                Err(StorageError::new(ErrorKind::Internal, message))
            }
            // Sending again would not help.
            Err(SessionError::Refused(failure)) => {
                Err(StorageError::new(ErrorKind::Invalid, failure.to_string()))
            }
            // While no election is possible, the elected replica is still accepted.
            Err(error) => match self.known(pair).filter(|known| known.replica == report.replica) {
                Some(known) => {
                    self.note_unrecorded(pair, report);
                    Ok(known.after(report).unwrap_or(known))
                }
                None => Err(error.into()),
            },
        }
    }

    /// Proposes what was stored without the control group, so that no standby claims that time, and then the report.
    async fn record(&self, pair: &str, report: &HaReport) -> Result<ControlResponse, SessionError> {
        let unrecorded = self.unrecorded.lock().get(pair).cloned();
        if let Some(earlier) = unrecorded {
            self.propose(pair, &earlier).await?;
            self.unrecorded.lock().remove(pair);
        }
        match self.unchanged_election(pair, report) {
            Some(elected) => Ok(ControlResponse::HaPair(elected)),
            None => self.propose(pair, report).await,
        }
    }

    /// Proposes a report, and remembers the response.
    async fn propose(&self, name: &str, report: &HaReport) -> Result<ControlResponse, SessionError> {
        let command = ControlCommand::HearSamples { pair: name.to_owned(), report: report.clone() };
        let elected = match self.session.propose(&command).await? {
            ControlResponse::HaPair(elected) => elected,
            other => return Ok(other),
        };
        let state = self.session.state();
        let mut responses = self.responses.lock();
        responses.retain(|pair, response| match state.ha_pairs.get(pair) {
            Some(agreed) => recency(agreed) < recency(response),
            None => !response.is_silent(report.at_ms),
        });
        responses.insert(name.to_owned(), elected.clone());
        Ok(ControlResponse::HaPair(elected))
    }

    fn note_unrecorded(&self, pair: &str, report: &HaReport) {
        let mut unrecorded = self.unrecorded.lock();
        let state = self.session.state();
        unrecorded.retain(|pair, _| state.ha_pairs.contains_key(pair));
        let mut all = report.clone();
        if let Some(earlier) = unrecorded.get(pair).filter(|earlier| earlier.replica == report.replica) {
            all.oldest_ms = all.oldest_ms.min(earlier.oldest_ms);
            all.newest_ms = all.newest_ms.max(earlier.newest_ms);
        }
        unrecorded.insert(pair.to_owned(), all);
    }
}

/// Orders the states of one pair.
fn recency(elected: &ElectedReplica) -> (Option<u64>, TimestampMs) {
    (elected.version, elected.heard_ms)
}

#[async_trait::async_trait]
impl intake::HaPairs for HaPairsPort {
    fn labels(&self) -> Arc<HaPairLabels> {
        self.labels.load_full()
    }

    fn shards_decide(&self) -> bool {
        let elections = self.elections.try_get();
        elections.is_ok_and(|elections| elections.session.state().level >= ClusterLevel::SAMPLE_SENDERS)
    }

    async fn hear(
        &self,
        caller: &access::Caller,
        sender: HaSender<'_>,
        times: TimeRange,
    ) -> Result<HaVerdict, StorageError> {
        let elections = self.elections.try_get()?;
        let HaSender { pair, replica } = sender;
        let prefix = pair.prefix();
        let pair = pair.to_string();
        if times.is_empty() {
            let elected = elections.known(&pair).map_or_else(|| replica.to_owned(), |known| known.replica);
            return Ok(HaVerdict { elected, ..HaVerdict::default() });
        }
        let at_ms = now_ms(&self.control).await?;
        if !prefix.is_empty() && elections.known(&pair).is_none() {
            let state = elections.session.state();
            let own = state
                .ha_pairs
                .iter()
                .filter(|(name, one)| name.starts_with(&prefix) && !one.is_silent(at_ms));
            if let Some(message) = caller.exceeds_share("ha_pairs", own.count() + 1, cluster::PAIRS_MAX) {
                return Err(StorageError::new(ErrorKind::Invalid, message));
            }
        }
        let report =
            HaReport { replica: replica.to_owned(), at_ms, oldest_ms: times.start, newest_ms: times.end };
        let state = elections.elect(&pair, &report).await?;
        Ok(HaVerdict {
            stored: state.times_of(replica),
            failover_ms: state.find_failover_ms(),
            elected: state.replica,
        })
    }
}
