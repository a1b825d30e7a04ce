// Where the series come from, and what grows: metrics, labels and pairs by their share, the labels of one metric, the
// values of one label. It has all of Prometheus's page TSDB status, whose address leads here.

import { NativeSelect } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { Link, useSearchParams } from 'react-router';

import { useAddressField } from '../address';
import { ask, type Count, type TsdbStatus, useApi } from '../api';
import { useOneCluster } from '../clusters/known';
import { FilterField, useFilter } from '../filter';
import { bytes, count, labelName, quoted, time } from '../format';
import { Answered, Bar, Card, type Column, DataTable, Empty, Notice, Page, Stats } from '../parts';
import { type Compared, countBy, growth, inspect } from '../usage/growth';

const LIMITS = ['20', '100', '1000'];
/** Since when growth is measured: to count what was reads a chunk of each series. */
const SINCE = [
  { value: 'none', label: 'not compared' },
  { value: '1h', label: 'an hour ago' },
  { value: '1d', label: 'a day ago' },
  { value: '1w', label: 'a week ago' },
];
/** With more series than this, growth is only measured when somebody asks for it. */
const COMPARED_MAX = 1_000_000;
/** How many labels of a metric are counted at once: two queries each. */
const LABELS_AT_ONCE = 5;
/** The longest lists that the server makes. A filter searches those. */
const SEARCHED_MAX = 10_000;
/** How many values of a label are listed. */
const VALUES_MAX = 100;

export default function CardinalityPage() {
  const [params, setParams] = useSearchParams();
  const [rows, setLimit] = useAddressField('limit');
  const limit = LIMITS.includes(rows) ? rows : LIMITS[0]!;
  const [chosen, setChosen] = useAddressField('since');
  const [text, setText] = useAddressField('search');
  const filter = useFilter(text);
  const open = (subject: Record<string, string>) => setParams([...[...params].filter(([name]) => name !== 'metric' && name !== 'label'), ...Object.entries(subject)]);
  const [metric, label] = [params.get('metric') ?? '', params.get('label') ?? ''];
  const clusters = useOneCluster();
  const status = useApi<TsdbStatus>('status/tsdb', { limit: text ? SEARCHED_MAX : limit, clusters });
  return (
    <Page title={clusters ? `Cardinality of ${clusters}` : 'Cardinality'}>
      <Answered of={status}>
        {(told) => {
          const total = told.headStats.numSeries;
          if (total === 0) return <Empty title="No series yet">Let something be scraped, or send samples by remote write.</Empty>;
          const since = SINCE.find(({ value }) => value === chosen)?.value ?? (total > COMPARED_MAX ? 'none' : '1h');
          const compared = { since: since === 'none' ? '' : since, clusters };
          const find = (counts: Count[], toLabels: (name: string) => Record<string, string> = () => ({})) => counts.filter(({ name }) => filter.matches(toLabels(name), name)).slice(0, Number(limit));
          const isCut = [told.seriesCountByMetricName, told.seriesCountByLabelValuePair].some((counts) => counts.length >= SEARCHED_MAX);
          return (
            <>
              <Heads of={told.headStats} />
              <div className="toolbar">
                <FilterField value={text} onChange={setText} filter={filter} example="part of a name" />
                <NativeSelect label="Rows per list" value={limit} onChange={(e) => setLimit(e.currentTarget.value)} data={LIMITS} />
                <NativeSelect label="Growth since" value={since} onChange={(e) => setChosen(e.currentTarget.value)} data={SINCE} />
              </div>
              {isCut && <Notice tone="plain">The filter searches the {count(SEARCHED_MAX)} largest entries of each list.</Notice>}
              {metric && label && <Values key={label} metric={metric} label={label} compared={compared} onClose={() => open({ metric })} />}
              {metric && <Labels key={metric} metric={metric} isSubject={!label} compared={compared} onChoose={(name) => open({ metric, label: name })} onClose={() => open({})} />}
              <Metrics of={find(told.seriesCountByMetricName, (name) => ({ __name__: name }))} total={total} compared={compared} onChoose={(name) => open({ metric: name })} />
              <Share title="Label pairs" of={find(told.seriesCountByLabelValuePair, (pair) => Object.fromEntries([pair.split(/=(.*)/s)]))} total={total} unit="Series" />
              <Share title="Labels by number of values" of={find(told.labelValueCountByLabelName)} total={null} unit="Values" />
              <Share title="Labels by memory of their values" of={find(told.memoryInBytesByLabelName)} total={null} unit="Memory" show={bytes} />
            </>
          );
        }}
      </Answered>
    </Page>
  );
}

function Heads({ of }: { of: TsdbStatus['headStats'] }) {
  // Heads without samples have the ends of time.
  const at = (ms: number) => <small>{Math.abs(ms) > 1e15 ? 'none' : time(ms)}</small>;
  return (
    <Stats
      of={[
        ['Head series', count(of.numSeries)],
        ['Label pairs', count(of.numLabelPairs)],
        ['Chunks', count(of.chunkCount)],
        ['Oldest sample', at(of.minTime)],
        ['Newest sample', at(of.maxTime)],
      ]}
    />
  );
}

function share(total: number | null, max: number): Column<Count> {
  return {
    title: total === null ? 'Relative to the largest' : 'Share of all series',
    cell: (one) => (
      <div style={{ display: 'flex', gap: 8, alignItems: 'center', minWidth: 160 }}>
        <div style={{ flex: 1 }}>
          <Bar value={one.value} max={total ?? max} />
        </div>
        {total !== null && <span style={{ minWidth: 56, textAlign: 'right' }}>{((100 * one.value) / total).toFixed(1)} %</span>}
      </div>
    ),
  };
}

function Chosen({ name, onChoose }: { name: string; onChoose: (name: string) => void }) {
  return (
    <button type="button" className="plain-button mono" onClick={() => onChoose(name)}>
      {name}
    </button>
  );
}

function Metrics(props: { of: Count[]; total: number; compared: Compared; onChoose: (name: string) => void }) {
  const { of, total, compared, onChoose } = props;
  const names = of.map((one) => one.name);
  const grown = useQuery({
    queryKey: ['series of metrics', names, compared],
    queryFn: async ({ signal }) => {
      const pattern = names.map((name) => name.replace(/[^\w:]/g, '\\$&')).join('|');
      const counts = await countBy('__name__', inspect(`__name__=~${quoted(pattern)}`), compared, signal);
      return new Map(counts.map((one) => [one.name, one]));
    },
    enabled: names.length > 0 && compared.since !== '',
  });
  // A head lists what it holds, the ended ones included; growth compares what lives.
  const rows = of.map((one) => ({ ...one, now: grown.data?.get(one.name)?.value, before: grown.data?.get(one.name)?.before }));
  return (
    <Card title="Metrics" aside={grown.error ? `Growth is not known: ${(grown.error as Error).message}` : 'Click a name to see its labels'}>
      <DataTable
        label="Metrics"
        rows={rows}
        id={(one) => one.name}
        columns={[
          { title: 'Name', cell: (one) => <Chosen name={one.name} onChoose={onChoose} />, sort: (one) => one.name },
          { title: 'Series', isNumber: true, cell: (one) => count(one.value), sort: (one) => one.value },
          growth(),
          share(total, total),
        ]}
      />
    </Card>
  );
}

function Share({ title, of, total, unit, show = count }: { title: string; of: Count[]; total: number | null; unit: string; show?: (value: number) => string }) {
  return (
    <Card title={title}>
      <DataTable
        label={title}
        rows={of}
        id={(one) => one.name}
        columns={[
          { title: 'Name', cell: (one) => <span className="mono">{one.name}</span>, sort: (one) => one.name },
          { title: unit, isNumber: true, cell: (one) => show(one.value), sort: (one) => one.value },
          share(total, Math.max(...of.map((one) => one.value), 0)),
        ]}
      />
    </Card>
  );
}

function Close({ onClose, children }: { onClose: () => void; children?: React.ReactNode }) {
  return (
    <span style={{ display: 'flex', gap: '1rem' }}>
      {children}
      <button type="button" className="plain-button" onClick={onClose}>
        Close
      </button>
    </span>
  );
}

/** The labels of one metric by how many values they have: what to drop or aggregate away. */
function Labels(props: { metric: string; isSubject: boolean; compared: Compared; onChoose: (name: string) => void; onClose: () => void }) {
  const { metric, isSubject, compared, onChoose, onClose } = props;
  const selector = inspect(`__name__=${quoted(metric)}`);
  const labels = useQuery({
    queryKey: ['labels of', metric, compared],
    queryFn: async ({ signal }) => {
      const found = await ask<string[]>('labels', { 'match[]': selector, clusters: compared.clusters }, { signal });
      const names = found.data.filter((label) => label !== '__name__');
      const countValues = async (name: string) => {
        const groups = await countBy(name, selector, compared, signal);
        // The series that lack the label make a group too.
        const values = groups.filter((one) => one.name !== '');
        const now = values.filter((one) => one.value > 0).length;
        return { name, value: now, now, before: groups.some((one) => one.before !== undefined) ? values.filter((one) => one.before).length : undefined };
      };
      const all = [];
      for (let at = 0; at < names.length; at += LABELS_AT_ONCE) all.push(...(await Promise.all(names.slice(at, at + LABELS_AT_ONCE).map(countValues))));
      // The list of names also has those of series that ended long ago.
      const counts = all.filter((one) => one.now > 0 || one.before);
      counts.sort((a, b) => b.value - a.value);
      return { data: counts, warnings: found.warnings };
    },
  });
  const series = new URLSearchParams({ 'g0.expr': `count(${selector})`, 'g0.tab': 'graph', 'g0.range_input': '1d' });
  return (
    <Card
      title={`Labels of ${metric}`}
      isSubject={isSubject && !labels.isPending}
      aside={
        <Close onClose={onClose}>
          <Link to={`/query?${series}`}>Its series over a day</Link>
        </Close>
      }
    >
      <Answered of={labels}>
        {(counts) => (
          <DataTable
            label={`Labels of ${metric}`}
            rows={counts}
            id={(one) => one.name}
            columns={[
              { title: 'Label', cell: (one) => <Chosen name={one.name} onChoose={onChoose} />, sort: (one) => one.name },
              { title: 'Values now', isNumber: true, cell: (one) => count(one.value), sort: (one) => one.value },
              growth(),
            ]}
          />
        )}
      </Answered>
    </Card>
  );
}

/** The values of one label of a metric by how many series have them. */
function Values({ metric, label, compared, onClose }: { metric: string; label: string; compared: Compared; onClose: () => void }) {
  const values = useQuery({
    queryKey: ['values of', metric, label, compared],
    queryFn: async ({ signal }) => {
      const counts = await countBy(label, inspect(`__name__=${quoted(metric)}`), compared, signal);
      counts.sort((a, b) => b.value - a.value || a.name.localeCompare(b.name));
      return { data: counts, warnings: [] };
    },
  });
  const series = (value: string) => inspect(`__name__=${quoted(metric)}, ${labelName(label)}=${quoted(value)}`);
  return (
    <Card title={`Values of ${label}`} aside={<Close onClose={onClose} />} isSubject={!values.isPending}>
      <Answered of={values}>
        {(counts) => (
          <>
            <DataTable
              label={`Values of ${label}`}
              rows={counts.slice(0, VALUES_MAX).map((one) => ({ ...one, now: one.value }))}
              id={(one) => one.name}
              columns={[
                {
                  title: 'Value',
                  cell: (one) => (
                    <Link className="mono" to={`/query?${new URLSearchParams({ 'g0.expr': series(one.name), 'g0.tab': 'table' })}`}>
                      {one.name || '(without the label)'}
                    </Link>
                  ),
                  sort: (one) => one.name,
                },
                { title: 'Series now', isNumber: true, cell: (one) => count(one.value), sort: (one) => one.value },
                growth(),
              ]}
            />
            {counts.length > VALUES_MAX && <p>{`The first ${VALUES_MAX} of ${count(counts.length)} values.`}</p>}
          </>
        )}
      </Answered>
    </Card>
  );
}
