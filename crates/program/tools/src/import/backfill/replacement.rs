//! `--replace`: deletes the rules' series in the span before they are filled. Cancelling that one delete undoes the whole backfill.
//!
//! The delete has the name of the plan, and an empty unit marks the end. So the same command continues an unfinished replacement, and
//! begins a new one after a finished one.

use std::collections::BTreeSet;

use cluster::delete::DELETE_SELECTORS_BYTES_MAX;
use cluster::{ControlState, DeleteId, ImportUnit};
use model::{LabelSet, Matcher};
use proto::backfill::ReplaceRequest;
use proto::convert::matchers_to_wire;
use proto::store::Selector;
use ruler::BackfillRule;
use server::fatal::FatalError;

use super::plan::BackfillPlan;
use super::queriers::BackfillQueriers;
use crate::import::control::{ClaimResult, ImportSession};
use crate::import::stop;
use crate::import::stored::{StoredSamples, StoredScope};

/// How many of the former series are remembered, to warn of those that the rules do not write again.
const REMEMBERED_SERIES_MAX: usize = 100_000;

/// A replacement in progress.
pub(super) struct Replacement {
    pub(super) delete: DeleteId,
    /// Series with the rules' names that the span had before. Empty if an earlier run has deleted them.
    former_series: BTreeSet<LabelSet>,
}

impl Replacement {
    /// Deletes the stored values unless an interrupted run has, and waits until the importer's state has the delete.
    pub(super) async fn begin(
        plan: &BackfillPlan,
        importer: &ImportSession,
        queriers: &BackfillQueriers,
        stored: &StoredSamples,
    ) -> Result<Self, FatalError> {
        let mut former_series = BTreeSet::new();
        let delete = match find_unfinished(plan, importer) {
            Some(delete) => delete,
            None => {
                let remember = |labels: LabelSet| {
                    if former_series.len() < REMEMBERED_SERIES_MAX {
                        former_series.insert(labels);
                    }
                };
                visit_series(plan, importer, stored, remember).await?;
                delete_values(plan, &importer.state(), queriers).await?
            }
        };
        println!(
            "the former values are deleted; to undo the replacement: norn admin deletes cancel {delete}"
        );
        let is_noted = |state: &ControlState| {
            state.catalogue.knows_delete(delete)
                && state.catalogue.delete(delete).is_none_or(|request| !request.is_open)
        };
        importer.await_state(is_noted).await?;
        Ok(Self { delete, former_series })
    }

    /// Warns of the series that are gone, and marks the replacement as finished.
    pub(super) async fn finish(
        self,
        plan: &BackfillPlan,
        importer: &ImportSession,
        stored: &StoredSamples,
    ) -> Result<(), FatalError> {
        let mut gone = self.former_series;
        if !gone.is_empty() {
            visit_series(plan, importer, stored, |labels| _ = gone.remove(&labels)).await?;
        }
        if let Some(example) = gone.first() {
            eprintln!(
                "warning: {} series were deleted and got no new values, such as {example}: undo the replacement if other rules write them",
                gone.len()
            );
        }
        let unit = make_end_mark(self.delete, plan);
        let claim = importer.claim(&unit, 1).await.map_err(|error| stop("finishing", &error))?;
        let ClaimResult::Ours(epoch, _) = claim else { return Ok(()) };
        importer.commit(&unit, epoch, Vec::new()).await.map_err(|error| stop("finishing", &error))
    }
}

/// Prints what a replacement deletes.
///
/// # Errors
/// One line, when that is too much for one delete.
pub(super) fn print_selectors(plan: &BackfillPlan, state: &ControlState) -> Result<(), FatalError> {
    let selectors = list_selectors(plan, state);
    let matchers = selectors.iter().flatten();
    let bytes: usize = matchers.map(|matcher| matcher.name.len() + "=".len() + matcher.value.len()).sum();
    if bytes > DELETE_SELECTORS_BYTES_MAX {
        return Err(FatalError::usage(format!(
            "the rules' names and labels have {bytes} bytes, and one replacement takes {DELETE_SELECTORS_BYTES_MAX}: choose fewer with --group"
        )));
    }
    for selector in selectors {
        println!("to replace: {{{}}}", selector.iter().map(Matcher::to_string).collect::<Vec<_>>().join(","));
    }
    Ok(())
}

fn list_selectors(plan: &BackfillPlan, state: &ControlState) -> Vec<Vec<Matcher>> {
    let external = session::external_labels(state);
    plan.rules().map(|rule| rule.selector(&external)).collect()
}

async fn delete_values(
    plan: &BackfillPlan,
    state: &ControlState,
    queriers: &BackfillQueriers,
) -> Result<DeleteId, FatalError> {
    let selectors = list_selectors(plan, state);
    let request = ReplaceRequest {
        selectors: selectors
            .iter()
            .map(|matchers| Selector { matchers: matchers_to_wire(matchers) })
            .collect(),
        start_ms: plan.span.start.0,
        end_ms: plan.span.closed().end.0,
        replaced_by: plan.name.clone(),
    };
    let response = queriers.replace(request).await.map_err(|error| {
        FatalError::failed(format!(
            "deleting the former values: {error}; norn admin deletes ls shows whether the delete began"
        ))
    })?;
    DeleteId::try_from(response.delete).map_err(FatalError::failed)
}

/// Returns the delete of an interrupted run. It must be the newest in the span, since a later one may have removed finished parts.
fn find_unfinished(plan: &BackfillPlan, importer: &ImportSession) -> Option<DeleteId> {
    let state = importer.state();
    let newest =
        state.catalogue.deletes().filter(|request| plan.span.overlaps(&request.order.range())).last()?;
    let is_same =
        newest.replaced_by.as_ref() == Some(&plan.name) && newest.order.range() == plan.span.closed();
    let is_finished = importer.is_done(&make_end_mark(newest.order.id, plan));
    (is_same && newest.is_undoable && !newest.is_open && !is_finished).then_some(newest.order.id)
}

fn make_end_mark(delete: DeleteId, plan: &BackfillPlan) -> ImportUnit {
    ImportUnit::replacing(delete, "end", plan.span)
}

/// Visits the series with the rules' names that have values in the span, some more than once.
async fn visit_series(
    plan: &BackfillPlan,
    importer: &ImportSession,
    stored: &StoredSamples,
    mut visit: impl FnMut(LabelSet),
) -> Result<(), FatalError> {
    let scope = StoredScope::for_metrics(plan.rules().map(BackfillRule::metric), importer.state().version);
    for range in &plan.ranges {
        let coverage = stored.coverage_of(&scope, range.closed()).await;
        let coverage = coverage.map_err(|error| stop("reading which samples the cluster has", &error))?;
        coverage.series().cloned().for_each(&mut visit);
    }
    Ok(())
}
