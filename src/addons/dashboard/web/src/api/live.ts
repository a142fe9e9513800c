/** Collections that the page shows, each followed once however many parts of the page look at it. */

import { signal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import { keyOf, type Meta, type Thing } from '../model/object';
import { DETAILED_PATHS } from '../model/row_details';
import { type Column, type Row, rowsOf, type Table } from '../model/table';
import { type Change, follow } from './follow';
import { recovered, whileHeard } from './link';
import { json, JSON_TYPE, lines, request, TABLE } from './request';
import { Refused } from './status';

const PAGE = 1000;
/** Many changes at once are shown at once: after so many milliseconds, and one more for each so many rows. */
const PACE = 150;
const ROWS = 8;
/** Without TLS (through `kubectl proxy`) browsers speak HTTP/1.1, and open six connections at most: each watch holds one. */
const CROWDED = location.protocol === 'http:';
/** Who comes back soon finds it as it is. */
const LINGER = CROWDED ? 0 : 20_000;

interface Keyed {
  key: string;
  meta: Meta;
}

interface Answered extends Table {
  items?: Thing[];
}

/** How items are asked for and read. */
interface Form<T> {
  accept: string;
  items(answer: Answered): T[];
}

const asRows: Form<Row> = { accept: TABLE, items: rowsOf };

export interface Item extends Keyed {
  object: Thing;
}

const asObjects: Form<Item> = {
  accept: JSON_TYPE,
  items(answer) {
    const all = answer.items ?? (answer.metadata && 'name' in answer.metadata ? [answer as unknown as Thing] : []);
    return all.map((object) => {
      delete object.metadata.managedFields;
      return { key: keyOf(object.metadata), meta: object.metadata, object };
    });
  },
};

export class Live<T extends Keyed> {
  readonly rows = new Map<string, T>();
  readonly columns = signal<Column[]>([]);
  /** Grows with each change of the rows. */
  readonly changes = signal(0);
  readonly state = signal<'loading' | 'live' | 'cut' | 'refused'>('loading');
  /** Why it is refused. */
  readonly refusal = signal<Refused | null>(null);
  /** From a failed request until a watch is open again. `state` is `live` as soon as one is attempted. */
  private readonly isInterrupted = signal(false);
  private users = 0;
  private stop = new AbortController();
  private due = 0;

  constructor(
    private readonly path: string,
    private readonly query: Record<string, string>,
    private readonly form: Form<T>,
    private readonly minor: boolean,
  ) {
    this.run().catch((error: unknown) => {
      this.refusal.value = error instanceof Refused ? error : new Refused(0, '', String(error));
      this.state.value = 'refused';
      this.changes.value++;
    });
  }

  /** Whether the rows are only the last known ones. */
  get isStale(): boolean {
    return this.refusal.value ? this.refusal.value.code !== 403 : this.isInterrupted.value;
  }

  close(): void {
    this.stop.abort();
    for (const [key, live] of shared) if ((live as unknown) === this) shared.delete(key);
  }

  use(): () => void {
    this.users++;
    return () => {
      this.users--;
      setTimeout(() => {
        if (this.users === 0) this.close();
      }, LINGER);
    };
  }

  private run(): Promise<void> {
    const url = (more: Record<string, string>) => `${this.path}?${new URLSearchParams({ ...more, ...this.query })}`;
    const { accept } = this.form;
    const source = {
      list: async (more: string) => {
        const page: Record<string, string> = more ? { limit: `${PAGE}`, continue: more } : { limit: `${PAGE}` };
        const answer = await json<Answered>(url(page), { accept, signal: this.stop.signal });
        if (answer.columnDefinitions?.length) this.columns.value = answer.columnDefinitions;
        return {
          version: answer.metadata?.resourceVersion ?? '',
          items: this.form.items(answer),
          more: answer.metadata?.continue ?? '',
        };
      },
      watch: (version: string) => this.watch(url({ watch: '1', allowWatchBookmarks: 'true', resourceVersion: version })),
      recovered,
    };
    const sink = {
      page: (items: T[], first: boolean, last: boolean) => {
        if (first) this.rows.clear();
        for (const item of items) this.rows.set(item.key, item);
        if (last) this.state.value = 'live';
        this.changes.value++;
      },
      apply: (changes: Change<T>[]) => {
        for (const change of changes) {
          if (change.kind === 'mark') continue;
          for (const item of change.items) {
            if (change.kind === 'put') this.rows.set(item.key, item);
            else this.rows.delete(item.key);
          }
        }
        this.due ||= window.setTimeout(() => {
          this.due = 0;
          this.changes.value++;
        }, PACE + this.rows.size / ROWS);
      },
      live: (is: boolean) => {
        if (!is) this.isInterrupted.value = true;
        this.state.value = is ? 'live' : this.rows.size ? 'cut' : 'loading';
      },
    };
    return follow(source, sink, () => this.stop.signal.aborted);
  }

  private async *watch(url: string): AsyncGenerator<Change<T>[]> {
    if (this.minor && CROWDED) await new Promise((end) => this.stop.signal.addEventListener('abort', end));
    const answer = await request(url, { accept: this.form.accept, signal: whileHeard(this.stop.signal) });
    this.isInterrupted.value = false;
    for await (const some of lines(answer)) {
      yield some.filter(Boolean).map((line): Change<T> => {
        const event = JSON.parse(line) as { type: string; object: Answered & { code?: number } };
        if (event.type === 'ERROR') throw Refused.of(event.object.code ?? 500, event.object);
        const version = event.object.metadata?.resourceVersion ?? '';
        if (event.type === 'BOOKMARK') return { kind: 'mark', version };
        return { kind: event.type === 'DELETED' ? 'delete' : 'put', items: this.form.items(event.object), version };
      });
    }
  }
}

const shared = new Map<string, Live<never>>();

/** Ends all watches and drops their data, which the next user may not be allowed to see. */
export function closeAll(): void {
  for (const live of [...shared.values()]) live.close();
}

function useShared<T extends Keyed>(path: string, query: Record<string, string>, form: Form<T>, minor = false): Live<T> {
  const key = [form.accept, path, ...Object.entries(query).flat()].join(' ');
  let live = shared.get(key) as Live<T> | undefined;
  if (!live) {
    live = new Live(path, query, form, minor);
    shared.set(key, live as unknown as Live<never>);
  }
  const used = live;
  useEffect(() => used.use(), [used]);
  return live;
}

/** A collection as the server prints it. A `minor` one is followed only if that costs nobody else a connection. */
export function useRows(path: string, query: Record<string, string> = {}, minor = false): Live<Row> {
  return useShared(path, DETAILED_PATHS.test(path) ? { ...query, includeObject: 'Object' } : query, asRows, minor);
}

/** A collection of whole objects: for few of them. */
export function useObjects(path: string, query: Record<string, string> = {}): Live<Item> {
  return useShared(path, query, asObjects);
}
