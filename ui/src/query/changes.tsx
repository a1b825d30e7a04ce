// From a click on a graph to the cause of the spike there. The server finds the spike and its cause (`/api/v1/query_changes`); this
// shows what it compared, and says so when it names no cause.

import { NativeSelect } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';

import { ask, type Labels } from '../api';
import { useClusters } from '../clusters/known';
import { count, duration, plural, selector, time } from '../format';
import { Answered, Bar, type Column, DataTable, LabelList, More } from '../parts';
import { parseDuration } from '../times';
import type { Click } from './state';
import { brief, guessUnit, type Unit } from './units';

type Measure = 'value' | 'mean' | 'count';

interface Cause {
  labels: Labels;
  query: string;
  series: number;
  among: number;
  share: number;
}

/** A series at the two times; a value is missing where the series is. */
interface Compared {
  metric: Labels;
  before?: number;
  after?: number;
}

interface Changed extends Compared {
  query: string;
  change: number;
}

interface Part {
  query: string;
  measure: Measure;
  series: number;
  changed: Changed[];
}

interface Findings {
  before: number;
  after: number;
  /** The line of the graph that moved; missing when none did. */
  line?: Compared & { measure: Measure };
  causes: Cause[];
  parts: Part[];
}

const RANGES = ['1m', '5m', '15m', '1h', '6h', '1d', '1w'];
const MEASURES: Record<Measure, string> = { value: '', mean: 'mean observation', count: 'count of observations' };

/** Asks about the query whose line was clicked. If that has no spike, the click may have been inside the spike of another one. */
export function useChanges(exprs: string[], click: Click | null, stepMs: number) {
  const { areMany } = useClusters().known;
  const about = async (query: number, { ms, series, rangeMs }: Click, signal: AbortSignal) => {
    const params = { query: exprs[query], time: ms / 1000, step: stepMs / 1000, series, range: rangeMs === null ? undefined : rangeMs / 1000 };
    return { query, ...(await ask<Findings>('query_changes', { ...params, partial_response: areMany ? 'true' : undefined }, { signal, method: 'POST' })) };
  };
  return useQuery({
    queryKey: ['changes', exprs, click, stepMs, areMany],
    queryFn: async ({ signal }) => {
      const pointed = await about(click!.query, click!, signal);
      if (pointed.data.line) return pointed;
      const others = [...exprs.keys()].filter((query) => query !== pointed.query);
      // A query that cannot be examined, such as a constant threshold, has no spike either.
      const answers = await Promise.allSettled(others.map((query) => about(query, { ...click!, series: '' }, signal)));
      return answers.filter((answer) => answer.status === 'fulfilled').find(({ value }) => value.data.line)?.value ?? pointed;
    },
    enabled: click !== null && exprs[click.query] !== undefined,
  });
}

interface ChangesProps {
  click: Click;
  changes: ReturnType<typeof useChanges>;
  /** Of the query, where the graph has several. */
  name: string | null;
  unit: Unit;
  onClick: (click: Click | null) => void;
  onNarrow: (expr: string) => void;
}

export function Changes({ click, changes, name, unit, onClick, onNarrow }: ChangesProps) {
  const range = click.rangeMs === null ? '' : duration(click.rangeMs);
  const ranges = [...new Set([...RANGES, range])].filter(Boolean).map((value) => ({ value, label: `Compare with ${value} earlier` }));
  return (
    <section className="cause" aria-label="Cause">
      <div className="rows" aria-live="polite">
        <Answered of={changes}>
          {(found) => (
            <>
              <Verdict found={found} click={click} onNarrow={onNarrow} />
              <Movement found={found} name={name} unit={unit} />
            </>
          )}
        </Answered>
      </div>
      <div className="actions">
        <NativeSelect
          size="xs"
          aria-label="Compare"
          value={range}
          onChange={(e) => onClick({ ...click, rangeMs: parseDuration(e.currentTarget.value) })}
          data={[{ value: '', label: 'Compare with before the spike' }, ...ranges]}
        />
        <button type="button" className="plain-button" onClick={() => onClick(null)}>
          Close
        </button>
      </div>
      {changes.data && (
        <More title="Series that changed the most">{() => changes.data.data.parts.map((part) => <PartOfQuery key={part.query} part={part} onNarrow={onNarrow} />)}</More>
      )}
    </section>
  );
}

/** Two values of one label are other series, so their shares add up. Other causes are other names for about the same series. */
function areSiblings(one: Cause, other: Cause): boolean {
  const [names, otherNames] = [Object.keys(one.labels), Object.keys(other.labels)];
  return names.length === 1 && otherNames.length === 1 && names[0] === otherNames[0];
}

function Verdict({ found: { line, causes, parts }, click, onNarrow }: { found: Findings; click: Click; onNarrow: ChangesProps['onNarrow'] }) {
  if (!line) {
    return (
      <div>
        <h2>{click.rangeMs === null ? `No spike at ${time(click.ms)}` : 'No change'}</h2>
        {click.rangeMs === null ? 'The graph stays within its usual variation there, or has too little history before it.' : 'The graph is the same at both times.'}
      </div>
    );
  }
  if (causes.length === 0 && (line.before === undefined || line.after === undefined)) {
    return (
      <div>
        <h2>The line {line.before === undefined ? 'begins' : 'ends'} between these times</h2>
        No label sets its series apart from the others.
      </div>
    );
  }
  if (causes.length === 0) {
    const isAlone = parts.every((part) => part.series <= 1);
    return (
      <div>
        <h2>Cause not known</h2>
        {isAlone ? 'The query reads only one series.' : 'No label explains most of the change: the series moved together, or several groups did.'}
      </div>
    );
  }
  return (
    <ul className="shared" aria-label="Likely causes">
      {causes.map((cause, at) => (
        <li key={cause.query}>
          <h2>{at === 0 ? 'Likely cause' : areSiblings(cause, causes[0]!) ? 'And' : 'Or'}</h2>
          <button type="button" className="plain-button" title="Graph only these series" onClick={() => onNarrow(cause.query)}>
            <LabelList labels={cause.labels} />
          </button>{' '}
          {count(cause.series)} of {plural(cause.among, 'series', 'series')}. Without {cause.series === 1 ? 'it' : 'them'}, {(100 * cause.share).toFixed(0)} % of the change is gone.
        </li>
      ))}
    </ul>
  );
}

/** The two times that were compared, and the line at both. */
function Movement({ found: { before, after, line }, name, unit }: { found: Findings; name: string | null; unit: Unit }) {
  const value = (of: number | undefined) => line && <strong> {of === undefined ? 'no data' : brief(of, line.measure === 'count' ? 'none' : unit)}</strong>;
  const labels = line && Object.keys(line.metric).length > 0 ? selector(line.metric) : '';
  const about = [name && `query ${name}`, labels, line && MEASURES[line.measure]].filter(Boolean).join(', ');
  return (
    <div className="compared" role="group" aria-label="Compared times">
      <span>
        Before: {time(before * 1000)}
        {line && ','}
        {value(line?.before)}
      </span>
      <span>
        After: {time(after * 1000)}
        {line && ','}
        {value(line?.after)}
      </span>
      {about && <span className="mono">{about}</span>}
    </div>
  );
}

function PartOfQuery({ part, onNarrow }: { part: Part; onNarrow: ChangesProps['onNarrow'] }) {
  const most = Math.max(...part.changed.map((one) => Math.abs(one.change)));
  const unit = part.measure === 'count' ? 'none' : guessUnit(part.query, part.measure === 'mean' ? 'bounds' : 'values');
  const value = (of: number | undefined) => (of === undefined ? 'no data' : brief(of, unit));
  const columns: Column<Changed>[] = [
    {
      title: 'Series',
      cell: (one) => (
        <button type="button" className="plain-button" onClick={() => onNarrow(one.query)}>
          {Object.keys(one.metric).length === 0 ? '{}' : <LabelList labels={one.metric} />}
        </button>
      ),
    },
    { title: 'Before', isNumber: true, cell: (one) => value(one.before), sort: (one) => one.before ?? 0 },
    { title: 'After', isNumber: true, cell: (one) => value(one.after), sort: (one) => one.after ?? 0 },
    {
      title: 'Change',
      isNumber: true,
      sort: (one) => one.change,
      cell: (one) => (
        <>
          {one.change > 0 ? '+' : '−'}
          {value(Math.abs(one.change))}
          <Bar value={Math.abs(one.change)} max={most} />
        </>
      ),
    },
  ];
  return (
    <div className="rows" style={{ marginTop: '0.8rem' }}>
      <div>
        <span className="mono">{part.query}</span>: {[plural(part.series, 'series', 'series'), MEASURES[part.measure], part.changed.length === 0 && 'none changed'].filter(Boolean).join(', ')}
      </div>
      {part.changed.length > 0 && <DataTable label="Series that changed the most" rows={part.changed} columns={columns} id={(one) => one.query} />}
    </div>
  );
}
