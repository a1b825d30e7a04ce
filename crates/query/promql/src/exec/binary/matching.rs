//! Arithmetic and comparisons between vectors: which series match, and which labels their results have.
//!
//! Both sides' match groups become dense ids once, from labels. A group is then computed row against row; the checks
//! that only one series of a side is there at a time look at steps, but only where a group has several series.

use std::ops::{Range, RangeInclusive};
use std::sync::OnceLock;

use hashbrown::HashMap;
use model::LabelSet;
use model::labels::NameFilter;
use smallvec::SmallVec;

use super::element;
use super::external::note_mismatch;
use super::histogram::{BinaryOperand, OperatorEval};
use crate::ast::{BinaryExpr, MatchCardinality, PositionRange, VectorMatching};
use crate::engine::EngineConfig;
use crate::error::QueryError;
use crate::exec::blocks::in_blocks;
use crate::exec::label_ids::{LabelIds, PREFETCHED_ROWS};
use crate::exec::meter::{BlockMemory, Meter};
use crate::exec::step_values::{StepValues, overlap};
use crate::exec::vector::{ABSENT, NAME_LABELS, SeriesMeta, VectorRow, VectorRows, is_absent, labels_text};

/// The number of match groups that a worker takes at a time: more when they have few steps, up to about [`BLOCK_CELLS`].
const BLOCK_GROUPS: RangeInclusive<usize> = 64..=256;
const BLOCK_CELLS: usize = 4096;

/// Something of each row of one side of a match group. Most groups have one or two rows on a side, and there are many groups.
pub(super) type PerRow<T> = SmallVec<T, 2>;

/// Buffers for the labels of two rows.
type LabelScratch = [Vec<u8>; 2];

/// The rows of both sides that share a match group.
#[derive(Debug)]
pub(super) struct MatchGroup {
    pub(super) labels: LabelSet,
    pub(super) left: PerRow<u32>,
    pub(super) right: PerRow<u32>,
}

/// Returns the labels that `on` lists, or that `ignoring` does not.
fn match_labels(matching: &VectorMatching) -> NameFilter<'_> {
    let listed = matching.labels.iter().map(String::as_str);
    if matching.on { NameFilter::only(listed) } else { NameFilter::without(listed) }
}

/// Sorts the rows of both sides into match groups, in order of first appearance on the left.
pub(super) fn match_groups(
    matching: &VectorMatching,
    left: &VectorRows,
    right: &VectorRows,
    implied: &LabelSet,
) -> Vec<MatchGroup> {
    // As a rule, each series of the smaller side has a group of its own.
    let expected = left.series.len().min(right.series.len());
    let mut ids = LabelIds::with_capacity(expected);
    let mut sides: Vec<[PerRow<u32>; 2]> = Vec::with_capacity(expected);
    let signature = match_labels(matching).and_without(NAME_LABELS.into_iter().filter(|_| !matching.on));
    for (side, vector) in [left, right].into_iter().enumerate() {
        for (row, series) in vector.read_series().enumerate() {
            let id = if implied.is_empty() {
                ids.project(&series.labels, &signature)
            } else {
                ids.project(&series.labels.with_defaults(implied), &signature)
            };
            sides.resize_with(ids.len(), Default::default);
            sides[id as usize][side].push(row as u32);
        }
    }
    sides
        .into_iter()
        .zip(ids.into_sets())
        .map(|([left, right], labels)| MatchGroup { labels, left, right })
        .collect()
}

/// One match group being computed: `many` are the rows of the side that may repeat.
struct GroupMatcher<'a> {
    binary: &'a BinaryExpr,
    operator: &'a OperatorEval<'a>,
    many: &'a VectorRows,
    one: &'a VectorRows,
    /// The right side is the many side.
    swapped: bool,
    /// Metric names are removed at the end of the query.
    delays_names: bool,
    /// The labels that a result has from its row of the many side, and from that of the one side.
    own_labels: NameFilter<'a>,
    included_labels: NameFilter<'a>,
    /// The opposite of `own_labels`.
    lost_labels: NameFilter<'a>,
    /// At which steps the many side has anything at all; computed when it matters.
    many_present: OnceLock<Vec<bool>>,
    /// Whether either side has a histogram; computed when it matters.
    has_histograms: OnceLock<bool>,
    meter: &'a Meter<'a>,
}

/// The fill values for missing samples of either side.
struct StandIns {
    many: Option<VectorRow>,
    one: Option<VectorRow>,
}

/// A row of one side of a match group; a row that `fill` adds is not real.
struct SideRow<'a> {
    labels: &'a LabelSet,
    samples: &'a VectorRow,
    drop_name: bool,
    is_real: bool,
}

impl<'a> SideRow<'a> {
    fn operand(&self, step: usize) -> Option<BinaryOperand<'a>> {
        BinaryOperand::at_step(self.samples, step)
    }
}

fn rows_of<'a>(
    side: &'a VectorRows,
    rows: &[u32],
    group: &'a MatchGroup,
    stand_in: Option<&'a VectorRow>,
) -> PerRow<SideRow<'a>> {
    let real = rows.iter().map(|row| {
        let meta = &side.series[*row as usize];
        let samples = &side.rows[*row as usize];
        SideRow { labels: &meta.labels, samples, drop_name: meta.drop_name, is_real: true }
    });
    let labels = &group.labels;
    let stand_in = stand_in.map(|samples| SideRow { labels, samples, drop_name: false, is_real: false });
    real.chain(stand_in).collect()
}

/// Evaluates an operator between vectors.
pub(super) fn evaluate(
    binary: &BinaryExpr,
    span: PositionRange,
    left: &VectorRows,
    right: &VectorRows,
    config: &EngineConfig,
    meter: &Meter<'_>,
) -> Result<VectorRows, QueryError> {
    let delays_names = config.delayed_name_removal;
    let groups = match_groups(&binary.matching, left, right, &config.implied_labels);
    note_mismatch(&groups, &config.external_names, span, meter);
    let swapped = binary.matching.cardinality == MatchCardinality::OneToMany;
    let (many, one) = if swapped { (right, left) } else { (left, right) };
    let operator = OperatorEval::new(binary);
    let drops_names = !delays_names && (binary.op.drops_name() || binary.return_bool);
    let included = || binary.matching.include.iter().map(String::as_str);
    let own_labels = match binary.matching.cardinality {
        MatchCardinality::OneToOne => match_labels(&binary.matching),
        _ => NameFilter::without([]),
    };
    let own_labels =
        own_labels.and_without(included().chain(NAME_LABELS.into_iter().filter(|_| drops_names)));
    let matcher = GroupMatcher {
        lost_labels: own_labels.inverted(),
        own_labels,
        included_labels: NameFilter::only(included()),
        binary,
        operator: &operator,
        many,
        one,
        swapped,
        delays_names,
        many_present: OnceLock::new(),
        has_histograms: OnceLock::new(),
        meter,
    };
    // Check before computing, even without a partner: the "one" side must always be unique.
    let has_several =
        |group: &&MatchGroup| if swapped { group.left.len() > 1 } else { group.right.len() > 1 };
    let suspects: Vec<&MatchGroup> = groups.iter().filter(has_several).collect();
    let block_groups = (BLOCK_CELLS / left.steps.max(1)).clamp(*BLOCK_GROUPS.start(), *BLOCK_GROUPS.end());
    in_blocks(suspects.len(), block_groups, meter, |block| {
        suspects[block].iter().try_for_each(|group| matcher.check_one_side(group))
    })?;
    // Results that have all labels of their match group differ from those of other groups.
    let groups_stay_apart = !(drops_names && matches_names(&binary.matching));
    let parts = in_blocks(groups.len(), block_groups, meter, |block| {
        let mut part = VectorRows::new(left.steps);
        let mut kept = BlockMemory::new(meter);
        let mut may_repeat = false;
        let mut scratch = LabelScratch::default();
        for index in block {
            groups.get(index + PREFETCHED_ROWS).inspect(|later| matcher.prefetch(later));
            may_repeat |= matcher.group(&groups[index], &mut part, &mut kept, &mut scratch)?;
        }
        if groups_stay_apart && may_repeat {
            part.join_equal(meter)?;
        }
        kept.keep();
        Ok(part)
    })?;
    let mut vector = VectorRows::new(left.steps);
    vector.series.reserve_exact(parts.iter().map(|part| part.series.len()).sum());
    vector.rows.reserve_exact(vector.series.capacity());
    for part in parts {
        vector.extend(part);
    }
    meter.notes(span, operator.into_notes(), "");
    if !groups_stay_apart {
        vector.join_equal(meter)?;
    }
    Ok(vector)
}

impl<'a> GroupMatcher<'a> {
    /// Appends the rows of a match group, after their bytes are reserved in `kept`: a row that meets several rows of the one
    /// side, each at other steps, becomes as many rows. Returns whether two of the rows may have equal labels.
    fn group(
        &self,
        group: &MatchGroup,
        out: &mut VectorRows,
        kept: &mut BlockMemory<'_>,
        scratch: &mut LabelScratch,
    ) -> Result<bool, QueryError> {
        let (many, one) =
            if self.swapped { (&group.right, &group.left) } else { (&group.left, &group.right) };
        let stand_ins = self.stand_ins(many, one);
        if many.is_empty() && stand_ins.many.is_none() || one.is_empty() && stand_ins.one.is_none() {
            return Ok(false);
        }
        let many_rows = rows_of(self.many, many, group, stand_ins.many.as_ref());
        let one_rows = rows_of(self.one, one, group, stand_ins.one.as_ref());
        let mut taken_by_labels: Option<HashMap<LabelSet, StepValues<bool>>> = None;
        let may_collide = many.len() > 1
            && (self.binary.matching.cardinality == MatchCardinality::OneToOne
                || !self.lose_same_labels(&many_rows, scratch));
        let mut taken = StepValues::default();
        for many_row in &many_rows {
            for one_row in one_rows.iter().filter(|one_row| many_row.is_real || one_row.is_real) {
                let steps = overlap(many_row.samples.steps(), one_row.samples.steps());
                if steps.is_empty() {
                    continue;
                }
                self.meter.check()?;
                let labels = self.label_result(many_row.labels, one_row.labels, scratch);
                // A long label of the one side is copied into every row of the many side.
                kept.grow(labels.unshared_bytes())?;
                if may_collide {
                    let taken = match self.binary.matching.cardinality {
                        MatchCardinality::OneToOne => &mut taken,
                        _ => taken_by_labels.get_or_insert_default().entry(labels.clone()).or_default(),
                    };
                    kept.grow(taken.widening_bytes(steps.clone()))?;
                    self.take_steps(many_row, one_row, steps.clone(), taken)?;
                }
                let drops = self.delays_names && (self.binary.op.drops_name() || self.binary.return_bool);
                let meta = SeriesMeta { labels, drop_name: drops || many_row.drop_name };
                out.push_reserved(meta, self.compute(many_row, one_row, steps), kept)?;
            }
        }
        Ok(may_collide || one_rows.len() > 1 || stand_ins.many.is_some())
    }

    /// Computes a row for the steps that two rows have in common.
    fn compute(&self, many: &SideRow<'_>, one: &SideRow<'_>, steps: Range<usize>) -> VectorRow {
        let (left, right) = if self.swapped { (one, many) } else { (many, one) };
        if left.samples.cells.is_some() || right.samples.cells.is_some() || self.binary.op.is_trim() {
            return self.compute_mixed(left, right, steps);
        }
        let mut floats = StepValues::new(steps.clone());
        let pairs = left.samples.floats.slice(steps.clone()).iter().zip(right.samples.floats.slice(steps));
        for (result, (left, right)) in floats.as_mut_slice().iter_mut().zip(pairs) {
            let is_missing = is_absent(*left) || is_absent(*right);
            *result = if is_missing { ABSENT } else { element(self.binary, *left, *right, *left) };
        }
        VectorRow::from_floats(floats)
    }

    /// Computes a row where either side has histograms.
    fn compute_mixed(&self, left: &SideRow<'_>, right: &SideRow<'_>, steps: Range<usize>) -> VectorRow {
        let mut row = VectorRow::default();
        for step in steps {
            if let (Some(left), Some(right)) = (left.operand(step), right.operand(step)) {
                self.operator.compute(left, right, step, &mut row);
            }
        }
        row
    }

    /// Returns the `fill` values for steps where only one side is missing.
    fn stand_ins(&self, many: &[u32], one: &[u32]) -> StandIns {
        let matching = &self.binary.matching;
        let (many_fill, one_fill) = if self.swapped {
            (matching.fill_right, matching.fill_left)
        } else {
            (matching.fill_left, matching.fill_right)
        };
        let fill = |value: f64, steps: Range<usize>, taken: StepValues<bool>| {
            let mut floats = StepValues::filled(steps, value);
            floats.retain(|step| !taken.has(step));
            VectorRow::from_floats(floats)
        };
        StandIns {
            many: many_fill.map(|value| fill(value, self.one.steps_of(one), self.met(many, one))),
            one: one_fill.map(|value| fill(value, self.many.steps_of(many), self.one.presence(one))),
        }
    }

    /// Returns the steps at which the many side of a match group has samples that need no stand-in. Where the other
    /// side's sample has a result with none of them, since their types do not fit, it counts as unmatched.
    fn met(&self, many: &[u32], one: &[u32]) -> StepValues<bool> {
        let mut met = self.many.presence(many);
        if !*self.has_histograms.get_or_init(|| self.many.has_histograms() || self.one.has_histograms()) {
            return met;
        }
        for (step, met) in met.iter_mut() {
            let operand =
                |side: &'a VectorRows, row: &u32| BinaryOperand::at_step(&side.rows[*row as usize], step);
            if let Some(one) = one.iter().find_map(|row| operand(self.one, row)) {
                let mut many = many.iter().filter_map(|row| operand(self.many, row));
                *met = many.any(|many| self.is_defined(many, one));
            }
        }
        met
    }

    fn is_defined(&self, many: BinaryOperand<'_>, one: BinaryOperand<'_>) -> bool {
        let (left, right) = if self.swapped { (one, many) } else { (many, one) };
        self.operator.is_defined(left, right)
    }

    /// Returns whether matching takes place at a step: not where one side has no series at all.
    fn takes_place(&self, step: usize) -> bool {
        let matching = &self.binary.matching;
        matching.fill_left.is_some()
            || matching.fill_right.is_some()
            || self.many_present.get_or_init(|| self.many.presence_of_all())[step]
    }

    /// Fails when two series of the side that must be unique are there at one step.
    fn check_one_side(&self, group: &MatchGroup) -> Result<(), QueryError> {
        let one = if self.swapped { &group.left } else { &group.right };
        for (steps, rows) in self.one.stretches(one).filter(|(_, rows)| rows.len() > 1) {
            self.check_unique(group, steps, &rows)?;
        }
        Ok(())
    }

    fn check_unique(&self, group: &MatchGroup, steps: Range<usize>, one: &[u32]) -> Result<(), QueryError> {
        for step in steps {
            let mut present = one.iter().filter(|row| self.one.rows[**row as usize].has(step));
            let pair = (present.next(), present.next());
            if let (Some(first), Some(second)) = pair {
                if !self.takes_place(step) {
                    // This is an error if another part has series of the other side.
                    self.meter.note_unmergeable();
                    continue;
                }
                let mut texts =
                    [first, second].map(|row| labels_text(&self.one.series[*row as usize].labels));
                texts.sort();
                let side = if self.swapped { "left" } else { "right" };
                return Err(QueryError::Execution(format!(
                    "found duplicate series for the match group {} on the {side} hand-side of the operation: [{}, {}];many-to-many matching not allowed: matching labels must be unique on one side",
                    labels_text(&group.labels),
                    texts[0],
                    texts[1],
                )));
            }
        }
        Ok(())
    }

    /// Returns whether both rows have samples at a step, of types that the operator has a result for.
    fn meet(&self, many: &SideRow<'_>, one: &SideRow<'_>, step: usize) -> bool {
        many.operand(step).zip(one.operand(step)).is_some_and(|(many, one)| self.is_defined(many, one))
    }

    /// Marks the steps at which two rows meet; fails when one is marked already.
    fn take_steps(
        &self,
        many: &SideRow<'_>,
        one: &SideRow<'_>,
        steps: Range<usize>,
        taken: &mut StepValues<bool>,
    ) -> Result<(), QueryError> {
        taken.widen(steps.clone());
        for (step, taken) in steps.clone().zip(taken.slice_mut(steps)) {
            if !self.meet(many, one, step) {
                continue;
            }
            if *taken {
                let message = match self.binary.matching.cardinality {
                    MatchCardinality::OneToOne => {
                        "multiple matches for labels: many-to-one matching must be explicit (group_left/group_right)"
                    }
                    _ => "multiple matches for labels: grouping labels must ensure unique matches",
                };
                return Err(QueryError::Execution(message.to_owned()));
            }
            *taken = true;
        }
        Ok(())
    }

    /// Returns the labels of a result, with those that `group_left` or `group_right` takes from the one side.
    fn label_result(&self, many: &LabelSet, one: &LabelSet, scratch: &mut LabelScratch) -> LabelSet {
        if self.binary.matching.include.is_empty() {
            return self.own_labels.apply(many);
        }
        self.own_labels.join(many, (&self.included_labels, one), scratch)
    }

    /// Returns whether all rows are real and lose the same labels, as the containers of a pod lose one metric name. They then
    /// still differ from one another, and so do their results.
    fn lose_same_labels(&self, rows: &[SideRow<'_>], [of_first, of_row]: &mut LabelScratch) -> bool {
        let lost = self.lost_labels.read(rows[0].labels, of_first);
        rows.iter().all(|row| row.is_real)
            && rows[1..].iter().all(|row| self.lost_labels.read(row.labels, of_row) == lost)
    }

    /// Starts loading the labels of a group's first rows into the processor's cache.
    fn prefetch(&self, group: &MatchGroup) {
        let many = if self.swapped { &group.right } else { &group.left };
        many.iter().take(PREFETCHED_ROWS).for_each(|row| self.many.series[*row as usize].labels.prefetch());
    }
}

/// Returns whether series are matched on their metric names.
fn matches_names(matching: &VectorMatching) -> bool {
    matching.on && matching.labels.iter().any(|label| NAME_LABELS.contains(&label.as_str()))
}
