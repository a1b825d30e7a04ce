// Asks for what a panel shows.

import { type Answer, ApiError, ask, type MatrixSeries, type QueryResult, type SeriesExemplars, type VectorSample } from '../api';
import { chosenClusters } from '../clusters/choice';
import { letterOf, selector } from '../format';
import type { Span } from './lines';
import { type PanelState, stepOf } from './state';

/** More series than this are cut by the server, with a warning. */
const SERIES_MAX = 10_000;

/** A refusal of a query that names a place in it. */
export class PlacedError extends ApiError {
  /** The query before that place, and from it on. */
  parts: [string, string] = ['', ''];
}

/** Says which query has failed. The server counts columns in bytes, and people count characters. */
function explainError({ message, kind, status }: ApiError, expr: string, prefix: string): ApiError {
  const [place, line, column] = /\b(\d+):(\d+)(?=: parse error)/.exec(message) ?? [];
  if (!place) return new ApiError(prefix + message, kind, status);
  const lines = expr.split('\n').slice(0, Number(line));
  const start = new TextDecoder().decode(new TextEncoder().encode(lines.pop()).slice(0, Number(column) - 1));
  const error = new PlacedError(prefix + message.replace(place, `${line}:${Array.from(start).length + 1}`), kind, status);
  const before = [...lines, start].join('\n');
  error.parts = [before, expr.slice(before.length)];
  return error;
}

export interface RanQuery {
  expr: string;
  answer: Answer<QueryResult>;
}

/** For a table, the span is the one time at which the server evaluated the first query. */
export interface Ran extends Span {
  /** At least one. */
  queries: RanQuery[];
  exemplars: SeriesExemplars[];
  tookMs: number;
  /** The names of the clusters that were asked; none for all. */
  clusters: string[];
}

/** `areMany` tells whether there are several clusters: then those that answer are shown, and the others named. */
export async function run(panel: PanelState, areMany: boolean, signal: AbortSignal): Promise<Ran> {
  const began = performance.now();
  const clusters = chosenClusters();
  const exprs = [panel.expr, ...panel.more].filter(Boolean);
  const stepMs = stepOf(panel);
  const shared = {
    stats: 'all',
    limit: SERIES_MAX,
    explain: panel.tab === 'explain' || areMany ? 'true' : undefined,
    partial_response: areMany ? 'true' : undefined,
  };
  const options = { signal, method: 'POST' as const };
  const evaluate = async (at: number, path: string, times: Record<string, number | undefined>): Promise<RanQuery> => {
    const expr = exprs[at]!;
    try {
      return { expr, answer: await ask<QueryResult>(path, { ...shared, ...times, query: expr }, options) };
    } catch (error) {
      throw error instanceof ApiError ? explainError(error, expr, exprs.length > 1 ? `Query ${letterOf(at)}: ` : '') : error;
    }
  };
  if (panel.tab === 'table') {
    // The server's clock decides what "now" is, and the other queries follow the first.
    const first = await evaluate(0, 'query', { time: panel.endMs === null ? undefined : panel.endMs / 1000 });
    const endMs = panel.endMs ?? evaluatedMs(first.answer.data) ?? Date.now();
    const others = await Promise.all(exprs.slice(1).map((_, at) => evaluate(at + 1, 'query', { time: endMs / 1000 })));
    return { queries: [first, ...others], exemplars: [], startMs: endMs, endMs, stepMs, tookMs: performance.now() - began, clusters };
  }
  // Steps are aligned to the resolution, so that a moving end does not make the lines dance, and long steps are at the borders of
  // slots. An instant query adds the newest point, unless a query depends on the ends of its range.
  const endMs = panel.endMs ?? Date.now();
  const mayAlign = panel.tab === 'graph' && !exprs.some((expr) => /\b(?:start|end|range|step)\s*\(/i.test(expr));
  const lastStepMs = mayAlign ? Math.floor(endMs / stepMs) * stepMs : endMs;
  const startMs = lastStepMs - Math.floor(panel.rangeMs / stepMs) * stepMs;
  const span = { start: startMs / 1000, end: endMs / 1000 };
  const evaluateRange = async (at: number) => {
    const steps = evaluate(at, 'query_range', { start: span.start, end: lastStepMs / 1000, step: stepMs / 1000 });
    return lastStepMs === endMs ? steps : appendNewest(...(await Promise.all([steps, evaluate(at, 'query', { time: span.end })])));
  };
  const withExemplars = panel.tab === 'graph' && panel.hasExemplars ? exprs : [];
  const [queries, exemplars] = await Promise.all([
    Promise.all(exprs.map((_, at) => evaluateRange(at))),
    Promise.all(withExemplars.map((query) => ask<SeriesExemplars[]>('query_exemplars', { query, ...span }, options))),
  ]);
  return { queries, exemplars: exemplars.flatMap(({ data }) => data ?? []), startMs, endMs, stepMs, tookMs: performance.now() - began, clusters };
}

/** Adds the points of an instant query to the result of a range. */
function appendNewest({ expr, answer }: RanQuery, { answer: newest }: RanQuery): RanQuery {
  const series = new Map((answer.data.result as MatrixSeries[]).map((one) => [selector(one.metric), one]));
  const samples: VectorSample[] = newest.data.resultType === 'vector' ? newest.data.result : [{ metric: {}, value: newest.data.result as [number, string] }];
  for (const { metric, value, histogram } of samples) {
    const one = series.get(selector(metric)) ?? { metric };
    if (value) (one.values ??= []).push(value);
    if (histogram) (one.histograms ??= []).push(histogram);
    series.set(selector(metric), one);
  }
  const data = { ...answer.data, resultType: 'matrix' as const, result: [...series.values()] };
  return { expr, answer: { ...answer, data, warnings: [...new Set([...answer.warnings, ...newest.warnings])] } };
}

/** Tells whether the results can only be drawn as a heatmap. */
export function hasOnlyHistograms({ queries }: Ran): boolean {
  const series = queries.flatMap(({ answer: { data } }) => (data.resultType === 'matrix' ? data.result : []));
  return series.length > 0 && series.every((one) => !one.values?.length);
}

function evaluatedMs(data: QueryResult): number | undefined {
  if (data.resultType === 'matrix') return undefined;
  const point = data.resultType === 'vector' ? (data.result[0]?.value ?? data.result[0]?.histogram) : data.result;
  return point && Math.round(point[0] * 1000);
}
