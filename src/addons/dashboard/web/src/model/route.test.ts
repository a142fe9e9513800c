import { expect, test } from 'vitest';
import { idOf, kindsOf, pathOf } from './kind';
import { href, parse } from './route';

test('what an address says is what it was made of', () => {
  for (const route of [
    { page: 'overview', scope: 'a b' },
    { page: 'pods', scope: 'x', filter: 'app=web 1/1' },
    { page: 'nodes', name: 'n1', tab: 'yaml' },
    { page: 'deployments.apps', namespace: 'x', name: 'a/b?c#d' },
  ]) {
    expect(parse(href(route))).toMatchObject(route);
  }
  expect(parse('').page).toBe('overview');
  expect(parse('#/pods/%').namespace).toBe('%');
});

test('kinds have the path of their preferred version', () => {
  const resource = (name: string, verbs: string[]) => ({ resource: name, responseKind: { kind: 'X' }, scope: 'Namespaced', verbs });
  const versions = [
    { version: 'v2', resources: [resource('xs', ['list']), resource('reviews', ['create'])] },
    { version: 'v1', resources: [resource('xs', ['list'])] },
  ];
  const kinds = kindsOf([{ items: [{ metadata: { name: 'g.io' }, versions }] }]);
  expect(kinds.map(idOf)).toEqual(['xs.g.io']);
  expect(pathOf(kinds[0]!)).toBe('/apis/g.io/v2/xs');
  expect(pathOf(kinds[0]!, 'a', 'b/c', 'status')).toBe('/apis/g.io/v2/namespaces/a/xs/b%2Fc/status');
});
