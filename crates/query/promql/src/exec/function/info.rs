//! `info()`: adds to series the data labels of the info series that describe them.
//!
//! 1. The info series are read as times: for each step, the timestamp of the sample that it sees.
//! 2. Info series of one metric and equal identifying labels compete at each step; the newest sample wins.
//! 3. A base series meets one winner per metric. Where the winners change, the result continues under other labels.
//!
//! Series that are info series themselves, by the conditions on the name, pass as they are.

use std::collections::{BTreeMap, HashMap, HashSet};

use model::labels::METRIC_NAME;
use model::{LabelSet, Matcher};
use storage::QuerySeries;

use crate::error::QueryError;
use crate::exec::blocks::{SERIES_BLOCK, in_blocks};
use crate::exec::meter::BlockMemory;
use crate::exec::rows::vector_of_rows;
use crate::exec::selector::SeriesScan;
use crate::exec::step_values::StepValues;
use crate::exec::vector::{NAME_LABELS, SeriesMeta, VectorRows};
use crate::plan::info::IDENTIFYING;

/// By step, the row of the info series that won.
type Winners = StepValues<Option<u32>>;

/// The info series that base series are joined with.
struct InfoJoin<'a> {
    infos: &'a VectorRows,
    /// By identifying labels: for each metric, in order of names, the winner at each step.
    winners: HashMap<LabelSet, Vec<Winners>>,
    data: Vec<&'a Matcher>,
}

/// Joins base series with info series, which `scan` reads. `names` are conditions on the names of info metrics, `requested` those
/// on their data labels.
pub(in super::super) fn evaluate(
    base: &VectorRows,
    names: &[Matcher],
    requested: &[Matcher],
    scan: &SeriesScan<'_>,
) -> Result<VectorRows, QueryError> {
    let meter = scan.meter;
    let is_info = |labels: &LabelSet| names.iter().all(|matcher| matcher.matches(labels.metric_name()));
    let enriched: Vec<bool> = base.series.iter().map(|series| !is_info(&series.labels)).collect();
    let infos = info_times(scan, base, &enriched)?;
    let join = InfoJoin {
        infos: &infos,
        winners: winners(&infos, base)?,
        data: requested.iter().filter(|matcher| *matcher.name != *METRIC_NAME).collect(),
    };
    let parts = in_blocks(base.series.len(), SERIES_BLOCK, meter, |block| {
        let mut part = VectorRows::new(base.steps);
        let mut kept = BlockMemory::new(meter);
        for row in block {
            meter.check()?;
            if enriched[row] {
                join.row(base, row, &mut part, &mut kept)?;
            } else {
                part.push_reserved(base.series[row].clone(), base.rows[row].clone(), &mut kept)?;
            }
        }
        kept.keep();
        Ok(part)
    })?;
    let mut vector = VectorRows::new(base.steps);
    parts.into_iter().for_each(|part| vector.extend(part));
    vector.join_equal(meter)?;
    Ok(vector)
}

/// Returns the times, in seconds, of the samples of all info series that may meet a base series.
fn info_times(scan: &SeriesScan<'_>, base: &VectorRows, enriched: &[bool]) -> Result<VectorRows, QueryError> {
    // Values of the identifying labels, by which of the labels there are.
    let mut wanted: HashMap<[bool; 2], [HashSet<&str>; 2]> = HashMap::new();
    for (series, _) in base.series.iter().zip(enriched).filter(|(_, enriched)| **enriched) {
        let values = IDENTIFYING.map(|name| series.labels.get(name));
        let known = wanted.entry(values.map(str::is_empty)).or_default();
        known.iter_mut().zip(values).for_each(|(known, value)| {
            known.insert(value);
        });
    }
    wanted.remove(&[true; 2]);
    if wanted.is_empty() {
        return Ok(VectorRows::new(base.steps));
    }
    let may_meet = |series: &&QuerySeries| {
        let values = IDENTIFYING.map(|name| series.labels.get(name));
        let known = wanted.get(&values.map(str::is_empty));
        known.is_some_and(|known| known.iter().zip(values).all(|(known, value)| known.contains(value)))
    };
    let series: Vec<&QuerySeries> = scan.series.iter().filter(may_meet).collect();
    vector_of_rows(
        series.len(),
        base.steps,
        scan.meter,
        |index| SeriesMeta::new(series[index].labels.clone()),
        |index, buffer| scan.info_row(series[index], buffer),
    )
}

/// Decides, where there is a base series at all, which info series counts.
fn winners(infos: &VectorRows, base: &VectorRows) -> Result<HashMap<LabelSet, Vec<Winners>>, QueryError> {
    let matters = base.presence_of_all();
    let mut by_metric: HashMap<LabelSet, BTreeMap<&str, Winners>> = HashMap::new();
    for (row, series) in infos.series.iter().enumerate() {
        let metrics = by_metric.entry(series.labels.only(&IDENTIFYING)).or_default();
        let winners = metrics.entry(series.labels.metric_name()).or_default();
        let times = &infos.rows[row].floats;
        winners.widen(times.steps());
        for (step, &time) in times.iter().filter(|(step, _)| matters[*step]) {
            let best = winners.entry(step);
            match best.and_then(|winner| Some((winner, *infos.rows[winner as usize].floats.get(step)?))) {
                Some((_, known)) if known > time => {}
                Some((winner, known)) if known == time => {
                    return Err(duplicate(&infos.series[winner as usize].labels, &series.labels, time));
                }
                _ => *best = Some(row as u32),
            }
        }
    }
    Ok(by_metric.into_iter().map(|(key, metrics)| (key, metrics.into_values().collect())).collect())
}

fn duplicate(existing: &LabelSet, new: &LabelSet, time: f64) -> QueryError {
    let time_ms = (time * 1000.0).round() as i64;
    QueryError::Execution(format!(
        "found duplicate series for info metric: existing {existing} @ {time_ms}, new {new} @ {time_ms}"
    ))
}

impl InfoJoin<'_> {
    /// Appends the rows that a base series becomes, one for each set of winners that it meets, after their bytes are
    /// reserved in `kept`.
    fn row(
        &self,
        base: &VectorRows,
        row: usize,
        out: &mut VectorRows,
        kept: &mut BlockMemory<'_>,
    ) -> Result<(), QueryError> {
        let series = &base.series[row];
        let metrics = self.winners.get(&series.labels.only(&IDENTIFYING)).map_or(&[][..], Vec::as_slice);
        let mut met: HashMap<Vec<u32>, usize> = HashMap::new();
        let samples = &base.rows[row];
        let mut by_step = StepValues::new(samples.steps());
        for step in samples.steps().filter(|step| samples.has(*step)) {
            let key: Vec<u32> = metrics.iter().filter_map(|winners| *winners.get(step)?).collect();
            let next = met.len();
            *by_step.entry(step) = Some(*met.entry(key).or_insert(next));
        }
        let mut met: Vec<(Vec<u32>, usize)> = met.into_iter().collect();
        met.sort_unstable_by_key(|(_, index)| *index);
        for (winners, index) in met {
            if winners.is_empty() && !self.data.iter().all(|matcher| matcher.matches_empty()) {
                continue;
            }
            let labels = self.labels(&series.labels, &winners)?;
            kept.grow(labels.as_bytes().len())?;
            let meta = SeriesMeta { labels, ..series.clone() };
            out.push_reserved(meta, samples.only(|step| by_step.get(step) == Some(&Some(index))), kept)?;
        }
        Ok(())
    }

    /// Adds the data labels of info series to labels.
    fn labels(&self, base: &LabelSet, winners: &[u32]) -> Result<LabelSet, QueryError> {
        let mut added: BTreeMap<&str, &str> = BTreeMap::new();
        for winner in winners {
            for (name, value) in &self.infos.series[*winner as usize].labels {
                let requested =
                    self.data.is_empty() || self.data.iter().any(|matcher| *matcher.name == *name);
                if NAME_LABELS.contains(&name) || !requested || !base.get(name).is_empty() {
                    continue;
                }
                if *added.entry(name).or_insert(value) != value {
                    return Err(QueryError::Execution(format!("conflicting label: {name}")));
                }
            }
        }
        if added.is_empty() {
            return Ok(base.clone());
        }
        let mut builder = base.to_builder();
        added.into_iter().for_each(|(name, value)| {
            builder.set(name, value);
        });
        Ok(builder.build())
    }
}
