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

/** Returns the interval of a native histogram's bucket, with brackets that say which ends belong to it. */
export function bucketText(rule: number, low: string, high: string): string {
  const [open, close] = ['(]', '[)', '()', '[]'][rule] ?? '(]';
  return `${open}${low}, ${high}${close}`;
}

function valueText(value: string | Histogram): string {
  if (typeof value === 'string') return value;
  const buckets = (value.buckets ?? []).map(([rule, low, high, count]) => `, ${bucketText(rule, low, high)}:${count}`);
  return `{count:${value.count}, sum:${value.sum}${buckets.join('')}}`;
}

/** A result with warnings, such as a partial one, has them in each line, so that they stay with any part of the file. */
function csvOf(result: QueryResult, warnings: string[]): string {
  const sampled = sampledOf(result) ?? [{ metric: {}, points: [result.result as [number, string]] }];
  const names = [...new Set(sampled.flatMap((one) => Object.keys(one.metric)))].sort();
  const isOwnColumn = (name: string) => ['time', 'value', 'warnings'].includes(name);
  const rename = (name: string): string => (names.includes(`label_${name}`) ? rename(`label_${name}`) : `label_${name}`);
  const warned = warnings.length > 0 ? [asText(warnings.join('; '))] : [];
  const lines = [['time', ...names.map((name) => asText(isOwnColumn(name) ? rename(name) : name)), 'value', ...warned.map(() => 'warnings')]];
  for (const { metric, points } of sampled) {
    const labels = names.map((name) => asText(metric[name] ?? ''));
    for (const [seconds, value] of points) lines.push([new Date(seconds * 1000).toISOString(), ...labels, asText(valueText(value)), ...warned]);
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

export function Export({ result, warnings }: { result: QueryResult; warnings: string[] }) {
  const [said, setSaid] = useState('');
  if (result.result.length === 0) return null;
  const copied = () => copy(csvOf(result, warnings)).then(() => setSaid('Copied'), (error: Error) => setSaid(`Not copied: ${error.message}`));
  return (
    <div style={{ display: 'flex', gap: 8, alignItems: 'center' }}>
      <Button size="compact-sm" variant="default" onClick={copied}>
        Copy
      </Button>
      <Button size="compact-sm" variant="default" onClick={() => save('result.csv', 'text/csv', csvOf(result, warnings))}>
        Save as CSV
      </Button>
      <span role="status" style={{ fontSize: '0.8rem' }}>
        {said}
      </span>
    </div>
  );
}
