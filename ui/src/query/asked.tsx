// Which clusters a query asked for what, and why it left others out.

import { type Cluster, type ClusterRead, type Explanation, useApi } from '../api';
import { useClusters } from '../clusters/known';
import { bytes, seconds } from '../format';
import { type Column, DataTable, Pill } from '../parts';

/** More parts of a query than this are not listed for a cluster. */
const PARTS_MAX = 3;

function list(parts: string[]) {
  const shown = [...new Set(parts)].slice(0, PARTS_MAX);
  return (
    <>
      {shown.map((part) => (
        <div className="mono" key={part}>
          {part}
        </div>
      ))}
      {parts.length > shown.length && shown.length === PARTS_MAX && <small>and more</small>}
    </>
  );
}

/** What one cluster did for the query. */
function Part({ of, explanation }: { of: ClusterRead; explanation: Explanation }) {
  if (of.leftOut) return <>Nothing: {of.leftOut}</>;
  if (of.missing) return <span className="bad-text">Its part is missing: {of.missing}</span>;
  const { nodes, pushed, root, selects } = explanation;
  const run = pushed.find(({ owner }) => owner === of.owner);
  if (!run) return <>Sent its samples of {list(selects.map(({ selector }) => selector))}</>;
  if (run.nodes.some(({ node }) => node === root)) return <>Evaluated all of the query for its series</>;
  return <>Evaluated {list(run.nodes.map(({ node }) => nodes[node]?.text ?? ''))}</>;
}

/** In one sentence: who was asked, who took the longest, who was left out. */
function summary(clusters: ClusterRead[]): string {
  const asked = clusters.filter((one) => !one.leftOut && !one.missing);
  const names = (of: ClusterRead[]) => of.map(({ name }) => name).join(', ');
  const leftOut = clusters.filter((one) => one.leftOut);
  const missing = clusters.filter((one) => one.missing);
  const [slowest] = [...asked].sort((a, b) => (b.seconds ?? 0) - (a.seconds ?? 0));
  const parts = [asked.length > 0 ? `Answered by ${names(asked)}` : 'No cluster answered'];
  if (slowest?.seconds) parts.push(asked.length > 1 ? `${slowest.name} took the longest, ${seconds(slowest.seconds)}` : `in ${seconds(slowest.seconds)}`);
  if (missing.length > 0) parts.push(`${names(missing)} ${missing.length === 1 ? 'is' : 'are'} missing`);
  if (leftOut.length > 0) parts.push(`${names(leftOut)} ${leftOut.length === 1 ? 'was' : 'were'} not needed`);
  return parts.join(' · ');
}

export function AskedClusters({ explanation, isOpen = false }: { explanation: Explanation; isOpen?: boolean }) {
  const { pushed, clusters: told = [] } = explanation;
  const { own } = useClusters().known;
  const configuredName = useApi<Cluster>('status/cluster').data?.data.name;
  // The own cluster is listed first, and is called as in the header.
  const nameOf = ({ name }: ClusterRead, at: number) => (at === 0 && name === configuredName ? own : name);
  // How long the own cluster took stands with what it evaluated.
  const clusters = told.map((one, at) => ({ ...one, name: nameOf(one, at), seconds: one.seconds || pushed.find(({ owner }) => owner === one.owner)?.seconds }));
  if (clusters.length === 0) return null;
  const columns: Column<ClusterRead>[] = [
    { title: 'Cluster', cell: (one) => <strong>{one.name}</strong>, sort: (one) => one.name },
    {
      title: 'State',
      cell: (one) => (one.leftOut ? <Pill>not asked</Pill> : one.missing ? <Pill tone="bad">missing</Pill> : <Pill tone="good">answered</Pill>),
    },
    { title: 'Work done', cell: (one) => <Part of={one} explanation={explanation} /> },
    { title: 'Received', isNumber: true, cell: (one) => (one.bytes ? bytes(one.bytes) : ''), sort: (one) => one.bytes ?? 0 },
    { title: 'Time', isNumber: true, cell: (one) => (one.seconds ? seconds(one.seconds) : ''), sort: (one) => one.seconds ?? 0 },
  ];
  return (
    <details open={isOpen}>
      <summary>{summary(clusters)}</summary>
      <DataTable label="Clusters of the query" rows={clusters} columns={columns} id={({ name }) => name} />
    </details>
  );
}
