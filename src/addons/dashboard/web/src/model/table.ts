/** Rows as the server prints them for people: any kind, custom ones too. */

import { keyOf, type Meta, type Thing } from './object';
import { detailsOf, type RowDetails } from './row_details';

export type Cell = string | number | boolean | null;

export interface Column {
  name: string;
  type: string;
  description: string;
  /** Above 0: only where there is room. */
  priority: number;
}

export interface Row {
  key: string;
  cells: Cell[];
  meta: Meta;
  details?: RowDetails;
}

/** The form that lists and events of a watch share. */
export interface Table {
  metadata?: { resourceVersion?: string; continue?: string };
  columnDefinitions?: Column[] | null;
  rows?: { cells: Cell[]; object: Thing }[] | null;
}

export function rowsOf(table: Table): Row[] {
  return (table.rows ?? []).map(({ cells, object }) => {
    const meta = object.metadata;
    // Most of its size, and for programs.
    delete meta.managedFields;
    return { key: keyOf(meta), cells, meta, details: detailsOf(object) };
  });
}

/** Where a column stands; what it holds of a row. */
export function reader(columns: Column[], name: string): (row: Row) => string {
  const at = columns.findIndex((column) => column.name === name);
  return (row) => String(row.cells[at] ?? '');
}

/** Whether the page computes the column's cells from a time, so that they age. */
export function showsAge(column: string): boolean {
  return ['Age', 'Last Seen', 'Last Schedule'].includes(column);
}

/** The time whose age a column shows; empty if there is none. */
export function timeOf(row: Row, column: string): string {
  return (column === 'Age' ? row.meta.creationTimestamp : row.details?.times[column]) ?? '';
}

const natural = new Intl.Collator('en', { numeric: true });

export interface Order {
  /** Of a column; empty: events by time, others by namespace and name. */
  column: string;
  down: boolean;
}

/** Rows that hold all words of a filter, in an order. */
export function arrange(rows: Iterable<Row>, columns: Column[], filter: string, order: Order): Row[] {
  const words = filter.toLowerCase().split(/\s+/).filter(Boolean);
  const all = [...rows].filter((row) => {
    if (!words.length) return true;
    const labels = Object.entries(row.meta.labels ?? {}).map(([key, value]) => `${key}=${value}`);
    const hay = [row.key, ...row.cells, ...labels].join('\n').toLowerCase();
    return words.every((word) => hay.includes(word));
  });
  const column = order.column || (columns[0]?.name === 'Last Seen' ? 'Last Seen' : '');
  const cell = reader(columns, column);
  // The younger an object, the smaller its age.
  const born = (row: Row) => -Date.parse(timeOf(row, column)) || 0;
  const compare = (a: Row, b: Row) => {
    if (showsAge(column)) return born(a) - born(b);
    return (column && natural.compare(cell(a), cell(b))) || natural.compare(a.key, b.key);
  };
  return all.sort((a, b) => (order.down ? -compare(a, b) : compare(a, b)));
}

const LEAST = 5;
const MOST = 46;
/** The page formats ages itself, as in "59 min 59 s"; the server's cell is shorter. */
const AGE_WIDTH = 11;

/** How wide columns are, in characters: by what is in them now, within reason. */
export function widths(columns: Column[], rows: Row[]): number[] {
  const sample = rows.slice(0, 200);
  return columns.map((column, at) => {
    if (showsAge(column.name)) return Math.max(AGE_WIDTH, column.name.length + 1);
    const cells = sample.map((row) => String(row.cells[at] ?? '').length);
    return Math.min(MOST, Math.max(LEAST, column.name.length + 1, ...cells));
  });
}
