// What is scraped: by job, with the last scrape of each target.

import { NativeSelect, TextInput } from '@mantine/core';
import { useDeferredValue } from 'react';
import { Link, useSearchParams } from 'react-router';

import { type Target, type Targets, useApi } from '../api';
import { useOwnAmongMany } from '../clusters/known';
import { ago, quoted, seconds } from '../format';
import { Answered, Card, type Column, DataTable, Empty, LabelList, More, Page, Pill, Yaml } from '../parts';
import { EmptyJobs, listEmptyJobs, MONITOR_KINDS, RejectedResources } from '../resources';

const EVERY_MS = 5000;
/** With more targets than this, the jobs share that many rows at first. Targets that are down come first. */
const ROWS = 300;

const COLUMNS: Column<Target>[] = [
  {
    title: 'Endpoint',
    cell: (target) => (
      <>
        <a className="mono" href={target.globalUrl} rel="noreferrer">
          {target.scrapeUrl}
        </a>
        {target.lastError && (
          <div className="mono" style={{ color: 'var(--bad)' }}>
            {target.lastError}
          </div>
        )}
      </>
    ),
    sort: (target) => target.scrapeUrl,
  },
  { title: 'State', cell: (target) => <Pill tone={tone(target)}>{target.health}</Pill>, sort: (target) => target.health },
  { title: 'Labels', cell: (target) => <LabelList labels={target.labels} /> },
  { title: 'Last scrape', isNumber: true, cell: (target) => ago(target.lastScrape), sort: (target) => Date.parse(target.lastScrape) },
  { title: 'Took', isNumber: true, cell: (target) => seconds(target.lastScrapeDuration), sort: (target) => target.lastScrapeDuration },
  { title: 'Every', isNumber: true, cell: (target) => target.scrapeInterval },
  { title: 'By', cell: (target) => <span style={{ whiteSpace: 'nowrap' }}>{target.scraper ?? ''}</span>, sort: (target) => target.scraper ?? '' },
];

function tone(target: Target) {
  return target.health === 'up' ? 'good' : target.health === 'down' ? 'bad' : 'warn';
}

function JobConfig({ job }: { job: string }) {
  const config = useApi<{ yaml: string }>('scrape_pools/config', { scrapePool: job });
  return <Answered of={config}>{({ yaml }) => <Yaml of={yaml} label={`Configuration of ${job}`} />}</Answered>;
}

export default function TargetsPage() {
  const [params, setParams] = useSearchParams();
  const [text, state, pool] = [params.get('search') ?? '', params.get('health') ?? '', params.get('pool') ?? ''];
  const set = (name: string, value: string) =>
    setParams(
      (old) => {
        if (value) old.set(name, value);
        else old.delete(name);
        return old;
      },
      { replace: true },
    );
  const words = useDeferredValue(text.toLowerCase().split(/\s+/).filter(Boolean));
  const own = useOwnAmongMany();
  const targets = useApi<Targets>('targets', { state: 'active', discovered_labels: 'false' }, EVERY_MS);
  return (
    <Page title="Targets">
      <RejectedResources kinds={MONITOR_KINDS} />
      <Answered of={targets}>
        {({ activeTargets, droppedTargetCounts }) => {
          // The targets of other clusters come with their external labels.
          const all = activeTargets.map((target) => (own && !target.remote ? { ...target, labels: { ...own.labels, ...target.labels } } : target));
          const empty = listEmptyJobs(droppedTargetCounts, all);
          if (all.length === 0) {
            if (empty.length > 0) return <EmptyJobs jobs={empty} />;
            return <Empty title="Nothing is scraped">Name targets under scrape_configs in the file of --config.file, and start Norn again.</Empty>;
          }
          const pools = [...new Set(all.map((target) => target.scrapePool))].sort();
          const isMeant = (target: Target) => {
            const described = `${target.scrapeUrl} ${Object.entries(target.labels).map(([n, v]) => `${n}="${v}"`).join(' ')} ${target.lastError}`.toLowerCase();
            return (!state || target.health === state) && (!pool || target.scrapePool === pool) && words.every((word) => described.includes(word));
          };
          const found = all.filter(isMeant);
          return (
            <>
              <div className="toolbar">
                <TextInput className="grow" label="Filter" placeholder="words of the address, labels or error" value={text} onChange={(e) => set('search', e.currentTarget.value)} />
                <NativeSelect label="State" value={state} onChange={(e) => set('health', e.currentTarget.value)} data={[{ value: '', label: 'any' }, 'up', 'down', 'unknown']} />
                <NativeSelect label="Job" value={pool} onChange={(e) => set('pool', e.currentTarget.value)} data={[{ value: '', label: 'all' }, ...pools]} />
              </div>
              <div role="status" className="visually-hidden">{found.length} targets shown</div>
              {found.length === 0 && <Empty title="No target matches the filter">There are {all.length} in all.</Empty>}
              {pools.map((name) => {
                const rows = found.filter((target) => target.scrapePool === name).toSorted((a, b) => Number(b.health === 'down') - Number(a.health === 'down'));
                if (rows.length === 0) return null;
                const up = rows.filter((target) => target.health === 'up').length;
                return (
                  <Card
                    key={name}
                    title={name}
                    aside={
                      <span style={{ display: 'flex', gap: '0.8rem', alignItems: 'center' }}>
                        <Link to={`/query?${new URLSearchParams({ 'g0.expr': `up{job=${quoted(name)}}`, 'g0.tab': 'graph' })}`}>Graph of up</Link>
                        <Pill tone={up === rows.length ? 'good' : 'bad'}>
                          {up} of {rows.length} up
                        </Pill>
                      </span>
                    }
                  >
                    {rows.some((target) => !target.remote) && <More title={own ? `Configuration in ${own.name}` : 'Configuration'}>{() => <JobConfig job={name} />}</More>}
                    <DataTable key={String(found.length > ROWS)} label={`Targets of ${name}`} rows={rows} {...(found.length > ROWS && { rowsAtFirst: Math.ceil((ROWS * rows.length) / found.length) })} columns={COLUMNS} id={(target, at) => `${target.scrapeUrl} ${at}`} />
                  </Card>
                );
              })}
              {!state && <EmptyJobs jobs={empty.filter(([name]) => (!pool || name === pool) && words.every((word) => name.toLowerCase().includes(word)))} />}
            </>
          );
        }}
      </Answered>
    </Page>
  );
}
