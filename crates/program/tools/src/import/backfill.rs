//! `norn backfill`: gives recording rules their history. It is an import whose source is the results of queries.
//!
//! 1. The [`plan`] puts the rules in stages, and cuts the span into ranges. One stage in one range is a *part*, and a unit of the import.
//! 2. With `--replace`, a [`replacement`] deletes the stored values. Series that do not cross its [`borders`] are ended there.
//! 3. For each [`part`], [`evaluate`] asks the [`queriers`] for its rules, and the results wait in a [`spool`]. Those that are [`missing`] in the
//!    cluster become blocks, which one command commits. The next stage reads them like any others.
//! 4. The [`report`] says what became of each rule.
//!
//! The catalogue notes the finished parts, so a backfill that was killed resumes. The notes are dropped at the end, so one that is repeated
//! evaluates everything again, and adds what is missing by then. The reasons are in `docs/design/blocks.md#backfill`.

mod borders;
mod evaluate;
mod expired;
mod missing;
mod part;
mod plan;
mod queriers;
mod replacement;
mod report;
mod rulers;
mod spool;

use std::sync::Arc;

use cluster::ImportUnit;
use server::fatal::FatalError;

use self::part::PartFiller;
use self::plan::BackfillPlan;
use self::queriers::BackfillQueriers;
use self::replacement::Replacement;
use self::report::BackfillReport;
use super::ImportTarget;
use super::control::ImportSession;
use super::stored::StoredSamples;
use crate::cli::BackfillFlags;
use crate::progress::Progress;

/// Backfills what the flags name.
///
/// # Errors
/// One line, when it cannot begin or has to stop, or some evaluations failed.
pub(crate) fn run(flags: &BackfillFlags) -> Result<(), FatalError> {
    super::start_runtime()?.block_on(Box::pin(backfill(flags)))
}

async fn backfill(flags: &BackfillFlags) -> Result<(), FatalError> {
    let target = ImportTarget::from_flags(&flags.target)?;
    let contact = target.cluster.contact();
    let state = contact.state().await?;
    let defaults = rulers::ask_defaults(&contact, &state).await;
    let plan = BackfillPlan::new(flags, &target, &state, defaults)?;
    target.check_bucket(&state).await?;
    plan.print();
    let queriers = BackfillQueriers::new(contact, &state);
    // A rule that the queriers refuse must show before anything is deleted.
    for rule in plan.rules() {
        evaluate::check(&queriers, rule, plan.span.start).await?;
    }
    if flags.replace {
        replacement::print_selectors(&plan, &state)?;
    }
    if flags.dry_run {
        return Ok(());
    }
    let importer = target.cluster.join().await?;
    let outcome = fill(flags, &plan, &target, &importer, &queriers).await;
    importer.leave().await;
    outcome
}

async fn fill(
    flags: &BackfillFlags,
    plan: &BackfillPlan,
    target: &ImportTarget,
    importer: &ImportSession,
    queriers: &BackfillQueriers,
) -> Result<(), FatalError> {
    let stored = StoredSamples::new(target.cluster.contact(), Arc::clone(&target.objects));
    let mut replacement = None;
    if flags.replace {
        replacement = Some(Replacement::begin(plan, importer, queriers, &stored).await?);
    }
    let mut parts = plan.parts(replacement.as_ref().map(|replacement| replacement.delete));
    let units: Vec<ImportUnit> = parts.iter().map(|part| part.unit.clone()).collect();
    parts.retain(|part| !importer.is_done(&part.unit));
    if parts.len() < units.len() {
        println!("resuming: {} of {} parts are done", units.len() - parts.len(), units.len());
    }
    let progress = Progress::for_evaluations(parts.iter().map(|part| part.count_evaluations()).sum());
    let filler = PartFiller {
        importer,
        queriers,
        stored: &stored,
        objects: &*target.objects,
        progress: &progress,
        concurrency: flags.concurrency.into(),
    };
    let mut report = BackfillReport::new(plan);
    for part in &parts {
        let tallies = filler.fill(part).await?;
        let added: u64 = tallies.iter().map(|tally| tally.added).sum();
        progress.suspend(|| println!("{part}: {added} samples added"));
        report.add(part.stage, tallies);
    }
    progress.finish();
    if let Some(replacement) = replacement {
        replacement.finish(plan, importer, &stored).await?;
    }
    importer.forget(&units).await.map_err(|error| super::stop("finishing", &error))?;
    report.print(progress.elapsed())
}
