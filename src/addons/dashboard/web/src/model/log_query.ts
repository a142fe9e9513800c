/** The Logs page's URL parameters, and the API requests for them. Chaos reports link here with `source`, `from` and `to`. */

export type Params = Record<string, string>;
export type Source = 'containers' | 'events' | 'hosts';

/** The time range, unless `last` or `from` is given. */
export const DEFAULT_SECONDS = 3600;

/** The filters that apply to each source, besides text and time. */
export const FILTERS: Record<Source, string[]> = {
  containers: ['workload', 'pod', 'container', 'labels', 'node', 'fields', 'exclude'],
  events: ['fields', 'exclude'],
  hosts: ['node', 'fields', 'exclude'],
};

export function sourceOf(params: Params): Source {
  return params.source === 'events' || params.source === 'hosts' ? params.source : 'containers';
}

/** A range with an end gets no new lines. */
export function isFollowing(params: Params): boolean {
  return !!params.follow && !params.to;
}

/** Converts Unix seconds to RFC 3339. Other text stays, so that nanoseconds survive and the server names a bad value. */
export function toRfc3339(time: string): string {
  return /^\d{1,11}$/.test(time) ? new Date(Number(time) * 1000).toISOString() : time;
}

/** Splits at spaces, except between double quotes: `level=error msg="timed out"`. A value that resembles an operator keeps them. */
function splitFields(text: string): string[] {
  return (text.match(/(?:"[^"]*"|\S)+/g) ?? []).map((field) => field.replace(/="(?![=~<> ])([^"]*)"$/, '=$1'));
}

/** The filters that the search and its histogram share. */
export function apiQuery(params: Params, namespace: string): URLSearchParams {
  const source = sourceOf(params);
  const query = new URLSearchParams({ source });
  if (namespace && source !== 'hosts') query.set('namespace', namespace);
  for (const name of FILTERS[source]) {
    const value = params[name]?.trim();
    if (!value) continue;
    if (name === 'fields') for (const field of splitFields(value)) query.append('field', field);
    else query.set(name === 'labels' ? 'labelSelector' : name, value);
  }

  if (params.level) query.set('level', params.level);
  if (params.text) query.set(params.regex ? 'regex' : 'text', params.text);
  if ((params.text || params.exclude) && !params.case) query.set('ignoreCase', 'true');

  const seconds = params.last || `${DEFAULT_SECONDS}`;
  const end = Date.parse(toRfc3339(params.to ?? ''));
  const start = new Date(end - Number(seconds) * 1000);
  if (params.from) query.set('since', toRfc3339(params.from));
  else if (Number.isNaN(start.getTime())) query.set('sinceSeconds', seconds);
  else query.set('since', start.toISOString());
  if (params.to) query.set('until', toRfc3339(params.to));
  return query;
}

/** The same search over a fixed range. */
export function withRange(params: Params, from: string, to: string): Params {
  return { ...params, from, to, last: '', follow: '' };
}

/** The end of the page before the lines from `oldest` to `newest`. It overlaps, because lines may share a timestamp. */
export function endOfOlderPage(oldest: string, newest: string): string {
  const millisecond = Date.parse(oldest);
  return millisecond < Date.parse(newest) ? new Date(millisecond + 1).toISOString() : oldest;
}

/** The value of a `datetime-local` input. */
export function toLocalInput(time: string): string {
  const date = new Date(toRfc3339(time));
  if (Number.isNaN(date.getTime())) return '';
  return new Date(date.getTime() - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
}

export function fromLocalInput(value: string): string {
  const date = new Date(value);
  return Number.isNaN(date.getTime()) ? '' : date.toISOString();
}
