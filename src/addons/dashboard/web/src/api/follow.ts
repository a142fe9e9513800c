/** A collection as it is, and every change after it: over cut connections, dead masters and forgotten revisions. */

import { Refused } from './status';

export interface Page<T> {
  version: string;
  items: T[];
  /** Where the next page begins; empty: this is the last. */
  more: string;
}

export type Change<T> = { kind: 'put' | 'delete'; items: T[]; version: string } | { kind: 'mark'; version: string };

/** Where it comes from. */
export interface Source<T> {
  list(more: string): Promise<Page<T>>;
  /** Ends when the server ends it; throws when it breaks. */
  watch(version: string): AsyncIterable<Change<T>[]>;
  /** Waits until it is worth asking again. */
  recovered(): Promise<void>;
}

/** Where it goes. */
export interface Sink<T> {
  /** The first page replaces what was there. */
  page(items: T[], first: boolean, last: boolean): void;
  apply(changes: Change<T>[]): void;
  /** Live, or not until the connection is back. */
  live(is: boolean): void;
}

/** Runs until `ended`; throws what the server refuses for good. */
export async function follow<T>(source: Source<T>, sink: Sink<T>, ended: () => boolean): Promise<void> {
  let version = '';
  while (!ended()) {
    try {
      if (!version) version = await all(source, sink);
      sink.live(true);
      for await (const changes of source.watch(version)) {
        version = changes.at(-1)?.version || version;
        sink.apply(changes);
      }
      // It has lived its time, or its master ends.
      if (!ended()) await source.recovered();
    } catch (error) {
      if (ended()) return;
      if (error instanceof Refused && error.code === 410) {
        // Its history does not reach back so far.
        version = '';
        continue;
      }
      if (error instanceof Refused && !error.passes) throw error;
      sink.live(false);
      await source.recovered();
    }
  }
}

async function all<T>(source: Source<T>, sink: Sink<T>): Promise<string> {
  let more = '';
  let version = '';
  do {
    const page = await source.list(more);
    sink.page(page.items, !more, !page.more);
    // All pages are of one revision.
    version ||= page.version;
    more = page.more;
  } while (more);
  return version;
}
