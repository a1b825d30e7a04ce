// For each operator between two vectors: how many series match, and which labels keep the others from it.

import { useQuery } from '@tanstack/react-query';

import { ask } from '../api';
import { useClusters } from '../clusters/known';
import { count, time } from '../format';
import { Card, Fault, Pill } from '../parts';

interface Side {
  series: number;
  unmatched: number;
}

interface Join {
  query: string;
  left: Side;
  right: Side;
  problem?: string;
  /** The whole query with a matching that works. */
  suggestion?: string;
}

interface JoinsProps {
  expr: string;
  /** Null for now. */
  endMs: number | null;
  /** Whether the query failed: its error is shown already. */
  hasFailed: boolean;
  onTry: (expr: string) => void;
}

const matched = ({ series, unmatched }: Side) => `${count(series - unmatched)} of ${count(series)}`;

export function Joins({ expr, endMs, hasFailed, onTry }: JoinsProps) {
  const { areMany } = useClusters().known;
  const params = { query: expr, time: endMs === null ? undefined : endMs / 1000, partial_response: areMany ? 'true' : undefined };
  const { data, error } = useQuery({
    queryKey: ['joins', params],
    queryFn: ({ signal }) => ask<Join[]>('query_joins', params, { signal, method: 'POST' }),
  });
  if (error) return hasFailed ? null : <Fault error={error} title="The matching of labels was not checked" />;
  if (!data?.data.length) return null;
  return (
    <Card title="Vector matching" aside={endMs === null ? 'now' : `at ${time(endMs)}`}>
      <div className="rows">
        {data.data.map(({ query, left, right, problem, suggestion }, at) => (
          <div key={`${at} ${query}`}>
            <div className="mono">{query}</div>
            <Pill tone={!problem ? 'good' : suggestion || left.unmatched === left.series ? 'bad' : 'warn'}>
              matched: left {matched(left)}, right {matched(right)}
            </Pill>{' '}
            {problem}
            {suggestion && (
              <div>
                Try:{' '}
                <button type="button" className="plain-button mono" onClick={() => onTry(suggestion)}>
                  {suggestion}
                </button>
              </div>
            )}
          </div>
        ))}
      </div>
    </Card>
  );
}
