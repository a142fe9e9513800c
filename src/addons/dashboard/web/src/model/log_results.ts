/** The results of a log search, over any number of connections. The frames are those of `src/diagnostics/logs/search/api.rs`. */

import { Refused, words } from '../api/status';
import { stripEscapes } from './log';
import { parseLine } from './log_line';
import type { Source } from './log_query';
import { text } from './object';

export interface Stream {
  id: string;
  source: Source;
  node: string;
  namespace?: string;
  pod?: string;
  container?: string;
  restartCount?: number;
}

export interface Warning {
  host: string;
  message: string;
}

interface LineFrame {
  stream: string;
  offset: number;
  /** Sorts chronologically as text. */
  time: string;
  channel: 'stdout' | 'stderr';
  level: string;
  text: string;
  context?: boolean;
}

type Frame =
  | ({ type: 'stream' } & Stream)
  | ({ type: 'line' } & LineFrame)
  | ({ type: 'warning' } & Warning)
  | { type: 'end'; truncated: boolean }
  | { type: 'error'; message: string };

export interface ResultLine extends LineFrame {
  key: string;
  origin: Stream;
}

export interface Histogram {
  since: string;
  until: string;
  counts: number[];
  warnings: Warning[];
}

export const MAX_LINES = 1000;

const compare = (a: string, b: string) => (a < b ? -1 : a > b ? 1 : 0);

export class Results {
  /** The newest lines, oldest first. */
  lines: ResultLine[] = [];
  /** By host. */
  readonly warnings = new Map<string, string>();
  /** Older lines match too. */
  truncated = false;
  state: 'searching' | 'complete' | 'reconnecting' | 'failed' = 'searching';
  error = '';
  private readonly streams = new Map<string, Stream>();

  /** Applies NDJSON frames. A line that is already present is dropped. */
  add(frames: string[]): void {
    const lines = new Map(this.lines.map((line) => [line.key, line]));
    for (const frame of frames.filter(Boolean).map((json) => JSON.parse(json) as Frame)) {
      if (frame.type === 'stream') this.streams.set(frame.id, frame);
      else if (frame.type === 'warning') this.warnings.set(frame.host, frame.message);
      else if (frame.type === 'error') this.fail(frame.message);
      else if (frame.type === 'end') {
        this.truncated ||= frame.truncated;
        this.state = 'complete';
      } else if (frame.type === 'line') {
        const key = `${frame.offset} ${frame.stream}`;
        const origin = this.streams.get(frame.stream);
        if (origin && !lines.has(key)) lines.set(key, { ...frame, key, origin });
      }
    }
    this.truncated ||= lines.size > MAX_LINES;
    this.lines = [...lines.values()].sort((a, b) => compare(a.time, b.time) || compare(a.stream, b.stream) || a.offset - b.offset).slice(-MAX_LINES);
  }

  fail(message: string): void {
    this.state = 'failed';
    this.error = message;
  }
}

export interface Connection {
  /** The response's lines. Throws if the request fails or the connection breaks. */
  open(query: URLSearchParams): AsyncIterable<string[]>;
  /** Waits until a master is ready. */
  recovered(): Promise<void>;
}

function explain(error: unknown): string {
  if (!(error instanceof Refused)) return 'The connection was lost, so the results are incomplete. Search again.';
  return error.code === 404 ? `This cluster keeps no logs: ${words(error)}` : words(error);
}

/**
 * Fills `results` until the search ends. One that follows reconnects until it is stopped or rejected. It then repeats the whole query:
 * resuming at the newest line's time would skip the lines of hosts whose clocks are behind.
 */
export async function search(connection: Connection, query: URLSearchParams, results: Results, changed: () => void, stop: AbortSignal): Promise<void> {
  const follows = query.has('follow');
  while (!stop.aborted) {
    let error: unknown;
    results.warnings.clear();
    try {
      for await (const frames of connection.open(query)) {
        results.add(frames);
        changed();
      }
    } catch (thrown) {
      error = thrown;
    }
    if (stop.aborted || results.state === 'failed' || (!follows && results.state === 'complete')) return;
    if (!follows || (error instanceof Refused && !error.passes)) {
      results.fail(explain(error));
      return changed();
    }
    if (results.state === 'complete') results.state = 'reconnecting';
    changed();
    await connection.recovered();
  }
}

/** Control characters except the tab, and the characters that reorder text. */
// eslint-disable-next-line no-control-regex -- matching them is the purpose
const INVISIBLE = /[\x00-\x08\x0a-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]/g;

/** Removes terminal escape sequences, and spells out characters that could disguise the text. */
export function printable(raw: string): string {
  return stripEscapes(raw).replace(INVISIBLE, (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`);
}

/** A line's text for the list. An Event is summarized as kubectl does. */
export function summary(line: ResultLine): string {
  if (line.origin.source !== 'events') return parseLine(line.text).message;
  try {
    const event: unknown = JSON.parse(line.text);
    const subject = ['kind', 'name'].map((field) => text(event, 'involvedObject', field)).filter(Boolean).join('/');
    const message = text(event, 'message');
    return message ? `${[text(event, 'type'), text(event, 'reason'), subject].filter(Boolean).join(' ')}: ${message}` : line.text;
  } catch {
    return line.text;
  }
}

export function originName({ source, node, namespace, pod, container }: Stream): string {
  return source === 'hosts' ? node : [namespace, pod, container].filter(Boolean).join('/');
}

/** The bounds of a histogram's bucket, in whole milliseconds that cover it. */
export function bucketRange({ since, until, counts }: Histogram, index: number): [string, string] {
  const start = Date.parse(since);
  const width = (Date.parse(until) - start) / counts.length;
  return [new Date(Math.floor(start + width * index)).toISOString(), new Date(Math.ceil(start + width * (index + 1))).toISOString()];
}
