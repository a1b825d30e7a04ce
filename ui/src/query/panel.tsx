// One panel: its queries, their time, and their results as a table, a graph, or an explanation.

import { Button, Tabs } from '@mantine/core';
import { keepPreviousData, useQuery } from '@tanstack/react-query';
import { type ReactNode, useEffect, useRef, useState } from 'react';

import { useClusters } from '../clusters/known';
import { letterOf } from '../format';
import { Controls } from './controls';
import { Examples } from './examples';
import { QueryField, type QueryFieldHandle } from './field';
import { History, Metrics } from './finder';
import { remember } from './history';
import { Result, Status } from './result';
import { hasOnlyHistograms, run } from './run';
import { type PanelState, QUERIES_MAX, stepOf, type Tab, withExpr } from './state';

export interface PanelProps {
  panel: PanelState;
  hasFocus: boolean;
  onChange: (change: Partial<PanelState>) => void;
  /** Is told the time of the result that is shown; null while there is none. */
  onShown: (endMs: number | null) => void;
  /** What can be done with the panel as a whole. */
  children?: ReactNode;
}

export function Panel({ panel, hasFocus, onChange, onShown, children }: PanelProps) {
  const [runs, setRuns] = useState(0);
  const [aside, setAside] = useState<'metrics' | 'history' | null>(null);
  const fields = useRef<(QueryFieldHandle | null)[]>([]);
  const exprs = [panel.expr, ...panel.more];
  const { areMany } = useClusters().known;
  const isRange = panel.tab !== 'table';
  const result = useQuery({
    queryKey: ['panel', exprs, panel.tab, isRange && panel.rangeMs, panel.endMs, isRange && stepOf(panel), panel.hasExemplars, areMany, runs],
    queryFn: ({ signal }) => run(panel, areMany, signal),
    enabled: panel.expr !== '',
    staleTime: Infinity,
    // What was true a moment ago must not come back as the result of now.
    gcTime: panel.endMs === null ? 0 : 60_000,
    refetchInterval: (panel.endMs === null && panel.refreshMs) || false,
    // A table is no graph: only the same kind of result stays while the next one is on its way.
    placeholderData: (previous, query) => (query?.queryKey[2] === panel.tab ? keepPreviousData(previous) : undefined),
  });
  const shownMs = result.data?.endMs ?? null;
  useEffect(() => onShown(shownMs), [onShown, shownMs]);

  const written = () => exprs.map((expr, at) => fields.current[at]?.take() ?? expr);
  const set = ([expr = '', ...more]: string[]) => onChange({ expr, more, click: null });
  const start = () => {
    const texts = written().filter(Boolean);
    if (texts.length === 0) return;
    texts.forEach((text) => remember(text));
    setAside(null);
    if (JSON.stringify(texts) === JSON.stringify(exprs)) setRuns(runs + 1);
    else set(texts);
  };
  // The lists serve the last field: that is the one which was just added.
  const last = exprs.length - 1;
  const pickMetric = (name: string) => {
    fields.current[last]?.put((draft) => (draft.trim() ? `${draft} ${name}` : name));
    setAside(null);
  };
  const pickEarlier = (expr: string) => {
    fields.current[last]?.put(() => expr);
    remember(expr);
    setAside(null);
    if (expr === exprs[last]) setRuns(runs + 1);
    else onChange({ ...withExpr(panel, last, expr), click: null });
  };
  const toggle = (which: 'metrics' | 'history') => setAside(aside === which ? null : which);

  return (
    <section className="card" aria-label={panel.expr ? `Query ${panel.expr}` : 'Query'}>
      <div className="rows">
        {exprs.map((expr, at) => (
          <div key={at} className="query-row">
            {last > 0 && <strong className="letter">{letterOf(at)}</strong>}
            <QueryField ref={(field) => void (fields.current[at] = field)} expr={expr} hasFocus={at === 0 ? hasFocus && last === 0 : expr === ''} onRun={start} />
            {at > 0 ? (
              <Button variant="default" aria-label={`Remove query ${letterOf(at)}`} onClick={() => set(written().toSpliced(at, 1))}>
                Remove
              </Button>
            ) : (
              <>
                <Button onClick={start}>Run</Button>
                <Button variant="default" aria-expanded={aside === 'metrics'} onClick={() => toggle('metrics')}>
                  Metrics
                </Button>
                <Button variant="default" aria-expanded={aside === 'history'} onClick={() => toggle('history')}>
                  History
                </Button>
                {panel.expr !== '' && exprs.length < QUERIES_MAX && (
                  <Button variant="default" title="Another query in the same graph" onClick={() => onChange({ more: [...panel.more, ''] })}>
                    Add query
                  </Button>
                )}
              </>
            )}
          </div>
        ))}
      </div>
      {aside === 'metrics' && <Metrics onPick={pickMetric} />}
      {aside === 'history' && <History onPick={pickEarlier} />}
      <Status panel={panel} result={result} />
      <Tabs value={panel.tab} onChange={(tab) => tab && onChange({ tab: tab as Tab })} keepMounted={false}>
        <Tabs.List style={{ marginBottom: '0.75rem' }}>
          <Tabs.Tab value="table">Table</Tabs.Tab>
          <Tabs.Tab value="graph">Graph</Tabs.Tab>
          <Tabs.Tab value="explain">Explain</Tabs.Tab>
        </Tabs.List>
        <Tabs.Panel value={panel.tab}>
          <Controls panel={result.data && hasOnlyHistograms(result.data) ? { ...panel, display: 'heatmap' } : panel} onChange={onChange} />
          <Result panel={panel} result={result} onChange={onChange} />
          {panel.expr === '' && last === 0 && <Examples onPick={pickEarlier} />}
        </Tabs.Panel>
      </Tabs>
      <div className="actions">{children}</div>
    </section>
  );
}
