// What is scraped: by job, with the last scrape of each target.

import { Link } from 'react-router';

import { useAddressField } from '../address';
import { type Target, type Targets, useApi } from '../api';
import { useOwnAmongMany, useOwnLabels } from '../clusters/known';
import { FilterField, FilterSelect, isChosen, useFilter } from '../filter';
import { ago, count, plural, quoted, seconds } from '../format';
import { Answered, Card, type Column, DataTable, Empty, LabelList, More, Page, Pill, Yaml } from '../parts';
import { EmptyJobs, FailingJobs, listEmptyJobs, MONITOR_KINDS, RejectedResources } from '../resources';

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

/** Relabeling may give the targets another label `job` than the job's name, as it does for every ServiceMonitor. */
function upLink(targets: Target[]): string {
  const expr = [...new Set(targets.map(({ labels }) => `up{job=${quoted(labels.job ?? '')}}`))].join(' or ');
  return `/query?${new URLSearchParams({ 'g0.expr': expr, 'g0.tab': 'graph' })}`;
}

function JobConfig({ job }: { job: string }) {
  const config = useApi<{ yaml: string }>('scrape_pools/config', { scrapePool: job });
  return <Answered of={config}>{({ yaml }) => <Yaml of={yaml} label={`Configuration of ${job}`} />}</Answered>;
}

export default function TargetsPage() {
  const [text, setText] = useAddressField('search');
  const [state, setState] = useAddressField('health');
  const [pool, setPool] = useAddressField('pool');
  const filter = useFilter(text);
  const ownLabels = useOwnLabels();
  const own = useOwnAmongMany();
  const targets = useApi<Targets>('targets', { state: 'active', discovered_labels: 'false' }, EVERY_MS);
  return (
    <Page title="Targets">
      <RejectedResources kinds={MONITOR_KINDS} />
      <FailingJobs of={targets.data?.data} />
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
          const isMeant = (target: Target) =>
            isChosen(target.health, state) && (!pool || target.scrapePool === pool) && filter.matches({ ...(!target.remote && ownLabels), ...target.labels }, target.scrapeUrl, target.scrapePool, target.lastError);
          const found = all.filter(isMeant);
          return (
            <>
              <div className="toolbar">
                <FilterField value={text} onChange={setText} filter={filter} example='env="prod", or words of the address, labels or error' />
                <FilterSelect label="State" choices={['up', 'down', 'unknown']} value={state} onChange={setState} />
                <FilterSelect label="Job" choices={pools} value={pool} onChange={setPool} />
              </div>
              <div role="status" className="visually-hidden">{plural(found.length, 'target')} shown</div>
              {found.length === 0 && <Empty title="No target matches the filter">There are {all.length} in all.</Empty>}
              {pools.map((name) => {
                const rows = found.filter((target) => target.scrapePool === name).toSorted((a, b) => Number(b.health === 'down') - Number(a.health === 'down'));
                if (rows.length === 0) return null;
                const ofJob = all.filter((target) => target.scrapePool === name);
                const up = ofJob.filter((target) => target.health === 'up').length;
                return (
                  <Card
                    key={name}
                    title={name}
                    aside={
                      <span style={{ display: 'flex', gap: '0.8rem', alignItems: 'center' }}>
                        {rows.length < ofJob.length && `${count(rows.length)} shown`}
                        <Link to={upLink(ofJob)}>Graph of up</Link>
                        <Pill tone={up === ofJob.length ? 'good' : 'bad'}>
                          {count(up)} of {count(ofJob.length)} up
                        </Pill>
                      </span>
                    }
                  >
                    {rows.some((target) => !target.remote) && <More title={own ? `Configuration in ${own.name}` : 'Configuration'}>{() => <JobConfig job={name} />}</More>}
                    <DataTable key={String(found.length > ROWS)} label={`Targets of ${name}`} rows={rows} {...(found.length > ROWS && { rowsAtFirst: Math.ceil((ROWS * rows.length) / found.length) })} columns={COLUMNS} id={(target, at) => `${target.scrapeUrl} ${at}`} />
                  </Card>
                );
              })}
              {!state && <EmptyJobs jobs={empty.filter(([name]) => (!pool || name === pool) && filter.matches({ job: name }))} />}
            </>
          );
        }}
      </Answered>
    </Page>
  );
}
