import { expect, test } from 'vitest';
import type { Thing } from './object';
import { podReader } from './pod';
import { arrange, type Column, rowsOf } from './table';

const NOW = Date.parse('2026-01-01T01:00:00Z');

function ago(seconds: number): string {
  return new Date(NOW - seconds * 1000).toISOString();
}

function columnsNamed(...names: string[]): Column[] {
  return names.map((name) => ({ name, type: 'string', description: '', priority: 0 }));
}

/** The health of a pod whose cells say that all is well. */
function healthOf(ready: 'True' | 'False', container: object): string | undefined {
  const object: Thing = {
    kind: 'Pod',
    metadata: { name: 'p', namespace: 'x', creationTimestamp: ago(3600) },
    spec: { containers: [{ name: 'c' }] },
    status: { conditions: [{ type: 'Ready', status: ready }], containerStatuses: [{ name: 'c', ready: true, ...container }] },
  };
  const pods = rowsOf({ rows: [{ cells: ['p', '1/1', 'Running'], object }] }).map(podReader(columnsNamed('Name', 'Ready', 'Status'), NOW));

  return pods[0]?.health;
}

function restarted(restartCount: number, lastRunSeconds: number, runningSeconds: number): object {
  const terminated = { reason: 'Error', exitCode: 3, startedAt: ago(runningSeconds + lastRunSeconds), finishedAt: ago(runningSeconds) };
  return { restartCount, state: { running: { startedAt: ago(runningSeconds) } }, lastState: { terminated } };
}

test('a pod is ready only if its condition says so', () => {
  const running = { state: { running: { startedAt: ago(3600) } } };

  expect(healthOf('True', running)).toBe('ready');
  expect(healthOf('False', running)).toBe('starting');
});

test('a pod in a crash loop fails between its crashes', () => {
  expect(healthOf('True', restarted(1, 8, 4))).toBe('failing');
  expect(healthOf('True', restarted(5, 120, 119))).toBe('failing');

  expect(healthOf('True', restarted(5, 8, 61))).toBe('ready');
  expect(healthOf('True', restarted(1, 300, 4))).toBe('ready');
  expect(healthOf('True', restarted(5, 3000, 4))).toBe('ready');
});

test('events sort by time, the newest first', () => {
  const event = (age: string, seconds: number) => ({ cells: [age], object: { kind: 'Event', metadata: { name: age }, lastTimestamp: ago(seconds) } });
  const rows = rowsOf({ rows: [event('2m', 120), event('10m', 600), event('45s', 45)] });

  for (const column of ['', 'Last Seen']) {
    expect(arrange(rows, columnsNamed('Last Seen'), '', { column, down: false }).map((row) => row.key)).toEqual(['45s', '2m', '10m']);
  }
});
