// What came of a panel's queries: tables, a graph or explanations. After a failure, what was there before stays, and says what it is.

import { lazy, Suspense, useState } from 'react';

import type { QueryResult } from '../api';
import { duration, letterOf, plural, seconds, time } from '../format';
import { Empty, Fault, Incomplete, Loading, Notice, Warnings } from '../parts';
import { AskedClusters } from './asked';
import Explain from './explain';
import { Export } from './export';
import { Joins } from './joins';
import { PlacedError, type Ran } from './run';
import { type PanelState, type Tab, withExpr } from './state';
import ResultTable from './table';
import { Why } from './why';

const Graph = lazy(() => import('./graph'));

export interface Running {
  data: Ran | undefined;
  error: unknown;
  isFetching: boolean;
  isPlaceholderData: boolean;
}

interface ResultProps {
  panel: PanelState;
  result: Running;
  onChange: (change: Partial<PanelState>) => void;
}

const isEmpty = (data: QueryResult) => data.result.length === 0;

export function Result({ panel, result, onChange }: ResultProps) {
  const { data, error } = result;
  const [last, setLast] = useState<{ tab: Tab; ran: Ran } | null>(null);
  if (data && !result.isPlaceholderData && last?.ran !== data) setLast({ tab: panel.tab, ran: data });
  if (panel.expr === '') return <Empty title="No query yet">Type an expression above, or click Metrics to see what there is.</Empty>;
  if (error) {
    const before = last?.tab === panel.tab ? last.ran : null;
    return (
      <div className="rows">
        <Fault error={error} title="The query failed" />
        {error instanceof PlacedError && <Place parts={error.parts} />}
        {panel.tab === 'explain' &&
          [panel.expr, ...panel.more].map((expr, at) => expr && <Joins key={at} expr={expr} endMs={panel.endMs} hasFailed onTry={(better) => onChange(withExpr(panel, at, better))} />)}
        {before && (
          <>
            <Notice tone="plain">
              Below is the last result, of <span className="mono">{before.queries.map(({ expr }) => expr).join(', ')}</span> at {time(before.endMs)}
              {before.clusters.length > 0 && `, from ${before.clusters.join(', ')}`}.
            </Notice>
            <Shown panel={panel} ran={before} onChange={onChange} />
          </>
        )}
      </div>
    );
  }
  return data ? <Shown panel={panel} ran={data} onChange={onChange} /> : <Loading what="Running" />;
}

/** The query, with a mark on the word at which the server has found an error. */
function Place({ parts: [before, rest] }: { parts: [string, string] }) {
  const word = /^\w+|^./su.exec(rest)?.[0] ?? '';
  return (
    <div className="mono" style={{ whiteSpace: 'pre-wrap' }}>
      {before}
      <mark>{word.trim() || `␣${word}`}</mark>
      {rest.slice(word.length)}
    </div>
  );
}

function Shown({ panel, ran, onChange }: { panel: PanelState; ran: Ran; onChange: ResultProps['onChange'] }) {
  const answers = ran.queries.map(({ answer }) => answer);
  return (
    <div className="rows">
      <Warnings texts={[...new Set(answers.flatMap(({ warnings }) => warnings))]} />
      {[...new Set(answers.flatMap(({ infos }) => infos))].map((info) => (
        <Notice key={info} tone="plain">
          {info}
        </Notice>
      ))}
      {panel.tab === 'graph' && !answers.every(({ data }) => isEmpty(data)) && (
        <Suspense fallback={<Loading />}>
          <Graph panel={panel} ran={ran} onChange={onChange} />
        </Suspense>
      )}
      {ran.queries.map(({ expr, answer: { data, warnings } }, at) => {
        const isPartial = (data.explain?.clusters ?? []).some((cluster) => cluster.missing);
        const replace = (better: string, endMs?: number) => onChange({ ...withExpr(panel, at, better), ...(endMs !== undefined && { endMs }) });
        return (
          <div key={at} className="rows">
            {ran.queries.length > 1 && (
              <div>
                <strong>{letterOf(at)}</strong> <span className="mono">{expr}</span>
              </div>
            )}
            {panel.tab !== 'explain' && isEmpty(data) && (
              <Incomplete value={isPartial}>
                <Why expr={expr} endMs={ran.endMs} onTry={replace} />
              </Incomplete>
            )}
            {panel.tab === 'table' && !isEmpty(data) && <ResultTable result={data} order={panel.order} onOrder={(order) => onChange({ order })} />}
            {panel.tab === 'explain' && <Joins expr={expr} endMs={panel.endMs} hasFailed={false} onTry={replace} />}
            {data.explain && <AskedClusters explanation={data.explain} isOpen={panel.tab === 'explain'} />}
            {panel.tab !== 'explain' && <Export result={data} warnings={warnings} />}
            {panel.tab === 'explain' && data.explain && <Explain explanation={data.explain} />}
          </div>
        );
      })}
    </div>
  );
}

/** One line: how much came, and how long it took. */
export function Status({ panel, result }: { panel: PanelState; result: Running }) {
  const { data, error, isFetching } = result;
  let text = 'Enter runs the query, Shift+Enter makes a new line, ↑ brings back earlier ones.';
  if (isFetching) text = 'Running…';
  else if (error) text = 'The query failed.';
  else if (data && panel.expr) text = summary(data, panel);
  return (
    <div role="status" aria-live={panel.refreshMs ? 'off' : 'polite'} style={{ fontSize: '0.8rem', color: 'var(--mantine-color-dimmed)', margin: '0.4rem 0' }}>
      {text}
    </div>
  );
}

function summary(ran: Ran, panel: PanelState): string {
  const results = ran.queries.map(({ answer }) => answer.data);
  const total = (of: (data: QueryResult) => number | undefined) => results.reduce((sum, data) => sum + (of(data) ?? 0), 0);
  const sizes = results.map(({ resultType, result }) => (resultType === 'vector' || resultType === 'matrix' ? plural(result.length, 'series', 'series') : resultType));
  const parts = [sizes.join(' + ')];
  if (results.some(({ stats }) => stats)) {
    const queued = total(({ stats }) => stats?.timings.execQueueTime);
    parts.push(plural(total(({ stats }) => stats?.samples.totalQueryableSamples), 'sample'), `${seconds(total(({ stats }) => stats?.timings.execTotalTime))} at the server`);
    if (queued > 0.01) parts.push(`${seconds(queued)} of it waiting`);
  }
  parts.push(`${seconds(ran.tookMs / 1000)} in total`);
  if (panel.tab !== 'table') parts.push(`resolution ${duration(ran.stepMs)}`);
  return parts.join(' · ');
}
