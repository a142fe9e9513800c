import { expect, test } from 'vitest';
import { hints, schemaOf, type Schemas } from './schema';

const schemas: Schemas = {
  Pod: {
    properties: { metadata: {}, spec: { allOf: [{ $ref: '#/components/schemas/Spec' }], description: 'what is wanted' } },
    'x-kubernetes-group-version-kind': [{ group: '', version: 'v1', kind: 'Pod' }],
  },
  Spec: {
    type: 'object',
    required: ['containers'],
    properties: {
      activeDeadlineSeconds: { type: 'integer' },
      containers: { type: 'array', items: { allOf: [{ $ref: '#/components/schemas/Container' }] } },
      hostNetwork: { type: 'boolean' },
      nodeSelector: { type: 'object', additionalProperties: { type: 'string' } },
    },
  },
  Container: { type: 'object', properties: { image: { type: 'string' }, pullPolicy: { type: 'string', enum: ['Always', 'Never'] } } },
};

test('a place has the fields and values of its schema', () => {
  const pod = schemaOf(schemas, '', 'v1', 'Pod')!;
  const words = (path: string[], begun = '', value = false) => hints(schemas, pod, path, begun, value).map((hint) => hint.word);
  expect(words([], 'sp')).toEqual(['spec']);
  expect(words(['spec'])).toEqual(['containers', 'activeDeadlineSeconds', 'hostNetwork', 'nodeSelector']);
  expect(words(['spec'], 'n')).toEqual(['nodeSelector', 'containers', 'activeDeadlineSeconds', 'hostNetwork'].filter((word) => word.includes('n') || word.includes('N')));
  expect(words(['spec', 'containers', '[]'], 'im')).toEqual(['image']);
  expect(words(['spec', 'containers', '[]', 'pullPolicy'], 'n', true)).toEqual(['Never']);
  expect(words(['spec', 'hostNetwork'], '', true)).toEqual(['true', 'false']);
  expect(words(['spec', 'nodeSelector', 'x'])).toEqual([]);
  expect(words(['none', 'of', 'this'])).toEqual([]);
  expect(hints(schemas, pod, ['spec'], 'containers', false)[0]).toMatchObject({ insert: 'containers:\n- ', type: 'array, required' });
  expect(schemaOf(schemas, 'x', 'v1', 'Pod')).toBeUndefined();
});
