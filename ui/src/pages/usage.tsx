// What each team costs, who reads which metric, and what dropping some would do.

import { NativeSelect } from '@mantine/core';

import { useAddressField } from '../address';
import { useApi } from '../api';
import { useOneCluster } from '../clusters/known';
import { ago, count, plural, time } from '../format';
import { Answered, Card, type Column, DataTable, Empty, Notice, Page, Pill, Stats } from '../parts';
import { Cut, type DropEntry, type Read, type ReadingRule } from '../usage/check';
import { MetricLink, Teams } from '../usage/teams';

interface Metric {
  name: string;
  series: number;
  state: 'read' | 'unread' | 'unknown' | 'dropped';
  ruleCount: number;
  rules: ReadingRule[];
  readerCount: number;
  readers: Read[];
}

interface Counted {
  enabled: true;
  since: string;
  unknown: string[];
  series: number;
  unreadSeries: number;
  metrics: Metric[];
  selectorsWithoutName: number;
  selectors: (Read & { selector: string })[];
  droppedSeries: DropEntry[];
}

const TONES = { read: 'good', unread: 'warn', unknown: '', dropped: '' } as const;
const WITHIN = [
  { value: '', label: 'at any time' },
  { value: '90d', label: 'within 90 days' },
  { value: '30d', label: 'within 30 days' },
  { value: '7d', label: 'within 7 days' },
];
/** How many rules, and how many other readers, a row names. */
const NAMED = 3;

const describeRead = (read: Read) => `${[read.reader, read.tenant].filter(Boolean).join(', tenant ')} (${ago(read.lastRead)})`;

function listSome(names: string[], total: number): string {
  const shown = names.slice(0, NAMED);
  return total === 0 ? '–' : shown.join(', ') + (total > shown.length ? ` and ${count(total - shown.length)} more` : '');
}

const METRIC_COLUMNS: Column<Metric>[] = [
  { title: 'Metric', cell: (one) => <MetricLink name={one.name} />, sort: (one) => one.name },
  { title: 'State', cell: (one) => <Pill tone={TONES[one.state]}>{one.state}</Pill>, sort: (one) => one.state },
  { title: 'Series', isNumber: true, cell: (one) => count(one.series), sort: (one) => one.series },
  { title: 'Rules', cell: (one) => listSome(one.rules.map((rule) => rule.name), one.ruleCount), sort: (one) => one.ruleCount },
  { title: 'Other readers', cell: (one) => listSome(one.readers.map(describeRead), one.readerCount), sort: (one) => one.readers[0]?.lastRead ?? '' },
];

export default function UsagePage() {
  const clusters = useOneCluster();
  const [within, setWithin] = useAddressField('within');
  const usage = useApi<Counted | { enabled: false }>('status/usage', { clusters, within });
  const cut = (proposed: DropEntry[]) => <Cut key={usage.isPlaceholderData ? '' : `${clusters} ${within}`} proposed={proposed} clusters={clusters} within={within} />;
  return (
    <Page title="Usage">
      <Teams />
      <div className="toolbar">
        <NativeSelect label={clusters ? `Reads of ${clusters}` : 'Reads'} value={within} onChange={(e) => setWithin(e.currentTarget.value)} data={WITHIN} />
      </div>
      <Answered of={usage}>
        {(report) =>
          report.enabled ? (
            <Report of={report} cut={cut(report.droppedSeries)} />
          ) : (
            <>
              <Empty title="Reads are not counted">Remove norn.usage from the configuration file, and restart the queriers.</Empty>
              {cut([])}
            </>
          )
        }
      </Answered>
    </Page>
  );
}

function Report({ of, cut }: { of: Counted; cut: React.ReactNode }) {
  return (
    <>
      {of.unknown.map((cause) => (
        <Notice key={cause} tone="warn" title="A metric without a known reader may still be in use">
          {cause}
        </Notice>
      ))}
      <Stats
        of={[
          ['Counted since', time(Date.parse(of.since))],
          ['Series', count(of.series)],
          ['Unread series', count(of.unreadSeries)],
        ]}
      />
      {cut}
      <Card title="Metrics" aside="Of each reader, only the first read of a day is noted">
        <DataTable label="Metrics and their readers" rows={of.metrics} id={(one) => one.name} columns={METRIC_COLUMNS} />
      </Card>
      {of.selectorsWithoutName > 0 && (
        <Card title="Selectors without a name" aside={`${plural(of.selectorsWithoutName, 'selector')}. A metric that only these may read is unknown`}>
          {of.selectors.length > 0 ? (
            <DataTable
              label="Selectors without a name"
              rows={of.selectors}
              id={(one) => one.selector}
              columns={[
                { title: 'Selector', cell: (one) => <span className="mono">{one.selector}</span> },
                { title: 'Last reader', cell: describeRead, sort: (one) => one.lastRead },
              ]}
            />
          ) : (
            <Empty title="They are those of other callers" />
          )}
        </Card>
      )}
    </>
  );
}
