// Which metrics nobody reads, what they cost, and the rule that would drop them.

import { Link } from 'react-router';

import { useApi } from '../api';
import { ago, count, plural, selector, time } from '../format';
import { Answered, Card, type Column, DataTable, Empty, Notice, Page, Pill, Stats, Yaml } from '../parts';

interface Read {
  lastRead?: string;
  reader?: string;
  tenant?: string;
}

interface Metric extends Read {
  name: string;
  series: number;
  state: 'read' | 'unread' | 'unknown';
}

interface Counted {
  enabled: true;
  since: string;
  complete: boolean;
  series: number;
  unreadSeries: number;
  metrics: Metric[];
  selectorsWithoutName: number;
  selectors: (Read & { selector: string })[];
  relabelConfig?: string;
}

const TONES = { read: 'good', unread: 'warn', unknown: '' } as const;

const READ_COLUMNS: Column<Read>[] = [
  { title: 'Last read', cell: (one) => (one.lastRead ? ago(one.lastRead) : '–'), sort: (one) => one.lastRead ?? '' },
  { title: 'By', cell: (one) => [one.reader, one.tenant].filter(Boolean).join(', tenant ') },
];

const METRIC_COLUMNS: Column<Metric>[] = [
  {
    title: 'Metric',
    cell: (one) => (
      <Link className="mono" to={`/query?${new URLSearchParams({ 'g0.expr': selector({ __name__: one.name }), 'g0.tab': 'table' })}`}>
        {one.name}
      </Link>
    ),
    sort: (one) => one.name,
  },
  { title: 'State', cell: (one) => <Pill tone={TONES[one.state]}>{one.state}</Pill>, sort: (one) => one.state },
  { title: 'Series', isNumber: true, cell: (one) => count(one.series), sort: (one) => one.series },
  ...READ_COLUMNS,
];

export default function UsagePage() {
  const usage = useApi<Counted | { enabled: false }>('status/usage');
  return (
    <Page title="Usage">
      <Answered of={usage}>
        {(told) =>
          told.enabled ? (
            <Report of={told} />
          ) : (
            <Empty title="Reads are not counted">Set norn.usage to true in the configuration file, and restart the queriers.</Empty>
          )
        }
      </Answered>
    </Page>
  );
}

function Report({ of }: { of: Counted }) {
  return (
    <>
      {!of.complete && (
        <Notice tone="warn" title="Some reads were not noted">
          There was no room for them, so a metric without a known read may still be in use.
        </Notice>
      )}
      <Stats
        of={[
          ['Counted since', time(Date.parse(of.since))],
          ['Series', count(of.series)],
          ['Unread series', count(of.unreadSeries)],
        ]}
      />
      <Card title="Metrics" aside="Only the first read of each day is noted">
        <DataTable label="Metrics and their last read" rows={of.metrics} id={(one) => one.name} columns={METRIC_COLUMNS} />
      </Card>
      {of.selectorsWithoutName > 0 && (
        <Card title="Selectors without a name" aside={`${plural(of.selectorsWithoutName, 'selector')} may read metrics that count as unread`}>
          {of.selectors.length > 0 ? (
            <DataTable
              label="Selectors without a name"
              rows={of.selectors}
              id={(one) => `${one.tenant} ${one.selector}`}
              columns={[{ title: 'Selector', cell: (one) => <span className="mono">{one.selector}</span> }, ...READ_COLUMNS]}
            />
          ) : (
            <Empty title="They are those of other callers" />
          )}
        </Card>
      )}
      {of.relabelConfig && (
        <Card title="Drop the unread metrics" aside="For metric_relabel_configs if they are scraped, for norn.push_relabel_configs if they are pushed">
          <Yaml of={of.relabelConfig} label="Relabeling rule" />
        </Card>
      )}
    </>
  );
}
