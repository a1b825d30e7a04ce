//! Simulates weeks of one shard's history under an operator who makes mistakes, and checks the promise: no sample leaves before
//! its retention, and no single command or setting destroys history without a day to undo it.
//!
//! The control state and all planners of the compactor are the real ones. Blocks and the head are sets of samples, so
//! that one step can be a window of two hours. `promise` knows only what was written and what the operator did.

mod promise;
mod store;

use cluster::{ControlCommand, DeleteId, HistoryChange};
use compactor::plan::{ConfiguredRetention, DownsampleRules, HOUR_MS};
use model::{BlockId, TimeRange};

use crate::random::SplitMix;
use promise::{BrokenPromise, HistoryPromise};
use store::ModelStore;

const DAY_MS: i64 = 24 * HOUR_MS;
const WINDOW_MS: i64 = 2 * HOUR_MS;
const SERIES: u64 = 3;
/// Three weeks.
const ROUNDS: i64 = 252;
/// Retentions of raw samples and of the two kinds of intervals, ms; 0 for ever. The first is a typo.
const RETENTIONS: [[i64; 3]; 5] =
    [[360_000; 3], [0; 3], [12 * DAY_MS; 3], [3 * DAY_MS, 0, 0], [2 * DAY_MS, 5 * DAY_MS, 0]];

/// A series and a time, ms.
type Sample = (u64, i64);

struct WeeksSimulation {
    random: SplitMix,
    store: ModelStore,
    promise: HistoryPromise,
    configured: ConfiguredRetention,
    deletes: Vec<DeleteId>,
    forgotten: Vec<BlockId>,
    cancels: u64,
    typos: u64,
}

/// Runs a seed; returns event counts (words, each followed by a number), or the promise that was broken and how.
pub(crate) fn run(seed: u64) -> Result<String, BrokenPromise> {
    let downsampling =
        if seed.is_multiple_of(2) { DownsampleRules::default() } else { DownsampleRules::EARLY };
    let mut simulation = WeeksSimulation {
        random: SplitMix::new(seed, "weeks"),
        store: ModelStore::new(downsampling),
        promise: HistoryPromise::default(),
        configured: ConfiguredRetention::default(),
        deletes: Vec::new(),
        forgotten: Vec::new(),
        cancels: 0,
        typos: 0,
    };
    for round in 0..ROUNDS {
        simulation.run_round(round * WINDOW_MS)?;
    }
    Ok(format!(
        "typos {} deletes {} cancels {}",
        simulation.typos,
        simulation.deletes.len(),
        simulation.cancels
    ))
}

impl WeeksSimulation {
    fn run_round(&mut self, start_ms: i64) -> Result<(), BrokenPromise> {
        for half_ms in [start_ms, start_ms + HOUR_MS] {
            let sample = (self.random.below(SERIES), half_ms + self.random.below(HOUR_MS as u64) as i64);
            self.store.write(sample, half_ms + HOUR_MS);
            self.promise.written(sample);
            // Between the claim of a job and its commit, and with samples in the head.
            self.operate()?;
            self.store.commit_job();
            for _ in 0..self.random.below(3) {
                self.store.claim_job();
                self.store.commit_job();
            }
            self.store.claim_job();
        }
        self.store.publish(start_ms);
        if self.random.chance(500) {
            self.store.assess_deletes();
        }
        self.store.retain(&self.configured);
        self.promise.check(&self.store)
    }

    fn operate(&mut self) -> Result<(), BrokenPromise> {
        let now_ms = self.store.now_ms;
        let is_typo = self.configured.raw_ms == Some(RETENTIONS[0][0] as u64);
        match self.random.below(120) {
            0..=1 => self.configure(),
            2..=6 if is_typo => self.configure(),
            7 => {
                self.configured =
                    ConfiguredRetention { undo_ms: Some(DAY_MS as u64), ..ConfiguredRetention::default() }
            }
            8..=11 => self.delete(),
            12..=17 if !self.deletes.is_empty() => {
                let delete = *self.random.pick(&self.deletes[self.deletes.len().saturating_sub(3)..]);
                let is_done = self.store.change(HistoryChange::CancelDelete { delete, at_ms: now_ms });
                self.cancels += u64::from(is_done);
                return self.promise.cancelled(delete, is_done, now_ms);
            }
            18 if self.random.chance(300) => {
                self.store.apply(ControlCommand::CleanDeletes { at_ms: now_ms });
                self.promise.cleaned();
            }
            19 if self.forgotten.is_empty() => self.forget(),
            20..=50 if !self.forgotten.is_empty() => {
                let is_done = self
                    .store
                    .change(HistoryChange::UnforgetBlocks { ids: std::mem::take(&mut self.forgotten) });
                return self.promise.unforgotten(is_done, now_ms);
            }
            _ => {}
        }
        Ok(())
    }

    fn configure(&mut self) {
        let retention = *self.random.pick(&RETENTIONS);
        self.typos += u64::from(retention == RETENTIONS[0]);
        let [raw_ms, five_minutes_ms, hour_ms] = retention.map(|ms| Some(ms as u64));
        self.configured =
            ConfiguredRetention { raw_ms, five_minutes_ms, hour_ms, ..ConfiguredRetention::default() };
    }

    /// Deletes whole hours, since an interval that is deleted in part may stay.
    fn delete(&mut self) {
        let id = DeleteId(self.deletes.len() as u128);
        let series = self.random.chance(700).then(|| self.random.below(SERIES));
        let start_ms = self.store.now_ms.0 - self.random.below(200) as i64 * HOUR_MS;
        let end_ms = if self.random.chance(600) { i64::MAX } else { start_ms + 30 * HOUR_MS - 1 };
        let range = TimeRange::from_ms(start_ms, end_ms);
        self.store.delete(id, series, range);
        self.promise.deleted(id, series, range, self.store.now_ms);
        self.deletes.push(id);
    }

    fn forget(&mut self) {
        let active: Vec<BlockId> = self.store.state.catalogue.active().map(|meta| meta.id).collect();
        if active.is_empty() {
            return;
        }
        let id = *self.random.pick(&active);
        self.store.change(HistoryChange::ForgetBlocks { ids: vec![id], at_ms: self.store.now_ms });
        self.promise.forgotten(self.store.content(id), self.store.now_ms);
        self.forgotten = vec![id];
    }
}
