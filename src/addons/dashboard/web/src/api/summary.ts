/** Loads the summaries of pods and nodes, and refreshes them while the cluster is large. */

import { useEffect, useState } from 'preact/hooks';
import { isLarge, type NodeSummary, type PodSummary } from '../model/summary';
import { whileHeard } from './link';
import { json } from './request';
import { Refused } from './status';

const SUMMARY = 'application/json;as=Summary;g=raftsman.io;v=v1';
/** A watch would deliver every change of every pod, so summaries are polled. In milliseconds. */
const REFRESH_INTERVAL = 10_000;
const RETRY_DELAY = 1000;

export interface Loaded<T> {
  /** Absent if the request was refused. */
  value?: T;
  refusal: Refused | null;
}

export interface Summaries {
  pods: Loaded<PodSummary>;
  nodes: Loaded<NodeSummary>;
  /** The last refresh failed. */
  isStale: boolean;
}

/** Throws errors that a retry may fix. */
async function load<T>(url: string, accept: string, signal: AbortSignal): Promise<Loaded<T>> {
  try {
    return { value: await json<T>(url, { accept, signal: whileHeard(signal) }), refusal: null };
  } catch (error) {
    if (error instanceof Refused && !error.passes) return { refusal: error };
    throw error;
  }
}

async function follow(within: string, signal: AbortSignal, publish: (summaries: Summaries) => void): Promise<void> {
  const sleep = (ms: number) => new Promise<void>((done) => setTimeout(done, ms));
  let last: Summaries = { pods: { refusal: null }, nodes: { refusal: null }, isStale: true };
  while (!signal.aborted) {
    try {
      const [pods, nodes] = await Promise.all([
        load<PodSummary>(`${within}/pods?limit=1`, SUMMARY, signal),
        load<NodeSummary>('/api/v1/nodes', SUMMARY, signal),
      ]);
      if (signal.aborted) return;
      last = { pods, nodes, isStale: false };
      publish(last);
      if (!isLarge(pods.value, nodes.value)) return;
      do await sleep(REFRESH_INTERVAL);
      while (document.hidden && !signal.aborted);
    } catch {
      if (!signal.aborted) publish({ ...last, isStale: true });
      await sleep(RETRY_DELAY);
    }
  }
}

/** `within` is the API path of a namespace, or of all. Returns `undefined` while loading. */
export function useSummaries(within: string): Summaries | undefined {
  const [loaded, setLoaded] = useState<{ within: string; summaries: Summaries } | null>(null);
  useEffect(() => {
    const stop = new AbortController();
    void follow(within, stop.signal, (summaries) => setLoaded({ within, summaries }));
    return () => stop.abort();
  }, [within]);
  return loaded && loaded.within === within ? loaded.summaries : undefined;
}
