import { type ComponentChildren, Fragment, type VNode } from 'preact';
import { useState } from 'preact/hooks';
import { compareNames } from '../../../../core/natural-order.ts';
import { Empty, Scroller } from './elements.tsx';

/** Number of rows that a table shows at first, and that each request for more adds. */
const PAGE_ROWS = 100;
const DIRECTIONS = ['ascending', 'descending'] as const;

export interface Column<Row> {
  readonly title: string;
  /** Value that orders the rows. The cell shows the value, unless the column has a `cell`. */
  readonly value: (row: Row) => string | number | undefined;
  readonly cell?: (row: Row) => ComponentChildren;
  /** Role of the column. A narrow table shows `key` cells without their title. */
  readonly kind?: 'key' | 'number' | 'prose';
}

/** Returns a column of figures. A row without a value gets an empty cell. */
export function numberColumn<Row>(
  title: string,
  value: (row: Row) => number | undefined,
  format: (value: number) => ComponentChildren,
): Column<Row> {
  const cell = (row: Row): ComponentChildren => {
    const figure = value(row);
    return figure === undefined ? undefined : format(figure);
  };
  return { title, kind: 'number', value, cell };
}

interface TableProps<Row> {
  readonly label: string;
  readonly columns: readonly Column<Row>[];
  readonly rows: readonly Row[];
  readonly keyOf: (row: Row) => string;
  /** Explanation that takes the place of a table without rows. */
  readonly empty: ComponentChildren;
  /** Heading of a row's group. The rows of a group are adjacent. A sorted table has no groups. */
  readonly headingOf?: (row: Row) => Heading;
  readonly attributesOf?: (row: Row) => Record<`data-${string}`, string | boolean>;
}

interface Heading {
  readonly title: string;
  readonly note?: string;
}

interface Order {
  readonly title: string;
  readonly direction: (typeof DIRECTIONS)[number];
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

/** Shows rows that the user can sort by each column. A third click restores the given order. */
export function DataTable<Row>(props: TableProps<Row>): VNode {
  const { label, columns, rows, keyOf, attributesOf } = props;
  const [order, setOrder] = useState<Order>();
  const [limit, setLimit] = useState(PAGE_ROWS);
  const sortBy = ({ title, kind }: Column<Row>): void => {
    const [first, second] = kind === 'number' ? DIRECTIONS.toReversed() : DIRECTIONS;
    const direction =
      title !== order?.title ? first : order.direction === first ? second : undefined;
    setOrder(direction && { title, direction });
  };
  if (rows.length === 0) return <Empty>{props.empty}</Empty>;
  const shown = sortRows(props, order).slice(0, limit);
  const headings = order ? [] : shown.map((row) => props.headingOf?.(row));
  return (
    <Scroller label={label}>
      <table class="data" aria-label={label}>
        <thead>
          <tr>
            {columns.map((column) => (
              <th
                key={column.title}
                class={column.kind}
                data-title={column.title}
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
          {shown.map((row, index) => (
            <Fragment key={keyOf(row)}>
              {headings[index] && headings[index].title !== headings[index - 1]?.title && (
                <HeadingRow {...headings[index]} span={columns.length} />
              )}
              <tr {...attributesOf?.(row)}>
                {columns.map(({ title, kind, value, cell = value }) => (
                  <td key={title} class={kind} data-title={title}>
                    {cell(row)}
                  </td>
                ))}
              </tr>
            </Fragment>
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

function HeadingRow({ title, note, span }: Heading & { readonly span: number }): VNode {
  return (
    <tr class="heading">
      <th colSpan={span} scope="colgroup">
        <strong>{title}</strong> <small>{note}</small>
      </th>
    </tr>
  );
}
