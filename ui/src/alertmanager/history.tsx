// When the alerts of a rule fired before: a timeline from the series ALERTS. It is queried only once it is unfolded.

import { NativeSelect } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { type ReactNode, useState } from 'react';

import { ask, type Labels, type MatrixSeries } from '../api';
import { useChosenClusters } from '../clusters/choice';
import { count, duration, plural, selector, time } from '../format';
import { Answered, type Column, DataTable, LabelList, More } from '../parts';
import type { AlertGroup, Triaged } from './triage';

const MINUTE_MS = 60_000;
const DAY_MS = 1440 * MINUTE_MS;
const RANGES = [
  { label: '24 hours', rangeMs: DAY_MS, stepMs: 5 * MINUTE_MS },
  { label: '7 days', rangeMs: 7 * DAY_MS, stepMs: 30 * MINUTE_MS },
  { label: '30 days', rangeMs: 30 * DAY_MS, stepMs: 120 * MINUTE_MS },
];
/** How many alerts of a group get a line of their own. Each line is a query. */
const LINES_MAX = 10;

interface Period {
  startMs: number;
  endMs: number;
}

/** The time that all lines show. Its ends are multiples of the step, so that queriers can reuse results. */
interface Span extends Period {
  stepMs: number;
  nowMs: number;
}

export function History({ of }: { of: AlertGroup }) {
  return <More title="When it fired before">{() => <Timeline of={of} />}</More>;
}

function Timeline({ of: { name, alerts, sources } }: { of: AlertGroup }) {
  const [choice, setChoice] = useState(() => ({ range: RANGES[1]!, nowMs: Date.now() }));
  const { range, nowMs } = choice;
  // A shorter step would show the time between two evaluations as a pause.
  const stepMs = Math.max(range.stepMs, ...sources.map(({ group }) => group.interval * 1000));
  const endMs = Math.ceil(nowMs / stepMs) * stepMs;
  const span = { startMs: endMs - Math.ceil(range.rangeMs / stepMs) * stepMs, endMs, stepMs, nowMs };
  const firingIn = (labels: Labels) => `max_over_time(${selector({ ...labels, __name__: 'ALERTS', alertstate: 'firing' })}[${duration(stepMs)}])`;
  return (
    <div className="rows history" role="group" aria-label={`History of ${name}`}>
      <div className="toolbar">
        <NativeSelect label="Last" size="xs" data={RANGES.map(({ label }) => label)} value={range.label} onChange={(e) => setChoice({ range: RANGES[e.currentTarget.selectedIndex]!, nowMs: Date.now() })} />
        <span className="aside">In steps of {duration(stepMs)}. A step is marked if the alert fired at any time in it.</span>
      </div>
      <Line title={`Any alert named ${name}`} query={`max(${firingIn({ alertname: name })})`} isMeant={() => true} span={span} />
      {alerts.slice(0, LINES_MAX).map((alert) => (
        <Line key={selector(alert.labels)} title={<AlertTitle alert={alert} />} query={firingIn(alert.labels)} isMeant={(labels) => isSeriesOf(alert, labels)} span={span} />
      ))}
      <div className="ends aside">
        <span>{time(span.startMs)}</span>
        <span>{time(nowMs)}</span>
      </div>
      {alerts.length > LINES_MAX && (
        <p className="aside">
          {count(LINES_MAX)} of {plural(alerts.length, 'alert')} have a line. Use the filter to see others.
        </p>
      )}
    </div>
  );
}

function AlertTitle({ alert: { labels } }: { alert: Triaged }) {
  return Object.keys(labels).length > 1 ? <LabelList labels={labels} without={['alertname']} /> : 'This alert';
}

/** A selector also finds alerts with further labels. The series of this alert adds only its state and the cluster's labels. */
function isSeriesOf(alert: Triaged, series: Labels): boolean {
  const external = alert.source?.group.cluster?.labels;
  return !external || Object.keys(series).every((name) => name === 'alertstate' || name in alert.labels || name in external);
}

function Line({ title, query, isMeant, span }: { title: ReactNode; query: string; isMeant: (labels: Labels) => boolean; span: Span }) {
  const params = { query, start: (span.startMs + span.stepMs) / 1000, end: span.endMs / 1000, step: span.stepMs / 1000 };
  const clusters = useChosenClusters();
  const answer = useQuery({
    queryKey: ['history', params, clusters, span.nowMs],
    queryFn: ({ signal }) => ask<{ result: MatrixSeries[] }>('query_range', params, { signal, method: 'POST' }),
  });
  return (
    <div className="history-line">
      <div className="wraps">{title}</div>
      <Answered of={answer}>{({ result }) => <Periods periods={joinSteps(result.filter(({ metric }) => isMeant(metric)), span)} span={span} />}</Answered>
    </div>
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

function Periods({ periods, span }: { periods: Period[]; span: Span }) {
  const share = (ms: number) => `${(100 * ms) / (span.nowMs - span.startMs)}%`;
  return (
    <>
      <div className="history-track" aria-hidden="true">
        {periods.map(({ startMs, endMs }) => (
          <span key={startMs} title={`${time(startMs)} to ${time(endMs)}`} style={{ right: share(span.nowMs - endMs), width: share(endMs - startMs) }} />
        ))}
      </div>
      {periods.length === 0 ? (
        <p className="aside">No firing is stored for this time.</p>
      ) : (
        <More title={`Fired in ${plural(periods.length, 'period')}`}>
          {() => <DataTable label="Periods of firing" rows={periods.toReversed()} columns={COLUMNS} id={({ startMs }) => String(startMs)} />}
        </More>
      )}
    </>
  );
}
