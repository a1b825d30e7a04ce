//! Requests that only heads answer: cardinality by name and value, exemplars, and metric metadata, which a head keeps after it
//! drops the samples.

use std::collections::BTreeSet;

use model::{ErrorKind, MetricMetadata, SeriesCardinality, SeriesExemplars};
use proto::connect::{Channel, keep_reserved};
use proto::convert::{cardinality_from_wire, exemplars_from_wire, metadata_from_wire};
use proto::store::store_client::StoreClient;
use proto::store::{CardinalityRequest, ExemplarsRequest, MetadataRequest};
use selection::ExternalLabels;
use storage::{LabelRequest, LabelResponse, StorageError};

use super::view::ClusterView;
use crate::data_nodes::select::in_time;
use crate::data_nodes::{CallError, PartResponses, ViewOptions};

/// Each shard is asked for this multiple of the wanted entries, and for a minimum number. Series are spread over shards by
/// hash, so an entry that is large overall is then rarely missing from a shard's response.
const ENTRIES_FACTOR: usize = 4;
const ENTRIES_MIN: usize = 1000;

/// Returns the options of a view for responses that come in one message, whose memory the channel reserves.
fn reserving_options(view: &ClusterView) -> ViewOptions<'_> {
    ViewOptions { response_memory: Some(view.engine.memory()), ..view.options() }
}

/// Returns the exemplars of all shards, sorted by the labels of their series.
pub(crate) async fn exemplars(
    view: &ClusterView,
    request: &LabelRequest,
) -> Result<LabelResponse<SeriesExemplars>, StorageError> {
    let base = ExemplarsRequest {
        scope: None,
        selectors: view.labels_request(request).selectors,
        start_ms: request.range.start.0,
        end_ms: request.range.end.0,
    };
    let call = |mut client: StoreClient<Channel>, scope| {
        let request = ExemplarsRequest { scope: Some(scope), ..base.clone() };
        async move {
            let (mut response, _reservation) = keep_reserved(in_time(client.exemplars(request)).await?);
            let served = std::mem::take(&mut response.served);
            let found = exemplars_from_wire(response).map_err(|error| {
                let text = format!("a peer sent malformed labels: {error}");
                CallError::Local(StorageError::with_source(ErrorKind::Corrupt, text, error))
            });
            Ok((found?, served))
        }
    };
    let plan = view.all_heads()?;
    let response = view.data_nodes.read_plan(reserving_options(view), &plan, call).await;
    let PartResponses { parts, warnings } = view.check_response(response).await?;
    let mut found: Vec<SeriesExemplars> = parts.into_iter().flatten().collect();
    found.iter_mut().for_each(|series| series.labels = view.external.attach(&series.labels));
    found.retain(|series| request.selectors.iter().any(|m| ExternalLabels::accepts(m, &series.labels)));
    found.sort_by(|a, b| a.labels.cmp(&b.labels));
    // A series may be in two shards: after a split, or in two forms.
    found.dedup_by(|next, last| {
        let is_same = next.labels == last.labels;
        if is_same {
            last.exemplars.append(&mut next.exemplars);
            last.exemplars.sort_by_key(|exemplar| exemplar.time_ms);
        }
        is_same
    });
    Ok(view.labelled(found, None, warnings))
}

/// Adds up the cardinality statistics of all shards.
pub(crate) async fn cardinality(
    view: &ClusterView,
    entries_max: usize,
) -> Result<SeriesCardinality, StorageError> {
    let requested = entries_max.saturating_mul(ENTRIES_FACTOR).max(ENTRIES_MIN) as u64;
    let call = |mut client: StoreClient<Channel>, scope| {
        let request = CardinalityRequest { scope: Some(scope), entries_max: requested };
        async move {
            let (mut response, _reservation) = keep_reserved(in_time(client.cardinality(request)).await?);
            let served = std::mem::take(&mut response.served);
            Ok((cardinality_from_wire(response), served))
        }
    };
    let plan = view.all_heads()?;
    let response = view.data_nodes.read_plan(reserving_options(view), &plan, call).await;
    let mut total = SeriesCardinality::default();
    view.check_response(response).await?.parts.into_iter().for_each(|part| total.merge(part));
    total.metrics.truncate(entries_max);
    total.pairs.truncate(entries_max);
    Ok(total)
}

/// Returns the metadata of one family or of all, sorted, each entry once.
pub(crate) async fn metadata(
    view: &ClusterView,
    family: Option<&str>,
) -> Result<LabelResponse<MetricMetadata>, StorageError> {
    let family = family.unwrap_or_default();
    let call = |mut client: StoreClient<Channel>, scope| {
        let request = MetadataRequest { scope: Some(scope), family: family.to_owned() };
        async move {
            let (response, _reservation) = keep_reserved(in_time(client.metadata(request)).await?);
            Ok((response.metadata, response.served))
        }
    };
    let plan = view.all_heads()?;
    let response = view.data_nodes.read_plan(reserving_options(view), &plan, call).await;
    let PartResponses { parts, warnings } = view.check_response(response).await?;
    let entries: BTreeSet<_> = parts.into_iter().flatten().map(metadata_from_wire).collect();
    Ok(view.labelled(entries.into_iter().collect(), None, warnings))
}
