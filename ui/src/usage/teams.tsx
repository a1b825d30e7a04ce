// The series and samples of each team over time, and the metrics by which one team has grown.

import { NativeSelect, useComputedColorScheme } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { useMemo, useState } from 'react';
import { Link, useSearchParams } from 'react-router';

import { ask, type MatrixSeries } from '../api';
import { count, labelName, plural, quoted, time } from '../format';
import { Answered, Card, DataTable, Empty } from '../parts';
import { Canvas } from '../query/canvas';
import { drawnOf, Legend, Swatch } from '../query/legend';
import { type Line, linesOf, type Span } from '../query/lines';
import type { Drawing, Pointed } from '../query/plot';
import type { Choice } from '../query/state';
import { brief, precise } from '../query/units';
import { parseDuration } from '../times';
import { countBy, growth, inspect } from './growth';

const RANGES = ['15m', '1h', '6h', '1d', '1w', '30d'];
const FIGURES = [
  { value: 'series', label: 'series' },
  { value: 'samples_per_second', label: 'samples a second' },
];
const STEPS = 240;
/** How many teams the graph and both tables show at first. */
const SHOWN = 10;
const NO_MOMENTS = { clickMs: null, compared: null };

interface History {
  span: Span;
  series: MatrixSeries[];
}

interface Team {
  label: string;
  name: string;
  now: number;
  before: number;
  samples: number;
}

export function Teams() {
  const [params, setParams] = useSearchParams();
  const range = RANGES.find((one) => one === params.get('range')) ?? '1d';
  const figure = params.get('figure') ?? 'series';
  const set = (name: string, value: string) => setParams({ ...Object.fromEntries(params), [name]: value });
  const history = useQuery({
    queryKey: ['usage of teams', range],
    queryFn: async ({ signal }) => {
      const stepMs = Math.ceil(parseDuration(range)! / STEPS / 1000) * 1000;
      const endMs = Math.ceil(Date.now() / 1000) * 1000;
      const span = { startMs: endMs - STEPS * stepMs, endMs, stepMs };
      const times = { start: span.startMs / 1000, end: endMs / 1000, step: stepMs / 1000 };
      const { data, warnings } = await ask<{ result: MatrixSeries[] }>('status/usage/teams', times, { signal });
      return { data: { span, series: data.result }, warnings };
    },
  });
  return (
    <>
      <div className="toolbar">
        <NativeSelect label="Teams over the last" value={range} onChange={(e) => set('range', e.currentTarget.value)} data={RANGES} />
        <NativeSelect label="Draw" value={figure} onChange={(e) => set('figure', e.currentTarget.value)} data={FIGURES} />
      </div>
      <Answered of={history}>
        {(known) =>
          known.series.length === 0 ? (
            <Empty title="No figures by team yet">They come from Norn&apos;s own metrics, so add a scrape job for its ingesters, or for the standalone.</Empty>
          ) : (
            <TeamCards history={known} figure={figure} chosen={params.get('team')} onChoose={(team) => set('team', team)} />
          )
        }
      </Answered>
    </>
  );
}

/** Returns the teams, those that grew most first, and the time that they are compared with: the first one with figures. */
function compareTeams({ span, series }: History): { teams: Team[]; beforeMs: number } {
  const firstSeconds = Math.min(...series.map((one) => one.values?.[0]?.[0] ?? Infinity));
  const valueAt = (one: MatrixSeries | undefined, seconds: number) => Number(one?.values?.find(([at]) => at === seconds)?.[1] ?? 0);
  const keyOf = ({ metric }: MatrixSeries) => JSON.stringify([metric.team_label, metric.team]);
  const samples = new Map(series.filter((one) => one.metric.figure !== 'series').map((one) => [keyOf(one), one]));
  const teams = series
    .filter((one) => one.metric.figure === 'series')
    .map((one) => ({
      label: one.metric.team_label ?? '',
      name: one.metric.team ?? '',
      now: valueAt(one, span.endMs / 1000),
      before: valueAt(one, firstSeconds),
      samples: valueAt(samples.get(keyOf(one)), span.endMs / 1000),
    }));
  return { teams: teams.toSorted((a, b) => b.now - b.before - (a.now - a.before) || b.now - a.now), beforeMs: firstSeconds * 1000 };
}

const titleOf = (team: Team) => team.name || `(without ${team.label})`;

function TeamCards({ history, figure, chosen, onChoose }: { history: History; figure: string; chosen: string | null; onChoose: (team: string) => void }) {
  const { teams, beforeMs } = useMemo(() => compareTeams(history), [history]);
  const team = teams.find((one) => one.name === chosen) ?? teams[0];
  const choose = (one: Team) => (
    <button type="button" className="plain-button mono" onClick={() => onChoose(one.name)}>
      {titleOf(one)}
    </button>
  );
  return (
    <>
      <Card title="Teams" aside={`Growth since ${time(beforeMs)}. Click a team to see its metrics`}>
        <TeamGraph history={history} figure={figure} />
        <DataTable
          label="Teams"
          rows={teams}
          rowsAtFirst={SHOWN}
          id={(one) => `${one.label} ${one.name}`}
          columns={[
            { title: 'Team', cell: choose, sort: (one) => one.name },
            { title: 'Series', isNumber: true, cell: (one) => count(one.now), sort: (one) => one.now },
            growth(),
            { title: 'Samples a second', isNumber: true, cell: (one) => brief(one.samples, 'none'), sort: (one) => one.samples },
          ]}
        />
      </Card>
      {team && <TeamMetrics team={team} ageMs={history.span.endMs - beforeMs} />}
    </>
  );
}

function TeamGraph({ history: { span, series }, figure }: { history: History; figure: string }) {
  const isDark = useComputedColorScheme('light') === 'dark';
  const [choice, setChoice] = useState<Choice>({ most: SHOWN, only: [] });
  const [step, setStep] = useState<number | null>(null);
  const [lifted, setLifted] = useState<Line | null>(null);
  const lines = useMemo(() => {
    const drawn = series.filter(({ metric }) => metric.figure === figure).map((one) => ({ ...one, metric: { [one.metric.team_label ?? '']: one.metric.team ?? '' } }));
    return linesOf([{ expr: figure, series: drawn, unit: 'none' }], span);
  }, [series, figure, span]);
  const drawing = useMemo((): Drawing => ({ span, lines: drawnOf(lines, choice), marks: [], isStacked: false, yMin: null, heat: null }), [span, lines, choice]);
  const describe = ({ line, step: at }: Pointed) => line && { value: precise(line, at), name: line.name, swatch: <Swatch line={line} isDark={isDark} /> };
  const summary = `${plural(lines.length, 'team')} from ${time(span.startMs)} to ${time(span.endMs)}.`;
  return (
    <div className="graph">
      <Canvas drawing={drawing} summary={summary} describe={describe} lifted={lifted} onStep={setStep} moments={NO_MOMENTS} onZoom={() => {}} onMoment={() => {}} />
      <Legend lines={lines} choice={choice} onChoose={setChoice} step={step ?? STEPS} isDark={isDark} onLift={setLifted} />
    </div>
  );
}

function TeamMetrics({ team, ageMs }: { team: Team; ageMs: number }) {
  const metrics = useQuery({
    queryKey: ['metrics of a team', team.label, team.name, ageMs],
    queryFn: async ({ signal }) => {
      const selector = inspect(`__name__!="", ${labelName(team.label)}=${quoted(team.name)}`);
      const counts = await countBy('__name__', selector, { since: ageMs > 0 ? `${ageMs}ms` : '' }, signal);
      const rows = counts.map((one) => ({ name: one.name, now: one.value, before: one.before ?? (ageMs > 0 ? 0 : one.value) }));
      return { data: rows.toSorted((a, b) => b.now - b.before - (a.now - a.before) || b.now - a.now), warnings: [] };
    },
  });
  const title = `Metrics of ${titleOf(team)}`;
  return (
    <Card title={title} aside="Those that grew most come first">
      <Answered of={metrics}>
        {(rows) => (
          <DataTable
            label={title}
            rows={rows}
            rowsAtFirst={SHOWN}
            id={(one) => one.name}
            columns={[
              { title: 'Metric', cell: (one) => <MetricLink name={one.name} />, sort: (one) => one.name },
              { title: 'Series', isNumber: true, cell: (one) => count(one.now), sort: (one) => one.now },
              growth(),
            ]}
          />
        )}
      </Answered>
    </Card>
  );
}

/** Leads to the labels of a metric. That page does not count as its reader. */
export function MetricLink({ name }: { name: string }) {
  return (
    <Link className="mono" to={`/cardinality?${new URLSearchParams({ metric: name })}`}>
      {name}
    </Link>
  );
}
