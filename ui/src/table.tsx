// Tables: columns that sort, rows that are cut with a word about it. A table with many columns becomes a list of records where there
// is little room, so that nothing has to be scrolled for.

import { Button } from '@mantine/core';
import { type ReactNode, useState } from 'react';

import { useAddressField } from './address';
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

/** A table whose order is kept in the address, under its label. */
export function DataTable<T>(props: TableProps<T>) {
  const [order, setOrder] = useAddressField(`sort.${props.label}`);
  return <SortedTable {...props} order={order} onOrder={setOrder} />;
}

/** The title of the column that sorts the rows, after a minus if the largest come first; empty for their own order. */
export interface OrderProps {
  order: string;
  onOrder: (order: string) => void;
}

export function SortedTable<T>({ label, rows, columns, id, chosen, order, onOrder, rowsAtFirst = ROWS, isWide = columns.length > NARROW_COLUMNS_MAX }: TableProps<T> & OrderProps) {
  const [rowsMax, setRowsMax] = useState(rowsAtFirst);
  const isDown = order.startsWith('-');
  const sorting = columns.find(({ title }) => title === order.slice(Number(isDown)));
  const by = sorting?.sort;
  const sorted = by
    ? [...rows].sort((a, b) => {
        const [x, y] = [by(a), by(b)];
        // NaN is neither smaller nor larger than a number, so it comes last in both directions.
        if (Number.isNaN(x) || Number.isNaN(y)) return Number(Number.isNaN(x)) - Number(Number.isNaN(y));
        const sign = x < y ? -1 : x > y ? 1 : 0;
        return isDown ? -sign : sign;
      })
    : rows;
  const press = (column: Column<T>) => onOrder(`${(column === sorting ? !isDown : column.isNumber) ? '-' : ''}${column.title}`);
  return (
    <div className={`table-wrap${isWide ? ' stacks' : ''}`} role="group" aria-label={label} tabIndex={0}>
      {/* The roles are said, since tables whose cells are no table cells any more lose them. */}
      <table className="data" role="table">
        <thead role="rowgroup">
          <tr role="row">
            {columns.map((column) => {
              const isSorted = column === sorting;
              const sortedAs = isSorted ? (isDown ? 'descending' : 'ascending') : 'none';
              return (
                <th key={column.title} role="columnheader" scope="col" className={column.isNumber ? 'num' : ''} aria-sort={column.sort ? sortedAs : undefined}>
                  {column.sort ? (
                    <button type="button" onClick={() => press(column)}>
                      {column.title}
                      <span aria-hidden="true">{isSorted ? (isDown ? ' ↓' : ' ↑') : ''}</span>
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
