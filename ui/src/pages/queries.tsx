// The queries that run or wait at this querier, how to stop or block one, and what the last ones cost.

import { Button } from '@mantine/core';
import { useMutation, useQueryClient } from '@tanstack/react-query';
import { type ReactNode, useState } from 'react';
import { Link } from 'react-router';

import { type ActiveQuery, ask, type QueryCost, useApi } from '../api';
import { ago, bytes, count, seconds } from '../format';
import { Answered, Card, type Column, DataTable, Empty, Fault, Long, Page, Pill, Stats } from '../parts';
import { BlockedQueries, BlockForm, useBlocks } from './blocked';

const EVERY_MS = 1000;
const COSTS_EVERY_MS = 10_000;

export default function QueriesPage() {
  const client = useQueryClient();
  const active = useApi<ActiveQuery[]>('status/active_queries', {}, EVERY_MS);
  const cancel = useMutation({
    mutationFn: (id: number) => ask(`status/active_queries/${id}/cancel`, {}, { method: 'POST' }),
    onSettled: () => client.invalidateQueries({ queryKey: ['status/active_queries'] }),
  });
  const blocked = useBlocks();
  const [toBlock, setToBlock] = useState<string | null>(null);
  const blockButton = (query: string) =>
    blocked && <Button size="compact-sm" variant="default" onClick={() => setToBlock(query)}>Block…</Button>;
  const columns: Column<ActiveQuery>[] = [
    { title: 'Query', cell: (query) => <span className="mono"><Long text={query.query} /></span> },
    { title: 'State', cell: (query) => <Pill tone={query.state === 'running' ? 'good' : 'warn'}>{query.state}</Pill>, sort: (query) => query.state },
    { title: 'Duration', isNumber: true, cell: (query) => seconds(query.durationSeconds), sort: (query) => query.durationSeconds },
    { title: 'Samples read', isNumber: true, cell: (query) => count(query.samplesRead), sort: (query) => query.samplesRead },
    { title: 'Memory', isNumber: true, cell: (query) => bytes(query.memoryBytes), sort: (query) => query.memoryBytes },
    {
      title: 'Actions',
      cell: (query) => (
        <>
          <Button size="compact-sm" variant="default" onClick={() => cancel.mutate(query.id)} aria-label={`Cancel query ${query.id}`}>
            Cancel
          </Button>{' '}
          {blockButton(query.query)}
        </>
      ),
    },
  ];
  return (
    <Page title="Query activity" aside={<span className="aside">of this querier</span>}>
      {cancel.error && <Fault error={cancel.error} title="The query was not cancelled" />}
      <div role="status" aria-live="polite" className="visually-hidden">{cancel.isSuccess ? 'The query was cancelled.' : ''}</div>
      {blocked && toBlock !== null && <BlockForm key={toBlock} query={toBlock} isChangeable={blocked.changeable} onClose={() => setToBlock(null)} />}
      <Answered of={active}>
        {(queries) => (
          <>
            <Stats
              of={[
                ['Running', count(queries.filter((query) => query.state === 'running').length)],
                ['Waiting', count(queries.filter((query) => query.state === 'waiting').length)],
                ['Total memory', bytes(queries.reduce((sum, query) => sum + query.memoryBytes, 0))],
              ]}
            />
            <Card title="Active queries" aside="Refreshed every second">
              {queries.length === 0 ? (
                <Empty title="No query is running">
                  Those of this querier show up here while they run. <Link to="/query">Run one</Link>.
                </Empty>
              ) : (
                <DataTable label="Active queries" rows={queries} columns={columns} id={(query) => String(query.id)} />
              )}
            </Card>
          </>
        )}
      </Answered>
      {blocked && blocked.blocks.length > 0 && <BlockedQueries blocks={blocked.blocks} />}
      <Costs action={blocked && blockButton} />
    </Page>
  );
}

/** The queries that ended lately, the dearest first: each leads to where its time goes. */
function Costs({ action }: { action: ((query: string) => ReactNode) | undefined }) {
  const costs = useApi<QueryCost[]>('status/top_queries', {}, COSTS_EVERY_MS);
  const explain = (query: string) => `/query?${new URLSearchParams({ 'g0.expr': query, 'g0.tab': 'explain' })}`;
  const columns: Column<QueryCost>[] = [
    { title: 'Query', cell: (cost) => <Link className="mono" to={explain(cost.query)}>{cost.query}</Link> },
    { title: 'Count', isNumber: true, cell: (cost) => count(cost.count), sort: (cost) => cost.count },
    { title: 'Failed', isNumber: true, cell: (cost) => count(cost.failed), sort: (cost) => cost.failed },
    { title: 'Total', isNumber: true, cell: (cost) => seconds(cost.evaluationSeconds), sort: (cost) => cost.evaluationSeconds },
    { title: 'Slowest', isNumber: true, cell: (cost) => seconds(cost.slowestSeconds), sort: (cost) => cost.slowestSeconds },
    { title: 'Waited', isNumber: true, cell: (cost) => seconds(cost.queueSeconds), sort: (cost) => cost.queueSeconds },
    { title: 'Samples', isNumber: true, cell: (cost) => count(cost.samplesRead), sort: (cost) => cost.samplesRead },
    { title: 'Memory', isNumber: true, cell: (cost) => bytes(cost.peakMemoryBytes), sort: (cost) => cost.peakMemoryBytes },
    { title: 'Last', cell: (cost) => ago(cost.lastTime), sort: (cost) => cost.lastTime },
  ];
  if (action) columns.push({ title: 'Actions', cell: (cost) => action(cost.query) });
  return (
    <Answered of={costs}>
      {(all) => (
        <Card title="By cost" aside="The last 10,000 of this querier; click one to see where its time goes">
          {all.length === 0 ? (
            <Empty title="No finished queries yet" />
          ) : (
            <DataTable label="Queries by cost" rows={all} columns={columns} id={(cost) => cost.query} />
          )}
        </Card>
      )}
    </Answered>
  );
}
