import { expect, test } from 'vitest';
import { parse } from 'yaml';
import { joinManifests, parseManifests, typeAt } from './manifests';

function described(input: string): string[] {
  return parseManifests(input).map(({ format, apiVersion, kind, namespace, name }) => `${format} ${apiVersion} ${kind} ${namespace}/${name}`);
}

const POD = 'apiVersion: v1\nkind: Pod\nmetadata: {name: a, namespace: other}\n';
const JSON_POD = JSON.stringify({ apiVersion: 'v1', kind: 'Pod', metadata: { generateName: 'b-', annotations: { note: '"}\\' } } }, null, '\t');

test('the forms that kubectl accepts', () => {
  expect(described(`# comment\n---\n${POD}---\n# nothing\n---\n${POD}...\n---\n`)).toEqual(['yaml v1 Pod other/a', 'yaml v1 Pod other/a']);
  expect(described(` ${JSON_POD}\n${JSON_POD}`)).toEqual(['json v1 Pod /b-', 'json v1 Pod /b-']);
  expect(described(`${JSON_POD}\n---\n${POD}`)).toEqual(['yaml v1 Pod /b-', 'yaml v1 Pod other/a']);
  expect(described('{apiVersion: v1, kind: Pod, metadata: {name: a, namespace: null}}')).toEqual(['yaml v1 Pod /a']);
  expect(described(`{"apiVersion": "v1", "kind": "List", "items": [${JSON_POD}]}`)).toEqual(['yaml v1 Pod /b-']);
  expect(described('apiVersion: v1\nkind: PodList\nitems:\n- metadata: {name: a}')).toEqual(['yaml v1 Pod /a']);
  expect(described('# nothing\n')).toEqual([]);
});

test('a document is sent as written, whatever its values hold', () => {
  const configMap = 'data:\n  file: |\n    ---\n    kind: Pod\n\n  mode: 0400\nkind: ConfigMap\napiVersion: v1\n';
  const manifests = parseManifests(`${configMap}---\n${POD}`);

  expect(manifests.map(({ kind, text, lineOffset }) => [kind, text, lineOffset])).toEqual([['ConfigMap', configMap, 0], ['Pod', `---\n${POD}`, 8]]);
  expect(described(joinManifests(manifests.toReversed()))).toEqual(['yaml v1 Pod other/a', 'yaml v1 ConfigMap /']);
});

test('an item of a list keeps its values and aliases', () => {
  const input = 'kind: List\nitems:\n- metadata: &meta {name: a, namespace: shared}\n- metadata: {<<: *meta, name: b}\n  spec: {a: yes, b: "yes", mode: 0400}';
  const [, second] = parseManifests(input);

  expect(second).toMatchObject({ name: 'b', namespace: 'shared' });
  expect(parse(second?.text ?? '', { version: '1.1' })).toEqual({ metadata: { name: 'b', namespace: 'shared' }, spec: { a: true, b: 'yes', mode: 256 } });
});

test('errors say what is wrong', () => {
  expect(() => parseManifests(`${POD}---\na: b\n c: d\n`)).toThrow(/^line 5, column 4: /);
  expect(() => parseManifests('- a')).toThrow('expected an object');
  expect(() => parseManifests('a: &x [*x]')).toThrow('too many values');
  const doubling = Array.from({ length: 40 }, (_, level) => `a${level + 1}: &a${level + 1} [*a${level}, *a${level}]`);
  expect(() => parseManifests(['a0: &a0 x', ...doubling].join('\n'))).toThrow('too many values');
  expect(() => parseManifests('a: *x')).toThrow('no anchor');
});

test('suggestions are for the document at the cursor', () => {
  const input = `${POD}---\napiVersion: apps/v1\nkind: Deployment\nspe`;
  expect([typeAt(input, 0).kind, typeAt(input, input.length)]).toEqual(['Pod', { apiVersion: 'apps/v1', kind: 'Deployment' }]);
});
