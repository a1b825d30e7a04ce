// Asks for what a panel shows.

import { type Answer, ApiError, ask, type QueryResult, type SeriesExemplars } from '../api';
import { chosenClusters } from '../clusters/choice';
import { letterOf } from '../format';
import type { Span } from './lines';
import { type PanelState, stepOf } from './state';

/** More series than this are cut by the server, with a warning. */
const SERIES_MAX = 10_000;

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
      throw error instanceof ApiError && exprs.length > 1 ? new ApiError(`Query ${letterOf(at)}: ${error.message}`, error.kind, error.status) : error;
    }
  };
  if (panel.tab === 'table') {
    // The server's clock decides what "now" is, and the other queries follow the first.
    const first = await evaluate(0, 'query', { time: panel.endMs === null ? undefined : panel.endMs / 1000 });
    const endMs = panel.endMs ?? evaluatedMs(first.answer.data) ?? Date.now();
    const others = await Promise.all(exprs.slice(1).map((_, at) => evaluate(at + 1, 'query', { time: endMs / 1000 })));
    return { queries: [first, ...others], exemplars: [], startMs: endMs, endMs, stepMs, tookMs: performance.now() - began, clusters };
  }
  // Aligned to the resolution, so that a moving end does not make the lines dance, and long steps are at the borders of slots.
  const endMs = Math.floor((panel.endMs ?? Date.now()) / stepMs) * stepMs;
  const startMs = endMs - Math.floor(panel.rangeMs / stepMs) * stepMs;
  const span = { start: startMs / 1000, end: endMs / 1000 };
  const withExemplars = panel.tab === 'graph' && panel.hasExemplars ? exprs : [];
  const [queries, exemplars] = await Promise.all([
    Promise.all(exprs.map((_, at) => evaluate(at, 'query_range', { ...span, step: stepMs / 1000 }))),
    Promise.all(withExemplars.map((query) => ask<SeriesExemplars[]>('query_exemplars', { query, ...span }, options))),
  ]);
  return { queries, exemplars: exemplars.flatMap(({ data }) => data ?? []), startMs, endMs, stepMs, tookMs: performance.now() - began, clusters };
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
