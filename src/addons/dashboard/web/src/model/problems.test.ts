import { expect, test } from 'vitest';
import { type Problem, type ProblemList, routeOf, unconfirmedNodes, verdictOf } from './problems';

const CLEAR: ProblemList = { state: 'ok', unknown: null, hidden: [], omitted: 0, problems: [] };

function problem(scope: Problem['scope'], group: string, resource: string, namespace: string): Problem {
  const object = { group, resource, kind: '', namespace, name: 'a' };
  return { id: `${resource}/${namespace}`, reason: '', severity: 'problem', scope, object, summary: '', cause: '', since: null, next: '' };
}

test('only a current list from a master with a quorum is known', () => {
  expect(verdictOf({ list: CLEAR, at: 0 }, 3000, '')).toEqual({ state: 'known', hidden: [], problems: [], omitted: 0 });
  expect(verdictOf({ at: 0 }, 3000, '')).toEqual({ state: 'loading' });

  expect(verdictOf({ list: CLEAR, at: 0 }, 11_000, '').state).toBe('unknown');
  expect(verdictOf({ at: 0 }, 11_000, '').state).toBe('unknown');
  expect(verdictOf({ list: CLEAR, at: 0, failure: 'connection lost' }, 0, '')).toMatchObject({ state: 'unknown', why: 'connection lost' });

  const withoutQuorum: ProblemList = { ...CLEAR, state: 'unknown', unknown: { reason: 'no quorum' } };
  expect(verdictOf({ list: withoutQuorum, at: 0 }, 0, '')).toMatchObject({ state: 'unknown', why: 'no quorum' });
});

test('a namespace hides other workloads, but no problem of the cluster', () => {
  const problems = [problem('cluster', '', 'nodes', ''), problem('workload', '', 'persistentvolumes', ''), problem('workload', '', 'pods', 'shop'), problem('workload', '', 'pods', 'other')];

  expect(verdictOf({ list: { ...CLEAR, state: 'problems', problems }, at: 0 }, 0, 'shop')).toMatchObject({ problems: problems.slice(0, 3) });
});

test('a problem links to its object if the API has it', () => {
  expect(routeOf(problem('workload', 'apps', 'deployments', 'shop'))).toEqual({ page: 'deployments.apps', namespace: 'shop', name: 'a' });
  expect(routeOf(problem('cluster', '', '', ''))).toBeUndefined();
});

test('a node is unconfirmed only while the masters say so', () => {
  const lost = { ...problem('cluster', '', 'nodes', ''), reason: 'NodeNotReady' };
  const names = (one: Problem): string[] => [...unconfirmedNodes({ list: { ...CLEAR, problems: [one] }, at: 0 })];

  expect([names(lost), names({ ...lost, reason: 'NodeUnconfirmed' })]).toEqual([[], ['a']]);
});
