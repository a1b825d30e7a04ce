// A result for elsewhere: copied, or saved as CSV with a line a sample.

import { Button } from '@mantine/core';
import { useState } from 'react';

import type { Histogram, Labels, QueryResult } from '../api';

interface Sampled {
  metric: Labels;
  points: [number, string | Histogram][];
}

/** The series of a result with all their points; null for a single value. */
export function sampledOf(result: QueryResult): Sampled[] | null {
  if (result.resultType === 'vector') {
    return result.result.map((one) => ({ metric: one.metric, points: one.value ? [one.value] : one.histogram ? [one.histogram] : [] }));
  }
  if (result.resultType === 'matrix') {
    return result.result.map((one) => ({ metric: one.metric, points: [...(one.values ?? []), ...(one.histograms ?? [])] }));
  }
  return null;
}

/** Quotes what has a comma, a quote or a line end, as RFC 4180 says. */
function cell(text: string): string {
  return /[",\r\n]/.test(text) ? `"${text.replace(/"/g, '""')}"` : text;
}

/** Puts an apostrophe before a text that a spreadsheet would run as a formula. Bucket bounds, such as +Inf, stay numbers. */
function asText(text: string): string {
  return /^[=+\-@\t\r]/.test(text) && !/^[+-](Inf|\d*\.?\d+(e[+-]?\d+)?)$/i.test(text) ? `'${text}` : text;
}

export function csvOf(sampled: Sampled[]): string {
  const names = [...new Set(sampled.flatMap((one) => Object.keys(one.metric)))].sort();
  const lines = [['time', ...names.map(asText), 'value']];
  for (const { metric, points } of sampled) {
    const labels = names.map((name) => asText(metric[name] ?? ''));
    for (const [seconds, value] of points) {
      const text = typeof value === 'string' ? value : `{count:${value.count}, sum:${value.sum}}`;
      lines.push([new Date(seconds * 1000).toISOString(), ...labels, text]);
    }
  }
  return lines.map((line) => `${line.map(cell).join(',')}\n`).join('');
}

/** Copies a text; browsers give pages on plain HTTP the old way alone. */
export async function copy(text: string): Promise<void> {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  const field = document.createElement('textarea');
  field.value = text;
  document.body.append(field);
  field.select();
  const isDone = document.execCommand('copy');
  field.remove();
  if (!isDone) throw new Error('this browser does not let the page copy');
}

/** Has the browser save a text as a file. */
export function save(name: string, type: string, text: string): void {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(new Blob([text], { type }));
  link.download = name;
  link.click();
  URL.revokeObjectURL(link.href);
}

export function Export({ result }: { result: QueryResult }) {
  const [said, setSaid] = useState('');
  const sampled = sampledOf(result);
  if (!sampled || sampled.length === 0) return null;
  const copied = () => copy(csvOf(sampled)).then(() => setSaid('Copied'), (error: Error) => setSaid(`Not copied: ${error.message}`));
  return (
    <div style={{ display: 'flex', gap: 8, alignItems: 'center' }}>
      <Button size="compact-sm" variant="default" onClick={copied}>
        Copy
      </Button>
      <Button size="compact-sm" variant="default" onClick={() => save('result.csv', 'text/csv', csvOf(sampled))}>
        Save as CSV
      </Button>
      <span role="status" style={{ fontSize: '0.8rem' }}>
        {said}
      </span>
    </div>
  );
}
