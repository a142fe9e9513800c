/** The masters, told again whenever something about them has changed. */

import { signal } from '@preact/signals';
import type { Masters } from '../model/masters';
import { hasRunOut, pulse, recovered, whileHeard } from './link';
import { lines, request } from './request';
import { Refused } from './status';

export const masters = signal<Masters | null>(null);
/** Why this user is not told. */
export const mastersRefused = signal<Refused | null>(null);

/** Whether the stream has ended, so that `masters` is only the last known state. */
export const mastersStale = signal(false);

/** Runs until `session` is aborted, and then forgets what that user was told. */
export async function followMasters(session: AbortSignal): Promise<void> {
  session.addEventListener('abort', () => {
    masters.value = null;
    mastersRefused.value = null;
    mastersStale.value = false;
    pulse.beats = false;
  });

  while (!session.aborted) {
    const openedAt = Date.now();
    try {
      const answer = await request('/raftsman/v1/members?watch=true', { signal: whileHeard(session) });
      for await (const some of lines(answer)) {
        const newest = some.filter(Boolean).at(-1);
        if (newest) masters.value = JSON.parse(newest) as Masters;
        mastersStale.value = false;
        pulse.beats = true;
      }
      if (hasRunOut(openedAt)) continue;
    } catch (error) {
      if (session.aborted) return;

      if (error instanceof Refused && !error.passes) {
        masters.value = null;
        mastersRefused.value = error;
        pulse.beats = false;
        return;
      }
    }
    mastersStale.value = !session.aborted;
    await recovered();
  }
}
