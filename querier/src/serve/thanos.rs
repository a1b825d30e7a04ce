//! Thanos's gRPC services over this cluster, so that an unmodified Thanos Querier reads Norn as one of its stores.
//!
//! [`info`] announces the store's contents, [`series`] and [`labels`] are the StoreAPI, [`pages`] serves the Querier's web
//! pages, and [`query`] evaluates whole queries for a Querier in distributed mode. A querier with a cluster of its own serves
//! only that cluster, since a Querier that it reads may read it as well.
//!
//! Thanos's expectations of a store beyond its `.proto` files are documented where they are met; observed with Thanos 0.42.

mod info;
mod labels;
mod pages;
mod query;
mod series;
mod snappy;

use std::sync::Arc;

use api::{ApiError, Completeness, Queries, RulesSource, TargetsSource};
use futures::stream::{self, BoxStream, StreamExt as _};
use model::{LabelSet, Matcher};
use proto::error::status;
use proto::selectors::matchers_from_wire;
use proto::store;
use proto::thanos::exemplars_server::ExemplarsServer;
use proto::thanos::info::info_server::InfoServer;
use proto::thanos::metadata_server::MetadataServer;
use proto::thanos::query_server::QueryServer;
use proto::thanos::rules_server::RulesServer;
use proto::thanos::status_server::StatusServer;
use proto::thanos::store_server::StoreServer;
use proto::thanos::targets_server::TargetsServer;
use proto::thanos::{self as wire, PartialResponseStrategy, label_matcher};
use selection::ExternalLabels;
use tonic::Status;
use tonic::service::Routes;

use crate::clusters::ClusterSet;

/// The messages of one response.
type MessageStream<T> = BoxStream<'static, Result<T, Status>>;

/// Answers as a Thanos store does.
#[derive(Clone)]
pub(crate) struct ThanosServices {
    pub(crate) clusters: Arc<ClusterSet>,
    pub(crate) queries: Arc<Queries>,
    pub(crate) targets: Arc<dyn TargetsSource>,
    pub(crate) rules: Arc<dyn RulesSource>,
}

impl ThanosServices {
    /// Returns all services.
    pub(crate) fn routes(self) -> Routes {
        let routes = Routes::new(InfoServer::new(self.clone()))
            .add_service(StoreServer::new(self.clone()))
            .add_service(RulesServer::new(self.clone()))
            .add_service(TargetsServer::new(self.clone()))
            .add_service(ExemplarsServer::new(self.clone()))
            .add_service(MetadataServer::new(self.clone()))
            .add_service(StatusServer::new(self.clone()))
            .add_service(QueryServer::new(self));
        Routes::from(routes.into_axum_router().layer(axum::middleware::from_fn(snappy::translate)))
    }

    /// Returns the external labels of the local cluster; empty if there is no local cluster.
    fn external(&self) -> ExternalLabels {
        let own = self.clusters.own.as_ref().and_then(|own| own.known());
        own.map(|known| ExternalLabels::new(&known.external)).unwrap_or_default()
    }
}

fn refuse(error: &ApiError) -> Status {
    status(error.kind(), error.to_string())
}

/// A Querier that aborts wants everything or an error: it fails a query at the first warning.
fn completeness(is_partial_disabled: bool, strategy: PartialResponseStrategy) -> Completeness {
    match strategy {
        PartialResponseStrategy::Warn if !is_partial_disabled => Completeness::Partial,
        _ => Completeness::Exact,
    }
}

async fn matchers(matchers: &[wire::LabelMatcher]) -> Result<Vec<Matcher>, Status> {
    let op = |matcher: &wire::LabelMatcher| match matcher.r#type() {
        label_matcher::Type::Eq => store::matcher::Op::Equal,
        label_matcher::Type::Neq => store::matcher::Op::NotEqual,
        label_matcher::Type::Re => store::matcher::Op::Regex,
        label_matcher::Type::Nre => store::matcher::Op::NotRegex,
    };
    let convert = |matcher: &wire::LabelMatcher| store::Matcher {
        op: op(matcher).into(),
        name: matcher.name.clone(),
        value: matcher.value.clone(),
    };
    matchers_from_wire(&matchers.iter().map(convert).collect::<Vec<_>>()).await
}

fn wire_labels(labels: &LabelSet) -> Vec<wire::Label> {
    labels.iter().map(wire_label).collect()
}

fn wire_label((name, value): (&str, &str)) -> wire::Label {
    wire::Label { name: name.as_bytes().to_vec(), value: value.as_bytes().to_vec() }
}

/// Returns a short response.
fn messages<T: Send + 'static>(messages: impl IntoIterator<Item = T>) -> MessageStream<T> {
    let messages: Vec<Result<T, Status>> = messages.into_iter().map(Ok).collect();
    stream::iter(messages).boxed()
}
