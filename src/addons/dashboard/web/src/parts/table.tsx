/** A table of any length: only the rows in view are in the page. */

import type { ComponentChild } from 'preact';
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';
import { type Column, type Order, type Row, showsAge, timeOf, widths } from '../model/table';
import { narrow } from '../state';
import { Age } from './age';
import { type Tone, Mark } from './mark';

const HEIGHT = { wide: 34, narrow: 58 };
const SPARE = 12;

interface Props {
  label: string;
  columns: Column[];
  rows: Row[];
  order: Order;
  setOrder: (order: Order) => void;
  /** Rows of more than one namespace. */
  namespaces: boolean;
  link: (row: Row) => string;
  tone?: (row: Row) => Tone;
  /** As high as its rows rather than the page. */
  inline?: boolean;
}

export function Table({ label, columns, rows, order, setOrder, namespaces, link, tone, inline }: Props) {
  const box = useRef<HTMLDivElement>(null);
  const [top, setTop] = useState(0);
  const [room, setRoom] = useState(900);
  const [active, setActive] = useState(-1);
  const height = narrow.value ? HEIGHT.narrow : HEIGHT.wide;

  useEffect(() => {
    const seen = new ResizeObserver(() => setRoom(box.current?.clientHeight ?? 900));
    if (box.current) seen.observe(box.current);
    return () => seen.disconnect();
  }, []);

  const first = Math.max(0, Math.floor(top / height) - SPARE);
  const last = Math.min(rows.length, Math.ceil((top + room) / height) + SPARE);

  // The row that one comes to by keyboard may not have been in the page before.
  useLayoutEffect(() => {
    if (active >= 0) box.current?.querySelector<HTMLElement>(`[data-at="${active}"] a`)?.focus({ preventScroll: true });
  }, [active, first]);

  const move = (event: KeyboardEvent) => {
    const page = Math.max(1, Math.floor(room / height) - 2);
    const steps: Record<string, number> = { ArrowDown: 1, ArrowUp: -1, PageDown: page, PageUp: -page, Home: -rows.length, End: rows.length };
    const step = steps[event.key];
    const at = Number((event.target as HTMLElement).closest<HTMLElement>('[data-at]')?.dataset.at ?? NaN);
    if (step === undefined || Number.isNaN(at) || event.altKey || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    const next = Math.min(rows.length - 1, Math.max(0, at + step));
    const view = box.current!;
    const head = narrow.value ? 0 : HEIGHT.wide;
    if (next * height < view.scrollTop) view.scrollTop = next * height;
    if ((next + 1) * height + head > view.scrollTop + room) view.scrollTop = (next + 1) * height + head - room;
    setTop(view.scrollTop);
    setActive(next);
  };

  const shown = columns.map((column, at) => ({ column, at })).filter(({ column }) => column.priority === 0 || column.name === 'Node');
  const sized = useMemo(() => widths(columns, rows), [columns, rows.length > 0]);
  const template = [
    ...shown.flatMap(({ at }) => [`minmax(${Math.min(sized[at]!, 14)}ch, ${sized[at]! + 2}fr)`, ...(at === 0 && namespaces ? ['minmax(8ch, 16fr)'] : [])]),
  ].join(' ');
  const head = (name: string) => {
    const sorted = order.column === name;
    return (
      <span role="columnheader" key={name} aria-sort={sorted ? (order.down ? 'descending' : 'ascending') : undefined}>
        <button type="button" onClick={() => setOrder({ column: name, down: sorted && !order.down })}>
          {name}{sorted && (order.down ? ' ↓' : ' ↑')}
        </button>
      </span>
    );
  };

  const wide = (row: Row, at: number) => (
    <div role="row" key={row.key} data-at={at} aria-rowindex={at + 2} style={{ gridTemplateColumns: template }}>
      {shown.flatMap(({ column, at: cell }) => {
        const value = cellContent(row, column.name, cell);
        const title = typeof value === 'string' ? value : undefined;
        if (cell > 0) return [<span role="cell" key={column.name} title={title}>{value}</span>];
        return [
          <span role="rowheader" key={column.name} title={title}>{tone && <Mark tone={tone(row)} />}<a href={link(row)}>{value}</a></span>,
          ...(namespaces ? [<span role="cell" key="namespace">{row.meta.namespace}</span>] : []),
        ];
      })}
    </div>
  );
  const small = (row: Row, at: number) => {
    const rest = shown.filter(({ column }) => column.name !== 'Age').slice(1, 4).map(({ at: cell }) => row.cells[cell]);
    return (
      <div role="row" key={row.key} data-at={at} aria-rowindex={at + 2}>
        <span role="rowheader">{tone && <Mark tone={tone(row)} />}<a href={link(row)}>{cellContent(row, columns[0]?.name ?? '', 0) || row.meta.name}</a></span>
        <span role="cell">{[namespaces && row.meta.namespace, ...rest].filter((value) => value !== false && value !== '' && value !== null).join(' · ')} · <Age time={row.meta.creationTimestamp} /></span>
      </div>
    );
  };
  return (
    <div
      class={`table ${narrow.value ? 'narrow' : ''} ${inline ? 'inline' : ''}`}
      role="table"
      aria-label={label}
      aria-rowcount={rows.length + 1}
      ref={box}
      onScroll={(event) => setTop(event.currentTarget.scrollTop)}
      onKeyDown={move}
    >
      {!narrow.value && (
        <div role="row" class="head" aria-rowindex={1} style={{ gridTemplateColumns: template }}>
          {shown.flatMap(({ column, at }) => [head(column.name), ...(at === 0 && namespaces ? [head('Namespace')] : [])])}
        </div>
      )}
      <div class="space" role="presentation" style={{ height: `${first * height}px` }} />
      {rows.slice(first, last).map((row, at) => (narrow.value ? small : wide)(row, first + at))}
      <div class="space" role="presentation" style={{ height: `${(rows.length - last) * height}px` }} />
    </div>
  );
}

function cellContent(row: Row, column: string, index: number): ComponentChild {
  const printed = String(row.cells[index] ?? '');
  const time = timeOf(row, column);
  if (!time) return printed;

  return showsAge(column) ? <Age time={time} /> : <>{printed.split(' ')[0]} (<Age time={time} /> ago)</>;
}
