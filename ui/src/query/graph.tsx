// The results of a panel's queries as lines, stacked areas or a heatmap. Dragging over it zooms, and a click on a spike asks for
// its cause. The list below names the lines and chooses among them.

import { useComputedColorScheme } from '@mantine/core';
import { type ReactNode, useMemo, useState } from 'react';

import type { Labels, MatrixSeries, SeriesExemplars } from '../api';
import { letterOf, plural, selector, time } from '../format';
import { type Column, DataTable, LabelList, More } from '../parts';
import { Canvas, type CanvasEvents } from './canvas';
import { Changes, useChanges } from './changes';
import { histogramsIn } from './heat';
import { Heatmap } from './heatmap';
import { drawnOf, Legend, Swatch } from './legend';
import { type Line, linesOf, stepAt, sumLines, timeAt } from './lines';
import type { Drawing, Mark, Pointed } from './plot';
import { hasOnlyHistograms, type Ran } from './run';
import { type PanelState, withExpr } from './state';
import { guessUnit, precise } from './units';

interface Exemplar extends Mark {
  series: Labels;
  labels: Labels;
}

const EXEMPLARS: Column<Exemplar>[] = [
  { title: 'Time', cell: (one) => time(one.time * 1000), sort: (one) => one.time },
  { title: 'Value', isNumber: true, cell: (one) => one.value, sort: (one) => one.value },
  { title: 'Exemplar', cell: (one) => <LabelList labels={one.labels} /> },
  { title: 'Series', cell: (one) => <span className="mono">{selector(one.series)}</span>, sort: (one) => selector(one.series) },
];

interface GraphProps {
  panel: PanelState;
  ran: Ran;
  onChange: (change: Partial<PanelState>) => void;
}

export default function Graph({ panel, ran, onChange }: GraphProps) {
  const results = useMemo(() => ran.queries.map(({ answer: { data } }) => (data.resultType === 'matrix' ? data.result : [])), [ran]);
  const kinds = useMemo(() => results.map(histogramsIn), [results]);
  const heated = kinds.findIndex(Boolean);
  const isHeatmap = heated !== -1 && (panel.display === 'heatmap' || hasOnlyHistograms(ran));
  const { click } = panel;
  const changes = useChanges(ran.queries.map(({ expr }) => expr), click, ran.stepMs);
  const query = changes.data?.query ?? click?.query ?? 0;
  const clicked = ran.queries[query];
  const found = changes.data?.data;
  const moments = useMemo(() => ({ clickMs: click?.ms ?? null, compared: found?.line ? ([found.before * 1000, found.after * 1000] as const) : null }), [click?.ms, found]);
  const events: CanvasEvents = {
    moments,
    onZoom: (startMs, endMs) => onChange({ rangeMs: Math.max(1000, Math.round((endMs - startMs) / 1000) * 1000), endMs }),
    onMoment: (ms, line) => onChange({ click: { ms, query: line?.query ?? (isHeatmap ? heated : 0), series: line && !line.isSum ? JSON.stringify(line.labels) : '', rangeMs: null } }),
  };
  const cause = click && clicked && (
    <Changes
      click={click}
      changes={changes}
      name={ran.queries.length > 1 ? letterOf(query) : null}
      unit={panel.unit ?? guessUnit(clicked.expr, isHeatmap ? 'bounds' : 'values')}
      onClick={(next) => onChange({ click: next })}
      onNarrow={(expr) => onChange({ ...withExpr(panel, query, expr), click: null })}
    />
  );
  if (isHeatmap) {
    return (
      <Heatmap series={results[heated]!} span={ran} unit={panel.unit ?? guessUnit(ran.queries[heated]!.expr, 'bounds')} {...events}>
        {results.length > 1 && <p className="aside">The heatmap shows only query {letterOf(heated)}.</p>}
        {cause}
      </Heatmap>
    );
  }
  return (
    <Lines panel={panel} ran={ran} results={results} onChange={onChange} {...events}>
      {heated === -1 && panel.display === 'heatmap' && <p className="aside">A heatmap needs native histograms, or buckets with the label le.</p>}
      {heated !== -1 && (
        <p className="aside">
          {kinds.includes('native') ? 'Native histograms are not drawn as lines.' : 'These series are the buckets of a histogram.'}{' '}
          <button type="button" className="plain-button" onClick={() => onChange({ display: 'heatmap' })}>
            Show the heatmap
          </button>
        </p>
      )}
      {cause}
    </Lines>
  );
}

interface LinesProps extends CanvasEvents, GraphProps {
  /** The series of each query. */
  results: MatrixSeries[][];
  /** What stands between the graph and the names of its lines. */
  children: ReactNode;
}

function Lines({ panel, ran, results, onChange, children, ...events }: LinesProps) {
  const isDark = useComputedColorScheme('light') === 'dark';
  const lines = useMemo(() => linesOf(ran.queries.map(({ expr }, at) => ({ expr, series: results[at]!, unit: panel.unit ?? guessUnit(expr) })), ran), [results, ran, panel.unit]);
  // Each change of the address makes a new panel, and must not draw the graph anew.
  const [most, only, yMin] = [panel.lines.most, panel.lines.only.join('\n'), panel.yMin];
  const marks = useMemo(() => exemplarsOf(ran.exemplars), [ran]);
  const isStacked = panel.display === 'stacked';
  const drawing = useMemo((): Drawing => {
    const drawn = drawnOf(lines, { most, only: only.split('\n') });
    const rest = isStacked && only === '' ? lines.slice(drawn.length) : [];
    return { span: ran, lines: rest.length > 0 ? [...drawn, sumLines(rest)] : drawn, marks, isStacked, yMin, heat: null };
  }, [ran, lines, most, only, marks, isStacked, yMin]);
  const undrawn = lines.reduce((sum, line) => sum + line.undrawn, 0);
  const [pointedStep, setPointedStep] = useState<number | null>(null);
  const [lifted, setLifted] = useState<Line | null>(null);
  const step = pointedStep ?? stepAt(ran, ran.endMs / 1000);
  const describe = ({ line, step: at }: Pointed) => line && { value: precise(line, at), name: line.name, swatch: <Swatch line={line} isDark={isDark} /> };
  const summary = `${plural(lines.length, 'line')} from ${time(ran.startMs)} to ${time(ran.endMs)}.`;
  return (
    <div className="graph">
      <Canvas drawing={drawing} summary={summary} describe={describe} lifted={lifted} onStep={setPointedStep} {...events} />
      <div className="legend" style={{ margin: '0.4rem 0' }}>
        <span>{time(timeAt(ran, step))}</span>
        {undrawn > 0 && <strong>{plural(undrawn, 'value is', 'values are')} NaN or infinite, and not drawn.</strong>}
        <span>Drag to zoom. Click a spike to find its cause, or a name to show only that line.</span>
      </div>
      {children}
      {marks.length > 0 && (
        <More title={plural(marks.length, 'exemplar')}>{() => <DataTable label="Exemplars" rows={marks} columns={EXEMPLARS} id={(_, index) => String(index)} />}</More>
      )}
      <Legend lines={lines} choice={panel.lines} onChoose={(choice) => onChange({ lines: choice })} step={step} isDark={isDark} onLift={setLifted} />
    </div>
  );
}

function exemplarsOf(series: SeriesExemplars[]): Exemplar[] {
  const all = series.flatMap((of) =>
    of.exemplars.map((one): Exemplar => ({ series: of.seriesLabels, labels: one.labels, value: Number(one.value), time: one.timestamp })),
  );
  return all.toSorted((a, b) => b.time - a.time);
}
