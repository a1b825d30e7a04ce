// The cluster, live: members by zone, and each shard with its leader, term and lag.

import { Switch, TextInput } from '@mantine/core';
import { type ReactNode, useRef } from 'react';

import { useAddressField } from '../address';
import { type Cluster, type IngesterHealth, type Member, type Replica, type Shard, useApi } from '../api';
import { bytes, count, releaseOrder, seconds, time } from '../format';
import { Answered, Bar, Card, type Column, DataTable, Empty, Notice, Page, Pill, Stats } from '../parts';

const EVERY_MS = 2000;
/** How many slots all shards share. */
const SLOTS = 4096;
/** How many replicas a shard needs to survive the loss of one. */
const REPLICAS_MIN = 3;
/** With more shards than this, single squares cannot be told apart. */
const MATRIX_SHARDS_MAX = 256;
/** How many zones are counted beside the title. */
const ZONES_MAX = 5;
/** A replica that is further behind its leader's log than this is shown as late. */
const LAG_MAX = 100;
/** How many round trips are shown for an ingester. */
const PEERS_SHOWN_MAX = 3;

/**
 * The replica that leads: it says so under the highest term, and a majority, itself included, follows it. One that has lost the
 * others goes on saying that it leads, and can neither write nor answer.
 */
function leaderOf(replicas: Replica[]): Replica | undefined {
  const leaders = replicas.filter((replica) => replica.state === 'leader').sort((a, b) => (b.term ?? 0) - (a.term ?? 0));
  const follows = (leader: Replica) => replicas.filter((replica) => replica.leader === leader.node).length;
  return leaders.find((leader) => follows(leader) * 2 > replicas.length);
}

/** The ingesters that told nothing of their replicas when they were asked, though the cluster takes them for live. */
function silentOf(told: Cluster): Set<number> {
  const replicas = [...told.control, ...told.shards.flatMap((shard) => shard.replicas)];
  const answered = new Set(replicas.filter((replica) => replica.state).map((replica) => replica.node));
  const ingesters = told.members.filter((member) => member.role === 'ingester' && member.live);
  return new Set(ingesters.map((member) => member.node).filter((node) => !answered.has(node)));
}

const countOrUnknown = (value: number | undefined) => (value === undefined ? 'unknown' : count(value));

function lagOf(replica: Replica, replicas: Replica[]): number | null {
  if (replica.appliedIndex === undefined) return null;
  const last = Math.max(...replicas.map((one) => one.lastLogIndex ?? 0));
  return Math.max(0, last - replica.appliedIndex);
}

function isSound(shard: Shard): boolean {
  const isLate = (replica: Replica) => (lagOf(replica, shard.replicas) ?? Infinity) > LAG_MAX;
  return leaderOf(shard.replicas) !== undefined && !shard.replicas.some((replica) => !replica.live || isLate(replica));
}

export default function ClusterPage() {
  const cluster = useApi<Cluster>('status/cluster', {}, EVERY_MS);
  return (
    <Page title="Members and shards" aside={<Updated at={cluster.dataUpdatedAt} />}>
      <Answered of={cluster}>
        {(told) => (
          <>
            <NoMajority told={told} />
            <Problems members={told.members} />
            <Overview told={told} />
            <Members told={told} />
            <Latencies members={told.members} />
            <Placement told={told} />
            <Shards told={told} />
            <Receivers shards={told.shards} />
            <Groups told={told} />
          </>
        )}
      </Answered>
    </Page>
  );
}

function Updated({ at }: { at: number }) {
  if (!at) return null;
  return <span style={{ fontSize: '0.8rem', color: 'var(--mantine-color-dimmed)' }}>as of {time(at).slice(11)}, every two seconds</span>;
}

/** Says what is not known while the control group cannot agree on anything, and since when this page has seen that. */
function NoMajority({ told }: { told: Cluster }) {
  const isLost = told.control.length > 0 && !leaderOf(told.control);
  const since = useRef<number | null>(null);
  if (!isLost) since.current = null;
  else since.current ??= Date.now();
  if (!since.current) return null;
  return (
    <Notice tone="bad" title={`The control group has no leader, seen since ${time(since.current).slice(11)}`} isUrgent>
      Members are shown as they were before that. The state of replicas comes from the ingesters that answer now. Start the others again: a majority is needed.
    </Notice>
  );
}

function Problems({ members }: { members: Member[] }) {
  const problems = members.flatMap((member) => (member.health?.problems ?? []).map((problem) => `${member.name}: ${problem}`));
  if (problems.length === 0) return null;
  return (
    <Notice tone="warn" title="A disk or a link is slow or cut">
      {problems.map((problem) => (
        <div key={problem}>{problem}</div>
      ))}
    </Notice>
  );
}

/** Each ingester's disk, and its round trips to the others, the slowest first. */
function Latencies({ members }: { members: Member[] }) {
  type Row = IngesterHealth & { name: string };
  const rows = members.flatMap(({ name, health }): Row[] => (health ? [{ name, ...health }] : []));
  if (rows.length === 0) return null;
  const timeOf = (peer: Row['peers'][number]) => peer.roundTripSeconds ?? Number.MAX_VALUE;
  const slowest = (row: Row) => [...row.peers].sort((a, b) => timeOf(b) - timeOf(a)).slice(0, PEERS_SHOWN_MAX);
  const columns: Column<Row>[] = [
    { title: 'Ingester', cell: (row) => <strong>{row.name}</strong>, sort: (row) => row.name },
    { title: 'fsync', isNumber: true, cell: (row) => seconds(row.fsyncSeconds), sort: (row) => row.fsyncSeconds },
    {
      title: 'Slowest round trips',
      cell: (row) =>
        slowest(row)
          .map(({ name, roundTripSeconds }) => `${name}: ${roundTripSeconds === undefined ? 'no answer' : seconds(roundTripSeconds)}`)
          .join(', '),
      sort: (row) => Math.max(0, ...row.peers.map(timeOf)),
    },
  ];
  return (
    <Card title="Disks and links">
      <DataTable label="Disks and links" rows={rows} columns={columns} id={(row) => row.name} />
    </Card>
  );
}

function Overview({ told }: { told: Cluster }) {
  const silent = silentOf(told);
  const live = told.members.filter((member) => member.live && !silent.has(member.node)).length;
  const led = told.shards.filter((shard) => leaderOf(shard.replicas)).length;
  const control = leaderOf(told.control);
  const of = (part: number, whole: number): ReactNode => (
    <span style={{ color: part < whole ? 'var(--bad)' : undefined }}>
      {count(part)} <small>of {count(whole)}</small>
    </span>
  );
  const series = told.shards.reduce((sum, shard) => sum + (leaderOf(shard.replicas)?.series ?? 0), 0);
  return (
    <>
      <Stats
        of={[
          ['Members live', of(live, told.members.length)],
          ['Shards with a leader', of(led, told.shards.length)],
          ['Series in heads', led < told.shards.length ? 'unknown' : count(series)],
          ['Control leader', control ? <>{control.name} <small>term {control.term}</small></> : <span style={{ color: 'var(--bad)' }}>none</span>],
          ['Control state', <>version {count(told.version)}</>],
          ['Cluster level', <>{told.level} {told.nextLevel && <small>{told.nextLevel}</small>}</>],
        ]}
      />
      <div role="status" aria-live="polite" className="visually-hidden">
        {live} of {told.members.length} members live, {led} of {told.shards.length} shards have a leader
      </div>
    </>
  );
}

const TONES = { live: 'good', draining: 'warn', dead: 'bad', 'no answer': 'bad' } as const;

function Members({ told }: { told: Cluster }) {
  const hasZones = told.members.some((member) => member.zone !== '');
  const liveIn = (zone: string) => told.members.filter((member) => member.zone === zone && member.live).length;
  const zones = [...new Set(told.members.map((member) => member.zone))].sort().map((zone) => `${zone || 'no zone'}: ${liveIn(zone)} live`);
  const silent = silentOf(told);
  const stateOf = (member: Member) => {
    if (!member.live) return 'dead';
    if (silent.has(member.node)) return 'no answer';
    return member.draining ? 'draining' : 'live';
  };
  const leads = (node: number) => told.shards.filter((shard) => leaderOf(shard.replicas)?.node === node).length;
  const holds = (node: number) => told.shards.filter((shard) => shard.replicas.some((replica) => replica.node === node)).length;
  const columns: Column<Member>[] = [
    { title: 'Name', cell: (member) => <strong>{member.name}</strong>, sort: (member) => member.name },
    { title: 'State', cell: (member) => <Pill tone={TONES[stateOf(member)]}>{stateOf(member)}</Pill>, sort: stateOf },
    { title: 'Role', cell: (member) => member.role, sort: (member) => member.role },
    ...(hasZones ? [{ title: 'Zone', cell: (member: Member) => member.zone, sort: (member: Member) => member.zone }] : []),
    { title: 'Node', isNumber: true, cell: (member) => member.node, sort: (member) => member.node },
    {
      title: 'Shards',
      cell: (member) => (member.role === 'ingester' ? `leads ${leads(member.node)} of ${holds(member.node)}` : ''),
      sort: (member) => leads(member.node),
    },
    { title: 'Release', cell: (member) => member.release ?? '', sort: (member) => releaseOrder(member.release ?? '') },
    { title: 'HTTP', cell: (member) => <span className="mono">{member.httpAddress}</span> },
    { title: 'gRPC', cell: (member) => <span className="mono">{member.grpcAddress}</span> },
  ];
  // Those that are dead come first: they are what a person looks for.
  const isThere = (member: Member) => Number(member.live && !silent.has(member.node));
  const rows = [...told.members].sort((a, b) => isThere(a) - isThere(b) || a.role.localeCompare(b.role) || a.node - b.node);
  return (
    <Card title="Members" aside={hasZones && zones.length <= ZONES_MAX ? zones.join(', ') : undefined}>
      <DataTable label="Members" rows={rows} columns={columns} id={(member) => String(member.node)} />
    </Card>
  );
}

/** Which ingester holds which shard, as squares; the table below says the same in words. */
function Placement({ told }: { told: Cluster }) {
  const { shards } = told;
  const ingesters = told.members.filter((member) => member.role === 'ingester');
  if (shards.length < 2 || shards.length > MATRIX_SHARDS_MAX || ingesters.length < 2) return null;
  return (
    <Card title="Placement">
      <div
        className="matrix"
        role="img"
        aria-label={`Placement of ${shards.length} shards on ${ingesters.length} ingesters; the table of shards has the same in words`}
        style={{ gridTemplateColumns: `minmax(90px, max-content) repeat(${shards.length}, 14px)` }}
      >
        {ingesters.map((ingester) => (
          <Row key={ingester.node} ingester={ingester} shards={shards} />
        ))}
      </div>
      <div className="legend" style={{ marginTop: '0.6rem' }}>
        <span><i className="cell leader" />leads</span>
        <span><i className="cell follower" />follows</span>
        <span><i className="cell away" />does not answer</span>
      </div>
    </Card>
  );
}

function Row({ ingester, shards }: { ingester: Member; shards: Shard[] }) {
  return (
    <>
      <span style={{ fontSize: '0.8rem', paddingRight: 8, color: ingester.live ? undefined : 'var(--bad)' }}>{ingester.name}</span>
      {shards.map((shard) => {
        const replica = shard.replicas.find((one) => one.node === ingester.node);
        const kind = !replica ? '' : !replica.live || !replica.state ? 'away' : replica.state === 'leader' ? 'leader' : 'follower';
        return <span key={shard.shard} className={`cell ${kind}`} title={`shard ${shard.shard}: ${kind || 'not here'}`} />;
      })}
    </>
  );
}

function Replicas({ of }: { of: Replica[] }) {
  return of.map((replica) => {
    const lag = lagOf(replica, of);
    const tone = !replica.live || lag === null || replica.state === 'failed' ? 'bad' : lag > LAG_MAX ? 'warn' : replica.state === 'leader' ? 'good' : '';
    const state = !replica.live ? 'dead' : replica.leaving ? 'leaving' : (replica.state ?? 'does not answer');
    return (
      <div key={replica.node} style={{ marginBottom: 2 }}>
        <Pill tone={tone}>
          {replica.name || `node ${replica.node}`}: {state}
          {lag !== null && replica.state !== 'leader' && replica.live && `, ${lag === 0 ? 'no lag' : `${count(lag)} behind`}`}
        </Pill>
      </div>
    );
  });
}

function Shards({ told }: { told: Cluster }) {
  const { shards } = told;
  const isUnderReplicated = (shard: Shard) => told.lacksRedundancy === true && shard.replicas.length < REPLICAS_MIN;
  const [text, setText] = useAddressField('search');
  const [problems, setProblems] = useAddressField('problems');
  const onlyBad = problems !== '';
  if (shards.length === 0) {
    return (
      <Card title="Shards">
        <Empty title="No shards yet">They are placed once the cluster is bootstrapped: a majority of the ingesters has to be up.</Empty>
      </Card>
    );
  }
  const isMeant = (shard: Shard) =>
    (!onlyBad || !isSound(shard) || isUnderReplicated(shard)) &&
    (text === '' || String(shard.shard) === text || shard.replicas.some((replica) => replica.name.includes(text)));
  const rows = shards.filter(isMeant);
  const columns: Column<Shard>[] = [
    { title: 'Shard', isNumber: true, cell: (shard) => shard.shard, sort: (shard) => shard.shard },
    {
      title: 'Leader',
      cell: (shard) => leaderOf(shard.replicas)?.name ?? <Pill tone="bad">none</Pill>,
      sort: (shard) => leaderOf(shard.replicas)?.name ?? '',
    },
    { title: 'Term', isNumber: true, cell: (shard) => leaderOf(shard.replicas)?.term ?? '–', sort: (shard) => leaderOf(shard.replicas)?.term ?? 0 },
    {
      title: 'Replicas',
      cell: (shard) => (
        <>
          <Replicas of={shard.replicas} />
          {isUnderReplicated(shard) && <Pill tone="warn">under-replicated: stops if an ingester is lost</Pill>}
          {!shard.settled && <small>others are taking over</small>}
        </>
      ),
    },
    { title: 'Series', isNumber: true, cell: (shard) => countOrUnknown(leaderOf(shard.replicas)?.series), sort: (shard) => leaderOf(shard.replicas)?.series ?? 0 },
    { title: 'Samples', isNumber: true, cell: (shard) => countOrUnknown(leaderOf(shard.replicas)?.samples), sort: (shard) => leaderOf(shard.replicas)?.samples ?? 0 },
    { title: 'Blocks', isNumber: true, cell: (shard) => count(shard.blocks), sort: (shard) => shard.blocks },
    { title: 'In blocks', isNumber: true, cell: (shard) => bytes(shard.blockBytes), sort: (shard) => shard.blockBytes },
    {
      title: 'Published until',
      cell: (shard) => (shard.publishedUntil === undefined ? 'nothing yet' : <span className="nowrap">{time(shard.publishedUntil)}</span>),
      sort: (shard) => shard.publishedUntil ?? 0,
    },
    {
      title: 'Slots',
      isNumber: true,
      cell: (shard) => (
        <>
          {((100 * shard.slots) / SLOTS).toFixed(1)} %
          <Bar value={shard.slots} max={SLOTS} />
        </>
      ),
      sort: (shard) => shard.slots,
    },
  ];
  return (
    <Card title="Shards" aside={`${rows.length} of ${shards.length}`}>
      {shards.length > 1 && (
        <div className="toolbar" style={{ marginBottom: '0.6rem' }}>
          <TextInput label="Filter" placeholder="number of a shard, or name of an ingester" value={text} onChange={(e) => setText(e.currentTarget.value.trim())} w={300} />
          <Switch label="Only with problems" checked={onlyBad} onChange={(e) => setProblems(e.currentTarget.checked ? '1' : '')} style={{ paddingBottom: 8 }} />
        </div>
      )}
      {rows.length === 0 ? <Empty title={onlyBad ? 'All shards are sound' : 'No shard matches'} /> : <DataTable label="Shards" rows={rows} columns={columns} id={(shard) => String(shard.shard)} />}
    </Card>
  );
}

/** How far each shard has sent to the receivers of remote write, by its most current replica. */
function Receivers({ shards }: { shards: Shard[] }) {
  const rows = shards.flatMap(({ shard, replicas }) => {
    const [newest] = [...replicas].sort((a, b) => (b.appliedIndex ?? 0) - (a.appliedIndex ?? 0));
    return (newest?.receivers ?? []).map((receiver) => ({ shard, ...receiver }));
  });
  if (rows.length === 0) return null;
  const columns: Column<(typeof rows)[number]>[] = [
    { title: 'Receiver', cell: (row) => <strong>{row.name}</strong>, sort: (row) => row.name },
    { title: 'Shard', isNumber: true, cell: (row) => row.shard, sort: (row) => row.shard },
    { title: 'Behind', isNumber: true, cell: (row) => seconds(row.behindSeconds), sort: (row) => row.behindSeconds },
    { title: 'Skipped', cell: ({ skipped }) => (skipped ? <Pill tone="warn">{`${time(skipped[0])} to ${time(skipped[1])}`}</Pill> : 'nothing') },
  ];
  return (
    <Card title="Remote write">
      <DataTable label="Remote write" rows={rows} columns={columns} id={(row) => `${row.shard} ${row.name}`} />
    </Card>
  );
}

function Groups({ told }: { told: Cluster }) {
  const leader = leaderOf(told.control);
  return (
    <>
      <Card title="Control group" aside={leader ? `led by ${leader.name}, term ${leader.term}, log index ${count(leader.lastLogIndex ?? 0)}` : undefined}>
        <div style={{ display: 'flex', gap: '0.6rem', flexWrap: 'wrap' }}>
          <Replicas of={told.control} />
        </div>
      </Card>
      <Card title="Compactors' jobs">
        {told.jobs.length === 0 ? (
          <span style={{ color: 'var(--mantine-color-dimmed)' }}>None is under way.</span>
        ) : (
          <DataTable
            label="Compactors' jobs"
            rows={told.jobs}
            id={(job) => job.id}
            columns={[
              { title: 'Job', cell: (job) => <span className="mono">{job.id}</span> },
              { title: 'Kind', cell: (job) => job.kind },
              { title: 'By', cell: (job) => job.holder },
              { title: 'Blocks read', isNumber: true, cell: (job) => job.inputs },
              { title: 'To level', isNumber: true, cell: (job) => job.level },
            ]}
          />
        )}
      </Card>
    </>
  );
}
