// Counts series by a label, now and earlier, without making their metrics count as read.

import { ask, type Count, type VectorSample } from '../api';
import { count, labelName } from '../format';
import type { Column } from '../parts';

/** Returns a selector that no cluster notes as a read, also when it is opened on the page Query. */
export function inspect(matchers: string): string {
  return `{${matchers}, __ignore_usage__=""}`;
}

/** What there is of something now, and what there was; `before` is missing where nothing at all is known of that time. */
export interface Grown extends Count {
  before: number | undefined;
}

/** What series are counted of. */
export interface Compared {
  /** Since when growth is measured; empty for not at all. */
  since: string;
  /** The cluster that is counted; without one, those that are chosen. */
  clusters?: string | undefined;
}

/** Asks how many series there are by a label, now and before; what is gone by now counts 0. */
export async function countBy(label: string, selector: string, { since, clusters }: Compared, signal: AbortSignal) {
  const counted = async (offset: string) => {
    const query = `count by (${labelName(label)}) (${selector}${offset})`;
    const answer = await ask<{ result: VectorSample[] }>('query', { query, ...(clusters && { clusters }) }, { signal, method: 'POST' });
    return new Map(answer.data.result.map((one) => [one.metric[label] ?? '', Number(one.value?.[1])]));
  };
  const [now, then] = await Promise.all([counted(''), since ? counted(` offset ${since}`) : new Map<string, number>()]);
  const names = [...new Set([...now.keys(), ...then.keys()])];
  return names.map((name): Grown => ({ name, value: now.get(name) ?? 0, before: then.size ? (then.get(name) ?? 0) : undefined }));
}

export function growth<T extends { before?: number | undefined; now?: number | undefined }>(): Column<T> {
  const change = ({ now, before }: T) => (now === undefined || before === undefined ? undefined : now - before);
  return {
    title: 'Growth',
    isNumber: true,
    sort: (one) => change(one) ?? -Infinity,
    cell: (one) => {
      const more = change(one);
      if (more === undefined) return '–';
      const percent = one.before && more ? ` (${more > 0 ? '+' : '−'}${((100 * Math.abs(more)) / one.before).toFixed(1)} %)` : '';
      return more === 0 ? '0' : `${more > 0 ? '+' : '−'}${count(Math.abs(more))}${percent}`;
    },
  };
}
