//! Lists of label names, label values and series. Peers list what is stored, so external labels are added here.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::TRUNCATED;
use model::labels::METRIC_NAME;
use model::{ErrorKind, LabelSet, MatchOp, Matcher, TimeRange};
use proto::convert::{matcher_to_wire, matchers_to_wire};
use proto::store::{self as wire, LabelsRequest};
use selection::ExternalLabels;
use service::WorkLength;
use storage::{LabelRequest, LabelResponse, StorageError};

use super::late;
use super::merge::{merge_values, truncate};
use super::view::ClusterView;
use crate::data_nodes::PartResponses;
use crate::data_nodes::lists::{self, ListCall, PeerList};

/// The most memory of lists that are merged on an async thread: about a millisecond's work.
const INLINE_BYTES_MAX: u64 = 1 << 20;

/// The series of all peers' lists.
struct MergedSeries {
    values: Vec<LabelSet>,
    /// The length of the longest list of one peer.
    longest: usize,
}

impl ClusterView {
    pub(super) async fn list_names(
        &self,
        request: &LabelRequest,
    ) -> Result<LabelResponse<String>, StorageError> {
        let PartResponses { parts, mut warnings } = self.texts(ListCall::Names, request).await?;
        let mut values = merge_values(parts);
        for name in self.external.former().iter().map(|(name, _)| name).collect::<BTreeSet<_>>() {
            // Series may have a label that the cluster no longer has with former values alone.
            if let Ok(at) = values.binary_search(name)
                && self.external.get(name).is_none()
            {
                let displayed =
                    self.read_values(name, &LabelRequest { limit: Some(1), ..request.clone() }).await?;
                if displayed.parts.iter().all(Vec::is_empty) {
                    values.remove(at);
                    add_warnings(&mut warnings, displayed.warnings);
                }
            }
        }
        if !self.external.is_empty() && !values.is_empty() {
            values = merge_values([values, self.external.names().map(str::to_owned).collect()]);
        }
        Ok(self.labelled(values, request.limit, warnings))
    }

    pub(super) async fn list_values(
        &self,
        name: &str,
        request: &LabelRequest,
    ) -> Result<LabelResponse<String>, StorageError> {
        let PartResponses { parts, warnings } = self.read_values(name, request).await?;
        Ok(self.labelled(merge_values(parts), request.limit, warnings))
    }

    /// Returns the values of a label as queries see them, unmerged.
    async fn read_values(
        &self,
        name: &str,
        request: &LabelRequest,
    ) -> Result<PartResponses<Vec<String>>, StorageError> {
        let PartResponses { mut parts, mut warnings } = self.texts(ListCall::Values(name), request).await?;
        let is_stored = parts.iter().any(|part| !part.is_empty());
        if self.external.former().iter().any(|(former, _)| former == name) {
            for part in &mut parts {
                let displayed = part.iter().map(|stored| self.external.displayed_value(name, stored));
                *part = displayed.filter(|value| !value.is_empty()).map(str::to_owned).collect();
            }
        }
        if let Some(value) = self.external.get(name) {
            // The external value belongs to each series that has none of its own. Usually no series has one, and then the index
            // tells whether there is any series, without a look at them.
            let found = if request.selectors.is_empty() && !is_stored {
                self.has_series(request.range).await?
            } else {
                self.any_without(name, request).await?
            };
            if found.parts.contains(&true) {
                parts.push(vec![value.to_owned()]);
            } else {
                // A shard may have gone since the first read.
                add_warnings(&mut warnings, found.warnings);
            }
        }
        Ok(PartResponses { parts, warnings })
    }

    pub(super) async fn list_series(
        &self,
        request: &LabelRequest,
    ) -> Result<LabelResponse<LabelSet>, StorageError> {
        let wire_request = self.labels_request(request);
        let peer_limit = Some(wire_request.limit as usize).filter(|limit| *limit > 0);
        let PartResponses { parts: lists, mut warnings } = self.list(ListCall::Series, wire_request).await?;
        // Decoding and sorting a long list would hold up the pushes that this querier passes on.
        let size =
            WorkLength::short_if(lists.iter().map(PeerList::size_bytes).sum::<u64>() <= INLINE_BYTES_MAX);
        let external = Arc::clone(&self.external);
        let selected = request.clone();
        let merged = size
            .run_in(self.admission.reader().work_pool(), move || {
                merge_series(lists, peer_limit, &external, &selected)
            })
            .await;
        let MergedSeries { values, longest } = merged.map_err(|panic| {
            StorageError::with_source(ErrorKind::Internal, "merging lists failed", panic)
        })??;
        // Two stored forms of a series become one, so a list that was cut may end up within the limit.
        if let Some(limit) = request.limit
            && values.len() <= limit
            && longest > limit.saturating_add(self.external.former().len())
        {
            warnings.push(TRUNCATED.to_owned());
        }
        Ok(self.labelled(values, request.limit, warnings))
    }

    pub(crate) fn labels_request(&self, request: &LabelRequest) -> LabelsRequest {
        let mut selectors = Vec::with_capacity(request.selectors.len());
        for matchers in &request.selectors {
            selectors.push(wire::Selector { matchers: matchers_to_wire(&self.external.localize(matchers)) });
        }
        LabelsRequest {
            scope: None,
            selectors,
            start_ms: request.range.start.0,
            end_ms: request.range.end.0,
            // One extra result shows whether there are more. Former labels are listed too, and then left out.
            limit: request
                .limit
                .map_or(0, |limit| limit.saturating_add(self.external.former().len()) as u64 + 1),
            name: String::new(),
            form: wire::ListForm::Joined.into(),
        }
    }

    /// Returns the lists of heads and blocks.
    async fn list(
        &self,
        call: ListCall<'_>,
        base: LabelsRequest,
    ) -> Result<PartResponses<PeerList>, StorageError> {
        let memory = self.engine.for_reader(self.admission.reader()).query_memory();
        let range = TimeRange::from_ms(base.start_ms, base.end_ms);
        let mut plan = self.plan(range)?;
        let missing = late::add_heads(self, &mut plan, range).await?;
        let responses = self.read_preferring_heads(&plan, range, |client, scope| {
            lists::list(client, call, LabelsRequest { scope: Some(scope), ..base.clone() }, memory.clone())
        });
        let mut responses = responses.await?;
        responses.warnings.extend(missing);
        // A head and the blocks before it often list the same.
        responses.parts.dedup_by(|next, last| next.equals(last));
        Ok(responses)
    }

    async fn texts(
        &self,
        call: ListCall<'_>,
        request: &LabelRequest,
    ) -> Result<PartResponses<Vec<String>>, StorageError> {
        let PartResponses { parts: mut lists, warnings } =
            self.list(call, self.labels_request(request)).await?;
        let parts = lists.iter_mut().map(PeerList::take_texts).collect::<Result<_, _>>()?;
        Ok(PartResponses { parts, warnings })
    }

    /// Returns for each peer whether it has any series in a range, as exactly as the values of a stored label tell it.
    async fn has_series(&self, range: TimeRange) -> Result<PartResponses<bool>, StorageError> {
        let request = LabelRequest { selectors: Vec::new(), range, limit: Some(1) };
        let PartResponses { parts, warnings } = self.texts(ListCall::Values(METRIC_NAME), &request).await?;
        Ok(PartResponses { parts: parts.iter().map(|names| !names.is_empty()).collect(), warnings })
    }

    /// Returns for each peer whether any series that a request selects lacks a label of its own by this name.
    async fn any_without(
        &self,
        name: &str,
        request: &LabelRequest,
    ) -> Result<PartResponses<bool>, StorageError> {
        let mut selectors: Vec<Vec<Matcher>> = Vec::new();
        for matchers in &request.selectors {
            let (about_name, others): (Vec<_>, Vec<_>) =
                matchers.iter().cloned().partition(|m| *m.name == *name);
            if about_name.iter().all(|m| self.matches_external(m)) {
                selectors.push(others);
            }
        }
        if request.selectors.is_empty() {
            selectors.push(Vec::new());
        } else if selectors.is_empty() {
            return Ok(PartResponses { parts: Vec::new(), warnings: Vec::new() });
        }
        let named = Matcher::new(MatchOp::NotEqual, METRIC_NAME, "").expect("no pattern to compile");
        for matchers in &mut selectors {
            matchers.push(named.clone());
        }
        let request = LabelRequest { selectors, range: request.range, limit: Some(1) };
        let mut wire_request = self.labels_request(&request);
        // Bypasses the rewriting of external labels: `absent` refers to the stored labels.
        let absent = matcher_to_wire(&Matcher::equal(name, ""));
        for selector in &mut wire_request.selectors {
            selector.matchers.push(absent.clone());
        }
        let PartResponses { parts, warnings } = self.list(ListCall::AnySeries, wire_request).await?;
        Ok(PartResponses { parts: parts.iter().map(|list| !list.is_empty()).collect(), warnings })
    }

    /// Builds the response to a label request, with its warnings.
    pub(crate) fn labelled<T>(
        &self,
        mut values: Vec<T>,
        limit: Option<usize>,
        mut warnings: Vec<String>,
    ) -> LabelResponse<T> {
        if truncate(&mut values, limit) {
            warnings.push(TRUNCATED.to_owned());
        }
        warnings.extend(self.staleness_warnings());
        LabelResponse { values, warnings }
    }

    /// Returns the values that series have of their own for a label, the first ones in order.
    pub(crate) async fn stored_values(
        &self,
        name: &str,
        range: TimeRange,
        limit: usize,
    ) -> Result<Vec<String>, StorageError> {
        let request = LabelRequest { selectors: Vec::new(), range, limit: Some(limit) };
        Ok(merge_values(self.texts(ListCall::Values(name), &request).await?.parts))
    }

    fn matches_external(&self, matcher: &Matcher) -> bool {
        matcher.matches(self.external.get(&matcher.name).unwrap_or_default())
    }
}

/// Adds the warnings of a further read, which may lack the same parts.
fn add_warnings(warnings: &mut Vec<String>, further: Vec<String>) {
    for warning in further {
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
}

/// Merges the peers' lists, and gives their series the external labels. The lists hold the reservation until that is done.
fn merge_series(
    mut lists: Vec<PeerList>,
    peer_limit: Option<usize>,
    external: &ExternalLabels,
    request: &LabelRequest,
) -> Result<MergedSeries, StorageError> {
    let mut parts = Vec::with_capacity(lists.len());
    for list in &mut lists {
        // An ingester sends a run for each of its heads.
        let mut part = merge_values([list.take_label_sets()?]);
        truncate(&mut part, peer_limit);
        parts.push(part);
    }
    let longest = parts.iter().map(Vec::len).max().unwrap_or(0);
    if !external.is_empty() {
        for part in &mut parts {
            for labels in part.iter_mut() {
                *labels = external.attach(labels);
            }
            part.retain(|labels| is_selected(request, labels));
        }
    }
    Ok(MergedSeries { values: merge_values(parts), longest })
}

/// Returns whether a request selects a series that has its external labels.
fn is_selected(request: &LabelRequest, labels: &LabelSet) -> bool {
    request.selectors.is_empty() || request.selectors.iter().any(|m| ExternalLabels::accepts(m, labels))
}
