import { expect, test } from 'vitest';
import { Refused } from '../api/status';
import { bucketRange, MAX_LINES, printable, Results, search, summary } from './log_results';

const stream = (id: string, source = 'containers') => JSON.stringify({ type: 'stream', id, source, node: 'n1' });
const line = (id: string, offset: number, second: number, text = `${id}${offset}`) =>
  JSON.stringify({ type: 'line', stream: id, offset, time: new Date(second * 1000).toISOString(), channel: 'stdout', text });
const END = '{"type":"end","truncated":false}';
const texts = (results: Results) => results.lines.map((one) => one.text);

/** Runs a search against scripted responses. An Error among the frames breaks the connection. */
async function run(query: string, responses: (string | Error)[][]) {
  const results = new Results();
  const queries: string[] = [];
  const stop = new AbortController();
  async function* open(next: URLSearchParams) {
    queries.push(decodeURIComponent(`${next}`));
    const response = responses.shift();
    if (!response) stop.abort();
    for (const frame of response ?? []) {
      if (frame instanceof Error) throw frame;
      yield [frame];
    }
  }
  await search({ open, recovered: async () => undefined }, new URLSearchParams(query), results, () => undefined, stop.signal);
  return { results, queries };
}

test('following resumes after a lost connection, and shows each line once and in order', async () => {
  const { results, queries } = await run('sinceSeconds=60&follow=true', [
    [stream('a'), line('a', 0, 100), END, line('a', 1, 102), new Error('lost')],
    [new Refused(503, '', 'no leader')],
    [stream('a'), stream('b'), line('a', 0, 100), line('b', 0, 101), line('a', 1, 102), END, line('a', 2, 103)],
  ]);
  expect(texts(results)).toEqual(['a0', 'b0', 'a1', 'a2']);
  expect(queries[2]).toBe(queries[0]);
});

test('a host that responds after reconnecting is no longer named', async () => {
  const warning = '{"type":"warning","host":"n2","message":"no response"}';
  const { results } = await run('follow=true', [[warning, END], [END, '{"type":"error","message":"denied"}']]);
  expect(results.warnings.size).toBe(0);
});

test('a response without an end is reported as incomplete', async () => {
  const { results, queries } = await run('', [[stream('a'), line('a', 0, 1)]]);
  expect([results.state, texts(results), queries.length]).toEqual(['failed', ['a0'], 1]);
  expect(results.error).toContain('incomplete');
});

test('following stops when access is denied or withdrawn', async () => {
  for (const response of [[new Refused(403, 'Forbidden', 'denied')], [END, '{"type":"error","message":"denied"}']]) {
    const { results, queries } = await run('follow=true', [response]);
    expect([results.state, results.error, queries.length]).toEqual(['failed', 'denied', 1]);
  }
});

test('a silent host is named, and unknown frames are ignored', async () => {
  const { results } = await run('', [['{"type":"warning","host":"n2","message":"no response"}', '{"type":"new"}', '', END]]);
  expect([results.state, [...results.warnings]]).toEqual(['complete', [['n2', 'no response']]]);
});

test('only the newest lines are kept', () => {
  const results = new Results();
  results.add([stream('a'), ...Array.from({ length: MAX_LINES }, (_, at) => line('a', at, 1))]);
  expect(results.truncated).toBe(false);
  results.add([line('a', MAX_LINES, 1)]);
  results.add([line('a', 0, 1)]);
  expect([results.truncated, results.lines.length, results.lines[0]?.offset]).toEqual([true, MAX_LINES, 1]);
});

test('escapes and reordering characters cannot disguise a line', () => {
  expect(printable('\x1b[31mred\x1b[0m\t<b>\x08\u202eok\nnext')).toBe('red\t<b>\\u0008\\u202eok\\u000anext');
});

test('an Event is summarized, and another line shows its message', () => {
  const event = JSON.stringify({ type: 'Warning', reason: 'BackOff', involvedObject: { kind: 'Pod', name: 'web' }, message: 'restarting' });
  const results = new Results();
  results.add([stream('e', 'events'), stream('c'), line('e', 0, 1, event), line('e', 1, 2, 'null'), line('e', 2, 3, '{'), line('c', 0, 4, event)]);
  expect(results.lines.map(summary)).toEqual(['Warning BackOff Pod/web: restarting', 'null', '{', 'restarting']);
});

test('buckets divide the range evenly', () => {
  const histogram = { since: '2026-01-01T00:00:00.000000000Z', until: '2026-01-01T00:00:01.000000000Z', counts: [0, 0, 0], warnings: [] };
  expect(bucketRange(histogram, 1)).toEqual(['2026-01-01T00:00:00.333Z', '2026-01-01T00:00:00.667Z']);
});
