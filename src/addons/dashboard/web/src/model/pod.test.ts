import { expect, test } from 'vitest';
import { draw, hit, MOST } from './drawing';
import type { Thing } from './object';
import { selectorText } from './object';
import { containers, explain, health } from './pod';

test('a status is a state of health', () => {
  const of = (status: string, ready: string) => health(status, ready);
  expect([of('Running', '2/2'), of('Running', '1/2'), of('Completed', '0/1'), of('Init:0/2', '0/1')]).toEqual(['ready', 'starting', 'done', 'starting']);
  expect([of('Init:Error', '0/1'), of('Evicted', '0/1'), of('Terminating', '1/1'), of('', '')]).toEqual(['failing', 'failing', 'starting', 'failing']);
});

const pod = (status: object): Thing => ({ metadata: { name: 'p' }, spec: { containers: [{ name: 'c', image: 'i' }] }, status });

test('a pod says why it is not ready', () => {
  const last = { terminated: { reason: 'Error', exitCode: 3 } };
  const waiting = { waiting: { reason: 'CrashLoopBackOff', message: 'back-off 10s restarting failed container=c pod=p_x(1-2)' } };
  const crashing = pod({ containerStatuses: [{ name: 'c', state: waiting, lastState: last, restartCount: 4 }] });
  expect(explain(crashing)).toBe('c: CrashLoopBackOff; back-off 10s; last state: Error, exit code 3');
  expect(containers(crashing)[0]).toMatchObject({ restarts: 4, runs: false, ready: false });
  expect(explain(pod({ message: 'The node was low on memory' }))).toBe('The node was low on memory');
  const conditions = [{ type: 'PodScheduled', status: 'False', message: '0/3 nodes are available' }];
  expect(explain(pod({ conditions }))).toBe('0/3 nodes are available');
  expect(explain({ ...pod({}), spec: { schedulerName: 'nobody' } })).toBe('Waiting for scheduler nobody.');
  expect(explain(pod({ containerStatuses: [{ name: 'c', ready: true, state: { running: {} } }] }))).toBe('');
});

test('any number of pods is a low picture, and each is found in it', () => {
  for (const count of [1, 60, 110, 250, 1000, 100_000]) {
    const drawn = Math.min(count, MOST);
    const picture = draw(Array(count).fill('ready'));
    expect(picture.height, `${count}`).toBeLessThan(300);
    const [x, y] = [((drawn - 1) % picture.columns) * picture.cell, Math.floor((drawn - 1) / picture.columns) * picture.cell];
    expect(hit(picture, count, x + 1, y + 1)).toBe(drawn - 1);
    expect(hit(picture, count, x + 1, y + picture.cell + 1)).toBe(-1);
  }
  expect(draw(['ready', 'failing', 'ready']).paths.map(([name]) => name)).toEqual(['ready', 'failing']);
});

test('selectors are written as the query has them', () => {
  const matchExpressions = [{ key: 'a', operator: 'In', values: ['1', '2'] }, { key: 'b', operator: 'DoesNotExist' }];
  expect(selectorText({ matchLabels: { x: 'y' }, matchExpressions })).toBe('x=y,a in (1,2),!b');
  expect(selectorText({ app: 'web' })).toBe('app=web');
  expect(selectorText(undefined)).toBe('');
});
