// Units of a graph: which one a query has, as far as its names tell, and how a value is written in it.

import { DIGITS, DIGITS_MAX, type Line, short } from './lines';

export const UNITS = {
  none: 'none',
  seconds: 'seconds',
  milliseconds: 'milliseconds',
  bytes: 'bytes',
  'bytes/s': 'bytes/s',
  '1/s': 'per second',
  ratio: 'percent (0–1)',
  percent: 'percent (0–100)',
};

export type Unit = keyof typeof UNITS;

export function isUnit(text: string): text is Unit {
  return Object.hasOwn(UNITS, text);
}

const KEEPS_UNIT = /^(?:sum|avg|min|max|topk|bottomk|quantile|stddev|abs|sort|sort_desc|increase|delta|idelta|(?:avg|min|max|last|quantile)_over_time)$/;
const PER_SECOND = /^(?:rate|irate|deriv)$/;
const OF_OBSERVATIONS = /^histogram_(?:quantile|avg|stddev)$/;
const SUFFIXES: [RegExp, Unit][] = [
  [/_(?:timestamp|time)_seconds$|_count$/, 'none'],
  [/_seconds(?:_total|_sum|_bucket)?$/, 'seconds'],
  [/_milliseconds(?:_total|_sum|_bucket)?$/, 'milliseconds'],
  [/_bytes(?:_total|_sum|_bucket)?$/, 'bytes'],
  [/_ratio$/, 'ratio'],
  [/_percent$/, 'percent'],
];

/**
 * Guesses the unit from the metric's suffix. A wrong unit is worse than none, so any operator, second metric or other function
 * gives none. `of` says whether the query's values are meant, or the bounds of its buckets.
 */
export function guessUnit(expr: string, of: 'values' | 'bounds' = 'values'): Unit {
  const bare = expr
    .replace(/"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|`[^`]*`|#.*/g, '')
    .replace(/\{[^}]*\}|\[[^\]]*\]|\b(?:by|without)\s*\([^)]*\)|\boffset\s+-?\w+|\(\s*[\d.]+\s*,/g, (found) => (found.startsWith('(') ? '(' : ' '));
  if (/[-+*/%^<>=@]/.test(bare)) return 'none';
  const words = [...bare.matchAll(/([\w:]+)\s*(\()?/g)];
  const functions = words.filter((word) => word[2]).map((word) => word[1]!);
  const [metric, ...others] = words.filter((word) => !word[2]).map((word) => word[1]!);
  const isKnown = (name: string) => [KEEPS_UNIT, PER_SECOND, OF_OBSERVATIONS].some((names) => names.test(name));
  if (!metric || others.length > 0 || !functions.every(isKnown)) return 'none';
  const unit = SUFFIXES.find(([suffix]) => suffix.test(metric))?.[1] ?? 'none';
  if (of === 'bounds' || functions.some((name) => OF_OBSERVATIONS.test(name))) return unit;
  const isCounted = metric.endsWith('_bucket') || unit === 'none';
  if (!functions.some((name) => PER_SECOND.test(name))) return isCounted ? 'none' : unit;
  return isCounted ? '1/s' : unit === 'bytes' ? 'bytes/s' : 'none';
}

type Scale = [size: number, name: string][];

const BYTES: Scale = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'].map((name, power) => [1024 ** power, name]);
const SECONDS: Scale = [
  [1e-9, 'ns'],
  [1e-6, 'µs'],
  [1e-3, 'ms'],
  [1, 's'],
  [60, 'min'],
  [3600, 'h'],
  [86_400, 'd'],
];

function scaled(value: number, scale: Scale, digits: number): string {
  const [size, name] = scale.findLast(([least]) => (Math.abs(value) || 1) >= least) ?? scale[0]!;
  return `${Number((value / size).toPrecision(digits))} ${name}`;
}

/** A value for an axis: `1.5 GiB`, `250 ms`, `1.5k`. */
export function brief(value: number, unit: Unit, digits = DIGITS): string {
  if (!Number.isFinite(value)) return value > 0 ? '+Inf' : value < 0 ? '-Inf' : 'NaN';
  switch (unit) {
    case 'seconds':
      return scaled(value, SECONDS, digits);
    case 'milliseconds':
      return scaled(value / 1000, SECONDS, digits);
    case 'bytes':
      return scaled(value, BYTES, digits);
    case 'bytes/s':
      return `${scaled(value, BYTES, digits)}/s`;
    case '1/s':
      return `${short(value, digits)}/s`;
    case 'ratio':
      return `${short(value * 100, digits)} %`;
    case 'percent':
      return `${short(value, digits)} %`;
    case 'none':
      return short(value, digits);
  }
}

/** The labels of an axis, with as many digits as tell them apart. */
export function ticks(values: number[], unit: Unit, digits = DIGITS): string[] {
  const labels = values.map((value) => brief(value, unit, digits));
  return new Set(labels).size === labels.length || digits >= DIGITS_MAX ? labels : ticks(values, unit, digits + 1);
}

/** A line's value for a legend or a tooltip: without a unit, it keeps more digits. */
export function precise({ values, unit, digits }: Line, step: number): string {
  const value = values[step];
  if (value === null || value === undefined) return '–';
  return unit === 'none' ? String(Number(value.toPrecision(Math.max(2 * DIGITS, digits)))) : brief(value, unit, digits);
}
