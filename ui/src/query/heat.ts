// The cells of a heatmap: the observations of native or classic histograms by bucket and step, summed over all series.

import type { Labels, MatrixSeries } from '../api';
import { type Span, stepAt, timesOf } from './lines';

/** Neighbouring buckets are merged until there are no more rows than this. */
const ROWS_MAX = 48;
/** At most this many empty buckets are filled in between two that have observations. */
const GAP_MAX = 256;

export interface Heat {
  /** The bounds of the rows, ascending: one more than there are rows. */
  edges: number[];
  /** For each step, the count of each row. */
  counts: number[][];
  max: number;
  /** How many histograms were summed. */
  histograms: number;
}

interface Bucket {
  step: number;
  low: number;
  high: number;
  count: number;
}

const number = (text: string) => Number(text.replace('Inf', 'Infinity'));
const isBucket = ({ metric, values }: MatrixSeries) => values !== undefined && metric.le !== undefined && !Number.isNaN(number(metric.le));

/** Tells which kind of histograms a result has, if any. */
export function histogramsIn(series: MatrixSeries[]): 'native' | 'classic' | null {
  if (series.some((one) => one.histograms?.length)) return 'native';
  return new Set(series.filter(isBucket).map((one) => one.metric.le)).size > 1 ? 'classic' : null;
}

export function heatOf(series: MatrixSeries[], span: Span): Heat {
  const native = series.filter((one) => one.histograms?.length);
  const classic = classicHistograms(series);
  const exponential = native.flatMap((one) =>
    one.histograms!.flatMap(([seconds, { buckets = [] }]) =>
      buckets.map(([, low, high, count]): Bucket => ({ step: stepAt(span, seconds), low: number(low), high: number(high), count: number(count) })),
    ),
  );
  const buckets = [...exponential, ...classic.flatMap((one) => classicBuckets(one, span))];
  const edges = merged(filled([...new Set(buckets.flatMap(({ low, high }) => [low, high]))].toSorted((a, b) => a - b), exponential));
  const counts = timesOf(span).map(() => Array.from({ length: edges.length - 1 }, () => 0));
  for (const bucket of buckets) if (bucket.count > 0 && counts[bucket.step]) spread(bucket, edges, counts[bucket.step]!);
  const max = counts.reduce((most, rows) => Math.max(most, ...rows), 0);
  return { edges, counts, max, histograms: native.length + classic.length };
}

/** The series of each classic histogram, by ascending bound. */
function classicHistograms(series: MatrixSeries[]): MatrixSeries[][] {
  const found = new Map<string, MatrixSeries[]>();
  const keyOf = (labels: Labels) => JSON.stringify({ ...labels, le: '' });
  for (const one of series.filter(isBucket)) {
    const key = keyOf(one.metric);
    found.set(key, [...(found.get(key) ?? []), one]);
  }
  return [...found.values()].map((buckets) => buckets.toSorted((a, b) => number(a.metric.le!) - number(b.metric.le!)));
}

/** Classic buckets are cumulative: each counts all that is below its bound. */
function classicBuckets(series: MatrixSeries[], span: Span): Bucket[] {
  const below = new Map<number, { high: number; count: number }>();
  return series.flatMap(({ metric, values = [] }) =>
    values.map(([seconds, text]): Bucket => {
      const here = { high: number(metric.le!), count: number(text) };
      const last = below.get(seconds) ?? { high: here.high > 0 ? 0 : -Infinity, count: 0 };
      below.set(seconds, here);
      return { step: stepAt(span, seconds), low: last.high, high: here.high, count: here.count - last.count };
    }),
  );
}

/** Native histograms leave out empty buckets. Without them, rows far apart would be drawn as neighbours. */
function filled(edges: number[], native: Bucket[]): number[] {
  const factors = native.filter(({ low }) => low > 0).map(({ low, high }) => high / low);
  const factor = factors.reduce((least, one) => Math.min(least, one), Infinity);
  const schema = Math.log2(Math.log2(factor));
  if (!(Math.abs(schema - Math.round(schema)) < 1e-6) || factors.some((one) => one > factor ** 16)) return edges;
  return edges.flatMap((edge, at) => {
    const missing = Math.round(Math.log((edges[at + 1] ?? edge) / edge) / Math.log(factor));
    return edge > 0 && missing > 1 && missing <= GAP_MAX ? Array.from({ length: missing }, (_, power) => edge * factor ** power) : [edge];
  });
}

function merged(edges: number[]): number[] {
  // A zero bucket without width is a row all the same.
  if (edges.length < 2) return [edges[0] ?? 0, edges[0] ?? 0];
  const every = Math.ceil((edges.length - 1) / ROWS_MAX);
  return edges.filter((_, at) => at % every === 0 || at === edges.length - 1);
}

/** Shares a bucket's count among the rows that it overlaps. One without a finite width goes to the row of its upper bound. */
function spread({ low, high, count }: Bucket, edges: number[], rows: number[]): void {
  const width = high - low;
  for (let row = 0; row < rows.length; row += 1) {
    if (!(width > 0 && Number.isFinite(width))) {
      if (high > edges[row + 1]!) continue;
      rows[row]! += count;
      return;
    }
    const overlap = Math.min(high, edges[row + 1]!) - Math.max(low, edges[row]!);
    if (overlap > 0) rows[row]! += (count * overlap) / width;
  }
}

/** The colour of a cell. The square root keeps a thin tail visible beside a crowded bucket. */
export function shade(share: number, isDark: boolean): string {
  const depth = Math.sqrt(share);
  return isDark ? `hsl(${225 - 45 * depth} 75% ${26 + 54 * depth}%)` : `hsl(${200 + 25 * depth} 62% ${90 - 64 * depth}%)`;
}
