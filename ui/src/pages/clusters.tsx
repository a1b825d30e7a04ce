// The clusters that queries read: which answer, how far away they are, and where their blocks begin.

import { Link } from 'react-router';

import { useApi } from '../api';
import { type KnownCluster, useClusters } from '../clusters/known';
import { duration, releaseOrder, seconds, time } from '../format';
import { Answered, Card, type Column, DataTable, Empty, LabelList, Notice, Page, Pill } from '../parts';

/** From this round trip on a cluster is called slow: the far side of the earth answers within it. */
const SLOW_SECONDS = 0.5;

const isSlow = ({ roundTripSeconds = 0 }: KnownCluster) => roundTripSeconds >= SLOW_SECONDS;

function State({ of }: { of: KnownCluster }) {
  if (of.fault) return <Pill tone="bad">does not answer</Pill>;
  return isSlow(of) ? <Pill tone="warn">slow</Pill> : <Pill tone="good">answers</Pill>;
}

function seen({ isOwn, silentMs }: KnownCluster): string {
  if (isOwn) return '';
  if (silentMs === undefined) return 'never';
  return silentMs < 1000 ? 'just now' : `${duration(Math.floor(silentMs / 1000) * 1000)} ago`;
}

const NAME: Column<KnownCluster> = {
  title: 'Cluster',
  cell: (cluster) => (
    <>
      <strong>{cluster.name}</strong>
      {cluster.isOwn && <small> this one</small>}
      {cluster.fault && <div className="mono bad-text">{cluster.fault}</div>}
    </>
  ),
  sort: (cluster) => cluster.name,
};

const COLUMNS: Column<KnownCluster>[] = [
  { title: 'State', cell: (cluster) => <State of={cluster} />, sort: (cluster) => (cluster.fault ? 0 : isSlow(cluster) ? 1 : 2) },
  { title: 'External labels', cell: (cluster) => <LabelList labels={cluster.labels} /> },
  {
    title: 'Round trip',
    isNumber: true,
    cell: ({ roundTripSeconds }) => (roundTripSeconds === undefined ? '' : seconds(roundTripSeconds)),
    sort: ({ roundTripSeconds }) => roundTripSeconds ?? 0,
  },
  { title: 'Last seen', isNumber: true, cell: seen, sort: ({ silentMs }) => silentMs ?? 0 },
  {
    title: 'Oldest block',
    cell: ({ startMs }) => (startMs ? <span className="nowrap">{time(startMs)}</span> : 'none reported'),
    sort: ({ startMs }) => startMs ?? 0,
  },
  { title: 'Release', cell: ({ release }) => release ?? '', sort: ({ release }) => releaseOrder(release ?? '') },
];

const BY: Column<KnownCluster> = { title: 'Via', cell: ({ by }) => by && `querier ${by}`, sort: ({ by }) => by ?? '' };

export default function ClustersPage() {
  const { known, stores } = useClusters();
  const { areMany } = known;
  const release = useApi<{ nornVersion: string }>('status/buildinfo').data?.data.nornVersion ?? '';
  const all = known.all.map((cluster) => (cluster.isOwn ? { ...cluster, release } : cluster));
  const away = all.filter((cluster) => cluster.fault);
  const columns = all.some((cluster) => cluster.by) ? [NAME, BY, ...COLUMNS] : [NAME, ...COLUMNS];
  return (
    <Page title="Clusters">
      <Answered of={stores}>
        {() =>
          areMany || away.length > 0 ? (
            <>
              {away.length > 0 && (
                <Notice tone="bad" title={`${away.map(({ name }) => name).join(', ')} ${away.length === 1 ? 'does' : 'do'} not answer`} isUrgent>
                  {away.length === all.length
                    ? 'No cluster answers, so queries have no results.'
                    : 'Results on this web page come from the others, with a warning. Other programs get an error for queries that need it, unless they ask with partial_response=true.'}
                </Notice>
              )}
              <Card title="All clusters" aside={`${all.length - away.length} of ${all.length} answer`}>
                <DataTable label="Clusters" rows={all} columns={columns} id={({ name, by }) => `${by ?? ''} ${name}`} />
              </Card>
            </>
          ) : (
            <Empty title="Queries read one cluster">
              Name others under norn.global.clusters in the configuration file. This one is under <Link to="/cluster">Members and shards</Link>.
            </Empty>
          )
        }
      </Answered>
    </Page>
  );
}
