// Who has how many series of the allowed ones, who grows, and by which metric and label.

import { Link } from 'react-router';

import { AlarmNotices } from '../alarms';
import { type LimitedValue, type Limits, useApi } from '../api';
import { mayRead, useCaller } from '../caller';
import { count, duration, labelName, quoted } from '../format';
import { Answered, Bar, Card, type Column, DataTable, Empty, Notice, Page, Pill, Stats } from '../parts';

const EVERY_MS = 10_000;
/** From which part of its limit on a value is close to it. */
const CLOSE = 0.8;

export default function LimitsPage() {
  const limits = useApi<Limits>('status/limits', {}, EVERY_MS);
  const hasCardinality = mayRead(useCaller(), 'all tenants');
  return (
    <Page title="Series limits" aside={hasCardinality && <Link to="/cardinality">Explore cardinality</Link>}>
      <AlarmNotices names={['NornSamplesDropped']} />
      <Answered of={limits}>
        {(told) => {
          const full = told.fullIngesters.length > 0 && (
            <Notice tone="bad" title="New series are refused" isUrgent>
              The heads of {told.fullIngesters.join(', ')} take all the memory they may. Series that exist go on.
            </Notice>
          );
          if (!told.label && !told.limit) {
            return (
              <>
                {full}
                <Empty title="Only memory limits the series">
                  When heads are almost full, the metric that grew most is refused first. To limit each team, name a label and a limit under norn.limits in the configuration file, such as {'{label: namespace, series: 200000}'}.
                </Empty>
              </>
            );
          }
          const refusing = told.values.filter((one) => one.refuses).length;
          const some = refusing === 0 ? 'none' : count(refusing);
          return (
            <>
              {full}
              {told.totalReached && (
                <Notice tone="bad" title="The limit of all series is reached" isUrgent>
                  New series are refused, whoever sends them. Series that exist go on. Drop series, or raise norn.limits.series_total.
                </Notice>
              )}
              <Stats
                of={[
                  ['Series', told.limit ? `${count(told.series)} of ${count(told.limit)}` : count(told.series)],
                  ['Refused new series', full || told.totalReached ? 'all' : some],
                ]}
              />
              {told.label && (
                <Card title={`By ${told.label}`} aside="Series that exist go on at the limit; new ones are refused">
                  <DataTable label={`Series by ${told.label}`} rows={told.values} id={(one) => one.value} columns={columns(told.label, hasCardinality)} />
                </Card>
              )}
            </>
          );
        }}
      </Answered>
    </Page>
  );
}

function columns(label: string, hasCardinality: boolean): Column<LimitedValue>[] {
  const share = (one: LimitedValue) => (one.limit ? one.series / one.limit : 0);
  const all = (one: LimitedValue) => `{${labelName(label)}=${quoted(one.value)}}`;
  return [
    {
      title: label,
      cell: (one) => (
        <Link className="mono" to={`/query?${new URLSearchParams({ 'g0.expr': `topk(20, count by (__name__) (${all(one)}))`, 'g0.tab': 'table' })}`}>
          {one.value}
        </Link>
      ),
      sort: (one) => one.value,
    },
    {
      title: 'State',
      cell: (one) => {
        if (one.refuses) return <Pill tone="bad">refused</Pill>;
        return share(one) >= CLOSE ? <Pill tone="warn">close</Pill> : <Pill tone="good">fine</Pill>;
      },
      sort: (one) => (one.refuses ? 2 : share(one) >= CLOSE ? 1 : 0),
    },
    { title: 'Series', isNumber: true, cell: (one) => count(one.series), sort: (one) => one.series },
    { title: 'Limit', isNumber: true, cell: (one) => (one.limit ? count(one.limit) : 'none'), sort: (one) => one.limit || Infinity },
    { title: 'Used', cell: (one) => (one.limit ? <Bar value={one.series} max={one.limit} /> : null), sort: share },
    {
      title: 'Growth',
      isNumber: true,
      cell: (one) => {
        if (!one.grownSeconds) return '–';
        const sign = one.grown > 0 ? '+' : one.grown < 0 ? '−' : '';
        return `${sign}${count(Math.abs(one.grown))} in ${duration(Math.ceil(one.grownSeconds / 60) * 60_000)}`;
      },
      sort: (one) => one.grown,
    },
    {
      title: 'Most series',
      cell: (one) =>
        one.metrics.slice(0, 2).map((metric) => (
          <div key={metric.name}>
            {hasCardinality ? (
              <Link className="mono" to={`/cardinality?${new URLSearchParams({ metric: metric.name })}`}>
                {metric.name}
              </Link>
            ) : (
              <span className="mono">{metric.name}</span>
            )}{' '}
            {Math.round((100 * metric.value) / Math.max(one.series, 1))} %
          </div>
        )),
    },
    { title: 'Differ by', cell: (one) => <span className="mono">{one.labels.filter((name) => name !== label).slice(0, 2).join(', ')}</span> },
  ];
}
