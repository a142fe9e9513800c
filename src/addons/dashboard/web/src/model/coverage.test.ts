import { expect, test } from 'vitest';
import { coverageOf, refusalState } from './coverage';

test('only current data gives an all-clear', () => {
  expect(coverageOf({ nodes: 'current', pods: 'current' }, true)).toEqual({ state: 'known', unchecked: [] });
  expect(coverageOf({ nodes: refusalState({ code: 403 }), pods: 'current' }, true)).toEqual({ state: 'known', unchecked: ['nodes'] });
  expect(coverageOf({ nodes: 'loading', pods: 'current' }, true)).toEqual({ state: 'loading' });

  expect(coverageOf({ nodes: 'current', pods: 'current' }, false).state).toBe('unknown');
  expect(coverageOf({ nodes: 'loading', pods: 'stale' }, true)).toEqual({ state: 'unknown', why: 'Failed to refresh pods.' });
  expect(coverageOf({ nodes: 'current', pods: refusalState({ code: 401 }) }, true).state).toBe('unknown');
  expect(coverageOf({ nodes: 'forbidden', pods: 'forbidden' }, true).state).toBe('unknown');
});
