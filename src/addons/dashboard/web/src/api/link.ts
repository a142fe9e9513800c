/** The connection to the master, for all that lives on it: when it breaks one asks for all whether it is back. */

import { signal } from '@preact/signals';
import { answering, heard, request } from './request';
import { Refused, words } from './status';

export interface Loss {
  since: number;
  /** When data last arrived before the loss. */
  updatedAt: number;
  /** What is wrong, as a sentence goes on after the master's name. */
  why: string;
}

/** Set while the master does not answer, or cannot. */
export const loss = signal<Loss | null>(null);

const FIRST = 250;
const LONGEST = 5000;
/** Who is told of the masters hears something every other second: after so long the master is asked whether it lives. */
const SILENCE = 6000;
/** For who is not told of them nothing need happen for minutes. */
const QUIET = 30_000;
const PATIENCE = 3000;

/** Set by who is told of the masters. */
export const pulse = { beats: false };

let back: Promise<void> | null = null;
let streams = new AbortController();

const sleep = (ms: number) => new Promise<void>((done) => setTimeout(done, ms));

async function ready(): Promise<void> {
  await request('/readyz', { accept: '*/*', signal: AbortSignal.timeout(PATIENCE) });
}

/** Why it cannot be used, from what it or nobody has said. */
export function reason(error: unknown): string {
  if (!(error instanceof Refused) || !error.isFromMaster) return 'is unreachable';
  const raft = /\[-\]\w+ failed: (.*)/.exec(error.message);
  return `is not ready: ${raft?.[1] ?? words(error)}`;
}

async function comeBack(): Promise<void> {
  for (let pause = FIRST; ; pause = Math.min(pause * 2, LONGEST)) {
    await sleep(pause);
    try {
      await ready();
      loss.value = null;
      return;
    } catch (error) {
      // The master answers, and the page asks for a new sign-in.
      if (error instanceof Refused && error.code === 401) {
        loss.value = null;
        return;
      }
      loss.value = { since: Date.now(), updatedAt: heard.at, ...loss.value, why: reason(error) };
    }
  }
}

/** Waits until the master serves. */
export function recovered(): Promise<void> {
  back ??= comeBack().finally(() => (back = null));
  return back;
}

/** Whether a watch that ended without an error has only reached its timeout, and can be opened again at once. */
export function hasRunOut(openedAt: number): boolean {
  return Date.now() - openedAt > LONGEST;
}

/** Ends a stream when its user goes, or when the master has fallen silent. */
export function whileHeard(own: AbortSignal): AbortSignal {
  return AbortSignal.any([own, streams.signal]);
}

// A machine that loses its power says nothing, and what waits for it would wait for ever.
setInterval(async () => {
  if (loss.value || document.hidden || Date.now() - heard.at < (pulse.beats ? SILENCE : QUIET)) return;
  const before = answering.value;
  const answers = await ready().then(() => true, () => false);
  // One that answers had nothing to say, unless it is another one, or was to tell of the masters.
  if (answers && answering.value === before && !pulse.beats) return;
  streams.abort();
  streams = new AbortController();
  void recovered();
}, 1000);
