import { expect, test } from 'vitest';
import { arrange, type Column, rowsOf, widths } from './table';

const column = (name: string): Column => ({ name, type: 'string', description: '', priority: 0 });
const columns = ['Name', 'Ready', 'Age'].map(column);
const row = (name: string, ready: string, born: string, labels = {}) => ({
  cells: [name, ready, '1s'],
  object: { metadata: { name, namespace: 'default', creationTimestamp: born, labels, managedFields: [1] } },
});
const rows = rowsOf({
  rows: [
    row('web-10', '1/1', '2026-01-01T00:00:02Z', { app: 'web' }),
    row('web-9', '0/1', '2026-01-01T00:00:01Z', { app: 'web' }),
    row('db', '1/1', '2026-01-01T00:00:03Z'),
  ],
});

test('rows come in the order of people, filtered by all words', () => {
  const names = (filter: string, name = '', down = false) =>
    arrange(rows, columns, filter, { column: name, down }).map((one) => one.meta.name);
  expect(names('')).toEqual(['db', 'web-9', 'web-10']);
  expect(names('', 'Ready')).toEqual(['web-9', 'db', 'web-10']);
  expect(names('', 'Age')).toEqual(['db', 'web-10', 'web-9']);
  expect(names('', 'Age', true)).toEqual(['web-9', 'web-10', 'db']);
  expect(names('APP=web 1/1')).toEqual(['web-10']);
  expect(names('none')).toEqual([]);
});

test('nothing for programs is kept, and columns are as wide as they need', () => {
  expect(rows[0]!.meta.managedFields).toBeUndefined();
  expect(widths(columns, rows)).toEqual([6, 6, 11]);
  expect(widths(columns, rowsOf({ rows: [row('x'.repeat(99), '1/1', '')] }))[0]).toBe(46);
});
