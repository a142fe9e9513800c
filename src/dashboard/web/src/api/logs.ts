/** Log searches as hooks. */

import { useEffect, useMemo, useState } from 'preact/hooks';
import { type Histogram, Results, search } from '../model/log_results';
import { recovered, whileHeard } from './link';
import { json, lines, request } from './request';
import { words } from './status';

const PATH = '/raftsman/v1/logs';
const RENDER_DELAY_MS = 100;

/** Searches again when `query` or `run` changes. */
export function useLogSearch(query: URLSearchParams, run = 0): Results {
  const results = useMemo(() => new Results(), [`${query}`, run]);
  const [, render] = useState(0);
  useEffect(() => {
    const stop = new AbortController();
    let timer = 0;
    const changed = () => {
      timer ||= window.setTimeout(() => {
        timer = 0;
        render((count) => count + 1);
      }, RENDER_DELAY_MS);
    };
    async function* open(next: URLSearchParams) {
      yield* lines(await request(`${PATH}?${next}`, { accept: '*/*', signal: whileHeard(stop.signal) }));
    }
    void search({ open, recovered }, query, results, changed, stop.signal);
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [results]);
  return results;
}

/** Both are undefined while the histogram loads. */
export function useHistogram(query: URLSearchParams, run: number): { histogram?: Histogram; error?: string } {
  const key = `${run} ${query}`;
  const [loaded, setLoaded] = useState<{ key: string; histogram?: Histogram; error?: string }>();
  useEffect(() => {
    const stop = new AbortController();
    json<Histogram>(`${PATH}/histogram?${query}`, { signal: whileHeard(stop.signal) }).then(
      (histogram) => setLoaded({ key, histogram }),
      (error: unknown) => stop.signal.aborted || setLoaded({ key, error: words(error) }),
    );
    return () => stop.abort();
  }, [key]);
  return loaded?.key === key ? loaded : {};
}
