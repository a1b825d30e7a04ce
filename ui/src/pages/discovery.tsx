// What was discovered, with the labels before relabeling and what relabeling made of them.

import { Button } from '@mantine/core';
import { useMemo } from 'react';

import { useAddressField } from '../address';
import { type Labels, type Targets, useApi } from '../api';
import { useCaller } from '../caller';
import { useClusters, useOwnLabels } from '../clusters/known';
import { FilterField, FilterSelect, isChosen, useFilter } from '../filter';
import { count, plural } from '../format';
import { Answered, Card, type Column, DataTable, Empty, LabelList, Loading, More, Page, Pill } from '../parts';
import { EmptyJobs, FailingJobs, listEmptyJobs, MONITOR_KINDS, RejectedResources } from '../resources';

const EVERY_MS = 15_000;
/** How often the page refreshes while it has all dropped targets. */
const ALL_EVERY_MS = 120_000;
/** How many dropped targets are loaded without a filter or a chosen job. Kubernetes can have hundreds of thousands. */
const DROPPED_LIMIT = 1000;
/** With more targets than this, the jobs share that many rows at first. */
const ROWS = 100;

interface Found {
  pool: string;
  discovered: Labels;
  labels: Labels | null;
  /** The relabeling rules of another cluster are not known here. */
  isRemote?: boolean;
}

const COLUMNS: Column<Found>[] = [
  { title: 'Discovered labels', cell: (found) => <div className="half"><LabelList labels={found.discovered} /></div>, sort: (found) => found.discovered.__address__ ?? '' },
  {
    title: 'After relabeling',
    cell: (found) => (
      <div className="half">
        {found.labels ? <LabelList labels={found.labels} /> : <Pill tone="warn">dropped</Pill>}
        {!found.isRemote && <More title="Step by step">{() => <Steps of={found} />}</More>}
      </div>
    ),
    sort: (found) => (found.labels ? 0 : 1),
  },
];

interface Step {
  rule: Record<string, unknown>;
  output: Labels;
  keep: boolean;
}

/** The API says sourceLabels where the configuration says source_labels. */
const asConfigured = (key: string) => key.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);

/** What each relabeling rule made of the labels: only what it changed is shown. */
function Steps({ of }: { of: Found }) {
  const told = useApi<{ steps: Step[] }>('targets/relabel_steps', { scrapePool: of.pool, labels: JSON.stringify(of.discovered) });
  return (
    <Answered of={told}>
      {({ steps }) =>
        steps.length === 0 ? (
          <Empty title="This job has no relabeling rules">Labels that begin with __ are left out in the end.</Empty>
        ) : (
          <ol className="steps">
            {steps.map(({ rule, output, keep }, at) => {
              const before = at === 0 ? of.discovered : (steps[at - 1]?.output ?? {});
              const set = Object.entries(output).filter(([name, value]) => before[name] !== value);
              const gone = Object.keys(before).filter((name) => !(name in output));
              return (
                <li key={at}>
                  <span className="mono">
                    {Object.entries(rule)
                      .map(([key, value]) => `${asConfigured(key)}: ${typeof value === 'string' ? value : JSON.stringify(value)}`)
                      .join(', ')}
                  </span>
                  <div>
                    {!keep && (steps[at - 1]?.keep === false ? 'not reached' : <Pill tone="warn">dropped here</Pill>)}
                    {keep && set.length + gone.length === 0 && 'changes nothing'}
                    {keep && <LabelList labels={Object.fromEntries(set)} />}
                    {keep && gone.length > 0 && `without ${gone.join(', ')}`}
                  </div>
                </li>
              );
            })}
          </ol>
        )
      }
    </Answered>
  );
}

/** Counts the dropped targets of each job that the limit has left out. */
function countUnloaded({ droppedTargets, droppedTargetCounts }: Targets): Map<string, number> {
  // Those of other clusters are counted too, but never listed.
  if (droppedTargets.length === 0) return new Map();
  const counts = new Map(Object.entries(droppedTargetCounts));
  for (const { scrapePool } of droppedTargets) counts.set(scrapePool, (counts.get(scrapePool) ?? 0) - 1);
  return new Map([...counts].filter(([, left]) => left > 0));
}

export default function DiscoveryPage() {
  const [text, setText] = useAddressField('search');
  const [state, setState] = useAddressField('state');
  const filter = useFilter(text);
  const ownLabels = useOwnLabels();
  const { areMany } = useClusters().known;
  const isTenant = useCaller()?.tenants !== undefined;
  const [job, setJob] = useAddressField('pool');
  const isSearched = text.trim() !== '' && isChosen('dropped', state);
  const targets = useApi<Targets>('targets', job ? { scrapePool: job } : isSearched ? {} : { dropped_limit: String(DROPPED_LIMIT) }, isSearched && !job ? ALL_EVERY_MS : EVERY_MS);
  const listed = targets.data?.data;
  // Searching thousands of targets takes too long to repeat it at every key.
  const { all, found } = useMemo(() => {
    const each: Found[] = [
      ...(listed?.activeTargets ?? []).map((one) => ({ pool: one.scrapePool, discovered: one.discoveredLabels, labels: one.remote ? one.labels : { ...(areMany && ownLabels), ...one.labels }, isRemote: one.remote === true })),
      ...(listed?.droppedTargets ?? []).map((one) => ({ pool: one.scrapePool, discovered: one.discoveredLabels, labels: null })),
    ];
    const isMeant = (one: Found) => [one.discovered, one.labels].some((labels) => labels && filter.matches({ ...(!one.isRemote && ownLabels), ...one.discovered, ...labels }, one.pool));
    return { all: each, found: each.filter((one) => isChosen(one.labels ? 'active' : 'dropped', state) && isMeant(one)) };
  }, [listed, filter, state, areMany, ownLabels]);
  return (
    <Page title="Service discovery">
      <RejectedResources kinds={MONITOR_KINDS} />
      <FailingJobs of={listed} />
      {isTenant && <p className="aside">Tenants see no dropped targets, and errors of discovery only for their own monitors.</p>}
      {job && (
        <div className="actions">
          <Button variant="default" onClick={() => setJob('')}>
            Only job {job} ×
          </Button>
        </div>
      )}
      <Answered of={targets}>
        {(told) => {
          const empty = listEmptyJobs(told.droppedTargetCounts, told.activeTargets);
          if (all.length === 0 && empty.length > 0) return <EmptyJobs jobs={empty} />;
          if (all.length === 0 && job) return <Empty title={`There is no job ${job} here`} />;
          if (all.length === 0) return <Empty title="Nothing was discovered">Name targets under scrape_configs in the configuration file.</Empty>;
          const unloaded = countUnloaded(told);
          const pools = [...new Set([...found.map((one) => one.pool), ...unloaded.keys()])].sort();
          return (
            <>
              <div className="toolbar">
                <FilterField value={text} onChange={setText} filter={filter} example='env="staging", or a part of a label' />
                <FilterSelect label="State" choices={['active', 'dropped']} value={state} onChange={setState} />
              </div>
              {areMany && <p className="aside">Other clusters show their dropped targets, steps of relabeling and errors of discovery on their own pages.</p>}
              {pools.length === 0 && <Empty title="Nothing matches the filter" />}
              {pools.map((pool) => {
                const rows = found.filter((one) => one.pool === pool);
                const scraped = told.activeTargets.filter((one) => one.scrapePool === pool).length;
                const dropped = told.droppedTargetCounts[pool] ?? 0;
                return (
                  <Card key={pool} title={pool} aside={`${plural(scraped, 'target')} scraped${isTenant ? '' : `, ${count(dropped)} dropped`}${text || state ? `; ${count(rows.length)} shown` : ''}`}>
                    {rows.length > 0 && <DataTable key={`${job} ${found.length > ROWS}`} label={`Discovered for ${pool}`} rows={rows} {...(found.length > ROWS && { rowsAtFirst: Math.ceil((ROWS * rows.length) / found.length) })} columns={COLUMNS} id={(_, at) => String(at)} isWide />}
                    {unloaded.has(pool) && targets.isPlaceholderData && <Loading />}
                    {unloaded.has(pool) && !targets.isPlaceholderData && (
                      <div className="actions">
                        {count(unloaded.get(pool)!)} more dropped are not loaded{isSearched && ', so the filter does not search them'}.{job && !areMany && ' The job’s keep_dropped_targets limits the list.'}
                        {!job && (
                          <Button size="compact-sm" variant="default" onClick={() => setJob(pool)}>
                            Load this job
                          </Button>
                        )}
                      </div>
                    )}
                  </Card>
                );
              })}
              <EmptyJobs jobs={empty.filter(([name]) => filter.matches({ job: name }))} />
            </>
          );
        }}
      </Answered>
    </Page>
  );
}
