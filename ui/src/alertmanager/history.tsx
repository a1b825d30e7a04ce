// When alerts fired, also those that have ended: a timeline from the series ALERTS.

import { NativeSelect } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { type ReactNode, useState } from 'react';
import { Link } from 'react-router';

import { ask, type Labels, type MatrixSeries } from '../api';
import { useClusters } from '../clusters/known';
import type { Filter } from '../filter';
import { count, duration, plural, quoted, selector, time } from '../format';
import { matchersOf, matchersText } from '../matchers';
import { Answered, type Column, DataTable, LabelList, More } from '../parts';

const MINUTE_MS = 60_000;
const DAY_MS = 1440 * MINUTE_MS;
const RANGES = [
  { value: '1d', label: '24 hours', rangeMs: DAY_MS, stepMs: 5 * MINUTE_MS },
  { value: '7d', label: '7 days', rangeMs: 7 * DAY_MS, stepMs: 30 * MINUTE_MS },
  { value: '30d', label: '30 days', rangeMs: 30 * DAY_MS, stepMs: 120 * MINUTE_MS },
];
/** The server cuts a longer answer, with a warning. */
const SERIES_MAX = 1000;
/** How many lines are shown at first. */
const LINES = 20;

interface Period {
  startMs: number;
  endMs: number;
}

/** The time that all lines show. Its ends are multiples of the step, so that queriers can reuse results. */
interface Span extends Period {
  stepMs: number;
  nowMs: number;
}

/** Returns the cluster that the field of Alerts or Rules has chosen. */
const chosenCluster = () => new URLSearchParams(location.search).get('cluster');

export function linkToPast(history: string, ...filters: string[]): string {
  const cluster = chosenCluster();
  return `/alerts?${new URLSearchParams({ history, filter: filters.filter(Boolean).join(' '), ...(cluster && { cluster }) })}`;
}

/** Returns the page with the past of a rule's alerts. The labels without templates tell it from rules of the same name. */
export function historyLink(alertname: string, labels: Labels = {}): string {
  const fixed = Object.entries(labels).filter(([, value]) => !value.includes('{{'));
  return linkToPast('7d', matchersText(matchersOf({ alertname, ...Object.fromEntries(fixed) })));
}

/** Makes one series of all with the same name. */
function joinByName(series: MatrixSeries[]): MatrixSeries[] {
  const byName = Map.groupBy(series, ({ metric }) => metric.alertname ?? '');
  return [...byName].map(([alertname, same]) => ({ metric: { alertname }, values: same.flatMap(({ values = [] }) => values).toSorted(([a], [b]) => a - b) }));
}

interface TimelineProps {
  /** With a name, each of its alerts has a line. Otherwise each name has one. */
  name: string | undefined;
  filter: Filter;
  range: string;
  onRange: (range: string) => void;
  /** The longest time between two evaluations. A shorter step would show it as a pause. */
  intervalMs: number;
}

export function Timeline({ name, filter, range: chosen, onRange, intervalMs }: TimelineProps) {
  const [nowMs] = useState(Date.now);
  const range = RANGES.find(({ value }) => value === chosen) ?? RANGES[0]!;
  const stepMs = Math.max(range.stepMs, intervalMs);
  const endMs = Math.ceil(nowMs / stepMs) * stepMs;
  const span = { startMs: endMs - Math.ceil(range.rangeMs / stepMs) * stepMs, endMs, stepMs, nowMs };
  const matchers = [...matchersOf({ alertstate: 'firing', ...(name !== undefined && { alertname: name }) }), ...filter.matchers];
  const firing = `max_over_time(ALERTS{${matchersText(matchers)}}[${duration(stepMs)}])`;
  // Words are searched here, which needs all labels.
  const query = name === undefined && filter.words.length === 0 ? `max by (alertname) (${firing})` : firing;
  const { areMany } = useClusters().known;
  const cluster = chosenCluster();
  const params = { ...(cluster && { clusters: cluster }), query, start: (span.startMs + stepMs) / 1000, end: endMs / 1000, step: stepMs / 1000, limit: SERIES_MAX, partial_response: areMany ? 'true' : undefined };
  const answer = useQuery({
    queryKey: ['history', params, nowMs],
    queryFn: ({ signal }) => ask<{ result: MatrixSeries[] }>('query_range', params, { signal, method: 'POST' }),
  });
  const titleOf = ({ metric }: MatrixSeries) =>
    name === undefined ? <Link to={linkToPast(range.value, matchersText([...matchersOf(metric), ...filter.matchers]), ...filter.words.map(quoted))}>{metric.alertname}</Link> : <LabelList labels={metric} without={['alertstate']} />;
  const draw = (result: MatrixSeries[]) => {
    const found = result.filter(({ metric }) => filter.hasWords(metric));
    if (found.length > 0) return <Lines name={name} series={name === undefined ? joinByName(found) : found} titleOf={titleOf} span={span} />;
    if (answer.data?.warnings.length) return <p className="aside">No firing was found, but this answer is incomplete.</p>;
    const isFiltered = filter.words.length > 0 || filter.fault || filter.matchers.some((matcher) => matcher.name !== 'alertname' || name === undefined);
    return <p className="aside">{isFiltered ? 'No firing in this time matches the filter. Only labels are stored, not annotations.' : 'No firing is stored for this time.'}</p>;
  };
  return (
    <div className="rows history" role="group" aria-label={`History of ${name ?? 'all alerts'}`}>
      <div className="toolbar">
        <NativeSelect label="Last" size="xs" data={RANGES.map(({ value, label }) => ({ value, label }))} value={range.value} onChange={(e) => onRange(e.currentTarget.value)} />
        <span className="aside">In steps of {duration(stepMs)}. A step is marked if the alert fired at any time in it.</span>
      </div>
      <Answered of={answer}>{({ result }) => draw(result)}</Answered>
      <div className="ends aside">
        <span>{time(span.startMs)}</span>
        <span>{time(nowMs)}</span>
      </div>
    </div>
  );
}

/** Those that fired last come first. */
function Lines({ name, series, titleOf, span }: { name: string | undefined; series: MatrixSeries[]; titleOf: (one: MatrixSeries) => ReactNode; span: Span }) {
  const [linesMax, setLinesMax] = useState(LINES);
  const lastSeconds = ({ values }: MatrixSeries) => values?.at(-1)?.[0] ?? 0;
  const sorted = series.toSorted((a, b) => lastSeconds(b) - lastSeconds(a));
  return (
    <>
      {name !== undefined && series.length > 1 && <Line title="Any of these alerts" periods={joinSteps(series, span)} span={span} />}
      {sorted.slice(0, linesMax).map((one) => (
        <Line key={selector(one.metric)} title={titleOf(one)} periods={joinSteps([one], span)} span={span} />
      ))}
      {series.length > linesMax && (
        <button type="button" className="plain-button" onClick={() => setLinesMax(linesMax * 5)}>
          {count(linesMax)} of {plural(series.length, 'line')}. Show more
        </button>
      )}
    </>
  );
}

/** Joins the steps with a value into periods, the oldest first. A value stands for the step that ends at its time. */
function joinSteps(series: MatrixSeries[], { stepMs, nowMs }: Span): Period[] {
  const ends = series.flatMap(({ values = [] }) => values.map(([seconds]) => Math.round(seconds * 1000)));
  const periods: Period[] = [];
  for (const stepEndMs of ends.toSorted((a, b) => a - b)) {
    const last = periods.at(-1);
    const endMs = Math.min(stepEndMs, nowMs);
    if (last && stepEndMs - stepMs <= last.endMs) last.endMs = endMs;
    else periods.push({ startMs: stepEndMs - stepMs, endMs });
  }
  return periods;
}

const COLUMNS: Column<Period>[] = [
  { title: 'From', cell: ({ startMs }) => time(startMs) },
  { title: 'Until', cell: ({ endMs }) => time(endMs) },
];

function Line({ title, periods, span }: { title: ReactNode; periods: Period[]; span: Span }) {
  const share = (ms: number) => `${(100 * ms) / (span.nowMs - span.startMs)}%`;
  return (
    <div className="history-line">
      <div className="wraps">{title}</div>
      <div className="history-track" aria-hidden="true">
        {periods.map(({ startMs, endMs }) => (
          <span key={startMs} title={`${time(startMs)} to ${time(endMs)}`} style={{ right: share(span.nowMs - endMs), width: share(endMs - startMs) }} />
        ))}
      </div>
      <More title={`Fired in ${plural(periods.length, 'period')}`}>
        {() => <DataTable label="Periods of firing" rows={periods.toReversed()} columns={COLUMNS} id={({ startMs }) => String(startMs)} />}
      </More>
    </div>
  );
}
