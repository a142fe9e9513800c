import { expect, test } from 'vitest';
import { apiQuery, endOfOlderPage, fromLocalInput, isFollowing, toLocalInput, withRange } from './log_query';
import { href, parse } from './route';

const query = (params: Record<string, string>, namespace = '') => Object.fromEntries(apiQuery(params, namespace));

test('a link of a chaos report selects its time range', () => {
  const { page, params } = parse('#/logs?source=hosts&from=1005&to=1023');
  expect(page).toBe('logs');
  expect(query(params)).toEqual({ source: 'hosts', since: '1970-01-01T00:16:45.000Z', until: '1970-01-01T00:17:03.000Z' });
});

test('a search survives its URL', () => {
  const params = { text: 'a&b=c? #d+%', regex: '1', labels: 'app in (a,b)' };
  const route = parse(href({ page: 'logs', scope: 'shop', params: { ...params, pod: '' } }));
  expect(route.params).toEqual(params);
  expect(query(route.params, route.scope)).toEqual({
    source: 'containers', namespace: 'shop', labelSelector: 'app in (a,b)', regex: params.text, ignoreCase: 'true', sinceSeconds: '3600',
  });
});

test('filters of another source are not sent', () => {
  expect(query({ source: 'hosts', pod: 'web', node: 'm1', text: 'X', case: '1', last: '60' }, 'shop')).toEqual({
    source: 'hosts', node: 'm1', text: 'X', sinceSeconds: '60',
  });
});

test('a quoted field value may contain spaces', () => {
  expect(apiQuery({ fields: ' level!=info  msg="timed out" a="b' }, '').getAll('field')).toEqual(['level!=info', 'msg=timed out', 'a="b']);
});

test('a range without a start is counted back from its end, and the server gets invalid times to reject', () => {
  expect(query({ to: '7200' }).since).toBe('1970-01-01T01:00:00.000Z');
  expect(query({ to: 'noon', last: 'x' })).toMatchObject({ until: 'noon', sinceSeconds: 'x' });
});

test('a fixed range is not followed', () => {
  expect(isFollowing({ follow: '1' })).toBe(true);
  expect(isFollowing({ follow: '1', to: '5' })).toBe(false);
  expect(isFollowing(withRange({ follow: '1' }, '1', '2'))).toBe(false);
});

test('the older page includes the oldest timestamp, unless that would make no progress', () => {
  const oldest = '2026-01-02T03:04:05.000000006Z';
  expect(endOfOlderPage(oldest, '2026-01-02T03:04:06.000000000Z')).toBe('2026-01-02T03:04:05.001Z');
  expect(endOfOlderPage(oldest, '2026-01-02T03:04:05.000000009Z')).toBe(oldest);
});

test('times survive the input field', () => {
  expect(fromLocalInput(toLocalInput('1767323045'))).toBe('2026-01-02T03:04:05.000Z');
  expect([toLocalInput(''), fromLocalInput('')]).toEqual(['', '']);
});
