// Tables: columns that sort, rows that are cut with a word about it. A table with many columns becomes a list of records where there
// is little room, so that nothing has to be scrolled for.

import { Button } from '@mantine/core';
import { type ReactNode, useState } from 'react';

import { count } from './format';

export interface Column<T> {
  title: string;
  cell: (row: T) => ReactNode;
  /** By what rows are sorted when the column's title is clicked. */
  sort?: (row: T) => number | string;
  isNumber?: boolean;
}

/** How many rows a table shows at first; more on demand. */
const ROWS = 200;
/** A table with more columns than this is too wide for a phone. */
const NARROW_COLUMNS_MAX = 3;

export interface TableProps<T> {
  label: string;
  rows: T[];
  columns: Column<T>[];
  id: (row: T, at: number) => string;
  chosen?: string | undefined;
  rowsAtFirst?: number;
  /** Whether rows become records on a phone; by default, if there are many columns. */
  isWide?: boolean;
}

export function DataTable<T>({ label, rows, columns, id, chosen, rowsAtFirst = ROWS, isWide = columns.length > NARROW_COLUMNS_MAX }: TableProps<T>) {
  const [order, setOrder] = useState<{ at: number; isDown: boolean } | null>(null);
  const [rowsMax, setRowsMax] = useState(rowsAtFirst);
  const by = order ? columns[order.at]?.sort : undefined;
  const sorted = by
    ? [...rows].sort((a, b) => {
        const [x, y] = [by(a), by(b)];
        // NaN is neither smaller nor larger than a number, so it comes last in both directions.
        if (Number.isNaN(x) || Number.isNaN(y)) return Number(Number.isNaN(x)) - Number(Number.isNaN(y));
        const sign = x < y ? -1 : x > y ? 1 : 0;
        return order!.isDown ? -sign : sign;
      })
    : rows;
  const press = (at: number) =>
    setOrder((old) => (old?.at === at ? { at, isDown: !old.isDown } : { at, isDown: columns[at]?.isNumber ?? false }));
  return (
    <div className={`table-wrap${isWide ? ' stacks' : ''}`} role="group" aria-label={label} tabIndex={0}>
      {/* The roles are said, since tables whose cells are no table cells any more lose them. */}
      <table className="data" role="table">
        <thead role="rowgroup">
          <tr role="row">
            {columns.map((column, at) => {
              const isSorted = order?.at === at;
              const sortedAs = isSorted ? (order.isDown ? 'descending' : 'ascending') : 'none';
              return (
                <th key={column.title} role="columnheader" scope="col" className={column.isNumber ? 'num' : ''} aria-sort={column.sort ? sortedAs : undefined}>
                  {column.sort ? (
                    <button type="button" onClick={() => press(at)}>
                      {column.title}
                      <span aria-hidden="true">{isSorted ? (order.isDown ? ' ↓' : ' ↑') : ''}</span>
                    </button>
                  ) : (
                    column.title
                  )}
                </th>
              );
            })}
          </tr>
        </thead>
        <tbody role="rowgroup">
          {sorted.slice(0, rowsMax).map((row, at) => {
            const key = id(row, at);
            return (
              <tr key={key} role="row" className={chosen === key ? 'chosen' : ''}>
                {columns.map((column) => (
                  <td key={column.title} role="cell" className={column.isNumber ? 'num' : ''} data-title={column.title}>
                    {column.cell(row)}
                  </td>
                ))}
              </tr>
            );
          })}
        </tbody>
      </table>
      {rows.length > rowsMax && (
        <div style={{ padding: '0.6rem', display: 'flex', gap: '1rem', alignItems: 'center' }}>
          {count(rowsMax)} of {count(rows.length)} rows.
          <Button size="compact-sm" variant="default" onClick={() => setRowsMax(rowsMax * 5)}>
            Show more
          </Button>
        </div>
      )}
    </div>
  );
}
