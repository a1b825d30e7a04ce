//! Counts what became of each rule in this run, and prints it at the end.

use std::collections::BTreeMap;
use std::time::Duration;

use server::fatal::FatalError;

use super::plan::BackfillPlan;

/// The totals of a rule.
#[derive(Clone, Copy, Default)]
pub(super) struct RuleTally {
    /// Samples, without staleness markers.
    pub(super) added: u64,
    /// Samples that were left out, since their series had one at that time.
    pub(super) present: u64,
    /// How many evaluations of the rule failed.
    pub(super) failures: u64,
}

/// The totals of all rules that were evaluated.
pub(super) struct BackfillReport<'a> {
    plan: &'a BackfillPlan,
    /// By the stage of a rule and its index there.
    tallies: BTreeMap<(usize, usize), RuleTally>,
}

impl RuleTally {
    fn add(&mut self, other: Self) {
        self.added += other.added;
        self.present += other.present;
        self.failures += other.failures;
    }
}

impl<'a> BackfillReport<'a> {
    pub(super) fn new(plan: &'a BackfillPlan) -> Self {
        Self { plan, tallies: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, stage: usize, tallies: Vec<RuleTally>) {
        for (index, tally) in tallies.into_iter().enumerate() {
            self.tallies.entry((stage, index)).or_default().add(tally);
        }
    }

    /// Prints the totals, and the rules that failed or had no result.
    ///
    /// # Errors
    /// One line, when evaluations failed.
    pub(super) fn print(&self, elapsed: Duration) -> Result<(), FatalError> {
        let mut total = RuleTally::default();
        for ((stage, index), tally) in &self.tallies {
            let rule = &self.plan.stages[*stage][*index];
            if tally.failures > 0 {
                eprintln!("{rule}: {} evaluations failed", tally.failures);
            } else if tally.added + tally.present == 0 {
                eprintln!("warning: {rule} had no result");
            }
            total.add(*tally);
        }
        let RuleTally { added, present, failures } = total;
        println!(
            "added {added} samples, and left out {present} that the cluster has, in {:.1} s",
            elapsed.as_secs_f64()
        );
        if failures > 0 {
            return Err(FatalError::failed(format!(
                "{failures} evaluations failed, see above; the others are stored: correct the cause, and backfill again"
            )));
        }
        Ok(())
    }
}
