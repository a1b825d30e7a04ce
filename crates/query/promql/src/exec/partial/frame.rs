//! Tables as frames: bytes of bounded size, column by column.
//!
//! A frame is a kind and a body. `ROWS`: the task, the number of cells and of rows; then the rows' labels, each with a
//! flag for a name that is to be dropped; then, row by row, the range of cells that it stores, which of them are there, these cells ([`super::floats`]), and
//! the native histograms with their cells. `SUMS`: see [`super::sums`]. `END`, the last: statistics, warnings,
//! annotations. Several evaluations may follow one another.
//!
//! Bytes of a peer are not trusted: anything that does not fit the tasks is an error.

use std::sync::Arc;

use bytes::Bytes;
use model::labels::LabelPacker;
use model::varint::{ByteCursor, ReadError, push_bytes, push_unsigned};
use storage::{MemoryError, MemoryReservation, QueryMemory};

use super::floats::FloatForm;
use super::{PartialResult, PartialTable, cells_of_task, histogram, sums};
use crate::annotation::{AnnotationLevel, AnnotationLocation, QueryAnnotations};
use crate::ast::{AggregateExpr, AggregateOp, Expr, NodeId, NodeKind, PositionRange};
use crate::exec::label_ids::with_prefetch;
use crate::exec::step_values::StepValues;
use crate::exec::vector::{ABSENT, Cell, SeriesMeta, VectorRow, VectorRows, is_absent};
use crate::plan::{NodeTask, ResultForm};
use crate::value::QueryStats;

const ROWS: u8 = 1;
const END: u8 = 2;
pub(super) const SUMS: u8 = 3;
/// A frame is closed once it has this many bytes; one row of `ROWS` is never divided.
/// Small, so that one frame is compressed while another is on the wire and a third is decompressed.
pub(super) const FRAME_BYTES: usize = 128 << 10;
/// A flag of a row: a bitmap says which cells are present.
const SPARSE: u8 = 1;
/// A flag of a row: native histograms follow the floats.
const HISTOGRAMS: u8 = 2;
/// The two bits above these name the [`FloatForm`].
const FLOATS_SHIFT: u32 = 2;
/// A flag of a row: its first cell and its number of cells follow, and all other cells are absent.
const RANGED: u8 = 1 << 4;
/// The flag of a row whose name is to be dropped.
pub(super) const DROP_NAME: u8 = 1;

/// Why frames are not a valid response to a fragment.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("a frame is damaged: {0}")]
    Read(#[from] ReadError),
    #[error("the frames end before the evaluation does")]
    Unfinished,
    #[error(transparent)]
    Memory(#[from] MemoryError),
}

/// Returns the frames of an evaluation.
pub(crate) fn encode(part: &PartialResult) -> Vec<Bytes> {
    let mut frames = Vec::new();
    for (task, PartialTable { rows: table, sums, .. }) in part.tables.iter().enumerate() {
        let mut first = 0;
        while first < table.series.len() {
            let (rows, bytes) = rows_of_frame(table, first);
            frames.push(rows_frame(task, table, first..first + rows, bytes));
            first += rows;
        }
        sums::encode(task, sums, &mut frames);
    }
    frames.push(end_frame(part));
    frames
}

/// Returns how many rows the next frame gets, and about how many bytes they take.
fn rows_of_frame(table: &VectorRows, first: usize) -> (usize, usize) {
    let mut bytes = 0;
    let left = &table.series[first..];
    let full = left.iter().enumerate().position(|(index, series)| {
        bytes += series.labels.as_bytes().len() + table.rows[first + index].size_bytes();
        bytes >= FRAME_BYTES
    });
    (full.map_or(left.len(), |last| last + 1), bytes)
}

fn rows_frame(task: usize, table: &VectorRows, rows: std::ops::Range<usize>, bytes: usize) -> Bytes {
    let mut out = Vec::with_capacity(bytes);
    out.push(ROWS);
    let mut sparse = Vec::new();
    push_unsigned(&mut out, task as u64);
    push_unsigned(&mut out, table.steps as u64);
    push_unsigned(&mut out, rows.len() as u64);
    for series in with_prefetch(&table.series[rows.clone()], |series| &series.labels) {
        out.push(if series.drop_name { DROP_NAME } else { 0 });
        push_bytes(&mut out, series.labels.as_bytes());
    }
    for row in &table.rows[rows] {
        push_row(&mut out, row, table.steps, &mut sparse);
    }
    // Whole numbers may have taken an eighth of their room, and a query's memory counts only the bytes in use.
    out.shrink_to(2 * out.len());
    out.into()
}

/// Appends a row of a table with this many cells. `sparse` is a buffer.
fn push_row(out: &mut Vec<u8>, row: &VectorRow, cells: usize, sparse: &mut Vec<f64>) {
    let stored = row.floats.as_slice();
    let is_ranged = stored.len() < cells;
    let sent = if is_ranged { row.floats.steps() } else { 0..cells };
    let is_sparse = stored.iter().any(|value| is_absent(*value));
    if is_sparse {
        sparse.clear();
        sparse.extend(stored.iter().filter(|value| !is_absent(**value)));
    }
    let present = if is_sparse { sparse } else { stored };
    let floats = FloatForm::smallest(present);
    let flag = |flag: u8, is_set: bool| if is_set { flag } else { 0 };
    let flags = flag(SPARSE, is_sparse) | flag(HISTOGRAMS, row.cells.is_some()) | flag(RANGED, is_ranged);
    out.push((floats as u8) << FLOATS_SHIFT | flags);
    if is_ranged {
        push_unsigned(out, sent.start as u64);
        push_unsigned(out, sent.len() as u64);
    }
    if is_sparse {
        let start = out.len();
        out.resize(start + sent.len().div_ceil(8), 0);
        for cell in row.floats.iter().map(|(cell, _)| cell - sent.start) {
            out[start + cell / 8] |= 1 << (cell % 8);
        }
    }
    floats.write(present, out);
    if row.cells.is_some() {
        push_unsigned(out, row.histograms().count() as u64);
        for (cell, held) in row.histograms() {
            push_unsigned(out, cell as u64);
            histogram::push(out, held);
        }
    }
}

fn end_frame(part: &PartialResult) -> Bytes {
    let mut out = vec![END, u8::from(part.unmergeable)];
    push_unsigned(&mut out, part.stats.series);
    push_unsigned(&mut out, part.stats.samples_read);
    push_unsigned(&mut out, part.selected.len() as u64);
    part.selected.iter().for_each(|series| push_unsigned(&mut out, *series));
    push_unsigned(&mut out, part.warnings.len() as u64);
    part.warnings.iter().for_each(|warning| push_bytes(&mut out, warning.as_bytes()));
    let annotations: Vec<_> = part.annotations.iter().collect();
    push_unsigned(&mut out, annotations.len() as u64);
    for (level, text, AnnotationLocation { node, span }) in annotations {
        out.push(u8::from(level == AnnotationLevel::Info));
        push_unsigned(&mut out, node.index() as u64);
        push_unsigned(&mut out, u64::from(span.start));
        push_unsigned(&mut out, u64::from(span.end));
        push_bytes(&mut out, text.as_bytes());
    }
    out.into()
}

/// Returns whether a node's table has sums of histograms.
fn sums_histograms(expr: &Expr, node: NodeId) -> bool {
    let sums = |aggregate: &AggregateExpr| matches!(aggregate.op, AggregateOp::Sum | AggregateOp::Avg);
    matches!(&expr.node(node).kind, NodeKind::Aggregate(aggregate) if sums(aggregate))
}

/// Reads the frames of one or more evaluations of the same tasks.
///
/// # Errors
/// [`FrameError`] when they are damaged, incomplete, or of other tasks, and when there is no memory for the tables.
pub(crate) fn decode(
    frames: &[Bytes],
    expr: &Expr,
    tasks: &[NodeTask],
    memory: &QueryMemory,
) -> Result<Vec<PartialResult>, FrameError> {
    let widths: Vec<usize> = tasks.iter().map(|task| task.steps * cells_of_task(expr, task)).collect();
    let table =
        |width: &usize| PartialTable { rows: VectorRows::new(*width), sums: Vec::new(), is_ascending: true };
    let empty = || -> Vec<PartialTable> { widths.iter().map(table).collect() };
    let has_sums =
        |task: &NodeTask| task.form != ResultForm::ClusterLocal && sums_histograms(expr, task.node);
    let sums_steps: Vec<usize> =
        tasks.iter().map(|task| if has_sums(task) { task.steps } else { 0 }).collect();
    let mut parts = Vec::new();
    let mut tables = empty();
    let mut open = false;
    let mut held = memory.empty();
    for frame in frames {
        let mut cursor = ByteCursor::new(frame);
        match cursor.byte()? {
            ROWS => {
                read_rows(&mut cursor, &mut tables, &mut held)?;
                open = true;
            }
            SUMS => {
                sums::read(&mut cursor, &mut tables, &sums_steps, &mut held)?;
                open = true;
            }
            END => {
                let tables = std::mem::replace(&mut tables, empty());
                let mut part = read_end(&mut cursor, tables)?;
                part.memory = Some(std::mem::replace(&mut held, memory.empty()));
                parts.push(part);
                open = false;
            }
            _ => return Err(cursor.malformed("an unknown kind of frame").into()),
        }
        if !cursor.is_at_end() {
            return Err(cursor.malformed("a frame is longer than what it holds").into());
        }
    }
    if open || parts.is_empty() { Err(FrameError::Unfinished) } else { Ok(parts) }
}

fn read_rows(
    cursor: &mut ByteCursor<'_>,
    tables: &mut [PartialTable],
    held: &mut MemoryReservation,
) -> Result<(), FrameError> {
    let task = cursor.unsigned()? as usize;
    let Some(PartialTable { rows: table, is_ascending, .. }) = tables.get_mut(task) else {
        return Err(cursor.malformed("no such task").into());
    };
    if cursor.unsigned()? != table.steps as u64 {
        return Err(cursor.malformed("another number of cells than the task has").into());
    }
    let rows = cursor.count(3)?;
    held.grow((rows * size_of::<VectorRow>() + cursor.remaining()) as u64)?;
    let mut sets = LabelPacker::with_capacity(rows);
    let mut drop_names = Vec::with_capacity(rows);
    for _ in 0..rows {
        drop_names.push(cursor.byte()? & DROP_NAME != 0);
        sets.push_bytes(cursor.bytes()?).map_err(|_| cursor.malformed("invalid label set"))?;
    }
    table.series.reserve(rows);
    for (labels, drop_name) in sets.finish().into_iter().zip(drop_names) {
        // Checked here, while both are in the processor's cache.
        *is_ascending &= table.series.last().is_none_or(|last| last.labels < labels);
        table.series.push(SeriesMeta { labels, drop_name });
    }
    table.rows.reserve(rows);
    let mut present = Vec::new();
    for _ in 0..rows {
        table.rows.push(read_row(cursor, table.steps, &mut present, held)?);
    }
    Ok(())
}

/// Reads a row of a table with this many cells. `present` is a buffer.
fn read_row(
    cursor: &mut ByteCursor<'_>,
    cells: usize,
    present: &mut Vec<f64>,
    held: &mut MemoryReservation,
) -> Result<VectorRow, FrameError> {
    let form = cursor.byte()?;
    let floats = FloatForm::from_code(form >> FLOATS_SHIFT);
    if (form & !RANGED) >> FLOATS_SHIFT != floats as u8 {
        return Err(cursor.malformed("an unknown form of row").into());
    }
    let (first, len) =
        if form & RANGED == 0 { (0, cells) } else { (cursor.u32()? as usize, cursor.u32()? as usize) };
    if first + len > cells {
        return Err(cursor.malformed("a row reaches beyond the cells of its task").into());
    }
    present.clear();
    let floats = if form & SPARSE == 0 {
        floats.read(cursor, len, present)?;
        StepValues::from_slice(first, present)
    } else {
        let bitmap = cursor.take(len.div_ceil(8))?;
        let are_there = (0..len).map(|cell| bitmap[cell / 8] >> (cell % 8) & 1 == 1);
        floats.read(cursor, are_there.clone().filter(|is_there| *is_there).count(), present)?;
        let mut present = present.iter().copied();
        let value = |is_there| if is_there { present.next().unwrap_or(ABSENT) } else { ABSENT };
        StepValues::from_values(first, are_there.map(value))
    };
    let mut row = VectorRow::from_floats(floats);
    if form & HISTOGRAMS != 0 {
        for _ in 0..cursor.count(2)? {
            let cell = cursor.unsigned()? as usize;
            if cell >= cells || row.floats.has(cell) {
                return Err(cursor.malformed("a histogram where none can be").into());
            }
            row.put(cell, Arc::new(histogram::read(cursor)?));
        }
    }
    let bytes = row.floats.heap_bytes() + row.histogram_steps().len() * size_of::<Cell>();
    if bytes > 0 {
        held.grow(bytes as u64)?;
    }
    Ok(row)
}

fn read_end(cursor: &mut ByteCursor<'_>, tables: Vec<PartialTable>) -> Result<PartialResult, ReadError> {
    let unmergeable = cursor.byte()? != 0;
    let series = cursor.unsigned()?;
    let samples_read = cursor.unsigned()?;
    let stats = QueryStats { series, samples_read, ..QueryStats::default() };
    let selected = (0..cursor.count(1)?).map(|_| cursor.unsigned()).collect::<Result<_, _>>()?;
    let mut warnings = Vec::new();
    for _ in 0..cursor.count(1)? {
        warnings.push(cursor.text()?.to_owned());
    }
    let mut annotations = QueryAnnotations::default();
    for _ in 0..cursor.count(5)? {
        let level = if cursor.byte()? == 0 { AnnotationLevel::Warning } else { AnnotationLevel::Info };
        let node = NodeId(cursor.u32()?);
        let span = PositionRange { start: cursor.u32()?, end: cursor.u32()? };
        annotations.add(level, cursor.text()?.to_owned(), AnnotationLocation { node, span });
    }
    Ok(PartialResult { tables, annotations, selected, warnings, stats, unmergeable, memory: None })
}

#[cfg(test)]
mod tests {
    use model::histogram::{CounterResetHint, HistogramSpan};
    use model::{FloatHistogram, LabelSet};

    use super::super::SumRow;
    use super::*;
    use crate::exec::accumulate::HistogramTotal;
    use crate::parser::parse;

    fn part(expr: &Expr) -> PartialResult {
        let meta =
            |name: &str| SeriesMeta { labels: LabelSet::from_pairs([("pod", name)]), drop_name: name == "b" };
        let held = FloatHistogram {
            reset_hint: CounterResetHint::Gauge,
            schema: -2,
            count: 3.5,
            sum: -1.0,
            positive_spans: vec![
                HistogramSpan { offset: -3, length: 1 },
                HistogramSpan { offset: 2, length: 1 },
            ],
            positive_buckets: vec![1.5, 2.0],
            ..FloatHistogram::default()
        };
        let mut rows = VectorRows::new(10);
        rows.push_floats(meta("a"), &[0.0, 1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 7.0, 8.0, 9.0]);
        rows.push_floats(meta("b"), &[ABSENT, 11.0, ABSENT, 13.0]);
        rows.rows[1].put(4, Arc::new(held));
        let sum = HistogramTotal::new(&FloatHistogram { sum: 7.0, ..FloatHistogram::default() });
        let sums = SumRow { series: meta("b"), sums: StepValues::filled(1..2, Some(Box::new(sum))) };
        let mut annotations = QueryAnnotations::default();
        let location = AnnotationLocation { node: expr.root(), span: expr.node(expr.root()).span };
        annotations.add(AnnotationLevel::Info, "mind".to_owned(), location);
        let stats = QueryStats { series: 2, samples_read: 99, ..QueryStats::default() };
        let warnings = vec!["partial".to_owned()];
        PartialResult {
            tables: vec![PartialTable::new(rows, vec![sums])],
            annotations,
            selected: vec![2, 300],
            warnings,
            stats,
            unmergeable: true,
            memory: None,
        }
    }

    #[test]
    fn reads_what_it_writes_and_nothing_damaged() {
        let expr = parse("sum by (pod) (a)").expect("parses");
        let tasks = [NodeTask { node: expr.root(), first: 3, steps: 5, form: ResultForm::Merged }];
        let sent = part(&expr);
        let memory = QueryMemory::unlimited();
        let frames = encode(&sent);
        let parts =
            decode(&[frames.clone(), frames.clone()].concat(), &expr, &tasks, &memory).expect("reads");
        assert_eq!(parts.len(), 2);
        for got in parts {
            for (got, sent) in got.tables[0].rows.rows.iter().zip(&sent.tables[0].rows.rows) {
                assert!(got.floats.iter().eq(sent.floats.iter()) && got.histograms().eq(sent.histograms()));
            }
            let metas = |part: &PartialResult| -> Vec<_> {
                part.tables[0].rows.series.iter().map(|s| (s.labels.clone(), s.drop_name)).collect()
            };
            assert_eq!(metas(&got), metas(&sent));
            let [sums] = got.tables[0].sums.as_slice() else { panic!("one row of sums") };
            assert_eq!((sums.series.labels.get("pod"), sums.series.drop_name), ("b", true));
            assert_eq!(sums.sums.steps(), 1..2);
            let notes = |part: &PartialResult| -> Vec<_> {
                part.annotations
                    .iter()
                    .map(|(level, text, location)| (level, text.to_owned(), location))
                    .collect()
            };
            assert_eq!(notes(&got), notes(&sent));
            assert_eq!((got.warnings, got.stats, got.unmergeable), (sent.warnings.clone(), sent.stats, true));
            assert_eq!(got.selected, sent.selected);
        }
        assert!(matches!(decode(&frames[..1], &expr, &tasks, &memory), Err(FrameError::Unfinished)));
        for frame in 0..frames.len() {
            for end in 0..frames[frame].len() {
                let mut cut = frames.clone();
                cut[frame] = cut[frame].slice(..end);
                assert!(decode(&cut, &expr, &tasks, &memory).is_err(), "frame {frame} cut at {end}");
            }
        }
        let fewer = [NodeTask {
            node: NodeId(expr.root().index() as u32),
            first: 3,
            steps: 4,
            form: ResultForm::Merged,
        }];
        assert!(decode(&frames, &expr, &fewer, &memory).is_err());
    }
}
