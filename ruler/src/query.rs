//! Sends instant queries to the cluster's queriers.

use std::sync::Arc;
use std::time::Duration;

use access::NamespaceOwner;
use cluster::{ClusterLevel, MemberRole, rendezvous};
use config::rules::{PartialResponse, RuleReads, RuleScope};
use model::varint::ByteCursor;
use model::{ErrorKind, FloatHistogram, LabelSet, SampleValue, TimestampMs};
use proto::connect::MESSAGE_BYTES_MAX;
use proto::error::{is_unreachable, kind_of_status, row_of};
use proto::query::query_client::QueryClient;
use proto::query::{InstantRequest, InstantResponse, RuleScope as WireScope, RuleTenant};
use session::{ClusterSession, PeerPath};
use tonic::{Code, Status};
use tracing::warn;

use crate::RulerError;

/// One sample of a result; all have the time that was asked for. In a backfill, the value is all samples of a series.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct QuerySample<V = SampleValue> {
    pub(crate) labels: LabelSet,
    pub(crate) value: V,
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
        self.instant(query, time_ms).await
    }
}

/// Asks one live querier after the other.
#[derive(Clone)]
pub(crate) struct LiveQueriers {
    pub(crate) session: Arc<ClusterSession>,
    pub(crate) timeout: Duration,
    /// Spreads groups over queriers: each has its own order of preference.
    pub(crate) key: String,
    pub(crate) reads: RuleReads,
    /// Restricts the queries of rules and of their templates alike.
    pub(crate) owner: Option<NamespaceOwner>,
}

impl LiveQueriers {
    /// Evaluates a query at one time.
    ///
    /// # Errors
    /// [`RulerError::Query`]: a querier's refusal, or the last querier's error when none could answer.
    #[tracing::instrument(target = "spans", name = "rule query", skip(self, time_ms))]
    pub(crate) async fn instant(
        &self,
        query: &str,
        time_ms: TimestampMs,
    ) -> Result<Vec<QuerySample>, RulerError> {
        let mut last =
            RulerError::Query { kind: ErrorKind::Unavailable, message: "no querier is live".to_owned() };
        let scope = match self.reads.scope {
            None => WireScope::Unset,
            Some(RuleScope::Own) => WireScope::Own,
            Some(RuleScope::All) => WireScope::All,
        };
        let partial_response = self.reads.partial_response == Some(PartialResponse::Warn);
        let request = InstantRequest {
            query: query.to_owned(),
            time_ms: time_ms.0,
            scope: scope.into(),
            partial_response,
            tenant: self.tenant()?,
        };
        for address in self.addresses() {
            let status = match self.ask_one(&address, request.clone()).await {
                Ok(response) => return decode(&address, response),
                Err(status) => status,
            };
            let kind = kind_of_status(&status);
            let message = format!("{address}: {}", status.message());
            if !row_of(kind).retry {
                return Err(RulerError::Query { kind, message: status.message().to_owned() });
            }
            warn!(address, query, error = status.message(), "querier not responding; trying the next one");
            last = RulerError::Query { kind, message };
        }
        Err(last)
    }

    fn tenant(&self) -> Result<Option<RuleTenant>, RulerError> {
        let Some((owner, scope)) =
            self.owner.as_ref().and_then(|owner| Some((owner, owner.readable.limited()?)))
        else {
            return Ok(None);
        };
        if self.session.state().level < ClusterLevel::TENANTS {
            let message =
                "rules of tenants need cluster level 4: finish the upgrade (norn admin level)".to_owned();
            return Err(RulerError::Query { kind: ErrorKind::Unavailable, message });
        }
        let values = scope.values().iter().cloned().collect();
        Ok(Some(RuleTenant { name: owner.tenant.clone(), label: owner.label.clone(), values }))
    }

    fn addresses(&self) -> Vec<String> {
        let state = self.session.state();
        let live = state.live(MemberRole::Querier).map(|member| member.node);
        let preferred = rendezvous::preference(self.key.as_bytes(), live);
        preferred.into_iter().filter_map(|node| state.grpc_address(node).map(str::to_owned)).collect()
    }

    async fn ask_one(&self, address: &str, request: InstantRequest) -> Result<InstantResponse, Status> {
        let paths = self.session.paths();
        let path = paths.to(address);
        let call = async {
            tokio::select! {
                biased;
                response = self.ask_by(&path, request.clone()) => response,
                () = paths.replaced(&path) => self.ask_by(&paths.to(address), request).await,
            }
        };
        let late = |_| Status::new(Code::DeadlineExceeded, "no answer in time");
        let response = tokio::time::timeout(self.timeout, call).await.map_err(late)?;
        if response.as_ref().is_err_and(is_unreachable) {
            paths.suspect(address);
        }
        response
    }

    async fn ask_by(&self, path: &PeerPath, request: InstantRequest) -> Result<InstantResponse, Status> {
        let channel = self
            .session
            .paths()
            .channel(path)
            .map_err(|error| Status::unavailable(service::chain(&error)))?;
        let mut client = QueryClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        Ok(client.instant(request).await?.into_inner())
    }
}

fn decode(address: &str, response: InstantResponse) -> Result<Vec<QuerySample>, RulerError> {
    for warning in &response.warnings {
        warn!(address, warning, "rule query returned a warning");
    }
    let malformed = |what: &str, error: &dyn std::fmt::Display| RulerError::Query {
        kind: ErrorKind::Internal,
        message: format!("{address} sent a malformed {what}: {error}"),
    };
    let sample = |sample: proto::query::Sample| {
        let labels = LabelSet::from_bytes(&sample.labels).map_err(|error| malformed("label set", &error))?;
        if sample.histogram.is_empty() {
            return Ok(QuerySample { labels, value: SampleValue::Float(sample.value) });
        }
        let histogram = FloatHistogram::read_from(&mut ByteCursor::new(&sample.histogram));
        let histogram = histogram.map_err(|error| malformed("histogram", &error))?;
        Ok(QuerySample { labels, value: SampleValue::Histogram(Arc::new(histogram)) })
    };
    response.samples.into_iter().map(sample).collect()
}
