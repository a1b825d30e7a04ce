//! Sends instant queries, and the questions about their input, to the cluster's queriers.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use access::NamespaceOwner;
use alerts::{AlertOrigin, MissingClusters};
use cluster::{MemberRole, rendezvous};
use config::rules::{PartialResponse, RuleConfig, RuleReads, RuleScope};
use model::varint::ByteCursor;
use model::{ErrorKind, FloatHistogram, LabelSet, SampleValue, TimeRange, TimestampMs};
use parking_lot::Mutex;
use proto::connect::{Channel, RESERVED_MESSAGE_BYTES_MAX, reserving};
use proto::error::{are_scrapers_behind, is_unreachable, kind_of_status, row_of};
use proto::query::catch_up_client::CatchUpClient;
use proto::query::query_client::QueryClient;
use proto::query::rule_metrics_client::RuleMetricsClient;
use proto::query::{
    ContinuingRule, InputRequest, InputResponse, InstantRequest, InstantResponse, MissingMetrics,
    MissingRequest, NamedMetrics, RuleScope as WireScope, RuleTenant, StoredRequest,
};
use session::{KnownSession, PeerPath};
use storage::{MemoryPool, ReaderClass};
use tokio::time::{Instant, timeout_at};
use tonic::{Response, Status};
use tracing::warn;

use crate::RulerError;
use crate::definitions::load::LoadedGroup;
use crate::schedule::evaluation_span;

/// One sample of a result; all have the time that was asked for. In a backfill, the value is all samples of a series.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct QuerySample<V = SampleValue> {
    pub(crate) labels: LabelSet,
    pub(crate) value: V,
}

/// What a querier says about a result.
#[derive(Default)]
pub(crate) struct ResultNotes {
    pub(crate) warnings: Vec<String>,
    /// The clusters that the result of an alerting rule lacks.
    pub(crate) missing: Option<MissingClusters>,
    /// Its series that aggregate or join without such a cluster.
    pub(crate) partial_series: HashSet<LabelSet>,
    /// Whether that rule reads several clusters.
    pub(crate) has_origins: bool,
    /// The last time in which the own cluster lacked scrapes.
    pub(crate) scrape_gap: Option<TimeRange>,
}

/// Answers the queries of rules and of their templates.
pub(crate) trait RuleQueries {
    /// Whether answers have the cluster's external labels on every series, which are not stored.
    const ADDS_EXTERNAL_LABELS: bool;

    /// Evaluates a query at one time.
    async fn ask(&self, query: &str, time_ms: TimestampMs) -> Result<Vec<QuerySample>, RulerError>;
}

impl RuleQueries for LiveQueriers {
    const ADDS_EXTERNAL_LABELS: bool = true;

    async fn ask(&self, query: &str, time_ms: TimestampMs) -> Result<Vec<QuerySample>, RulerError> {
        let (address, response) = self.request_result(query, time_ms, InstantRequest::default()).await?;
        Ok(decode_response(&address, response)?.0)
    }
}

/// Asks one live querier after the other.
#[derive(Clone)]
pub(crate) struct LiveQueriers {
    pub(crate) session: KnownSession,
    /// For all queriers together.
    pub(crate) timeout: Duration,
    /// Spreads groups over queriers: each has its own order of preference.
    pub(crate) key: String,
    /// The address of the querier that last used up the whole timeout. It is asked last from then on.
    pub(crate) timed_out: Arc<Mutex<Option<String>>>,
    /// Each response reserves its memory here before it is read. Nothing else limits its size.
    pub(crate) memory: Arc<MemoryPool>,
    pub(crate) reads: RuleReads,
    /// Restricts the queries of rules and of their templates alike.
    pub(crate) owner: Option<NamespaceOwner>,
}

impl LiveQueriers {
    /// Evaluates the expression of a rule at one time. An alerting rule may go on without clusters that are away.
    ///
    /// # Errors
    /// [`RulerError::Query`]: a querier's refusal, or the last querier's error when none could answer.
    pub(crate) async fn evaluate(
        &self,
        rule: &RuleConfig,
        time_ms: TimestampMs,
        eval_ms: TimestampMs,
    ) -> Result<(Vec<QuerySample>, ResultNotes), RulerError> {
        let continuing = match rule {
            RuleConfig::Alerting(_) if self.reads.partial_response != Some(PartialResponse::Abort) => {
                Some(ContinuingRule::default())
            }
            // A sum over the partial results of a recording rule would be wrong.
            RuleConfig::Alerting(_) | RuleConfig::Recording(_) => None,
        };
        let request = InstantRequest { continuing, eval_ms: Some(eval_ms.0), ..InstantRequest::default() };
        let (address, response) = self.request_result(rule.expr(), time_ms, request).await?;
        decode_response(&address, response)
    }

    /// Returns the clusters that the series of an alerting rule come from.
    pub(crate) async fn find_origins(
        &self,
        query: &str,
        time_ms: TimestampMs,
    ) -> Result<HashMap<LabelSet, Vec<AlertOrigin>>, RulerError> {
        let continuing = Some(ContinuingRule { wants_origins: true });
        let request = InstantRequest { continuing, ..InstantRequest::default() };
        let (address, response) = self.request_result(query, time_ms, request).await?;
        let decode = |sample| Ok((decode_sample(&address, sample)?.labels, decode_origins(&sample.origins)));
        response.samples.iter().map(decode).collect()
    }

    #[tracing::instrument(target = "spans", name = "rule query", skip(self, time_ms, request))]
    async fn request_result(
        &self,
        query: &str,
        time_ms: TimestampMs,
        request: InstantRequest,
    ) -> Result<(String, InstantResponse), RulerError> {
        let request = &InstantRequest {
            group: self.key.clone(),
            query: query.to_owned(),
            time_ms: time_ms.0,
            scope: self.scope().into(),
            partial_response: self.reads.partial_response == Some(PartialResponse::Warn),
            tenant: self.tenant(),
            ..request
        };
        let client =
            |channel| QueryClient::new(channel).max_decoding_message_size(RESERVED_MESSAGE_BYTES_MAX);
        self.ask_in_turn(query, |channel| async move { client(channel).instant(request.clone()).await }).await
    }

    /// Returns for each rule which of its metrics have no series now.
    pub(crate) async fn find_missing_metrics(
        &self,
        rules: Vec<NamedMetrics>,
    ) -> Result<Vec<MissingMetrics>, RulerError> {
        let request = &MissingRequest {
            rules,
            scope: self.scope().into(),
            tenant: self.tenant(),
            time_ms: TimestampMs::now().0,
        };
        let answer = self.ask_in_turn("", |channel| async move {
            RuleMetricsClient::new(channel).missing(request.clone()).await
        });
        Ok(answer.await?.1.rules)
    }

    /// Asks at which of a group's evaluations the input of a query is incomplete. The times of the response have the group's offset.
    pub(crate) async fn check_input(
        &self,
        query: &str,
        group: &LoadedGroup,
        outage_start_ms: TimestampMs,
        evaluations: TimeRange,
    ) -> Result<InputResponse, RulerError> {
        let request = &InputRequest {
            query: query.to_owned(),
            scope: self.scope().into(),
            tenant: self.tenant(),
            start_ms: evaluations.start.0 - group.query_offset_ms,
            end_ms: evaluations.end.0 - group.query_offset_ms,
            step_ms: group.interval_ms,
            outage_start_ms: outage_start_ms.0 - group.query_offset_ms,
            now_ms: TimestampMs::now().0,
        };
        let answer = self.ask_in_turn(query, |channel| async move {
            catch_up_client(channel).input(request.clone()).await
        });
        Ok(answer.await?.1)
    }

    /// Returns the series with the names of a group's recording rules that have a value for the evaluation at one time.
    pub(crate) async fn list_stored(
        &self,
        group: &LoadedGroup,
        time_ms: TimestampMs,
    ) -> Result<HashSet<LabelSet>, RulerError> {
        let TimeRange { start, end } = evaluation_span(time_ms, group.interval_ms);
        let metrics = list_recorded_metrics(group);
        let request = &StoredRequest { metrics, tenant: self.tenant(), start_ms: start.0, end_ms: end.0 };
        let answer = self
            .ask_in_turn("", |channel| async move { catch_up_client(channel).stored(request.clone()).await });
        let (address, response) = answer.await?;
        let external = session::external_labels(&self.session.state());
        let mut stored = HashSet::new();
        for bytes in &response.series {
            let labels =
                LabelSet::from_bytes(bytes).map_err(|error| malformed(&address, "label set", &error))?;
            stored.insert(external.canonical(&labels));
        }
        Ok(stored)
    }

    /// Returns the first response of a querier, with its address.
    async fn ask_in_turn<T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        query: &str,
        call: impl Fn(Channel) -> F,
    ) -> Result<(String, T), RulerError> {
        let mut last_error =
            RulerError::Query { kind: ErrorKind::Unavailable, message: "no querier is live".to_owned() };
        let mut behind = None;
        // One deadline for all queriers: a slow query is slow on each of them, and its whole group waits for it.
        let deadline = Instant::now() + self.timeout;
        for address in self.preferred_addresses() {
            let status = match self.ask_one(&address, deadline, &call).await {
                Ok(response) => return Ok((address, response.into_inner())),
                Err(status) => status,
            };
            // A querier that has just started may wait for scrapers although the cluster had no outage, so the others are asked too.
            if are_scrapers_behind(&status) {
                behind = Some(RulerError::ScrapersBehind(status.message().to_owned()));
                continue;
            }
            let kind = kind_of_status(&status);
            let message = format!("{address}: {}", status.message());
            // Every querier would refuse an invalid or too large query.
            if !row_of(kind).retry {
                return Err(RulerError::Query { kind, message: status.message().to_owned() });
            }
            last_error = RulerError::Query { kind, message };
            if Instant::now() >= deadline {
                // Ask this querier last from now on. It may hang although its membership is live, and then no query of
                // the group would reach the other queriers.
                *self.timed_out.lock() = Some(address);
                break;
            }
            warn!(address, query, error = status.message(), "querier not responding; trying the next one");
        }
        Err(behind.unwrap_or(last_error))
    }

    fn scope(&self) -> WireScope {
        match self.reads.scope {
            None => WireScope::Unset,
            Some(RuleScope::Own) => WireScope::Own,
            Some(RuleScope::All) => WireScope::All,
        }
    }

    /// Returns what a tenant's rules are restricted to; `None` for rules that may read everything.
    fn tenant(&self) -> Option<RuleTenant> {
        let owner = self.owner.as_ref()?;
        let values = owner.readable.limited()?.values().iter().cloned().collect();
        Some(RuleTenant { name: owner.tenant.clone(), label: owner.label.clone(), values })
    }

    fn preferred_addresses(&self) -> Vec<String> {
        let state = self.session.state();
        let live = state.live(MemberRole::Querier).map(|member| member.node);
        let preferred = rendezvous::preference(self.key.as_bytes(), live);
        let mut addresses: Vec<String> =
            preferred.into_iter().filter_map(|node| state.grpc_address(node).map(str::to_owned)).collect();
        let timed_out = self.timed_out.lock();
        addresses.sort_by_key(|address| timed_out.as_ref() == Some(address));
        addresses
    }

    async fn ask_one<T, F: Future<Output = Result<T, Status>>>(
        &self,
        address: &str,
        deadline: Instant,
        call: &impl Fn(Channel) -> F,
    ) -> Result<T, Status> {
        let paths = self.session.paths();
        let path = paths.to(address);
        let call = async {
            let first = call(self.open(&path)?);
            tokio::select! {
                biased;
                response = first => response,
                // The link is broken, and a call on it would hang until the timeout.
                () = paths.replaced(&path) => call(self.open(&paths.to(address))?).await,
            }
        };
        let Ok(response) = timeout_at(deadline, call).await else {
            return Err(Status::deadline_exceeded("no answer in time"));
        };
        if response.as_ref().is_err_and(is_unreachable) {
            paths.suspect(address);
        }
        response
    }

    fn open(&self, path: &PeerPath) -> Result<Channel, Status> {
        let channel = self.session.paths().channel(path);
        let channel = channel.map_err(|error| Status::unavailable(service::chain(&error)))?;
        Ok(reserving(channel, &self.memory, ReaderClass::Rule, "ruler"))
    }
}

fn catch_up_client(channel: Channel) -> CatchUpClient<Channel> {
    CatchUpClient::new(channel).max_decoding_message_size(RESERVED_MESSAGE_BYTES_MAX)
}

fn list_recorded_metrics(group: &LoadedGroup) -> Vec<String> {
    let names: BTreeSet<&String> = group.recording_rules().map(|rule| &rule.record).collect();
    names.into_iter().cloned().collect()
}

fn malformed(address: &str, what: &str, error: &dyn std::fmt::Display) -> RulerError {
    RulerError::Query {
        kind: ErrorKind::Internal,
        message: format!("{address} sent a malformed {what}: {error}"),
    }
}

fn decode_response(
    address: &str,
    response: InstantResponse,
) -> Result<(Vec<QuerySample>, ResultNotes), RulerError> {
    let InstantResponse { samples, warnings, missing, scrape_gap, has_origins } = response;
    // A warning about dropped series would repeat for as long as the entry exists. The rule's status logs it once.
    for warning in warnings.iter().filter(|warning| !warning.contains(drops::SETTING)) {
        warn!(address, warning, "rule query returned a warning");
    }
    let mut decoded = Vec::with_capacity(samples.len());
    let mut partial_series = HashSet::new();
    for sample in samples {
        let result = decode_sample(address, &sample)?;
        partial_series.extend(sample.is_partial.then(|| result.labels.clone()));
        decoded.push(result);
    }
    let missing = missing.map(|missing| MissingClusters {
        away: decode_origins(&missing.away),
        read: decode_origins(&missing.read),
    });
    let now_ms = TimestampMs::now();
    let scrape_gap = scrape_gap.map(|gap| TimeRange::new(now_ms - gap.start_age_ms, now_ms - gap.end_age_ms));
    Ok((decoded, ResultNotes { warnings, missing, partial_series, has_origins, scrape_gap }))
}

fn decode_origins<T: FromIterator<AlertOrigin>>(origins: &[u64]) -> T {
    origins.iter().copied().map(AlertOrigin).collect()
}

fn decode_sample(address: &str, sample: &proto::query::Sample) -> Result<QuerySample, RulerError> {
    let labels =
        LabelSet::from_bytes(&sample.labels).map_err(|error| malformed(address, "label set", &error))?;
    if sample.histogram.is_empty() {
        return Ok(QuerySample { labels, value: SampleValue::Float(sample.value) });
    }
    let histogram = FloatHistogram::read_from(&mut ByteCursor::new(&sample.histogram));
    let histogram = histogram.map_err(|error| malformed(address, "histogram", &error))?;
    Ok(QuerySample { labels, value: SampleValue::Histogram(Arc::new(histogram)) })
}
