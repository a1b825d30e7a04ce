// Nothing came of a query: the reason, as far as the server finds one, and what would have a result.

import { useQuery } from '@tanstack/react-query';

import { ask } from '../api';
import { time } from '../format';
import { Empty } from '../parts';

interface Hint {
  text: string;
  query: string;
  /** When that has a result, in seconds, if not at the same time. */
  time?: number;
}

interface WhyProps {
  expr: string;
  endMs: number;
  onTry: (expr: string, endMs?: number) => void;
}

export function Why({ expr, endMs, onTry }: WhyProps) {
  const { data } = useQuery({
    queryKey: ['hints', expr, endMs],
    queryFn: ({ signal }) => ask<Hint[]>('query_hints', { query: expr, time: endMs / 1000 }, { signal, method: 'POST' }),
  });
  const hints = data?.data ?? [];
  return (
    <Empty title="No series">
      {hints.length === 0 && 'Look at another time, or click Metrics to see what there is.'}
      <ul className="hints">
        {hints.map((hint) => (
          <li key={hint.query}>
            <div>{hint.text}</div>
            Try:{' '}
            <button type="button" className="plain-button mono" onClick={() => onTry(hint.query, hint.time && hint.time * 1000)}>
              {hint.query}
              {hint.time && ` at ${time(hint.time * 1000)}`}
            </button>
          </li>
        ))}
      </ul>
    </Empty>
  );
}
