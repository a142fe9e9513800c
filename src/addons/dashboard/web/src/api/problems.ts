/** Follows the masters' list of problems. */

import { useEffect, useState } from 'preact/hooks';
import type { ProblemList, Received } from '../model/problems';
import { hasRunOut, recovered, whileHeard } from './link';
import { lines, request } from './request';
import { Refused, words } from './status';

const PATH = '/raftsman/v1/problems?watch=true';
/** In milliseconds. */
const RETRY_DELAY = 3000;

async function follow(signal: AbortSignal, publish: (received: Received) => void): Promise<void> {
  let last: Received = { at: Date.now() };

  while (!signal.aborted) {
    let failure = 'The master has ended the connection.';
    const openedAt = Date.now();
    try {
      for await (const some of lines(await request(PATH, { signal: whileHeard(signal) }))) {
        const newest = some.filter(Boolean).at(-1);
        if (!newest) continue;

        last = { list: JSON.parse(newest) as ProblemList, at: Date.now() };
        publish(last);
      }
      if (hasRunOut(openedAt)) continue;
    } catch (error) {
      failure = error instanceof Refused && error.isFromMaster ? `Failed to load the problems: ${words(error)}.` : 'The master is unreachable.';
    }
    if (signal.aborted) return;
    publish({ ...last, failure });

    // A master without a quorum does not count as recovered, but has the most to say.
    await Promise.race([recovered(), new Promise((done) => setTimeout(done, RETRY_DELAY))]);
  }
}

export function useProblems(): Received {
  const [received, setReceived] = useState<Received>(() => ({ at: Date.now() }));

  useEffect(() => {
    const stop = new AbortController();
    void follow(stop.signal, setReceived);
    return () => stop.abort();
  }, []);

  return received;
}
