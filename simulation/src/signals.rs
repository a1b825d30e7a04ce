//! Answers the queries of rules: series that come and go as the seed says, so that each check knows which were there.

use model::LabelSet;
use proto::query::query_server::Query;
use proto::query::{InstantRequest, InstantResponse, ReachRequest, ReachResponse, Sample};
use tonic::{Request, Response, Status};

use crate::environment::SimulationEnvironment;
use crate::progress::ProgressLog;
use crate::random::SplitMix;

/// Number of series that may be there.
const SIGNALS: u64 = 4;
/// The minimum time that a series stays present, or absent.
const PHASE_MS: i64 = 2_500;
/// Label with the number of a series.
const SIGNAL_LABEL: &str = "signal";

/// The querier that rulers ask.
pub(crate) struct SignalService {
    seed: u64,
    progress: ProgressLog,
}

impl SignalService {
    pub(crate) fn new(environment: &SimulationEnvironment) -> Self {
        Self { seed: environment.seed, progress: environment.progress.clone() }
    }
}

/// Returns whether a series is there at a time. The first one always is.
fn is_there(seed: u64, signal: u64, time_ms: i64) -> bool {
    let phase = time_ms.div_euclid(PHASE_MS);
    signal == 0 || SplitMix::new(seed, &format!("signal {signal} in phase {phase}")).chance(600)
}

/// Returns whether the series of an alert is there at a time.
pub(crate) fn burns(seed: u64, alert: &LabelSet, time_ms: i64) -> bool {
    alert.get(SIGNAL_LABEL).parse().is_ok_and(|signal| is_there(seed, signal, time_ms))
}

/// Returns whether the series of an alert is there all the time between two times.
pub(crate) fn burns_throughout(seed: u64, alert: &LabelSet, from_ms: i64, until_ms: i64) -> bool {
    let phases = from_ms.div_euclid(PHASE_MS)..=until_ms.div_euclid(PHASE_MS);
    phases.into_iter().all(|phase| burns(seed, alert, phase * PHASE_MS))
}

#[tonic::async_trait]
impl Query for SignalService {
    async fn instant(&self, request: Request<InstantRequest>) -> Result<Response<InstantResponse>, Status> {
        let InstantRequest { time_ms, .. } = request.into_inner();
        self.progress.note("evaluation of a rule".to_owned());
        let sample = |signal: u64| {
            let labels = LabelSet::from_pairs([(SIGNAL_LABEL, signal.to_string())]);
            Sample { labels: labels.as_bytes().to_vec().into(), time_ms, value: 1.0, ..Sample::default() }
        };
        let there = (0..SIGNALS).filter(|signal| is_there(self.seed, *signal, time_ms));
        let samples = there.map(sample).collect();
        Ok(Response::new(InstantResponse { samples, ..InstantResponse::default() }))
    }

    async fn reach(&self, _: Request<ReachRequest>) -> Result<Response<ReachResponse>, Status> {
        Ok(Response::new(ReachResponse {}))
    }
}
