/** Rows as the server prints them for people: any kind, custom ones too. */

import { keyOf, type Meta } from './object';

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
}

/** The form that lists and events of a watch share. */
export interface Table {
  metadata?: { resourceVersion?: string; continue?: string };
  columnDefinitions?: Column[] | null;
  rows?: { cells: Cell[]; object: { metadata: Meta } }[] | null;
}

export function rowsOf(table: Table): Row[] {
  return (table.rows ?? []).map(({ cells, object }) => {
    const meta = object.metadata;
    // Most of its size, and for programs.
    delete meta.managedFields;
    return { key: keyOf(meta), cells, meta };
  });
}

/** Where a column stands; what it holds of a row. */
export function reader(columns: Column[], name: string): (row: Row) => string {
  const at = columns.findIndex((column) => column.name === name);
  return (row) => String(row.cells[at] ?? '');
}

const natural = new Intl.Collator('en', { numeric: true });

export interface Order {
  /** Of a column; empty: by namespace and name. */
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
  const cell = reader(columns, order.column);
  // The younger an object, the smaller its age.
  const born = (row: Row) => -Date.parse(row.meta.creationTimestamp ?? '') || 0;
  const compare = (a: Row, b: Row) => {
    if (order.column === 'Age') return born(a) - born(b);
    return (order.column && natural.compare(cell(a), cell(b))) || natural.compare(a.key, b.key);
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
    if (column.name === 'Age') return AGE_WIDTH;
    const cells = sample.map((row) => String(row.cells[at] ?? '').length);
    return Math.min(MOST, Math.max(LEAST, column.name.length + 1, ...cells));
  });
}
