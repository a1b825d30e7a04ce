// The lines of a graph: values on a common grid, the largest first; how they are told apart, and how they are stacked.

import type { Labels, MatrixSeries } from '../api';
import { letterOf, selector } from '../format';
import type { Unit } from './units';

export interface Span {
  startMs: number;
  endMs: number;
  stepMs: number;
}

export interface Line {
  name: string;
  labels: Labels;
  /** The position of its query in the panel. */
  query: number;
  unit: Unit;
  /** A value for each step; null where there is none. */
  values: (number | null)[];
  /** The greatest distance from zero. */
  peak: number;
  /** Its place among all lines by size: colour and dashes follow from it, whichever lines are drawn. */
  rank: number;
}

// Told apart also by those who do not see all colours; from the ninth line on, dashes tell the rest.
const LIGHT = ['#0072b2', '#c04f00', '#00795a', '#b04c86', '#7a6000', '#2a86c4', '#7a2ea0', '#4d4d4d'];
const DARK = ['#56b4e9', '#e69f00', '#2fd19a', '#f0a6cc', '#f0e442', '#7aa2ff', '#d7a3f5', '#c4c4c4'];
const DASHES = [undefined, [7, 4], [2, 3], [10, 3, 2, 3]];

export function colourOf(line: Line, isDark: boolean): string {
  return (isDark ? DARK : LIGHT)[line.rank % LIGHT.length]!;
}

export function dashOf(line: Line): number[] | undefined {
  return DASHES[Math.floor(line.rank / LIGHT.length) % DASHES.length];
}

/** The times of all steps, in seconds. */
export function timesOf(span: Span): number[] {
  const steps = Math.floor((span.endMs - span.startMs) / span.stepMs) + 1;
  return Array.from({ length: steps }, (_, step) => (span.startMs + step * span.stepMs) / 1000);
}

/** Puts the series with floats of all queries onto the steps of the range. Queries take turns, so each has lines among the first. */
export function linesOf(queries: { expr: string; series: MatrixSeries[]; unit: Unit }[], span: Span): Line[] {
  const prefix = (query: number) => (queries.length > 1 ? `${letterOf(query)}: ` : '');
  const lines = queries.flatMap(({ expr, series, unit }, query) => linesOfQuery(series, span).map((line) => ({ ...line, name: prefix(query) + (line.name === '{}' ? expr : line.name), query, unit })));
  return lines.toSorted((a, b) => a.rank - b.rank).map((line, rank) => ({ ...line, rank }));
}

/** The largest first; an infinite value is a gap. */
function linesOfQuery(series: MatrixSeries[], span: Span): Omit<Line, 'query' | 'unit'>[] {
  const steps = timesOf(span).length;
  const lines = series
    .filter((one) => one.values?.length)
    .map((one) => {
      const values: (number | null)[] = Array.from({ length: steps }, () => null);
      let peak = 0;
      for (const [seconds, text] of one.values ?? []) {
        const step = Math.round((seconds * 1000 - span.startMs) / span.stepMs);
        const value = Number(text);
        if (step < 0 || step >= steps || !Number.isFinite(value)) continue;
        values[step] = value;
        peak = Math.max(peak, Math.abs(value));
      }
      return { name: selector(one.metric), labels: one.metric, values, peak, rank: 0 };
    });
  lines.sort((a, b) => b.peak - a.peak || a.name.localeCompare(b.name));
  lines.forEach((line, rank) => (line.rank = rank));
  return lines;
}

/** Tells whether a line has a point with gaps on both sides, which would not be seen. */
export function hasLonePoint({ values }: Line): boolean {
  return values.some((value, at) => value !== null && (values[at - 1] ?? null) === null && (values[at + 1] ?? null) === null);
}

/** Puts lines upon one another; where none has a value there is a gap, elsewhere a missing one counts as nothing. */
export function stack(lines: Line[]): (number | null)[][] {
  const below: number[] = [];
  const isGap = (at: number) => lines.every((line) => line.values[at] === null);
  return lines.map((line) =>
    line.values.map((value, at) => {
      if (value === null && isGap(at)) return null;
      below[at] = (below[at] ?? 0) + (value ?? 0);
      return below[at]!;
    }),
  );
}

const SCALE: [number, string][] = [
  [1e12, 'T'],
  [1e9, 'G'],
  [1e6, 'M'],
  [1e3, 'k'],
];

/** A value as an axis shows it: `1.5k`. */
export function short(value: number): string {
  const size = Math.abs(value);
  const unit = SCALE.find(([least]) => size >= least);
  if (unit) return `${Number((value / unit[0]).toPrecision(4))}${unit[1]}`;
  return size !== 0 && size < 1e-4 ? value.toExponential(1) : String(Number(value.toPrecision(5)));
}

/** A value in full, as far as it counts. */
export function full(value: number | null | undefined): string {
  return value === null || value === undefined ? '–' : String(Number(value.toPrecision(8)));
}
