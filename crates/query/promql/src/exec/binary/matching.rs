//! Arithmetic and comparisons between vectors: which series match, and which labels their results have.
//!
//! Both sides' match groups become dense ids once, from labels. A group is then computed row against row; the checks
//! that only one series of a side is there at a time look at steps, but only where a group has several series.

use std::ops::RangeInclusive;
use std::sync::OnceLock;

use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use model::LabelSet;
use model::labels::NameFilter;
use smallvec::SmallVec;
use storage::MemoryReservation;

use super::element;
use super::histogram::{BinaryOperand, OperatorEval};
use crate::ast::{BinaryExpr, MatchCardinality, PositionRange, VectorMatching};
use crate::engine::EngineConfig;
use crate::error::QueryError;
use crate::exec::blocks::in_blocks;
use crate::exec::label_ids::LabelIds;
use crate::exec::meter::Meter;
use crate::exec::vector::{
    ABSENT, Cell, NAME_LABELS, SeriesMeta, VectorRow, VectorRows, cells_bytes, is_absent, labels_text,
};

/// The number of match groups that a worker takes at a time: more when they have few steps, up to about [`BLOCK_CELLS`].
const BLOCK_GROUPS: RangeInclusive<usize> = 64..=256;
const BLOCK_CELLS: usize = 4096;

/// Something of each row of one side of a match group. Most groups have one or two rows on a side, and there are many groups.
pub(super) type PerRow<T> = SmallVec<[T; 2]>;

/// The rows of both sides that share a match group.
#[derive(Debug, Default)]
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
    let mut groups: Vec<MatchGroup> = Vec::with_capacity(expected);
    let signature = match_labels(matching).and_without(NAME_LABELS.into_iter().filter(|_| !matching.on));
    for (is_left, side) in [(true, left), (false, right)] {
        for (row, series) in side.series.iter().enumerate() {
            let id = if implied.is_empty() {
                ids.project(&series.labels, &signature)
            } else {
                ids.project(&series.labels.with_defaults(implied), &signature)
            };
            groups.resize_with(ids.len(), MatchGroup::default);
            let group = &mut groups[id as usize];
            if is_left { group.left.push(row as u32) } else { group.right.push(row as u32) }
        }
    }
    groups.iter_mut().zip(ids.into_sets()).for_each(|(group, labels)| group.labels = labels);
    groups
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
    /// At which steps the many side has anything at all; computed when it matters.
    many_present: OnceLock<Vec<bool>>,
    meter: &'a Meter<'a>,
}

/// The fill values for missing samples of either side.
struct StandIns {
    many: Option<Vec<f64>>,
    one: Option<Vec<f64>>,
}

/// A row of one side of a match group; a row that `fill` adds is not real.
struct SideRow<'a> {
    labels: &'a LabelSet,
    values: &'a [f64],
    cells: Option<&'a [Cell]>,
    drop_name: bool,
    is_real: bool,
}

impl<'a> SideRow<'a> {
    fn operand(&self, step: usize) -> Option<BinaryOperand<'a>> {
        BinaryOperand::at_step(self.values[step], self.cells, step)
    }
}

fn rows_of<'a>(
    side: &'a VectorRows,
    rows: &[u32],
    group: &'a MatchGroup,
    stand_in: Option<&'a [f64]>,
) -> PerRow<SideRow<'a>> {
    let real = rows.iter().map(|row| {
        let meta = &side.series[*row as usize];
        let values = side.row(*row as usize);
        let cells = side.cells(*row as usize);
        SideRow { labels: &meta.labels, values, cells, drop_name: meta.drop_name, is_real: true }
    });
    let labels = &group.labels;
    let stand_in =
        stand_in.map(|values| SideRow { labels, values, cells: None, drop_name: false, is_real: false });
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
    let swapped = binary.matching.cardinality == MatchCardinality::OneToMany;
    let (many, one) = if swapped { (right, left) } else { (left, right) };
    let operator = OperatorEval::new(binary);
    let drops_names = !delays_names && (binary.op.drops_name() || binary.return_bool);
    let included = || binary.matching.include.iter().map(String::as_str);
    let own_labels = match binary.matching.cardinality {
        MatchCardinality::OneToOne => match_labels(&binary.matching),
        _ => NameFilter::without([]),
    };
    let matcher = GroupMatcher {
        own_labels: own_labels.and_without(included().chain(NAME_LABELS.into_iter().filter(|_| drops_names))),
        included_labels: NameFilter::only(included()),
        binary,
        operator: &operator,
        many,
        one,
        swapped,
        delays_names,
        many_present: OnceLock::new(),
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
        let mut kept = meter.block_memory();
        let mut row = VectorRow::new(left.steps);
        let mut may_repeat = false;
        for group in &groups[block] {
            may_repeat |= matcher.group(group, &mut row, &mut part, &mut kept)?;
        }
        if groups_stay_apart && may_repeat {
            part.join_equal()?;
        }
        meter.keep_block(kept);
        Ok(part)
    })?;
    meter.charge(parts.iter().map(|part| part.values.len()).sum::<usize>() * size_of::<f64>())?;
    let mut vector = VectorRows::new(left.steps);
    vector.series.reserve_exact(parts.iter().map(|part| part.series.len()).sum());
    vector.values.reserve_exact(vector.series.capacity() * left.steps);
    for part in parts {
        vector.extend(part);
    }
    meter.notes(span, operator.into_notes(), "");
    if !groups_stay_apart {
        vector.join_equal()?;
    }
    Ok(vector)
}

impl GroupMatcher<'_> {
    /// Appends the rows of a match group, after their bytes are reserved in `kept`: a row that meets several rows of the one
    /// side, each at other steps, becomes as many rows. Returns whether two of the rows may have equal labels.
    fn group(
        &self,
        group: &MatchGroup,
        row: &mut VectorRow,
        out: &mut VectorRows,
        kept: &mut MemoryReservation,
    ) -> Result<bool, QueryError> {
        let (many, one) =
            if self.swapped { (&group.right, &group.left) } else { (&group.left, &group.right) };
        let stand_ins = self.stand_ins(many, one);
        if many.is_empty() && stand_ins.many.is_none() || one.is_empty() && stand_ins.one.is_none() {
            return Ok(false);
        }
        let many_rows = rows_of(self.many, many, group, stand_ins.many.as_deref());
        let one_rows = rows_of(self.one, one, group, stand_ins.one.as_deref());
        let steps = self.many.steps;
        let mut taken_by_labels: Option<HashMap<LabelSet, Vec<bool>>> = None;
        let own_labels: PerRow<LabelSet> =
            many_rows.iter().map(|row| self.own_labels.apply(row.labels)).collect();
        // Real rows that lose no label still differ from one another, and so do their results.
        let keeps_all = |(row, own): (&SideRow<'_>, &LabelSet)| {
            row.is_real && own.as_bytes().len() == row.labels.as_bytes().len()
        };
        let may_collide = many.len() > 1
            && (self.binary.matching.cardinality == MatchCardinality::OneToOne
                || !many_rows.iter().zip(&own_labels).all(keeps_all));
        let mut taken = vec![false; if may_collide { steps } else { 0 }];
        for (many_row, own_labels) in many_rows.iter().zip(&own_labels) {
            for one_row in one_rows.iter().filter(|one_row| many_row.is_real || one_row.is_real) {
                self.meter.check()?;
                let labels = self.with_included(own_labels, one_row.labels);
                // A long label of the one side is copied into every row of the many side.
                kept.grow(labels.unshared_bytes() as u64)?;
                if may_collide {
                    let taken = match self.binary.matching.cardinality {
                        MatchCardinality::OneToOne => &mut taken,
                        _ => match taken_by_labels.get_or_insert_default().entry(labels.clone()) {
                            Entry::Occupied(known) => known.into_mut(),
                            Entry::Vacant(new) => {
                                kept.grow(steps as u64)?;
                                new.insert(vec![false; steps])
                            }
                        },
                    };
                    self.take_steps(many_row, one_row, taken)?;
                }
                self.compute(many_row, one_row, row);
                if row.is_empty() {
                    continue;
                }
                kept.make_room(&mut out.values, steps)?;
                kept.grow(cells_bytes(&row.cells))?;
                let drops = self.delays_names && (self.binary.op.drops_name() || self.binary.return_bool);
                let meta = SeriesMeta { labels, drop_name: drops || many_row.drop_name };
                out.push_with(meta, &row.values, row.cells.take());
            }
        }
        Ok(may_collide || one_rows.len() > 1 || stand_ins.many.is_some())
    }

    fn compute(&self, many: &SideRow<'_>, one: &SideRow<'_>, row: &mut VectorRow) {
        if many.cells.is_some() || one.cells.is_some() || self.binary.op.is_trim() {
            return self.compute_mixed(many, one, row);
        }
        for ((cell, many), one) in row.values.iter_mut().zip(many.values).zip(one.values) {
            *cell = if is_absent(*many) || is_absent(*one) {
                ABSENT
            } else {
                let (left, right) = if self.swapped { (*one, *many) } else { (*many, *one) };
                element(self.binary, left, right, left)
            };
        }
    }

    /// Computes a row where either side has histograms.
    fn compute_mixed(&self, many: &SideRow<'_>, one: &SideRow<'_>, row: &mut VectorRow) {
        row.clear();
        let (left, right) = if self.swapped { (one, many) } else { (many, one) };
        for step in 0..row.values.len() {
            if let (Some(left), Some(right)) = (left.operand(step), right.operand(step)) {
                self.operator.compute(left, right, step, row);
            }
        }
    }

    /// Returns the `fill` values for steps where only one side is missing.
    fn stand_ins(&self, many: &[u32], one: &[u32]) -> StandIns {
        let matching = &self.binary.matching;
        let (many_fill, one_fill) = if self.swapped {
            (matching.fill_right, matching.fill_left)
        } else {
            (matching.fill_left, matching.fill_right)
        };
        let fill = |value: f64, taken: Vec<bool>| {
            taken.into_iter().map(|taken| if taken { ABSENT } else { value }).collect()
        };
        StandIns {
            many: many_fill.map(|value| fill(value, self.met(many, one))),
            one: one_fill.map(|value| fill(value, self.one.presence(one.iter().copied()))),
        }
    }

    /// Returns the steps at which the many side of a match group has samples that need no stand-in. Where the other
    /// side's sample has a result with none of them, since their types do not fit, it counts as unmatched.
    fn met(&self, many: &[u32], one: &[u32]) -> Vec<bool> {
        let mut met = self.many.presence(many.iter().copied());
        if !self.many.has_histograms() && !self.one.has_histograms() {
            return met;
        }
        for (step, met) in met.iter_mut().enumerate().filter(|(_, met)| **met) {
            if let Some(one) = one.iter().find_map(|row| self.one.operand(*row, step)) {
                let mut many = many.iter().filter_map(|row| self.many.operand(*row, step));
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
        if one.len() < 2 {
            return Ok(());
        }
        for step in 0..self.one.steps {
            let mut present = one.iter().filter(|row| self.one.has(**row as usize, step));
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
        taken: &mut [bool],
    ) -> Result<(), QueryError> {
        for (step, taken) in taken.iter_mut().enumerate() {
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

    /// Adds the labels that `group_left` or `group_right` takes from the one side.
    fn with_included(&self, own: &LabelSet, one: &LabelSet) -> LabelSet {
        if self.binary.matching.include.is_empty() {
            return own.clone();
        }
        own.with_defaults(&self.included_labels.apply(one))
    }
}

/// Returns whether series are matched on their metric names.
fn matches_names(matching: &VectorMatching) -> bool {
    matching.on && matching.labels.iter().any(|label| NAME_LABELS.contains(&label.as_str()))
}
