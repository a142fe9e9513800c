/** Searches the logs that the cluster keeps. The whole search is in the URL. */

import { useState } from 'preact/hooks';
import { useHistogram, useLogSearch } from '../api/logs';
import { highlightPattern } from '../model/log_line';
import { apiQuery, endOfOlderPage, isFollowing, type Params, withRange } from '../model/log_query';
import { MAX_LINES, type Results } from '../model/log_results';
import { href, parse } from '../model/route';
import { LogFilters } from '../parts/log_filters';
import { LogHistogram } from '../parts/log_histogram';
import { LogLines } from '../parts/log_lines';
import { route, scope, to } from '../state';

function status({ state, lines, truncated }: Results, follows: boolean): string {
  if (state === 'failed') return '';
  if (state === 'searching') return 'Searching…';
  if (state === 'reconnecting') return 'Connection lost. The log resumes after reconnecting.';
  if (follows) return 'Following logs.';
  if (truncated) return `Showing the newest ${lines.length.toLocaleString()} lines.`;
  return lines.length ? '' : 'No lines match. Try a longer time range or fewer filters.';
}

export function LogsPage() {
  const { params } = route.value;
  const [run, setRun] = useState(0);
  const follows = isFollowing(params);
  const filters = apiQuery(params, scope.value);
  const query = new URLSearchParams([...filters, ['limit', `${MAX_LINES}`], ...(follows ? [['follow', 'true']] : [])]);
  const results = useLogSearch(query, run);
  const { histogram, error } = useHistogram(filters, run, follows);

  const submit = (next: Params) => {
    const target = to({ page: 'logs', params: next });
    if (href(parse(target)) === href(route.value)) setRun(run + 1);
    else location.hash = target;
  };
  const link = (from: string, until: string) => to({ page: 'logs', params: withRange(params, from, until) });
  const warnings = new Map([...(histogram?.warnings ?? []).map(({ host, message }) => [host, message] as const), ...results.warnings]);
  const [oldest, newest] = [results.lines[0], results.lines.at(-1)];
  const since = filters.get('since') ?? histogram?.since;
  return (
    <div class="log-search">
      <div class="title">
        <h1>Logs</h1>
        {histogram && !params.to && <a href={link(histogram.since, histogram.until)}>Link to this time range</a>}
      </div>
      <LogFilters params={params} submit={submit} />
      {results.error && <div class="refused" role="alert"><strong>The search failed</strong><p>{results.error}</p></div>}
      {warnings.size > 0 && (
        <div class="banner" role="alert">
          <strong>Lines may be missing</strong>
          <ul>{[...warnings].map(([host, message]) => <li key={host}>{host}: {message}</li>)}</ul>
        </div>
      )}
      {!results.error && (
        <figure class="histogram">
          {histogram && <LogHistogram histogram={histogram} link={link} />}
          {error && <p class="quiet">Failed to load the histogram: {error}</p>}
        </figure>
      )}
      <p class="quiet status" role="status">
        {status(results, follows)}{' '}
        {results.truncated && since && oldest && newest && <a href={link(since, endOfOlderPage(oldest.time, newest.time))}>Older lines</a>}
      </p>
      {results.lines.length > 0 && <LogLines key={`${run} ${query}`} lines={results.lines} pattern={highlightPattern(params)} />}
    </div>
  );
}
