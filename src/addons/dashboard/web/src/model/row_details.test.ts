import { expect, test } from 'vitest';
import type { Thing } from './object';
import { podReader } from './pod';
import { podsProblems } from './problems';
import { arrange, type Column, rowsOf } from './table';

const NOW = Date.parse('2026-01-01T01:00:00Z');

function ago(seconds: number): string {
  return new Date(NOW - seconds * 1000).toISOString();
}

function columnsNamed(...names: string[]): Column[] {
  return names.map((name) => ({ name, type: 'string', description: '', priority: 0 }));
}

/** The problems of a pod whose cells say that all is well. */
function problemsOf(ready: 'True' | 'False', container: object, warnings: Thing[] = []): string[] {
  const object: Thing = {
    kind: 'Pod',
    metadata: { name: 'p', namespace: 'x', creationTimestamp: ago(3600) },
    spec: { containers: [{ name: 'c' }] },
    status: { conditions: [{ type: 'Ready', status: ready }], containerStatuses: [{ name: 'c', ready: true, ...container }] },
  };
  const pods = rowsOf({ rows: [{ cells: ['p', '1/1', 'Running'], object }] }).map(podReader(columnsNamed('Name', 'Ready', 'Status'), NOW));

  return podsProblems(pods, warnings, NOW).map((problem) => `${problem.what} (${problem.why})`);
}

function restarted(restartCount: number, lastRunSeconds: number, runningSeconds: number): object {
  const terminated = { reason: 'Error', exitCode: 3, startedAt: ago(runningSeconds + lastRunSeconds), finishedAt: ago(runningSeconds) };
  return { restartCount, state: { running: { startedAt: ago(runningSeconds) } }, lastState: { terminated } };
}

function warning(message: string, secondsAgo: number): Thing {
  return { metadata: { name: message }, involvedObject: { kind: 'Pod', name: 'p', namespace: 'x' }, message, lastTimestamp: ago(secondsAgo) };
}

test('a pod is ready only if its condition says so', () => {
  const running = { state: { running: { startedAt: ago(3600) } } };

  expect(problemsOf('True', running)).toEqual([]);
  expect(problemsOf('False', running)).toEqual(['Pod p in x: running, not ready (The pod is not ready although its containers last were. Check its node and readiness gates.)']);
});

test('a crash loop is a problem between its crashes', () => {
  const problem = 'Pod p in x: restarted after a crash (c: Running; last state: Error, exit code 3)';

  expect(problemsOf('True', restarted(1, 8, 4))).toEqual([problem]);
  expect(problemsOf('True', restarted(5, 120, 119))).toEqual([problem]);

  expect(problemsOf('True', restarted(5, 8, 61))).toEqual([]);
  expect(problemsOf('True', restarted(1, 300, 4))).toEqual([]);
  expect(problemsOf('True', restarted(5, 3000, 4))).toEqual([]);
});

test('a warning from before the last run is not the cause', () => {
  expect(problemsOf('True', restarted(2, 8, 4), [warning('no nodes available', 60)]).join()).not.toContain('no nodes');
  expect(problemsOf('True', restarted(2, 8, 4), [warning('Liveness probe failed', 5)]).join()).toContain('Liveness probe failed');
});

test('events sort by time, the newest first', () => {
  const event = (age: string, seconds: number) => ({ cells: [age], object: { kind: 'Event', metadata: { name: age }, lastTimestamp: ago(seconds) } });
  const rows = rowsOf({ rows: [event('2m', 120), event('10m', 600), event('45s', 45)] });

  for (const column of ['', 'Last Seen']) {
    expect(arrange(rows, columnsNamed('Last Seen'), '', { column, down: false }).map((row) => row.key)).toEqual(['45s', '2m', '10m']);
  }
});
