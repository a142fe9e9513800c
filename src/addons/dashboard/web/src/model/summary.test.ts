import { expect, test } from 'vitest';
import { isLarge, type PodSummary, worstNodes } from './summary';

const pods = (total: number, nodes: PodSummary['nodes'] = {}): PodSummary => ({ kind: 'PodSummary', total, ready: 0, unhealthy: 0, phases: {}, nodes });

test('a cluster is large by its pods or by its nodes', () => {
  const items = Array.from({ length: 201 }, (_, at) => ({ metadata: { name: `n${at}` } }));
  expect([isLarge(), isLarge(pods(3000)), isLarge(pods(3001))]).toEqual([false, false, true]);
  expect(isLarge(undefined, { kind: 'NodeSummary', items })).toBe(true);
});

test('nodes are ranked by their unhealthy pods', () => {
  const node = (unhealthy: number) => ({ total: 9, unhealthy });
  const summary = pods(45, { '': node(9), c: node(1), b: node(1), healthy: node(0), worst: node(5) });
  expect(worstNodes(summary, 9).map(([name]) => name)).toEqual(['worst', 'b', 'c']);
  expect(worstNodes(summary, 1)).toHaveLength(1);
});
