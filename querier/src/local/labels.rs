//! Lists of label names, label values and series. Peers list what is stored, so external labels are added here.

use std::collections::BTreeSet;

use api::TRUNCATED;
use model::labels::METRIC_NAME;
use model::{LabelSet, MatchOp, Matcher, TimeRange};
use proto::connect::Channel;
use proto::convert::{matcher_to_wire, matchers_to_wire};
use proto::lists::{JoinedList, ListError};
use proto::store::store_client::StoreClient;
use proto::store::{self as wire, LabelsRequest};
use selection::ExternalLabels;
use storage::{LabelRequest, LabelResponse, StorageError};

use super::late;
use super::merge::{merge_values, truncate};
use super::view::ClusterView;
use crate::fleet::select::in_time;
use crate::fleet::{CallError, PartResponses, ServedResponse};

/// Which of the list calls.
#[derive(Clone, Copy)]
enum ListKind<'a> {
    Names,
    Values(&'a str),
    Series,
}

impl ClusterView {
    pub(super) async fn list_names(
        &self,
        request: &LabelRequest,
    ) -> Result<LabelResponse<String>, StorageError> {
        let PartResponses { parts, warnings } = self.texts(ListKind::Names, request).await?;
        let mut values = merge_values(parts);
        for name in self.external.former().iter().map(|(name, _)| name).collect::<BTreeSet<_>>() {
            // Series may have a label that the cluster no longer has with former values alone.
            if let Ok(at) = values.binary_search(name)
                && self.external.get(name).is_none()
                && self
                    .list_values(name, &LabelRequest { limit: Some(1), ..request.clone() })
                    .await?
                    .values
                    .is_empty()
            {
                values.remove(at);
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
        let PartResponses { mut parts, warnings } = self.texts(ListKind::Values(name), request).await?;
        if self.external.former().iter().any(|(former, _)| former == name) {
            for part in &mut parts {
                let displayed = part.iter().map(|stored| self.external.displayed_value(name, stored));
                *part = displayed.filter(|value| !value.is_empty()).map(str::to_owned).collect();
            }
        }
        if let Some(value) = self.external.get(name)
            && self.any_without(name, request).await?
        {
            parts.push(vec![value.to_owned()]);
        }
        Ok(self.labelled(merge_values(parts), request.limit, warnings))
    }

    pub(super) async fn list_series(
        &self,
        request: &LabelRequest,
    ) -> Result<LabelResponse<LabelSet>, StorageError> {
        let lists = self.list(ListKind::Series, self.labels_request(request)).await?;
        let PartResponses { mut parts, mut warnings } = read_lists(lists, JoinedList::label_sets)?;
        let longest = parts.iter().map(Vec::len).max().unwrap_or(0);
        if !self.external.is_empty() {
            for part in &mut parts {
                for labels in part.iter_mut() {
                    *labels = self.external.attach(labels);
                }
                part.retain(|labels| is_selected(request, labels));
            }
        }
        let values = merge_values(parts);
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
        kind: ListKind<'_>,
        base: LabelsRequest,
    ) -> Result<PartResponses<JoinedList>, StorageError> {
        let call = |client: StoreClient<Channel>, scope| {
            list_at_peer(client, kind, LabelsRequest { scope: Some(scope), ..base.clone() })
        };
        let range = TimeRange::from_ms(base.start_ms, base.end_ms);
        let mut plan = self.plan(range)?;
        let missing = late::add_heads(self, &mut plan, range).await?;
        let mut responses = self.ask(&plan, range, call).await?;
        responses.warnings.extend(missing);
        // A head and the blocks before it often list the same.
        responses.parts.dedup();
        Ok(responses)
    }

    async fn texts(
        &self,
        kind: ListKind<'_>,
        request: &LabelRequest,
    ) -> Result<PartResponses<Vec<String>>, StorageError> {
        read_lists(self.list(kind, self.labels_request(request)).await?, JoinedList::texts)
    }

    /// Returns whether any series that a request selects lacks a label of its own by this name.
    async fn any_without(&self, name: &str, request: &LabelRequest) -> Result<bool, StorageError> {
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
            return Ok(false);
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
        Ok(self.list(ListKind::Series, wire_request).await?.parts.iter().any(|list| !list.is_empty()))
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
        Ok(merge_values(self.texts(ListKind::Values(name), &request).await?.parts))
    }

    fn matches_external(&self, matcher: &Matcher) -> bool {
        matcher.matches(self.external.get(&matcher.name).unwrap_or_default())
    }
}

async fn list_at_peer(
    mut client: StoreClient<Channel>,
    kind: ListKind<'_>,
    request: LabelsRequest,
) -> Result<ServedResponse<JoinedList>, CallError> {
    Ok(match kind {
        ListKind::Names => in_time(client.label_names(request)).await?.into_inner().into_parts(),
        ListKind::Values(name) => {
            let request = LabelsRequest { name: name.to_owned(), ..request };
            in_time(client.label_values(request)).await?.into_inner().into_parts()
        }
        ListKind::Series => in_time(client.series(request)).await?.into_inner().into_parts(),
    })
}

fn read_lists<T>(
    PartResponses { parts, warnings }: PartResponses<JoinedList>,
    read: fn(&JoinedList) -> Result<Vec<T>, ListError>,
) -> Result<PartResponses<Vec<T>>, StorageError> {
    let parts = parts.iter().map(read).collect::<Result<_, _>>();
    let parts = parts.map_err(|error| StorageError::with_source(error.kind(), error.to_string(), error))?;
    Ok(PartResponses { parts, warnings })
}

/// Returns whether a request selects a series that has its external labels.
fn is_selected(request: &LabelRequest, labels: &LabelSet) -> bool {
    request.selectors.is_empty() || request.selectors.iter().any(|m| ExternalLabels::accepts(m, labels))
}
