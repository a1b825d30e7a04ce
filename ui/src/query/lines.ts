// The lines of a graph: values on a common grid, the largest first; how they are told apart, and how they are stacked.

import type { Labels, MatrixSeries } from '../api';
import { letterOf, plural, selector } from '../format';
import type { Unit } from './units';

/** Points are a step apart, but the last one is at the end, and may be nearer to the one before it. */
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
  /** Whether it stands for all lines that are left out of a stack. */
  isSum?: boolean;
  /** How many digits show how its values differ. */
  digits: number;
  /** How many of its values are NaN or infinite. */
  undrawn: number;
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
  return Array.from({ length: stepAt(span, span.endMs / 1000) + 1 }, (_, step) => timeAt(span, step) / 1000);
}

export const timeAt = (span: Span, step: number) => Math.min(span.startMs + step * span.stepMs, span.endMs);
export const stepAt = (span: Span, seconds: number) => Math.ceil((Math.round(seconds * 1000) - span.startMs) / span.stepMs);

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
      let [least, most, undrawn] = [Infinity, -Infinity, 0];
      for (const [seconds, text] of one.values ?? []) {
        const step = stepAt(span, seconds);
        const value = Number(text);
        if (!Number.isFinite(value)) undrawn += 1;
        if (step < 0 || step >= steps || !Number.isFinite(value)) continue;
        values[step] = value;
        least = Math.min(least, value);
        most = Math.max(most, value);
      }
      const peak = Math.max(0, most, -least);
      return { name: selector(one.metric), labels: one.metric, values, peak, digits: countDigits(peak, most - least), undrawn, rank: 0 };
    });
  lines.sort((a, b) => b.peak - a.peak || a.name.localeCompare(b.name));
  const digitsAmongLines = countDigits(lines[0]?.peak ?? 0, (lines[0]?.peak ?? 0) - (lines.at(-1)?.peak ?? 0));
  lines.forEach((line, rank) => Object.assign(line, { rank, digits: Math.max(line.digits, digitsAmongLines) }));
  return lines;
}

/** How many digits a number has unless more are needed, and how many of a float's can be trusted. */
export const DIGITS = 4;
export const DIGITS_MAX = 15;

/** Returns how many digits of values up to `peak` show a hundredth of their spread. */
function countDigits(peak: number, spread: number): number {
  const needed = Math.ceil(Math.log10(peak / spread)) + 3;
  // A smaller spread comes from rounding.
  return needed > DIGITS && needed <= DIGITS_MAX ? needed : DIGITS;
}

/** Returns one line with the sum of several, so that a stack has its true height without them. */
export function sumLines(lines: Line[]): Line {
  const values = lines[0]!.values.map((_, step) => lines.reduce<number | null>((sum, line) => (line.values[step] === null ? sum : (sum ?? 0) + line.values[step]!), null));
  return { ...lines[0]!, name: `the sum of ${plural(lines.length, 'other line')}`, isSum: true, values };
}

/** Tells whether a line has a point with gaps on both sides, which would not be seen. So may its last two points. */
export function hasLonePoint({ values }: Line): boolean {
  const hasJustBegun = values.at(-1) !== null && values.at(-3) === null;
  return hasJustBegun || values.some((value, at) => value !== null && (values[at - 1] ?? null) === null && (values[at + 1] ?? null) === null);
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
export function short(value: number, digits = DIGITS): string {
  const size = Math.abs(value);
  const unit = SCALE.find(([least]) => size >= least);
  if (unit) return `${Number((value / unit[0]).toPrecision(digits))}${unit[1]}`;
  return size !== 0 && size < 1e-4 ? value.toExponential(digits - 3) : String(Number(value.toPrecision(digits + 1)));
}
