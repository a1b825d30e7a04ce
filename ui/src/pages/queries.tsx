// The queries that run or wait at this querier, how to stop or block one, and what the last ones cost.

import { Button } from '@mantine/core';
import { type ReactNode, useState } from 'react';
import { Link } from 'react-router';

import { ActionButton } from '../action';
import { type ActiveQuery, ask, type AskedQuery, type QueryCost, useApi } from '../api';
import { ago, bytes, count, duration, seconds } from '../format';
import { Answered, Card, type Column, DataTable, Empty, Long, Page, Pill, Stats } from '../parts';
import { BlockedQueries, BlockForm, type BlockTarget, mayBeCut, useBlocks } from './blocked';

const EVERY_MS = 1000;
const COSTS_EVERY_MS = 10_000;

async function cancel({ id, query }: ActiveQuery) {
  await ask(`status/active_queries/${id}/cancel`, {}, { method: 'POST' });
  return <Long text={`Cancelled ${query}`} />;
}

export default function QueriesPage() {
  const active = useApi<ActiveQuery[]>('status/active_queries', {}, EVERY_MS);
  const blocked = useBlocks();
  const [toBlock, setToBlock] = useState<BlockTarget | null>(null);
  const blockButton = ({ origin }: AskedQuery, target: BlockTarget) =>
    blocked && (origin.throughHub ? 'block it at the hub' : <Button size="compact-sm" variant="default" onClick={() => setToBlock(target)}>Block…</Button>);
  const columns: Column<ActiveQuery>[] = [
    { title: 'Query', cell: (query) => <span className="mono"><Long text={query.query} /></span> },
    { title: 'From', cell: (query) => describeOrigin(query) },
    { title: 'State', cell: (query) => <Pill tone={query.state === 'running' ? 'good' : 'warn'}>{query.state}</Pill>, sort: (query) => query.state },
    { title: 'Duration', isNumber: true, cell: (query) => seconds(query.durationSeconds), sort: (query) => query.durationSeconds },
    { title: 'Samples read', isNumber: true, cell: (query) => count(query.samplesRead), sort: (query) => query.samplesRead },
    { title: 'Memory', isNumber: true, cell: (query) => bytes(query.memoryBytes), sort: (query) => query.memoryBytes },
    {
      title: 'Actions',
      cell: (query) => (
        <>
          <ActionButton act={() => cancel(query)} failure="The query was not cancelled" changes="status/active_queries" aria-label={`Cancel query ${query.id}`}>
            Cancel
          </ActionButton>{' '}
          {blockButton(query, { query: query.query })}
        </>
      ),
    },
  ];
  return (
    <Page title="Query activity" aside={<span className="aside">of this querier</span>}>
      {blocked && toBlock !== null && <BlockForm key={JSON.stringify(toBlock)} target={toBlock} isChangeable={blocked.changeable} hasState={blocked.hasState} onClose={() => setToBlock(null)} />}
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
      <Costs by="origin" action={blocked && ((cost) => blockButton(cost, cost.origin.dashboard ? { ...cost.origin, query: '' } : { query: cost.query }))} />
      <Costs by="query" action={blocked && ((cost) => blockButton(cost, { query: cost.query }))} />
    </Page>
  );
}

function describeOrigin({ origin }: AskedQuery, users = [origin.user]): string {
  const { dashboard, panel, ruleGroup, throughHub } = origin;
  const names = [dashboard && `dashboard ${dashboard}`, panel && `panel ${panel}`, ruleGroup && `rule group ${ruleGroup}`, ...users];
  return [...names, throughHub && 'through a hub'].filter(Boolean).join(', ');
}

/** Returns the link that explains a query at its own times. An instant query becomes a range with one step. */
function explainLink({ query, range }: AskedQuery): string {
  const params = new URLSearchParams({
    'g0.expr': query,
    'g0.tab': 'explain',
    'g0.end_input': range.end.replace('Z', ''),
    'g0.range_input': duration(Date.parse(range.end) - Date.parse(range.start) || 1),
    'g0.step_input': String(range.stepMs / 1000 || 1),
  });
  return `/query?${params}`;
}

/** The queries that ended lately, the dearest first: each leads to where its time goes. */
function Costs({ by, action }: { by: 'origin' | 'query'; action: ((cost: QueryCost) => ReactNode) | undefined }) {
  const costs = useApi<QueryCost[]>('status/top_queries', { by }, COSTS_EVERY_MS);
  const isByOrigin = by === 'origin';
  const query: Column<QueryCost> = {
    title: isByOrigin ? 'Slowest query' : 'Query',
    cell: (cost) =>
      mayBeCut(cost.query) ? (
        <span className="mono"><Long text={`${cost.query} (the server keeps only this beginning)`} /></span>
      ) : (
        <Link className="mono" to={explainLink(cost)}>{cost.query}</Link>
      ),
  };
  const from: Column<QueryCost> = { title: isByOrigin ? 'From' : 'Slowest from', cell: (cost) => describeOrigin(cost, isByOrigin ? cost.users : undefined) };
  const columns: Column<QueryCost>[] = [
    ...(isByOrigin ? [from, query] : [query, from]),
    { title: 'Count', isNumber: true, cell: (cost) => count(cost.count), sort: (cost) => cost.count },
    { title: 'Failed', isNumber: true, cell: (cost) => count(cost.failed), sort: (cost) => cost.failed },
    { title: 'Total', isNumber: true, cell: (cost) => seconds(cost.evaluationSeconds), sort: (cost) => cost.evaluationSeconds },
    { title: 'Slowest', isNumber: true, cell: (cost) => seconds(cost.slowestSeconds), sort: (cost) => cost.slowestSeconds },
    { title: 'Waited', isNumber: true, cell: (cost) => seconds(cost.queueSeconds), sort: (cost) => cost.queueSeconds },
    { title: 'Samples', isNumber: true, cell: (cost) => count(cost.samplesRead), sort: (cost) => cost.samplesRead },
    { title: 'Memory', isNumber: true, cell: (cost) => bytes(cost.peakMemoryBytes), sort: (cost) => cost.peakMemoryBytes },
    { title: 'Last', cell: (cost) => ago(cost.lastTime), sort: (cost) => cost.lastTime },
  ];
  if (action) columns.push({ title: 'Actions', cell: (cost) => action(cost) });
  if (isByOrigin && !costs.data?.data.length) return null;
  return (
    <Answered of={costs}>
      {(all) => (
        <Card title={isByOrigin ? 'By panel and rule group' : 'By cost'} aside="The last 10,000 of this querier; click one to see where its time goes">
          {all.length === 0 ? (
            <Empty title="No finished queries yet" />
          ) : (
            <DataTable label={isByOrigin ? 'Panels and rule groups by cost' : 'Queries by cost'} rows={all} columns={columns} id={(cost) => (isByOrigin ? describeOrigin(cost, []) : cost.query)} />
          )}
        </Card>
      )}
    </Answered>
  );
}
