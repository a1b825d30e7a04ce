//! `norn admin retention`: shows what the retention rules will remove and have removed, and ends their wait.

use std::io::Write;

use cluster::{ControlCommand, ExpiryProgress, HistoryChange, RuleSamples, SelectorRetention, SelectorRule};
use model::TimestampMs;
use serde_json::{Value, json};
use server::fatal::FatalError;

use super::AdminClient;
use crate::cli::{OutputFormat, RetentionRulesFlags};
use crate::tools::table::{TextTable, time};
use crate::tools::{EarlyStop, print_json};

pub(super) async fn run(
    admin: &AdminClient<'_>,
    flags: &RetentionRulesFlags,
    out: &mut dyn Write,
) -> Result<(), EarlyStop> {
    let state = admin.contact.state().await?;
    let Some(mut retention) = state.catalogue.selector_retention().cloned() else {
        let text =
            "no retention rules are in force: set norn.storage.retention_rules and restart the compactors";
        return Err(FatalError::failed(text).into());
    };
    let now_ms = TimestampMs::now();
    if flags.start_now {
        let change = HistoryChange::StartSelectorRules { version: retention.version, at_ms: now_ms };
        admin.contact.propose(&state, &ControlCommand::ChangeHistory { change }).await?;
        retention.from_ms = retention.from_ms.min(now_ms);
    }
    let progress = retention.progress(&state.catalogue, now_ms);
    if admin.cluster.output == OutputFormat::Json {
        return print_json(out, &as_json(&retention, &progress));
    }
    print_rules(&retention, &progress, out)?;
    print_notes(&retention, &progress, now_ms, out)
}

fn as_json(retention: &SelectorRetention, progress: &ExpiryProgress) -> Value {
    let rule = |(rule, samples): (&SelectorRule, &RuleSamples)| {
        json!({
            "match": rule.selector_text(),
            "keep": rule.keep_text(),
            "samples": samples.stored,
            "to_remove": samples.due,
            "undoable": samples.undoable,
        })
    };
    json!({
        "start": time(retention.from_ms),
        "rules": retention.rules.iter().zip(&progress.rules).map(rule).collect::<Vec<_>>(),
        "blocks": {
            "uncounted": progress.blocks_uncounted,
            "to_rewrite": progress.blocks_due,
            "damaged": progress.blocks_damaged,
            "undoable": progress.blocks_undoable,
        },
    })
}

fn print_rules(
    retention: &SelectorRetention,
    progress: &ExpiryProgress,
    out: &mut dyn Write,
) -> Result<(), EarlyStop> {
    let mut table = TextTable::new(&["MATCH", "KEEP", "SAMPLES", "TO REMOVE", "UNDOABLE"]);
    for (rule, samples) in retention.rules.iter().zip(&progress.rules) {
        let counts = [samples.stored, samples.due, samples.undoable].map(|count| count.to_string());
        table.row([rule.selector_text(), rule.keep_text()].into_iter().chain(counts));
    }
    Ok(table.print(out)?)
}

fn print_notes(
    retention: &SelectorRetention,
    progress: &ExpiryProgress,
    now_ms: TimestampMs,
    out: &mut dyn Write,
) -> Result<(), EarlyStop> {
    let ExpiryProgress { rules, blocks_uncounted, blocks_due, blocks_damaged, blocks_undoable } = progress;
    writeln!(
        out,
        "Blocks: {blocks_uncounted} not counted yet, {blocks_due} to rewrite, {blocks_undoable} kept for an undo."
    )?;
    let start = time(retention.from_ms);
    match now_ms < retention.from_ms {
        true => writeln!(out, "Nothing is removed before {start}; --start-now ends the wait.")?,
        false => {
            writeln!(out, "The rules apply since {start}. Any change of them brings back what is undoable.")?
        }
    }
    if *blocks_damaged > 0 {
        writeln!(out, "Warning: {blocks_damaged} damaged blocks keep their series: see norn bucket verify.")?;
    }
    for (rule, samples) in retention.rules.iter().zip(rules) {
        if *blocks_uncounted == 0 && *samples == RuleSamples::default() {
            let selector = rule.selector_text();
            writeln!(
                out,
                "Warning: no series in blocks belongs to {selector}: check it, and the rules above it."
            )?;
        }
    }
    Ok(())
}
