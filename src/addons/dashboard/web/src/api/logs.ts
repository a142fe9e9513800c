/** Log searches as hooks. */

import { useEffect, useMemo, useState } from 'preact/hooks';
import { type Histogram, Results, search } from '../model/log_results';
import { recovered, whileHeard } from './link';
import { json, lines, request } from './request';
import { words } from './status';

const PATH = '/raftsman/v1/logs';
const RENDER_DELAY_MS = 100;
const MIN_REFRESH_DELAY_MS = 10_000;
/** Each histogram reads its whole time range, so the pause before the next is this many times as long as it took. */
const REFRESH_DELAY_FACTOR = 20;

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

/** Both are undefined while the histogram loads. With `follows`, it is refreshed while the page is visible. */
export function useHistogram(query: URLSearchParams, run: number, follows: boolean): { histogram?: Histogram; error?: string } {
  const key = `${run} ${follows} ${query}`;
  const [loaded, setLoaded] = useState<{ key: string; histogram?: Histogram; error?: string }>();
  useEffect(() => {
    const stop = new AbortController();
    let timer = 0;
    const load = async () => {
      const start = performance.now();
      const result = await json<Histogram>(`${PATH}/histogram?${query}`, { signal: whileHeard(stop.signal) }).then(
        (histogram) => ({ histogram }),
        (error: unknown) => ({ error: words(error) }),
      );
      if (stop.signal.aborted) return;
      setLoaded({ key, ...result });
      if (follows) refreshAfter(Math.max(MIN_REFRESH_DELAY_MS, (performance.now() - start) * REFRESH_DELAY_FACTOR));
    };
    const refreshAfter = (delay: number) => {
      timer = window.setTimeout(() => (document.hidden ? refreshAfter(MIN_REFRESH_DELAY_MS) : void load()), delay);
    };
    void load();
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [key]);
  return loaded?.key === key ? loaded : {};
}
