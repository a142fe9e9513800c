/** A collection that is followed, as a table. */

import { useEffect, useMemo, useState } from 'preact/hooks';
import { useRows } from '../api/live';
import { type Kind, idOf, pathOf } from '../model/kind';
import { podReader } from '../model/pod';
import { arrange, type Order, type Row } from '../model/table';
import { lately, to } from '../state';
import type { Tone } from './mark';
import { Refusal } from './refusal';
import { StaleNotice } from './stale_notice';
import { Table } from './table';

interface Props {
  kind: Kind;
  namespace: string;
  query?: Record<string, string>;
  filter?: string;
  inline?: boolean;
  /** What is said when there are none. */
  none: string;
  counted?: (shown: number, all: number) => void;
}

const TONES: Record<string, Tone> = { ready: 'good', starting: 'wait', failing: 'bad', done: 'off' };

export function Rows({ kind, namespace, query, filter = '', inline, none, counted }: Props) {
  const live = useRows(pathOf(kind, namespace), query);
  const [order, setOrder] = useState<Order>({ column: '', down: false });
  const changes = live.changes.value;
  const columns = live.columns.value;
  const rows = useMemo(() => arrange(live.rows.values(), columns, filter, order), [live, changes, columns, filter, order]);
  const size = live.rows.size;
  const known = live.state.value === 'live' || size > 0;
  useEffect(() => (known ? counted?.(rows.length, size) : undefined), [known, rows.length, size]);
  const pod = podReader(columns, lately.value);
  const tone = idOf(kind) === 'pods' ? (row: Row) => TONES[pod(row).health]! : undefined;
  if (live.refusal.value) return <Refusal of={live.refusal.value} what={`${kind.plural}${kind.namespaced && !namespace ? ' in all namespaces; select a namespace above' : ''}`} />;
  if (live.state.value === 'loading' && !rows.length) return <p class="waiting">Loading…</p>;
  if (!rows.length) return <p class="empty">{live.rows.size ? 'No resources match the filter.' : none}</p>;
  const table = (
    <Table
      label={kind.kind}
      columns={columns}
      rows={rows}
      order={order}
      setOrder={setOrder}
      namespaces={kind.namespaced && !namespace}
      link={(row) => to({ page: idOf(kind), namespace: row.meta.namespace, name: row.meta.name })}
      tone={tone}
      inline={inline}
    />
  );
  return <><StaleNotice isStale={live.isStale} />{table}</>;
}
