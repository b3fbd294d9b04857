import type { ComponentChildren, VNode } from 'preact';
import { useState } from 'preact/hooks';
import { compareNames } from '../../core/natural-order.ts';
import { Scroller } from './elements.tsx';

/** Number of rows that a table shows at first, and that each request for more adds. */
const PAGE_ROWS = 100;

export interface Column<Row> {
  readonly title: string;
  /** Value that orders the rows. The cell shows the value, unless the column has a `cell`. */
  readonly value: (row: Row) => string | number | undefined;
  readonly cell?: (row: Row) => ComponentChildren;
  /** Role of the column. A narrow table shows `key` cells without their title. */
  readonly kind?: 'key' | 'number' | 'prose';
}

interface TableProps<Row> {
  readonly label: string;
  readonly columns: readonly Column<Row>[];
  readonly rows: readonly Row[];
  readonly keyOf: (row: Row) => string;
  readonly attributesOf?: (row: Row) => Record<`data-${string}`, string | boolean>;
}

interface Order {
  readonly title: string;
  readonly direction: 'ascending' | 'descending';
}

function sortRows<Row>({ rows, columns }: TableProps<Row>, order?: Order): readonly Row[] {
  const column = columns.find(({ title }) => title === order?.title);
  if (column === undefined) return rows;
  const sign = order?.direction === 'ascending' ? 1 : -1;
  return rows.toSorted((first, second) => {
    const [a = -1, b = -1] = [column.value(first), column.value(second)];
    return (
      sign * (typeof a === 'number' && typeof b === 'number' ? a - b : compareNames(`${a}`, `${b}`))
    );
  });
}

/** Shows rows that the user can sort by each column. */
export function DataTable<Row>(props: TableProps<Row>): VNode {
  const { label, columns, rows, keyOf, attributesOf } = props;
  const [order, setOrder] = useState<Order>();
  const [limit, setLimit] = useState(PAGE_ROWS);
  const sortBy = ({ title, kind }: Column<Row>): void => {
    const isDescending =
      title === order?.title ? order.direction === 'ascending' : kind === 'number';
    setOrder({ title, direction: isDescending ? 'descending' : 'ascending' });
  };
  return (
    <Scroller label={label}>
      <table class="data" aria-label={label}>
        <thead>
          <tr>
            {columns.map((column) => (
              <th
                key={column.title}
                class={column.kind}
                aria-sort={order?.title === column.title ? order.direction : undefined}
              >
                <button type="button" onClick={() => sortBy(column)}>
                  {column.title}
                </button>
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {sortRows(props, order)
            .slice(0, limit)
            .map((row) => (
              <tr key={keyOf(row)} {...attributesOf?.(row)}>
                {columns.map(({ title, kind, value, cell = value }) => (
                  <td key={title} class={kind} data-title={title}>
                    {cell(row)}
                  </td>
                ))}
              </tr>
            ))}
        </tbody>
      </table>
      {rows.length > limit && (
        <button type="button" class="more" onClick={() => setLimit(limit + PAGE_ROWS)}>
          Show more of {rows.length} rows
        </button>
      )}
    </Scroller>
  );
}
