// A query's result as a table: the alternative to the graph, and what copies well.

import { Fragment, useMemo } from 'react';

import type { Histogram, Labels, QueryResult } from '../api';
import { selector, time } from '../format';
import { Bar, type Column, LabelList, More } from '../parts';
import { type OrderProps, SortedTable } from '../table';
import { bucketText, sampledOf } from './export';
import { short } from './lines';

/** How many points of one series a cell shows. */
const POINTS_MAX = 100;

interface Row {
  metric: Labels;
  points: [number, string | Histogram][];
}

export default function ResultTable({ result, ...ordering }: { result: QueryResult } & OrderProps) {
  const rows = useMemo(() => sampledOf(result), [result]);
  if (rows === null) {
    const [seconds, value] = result.result as [number, string];
    return (
      <p className="mono">
        {result.resultType === 'string' ? JSON.stringify(value) : value} @ {time(seconds * 1000)}
      </p>
    );
  }
  const isMatrix = result.resultType === 'matrix';
  const columns: Column<Row>[] = [
    {
      title: 'Series',
      cell: (row) => (
        <>
          {row.metric.__name__ && <strong className="mono">{row.metric.__name__} </strong>}
          <LabelList labels={row.metric} without={['__name__']} />
          {Object.keys(row.metric).length === 0 && <span className="mono">{'{}'}</span>}
        </>
      ),
      sort: (row) => selector(row.metric),
    },
    {
      title: isMatrix ? 'Values' : 'Value',
      isNumber: true,
      sort: (row) => {
        const value = row.points.at(-1)?.[1];
        return typeof value === 'string' ? Number(value.replace('Inf', 'Infinity')) : Number(value?.count ?? 0);
      },
      cell: (row) => (
        <>
          {row.points.slice(-POINTS_MAX).map(([seconds, value]) => (
            <div className="mono" key={seconds}>
              {typeof value === 'string' ? value : <Buckets of={value} />}
              {isMatrix && ` @ ${time(seconds * 1000)}`}
            </div>
          ))}
          {row.points.length > POINTS_MAX && <div>the last {POINTS_MAX} of {row.points.length}</div>}
        </>
      ),
    },
  ];
  return <SortedTable label="Result" rows={rows} columns={columns} id={(row) => selector(row.metric)} {...ordering} />;
}

function Buckets({ of }: { of: Histogram }) {
  const buckets = of.buckets ?? [];
  const most = Math.max(...buckets.map((bucket) => Number(bucket[3])));
  return (
    <More title={`count ${of.count}, sum ${of.sum}`}>
      {() => (
        <div className="buckets">
          {buckets.map(([rule, low, high, count]) => (
            <Fragment key={low}>
              <span title={`${low} to ${high}`}>{bucketText(rule, bound(low), bound(high))}</span>
              <Bar value={Number(count)} max={most} />
              <span title={count}>{bound(count)}</span>
            </Fragment>
          ))}
        </div>
      )}
    </More>
  );
}

function bound(text: string): string {
  return Number.isFinite(Number(text)) ? short(Number(text)) : text;
}
