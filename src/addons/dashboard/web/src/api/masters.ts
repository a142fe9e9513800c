/** The masters, told again whenever something about them has changed. */

import { signal } from '@preact/signals';
import type { Masters } from '../model/masters';
import { pulse, recovered, whileHeard } from './link';
import { lines, request } from './request';
import { Refused } from './status';

export const masters = signal<Masters | null>(null);
/** Why this user is not told. */
export const mastersRefused = signal<Refused | null>(null);

export async function followMasters(): Promise<void> {
  for (;;) {
    try {
      const answer = await request('/raftsman/v1/members?watch=true', { signal: whileHeard(new AbortController().signal) });
      for await (const some of lines(answer)) {
        const newest = some.filter(Boolean).at(-1);
        if (newest) masters.value = JSON.parse(newest) as Masters;
        pulse.beats = true;
      }
    } catch (error) {
      if (error instanceof Refused && !error.passes) {
        mastersRefused.value = error;
        return;
      }
    }
    await recovered();
  }
}
