import { expect, test } from 'vitest';
import { parse, stringify } from 'yaml';
import { withoutMetadata, withResourceVersion } from './metadata';

const LINES = ['  resourceVersion: v7', 'metadata:', '  managedFields:', '  - manager: x', '    generation: 3', '---', '# note', '', 'é😀'];

/** Every text of two of those lines. */
const TEXTS = LINES.flatMap((first) => LINES.map((second) => `top\n${first}\n${second}\n`));

test('only the fields of the object itself change', () => {
  for (const [index, text] of TEXTS.entries()) {
    const kept = { annotations: { note: text, resourceVersion: 'mine' }, name: 'a' };
    const managedFields = [{ manager: 'kubectl', fieldsV1: { 'f:data': {} } }];
    const rest = { spec: { template: { metadata: { generation: 1, managedFields } } } };

    // The fields come first, in the middle or last in their mapping.
    const metadata = index % 2 ? { generation: 2, ...kept, resourceVersion: '5', managedFields } : { managedFields, resourceVersion: '5', ...kept, generation: 2 };
    const options = { indentSeq: index % 3 === 0, aliasDuplicateObjects: false };
    const yaml = stringify({ data: { file: text }, metadata, ...rest }, options);

    const shown = withoutMetadata(yaml, 'managedFields');
    const sent: unknown = parse(withResourceVersion(shown, '9'));
    expect(sent).toEqual({ data: { file: text }, metadata: { ...kept, generation: 2, resourceVersion: '9' }, ...rest });

    const compared = withoutMetadata(shown, 'resourceVersion', 'generation');
    expect(compared).toBe(stringify({ data: { file: text }, metadata: kept, ...rest }, options));
  }
});

test('what the user wrote stays as written', () => {
  const yaml = (version: string) => `# mine\ndata: {a: yes, b: 010}\nmetadata: { name: a,  resourceVersion: ${version} } # too\n`;
  expect(withResourceVersion(yaml('5'), '9')).toBe(yaml('"9"'));

  for (const other of ['a: b', '- a', '', 'metadata:\n  resourceVersion: "5"\n a: [']) {
    expect(withResourceVersion(other, '9')).toBe(other);
  }
});

test('a removed resource version is put back', () => {
  const texts = ['metadata:\n    name: a\n', 'metadata: {name: a}', '{"metadata": {"name": "a"}}', 'metadata:\n  resourceVersion:\n  name: a\n'];
  for (const text of texts) {
    expect(parse(withResourceVersion(text, '9')), text).toEqual({ metadata: { name: 'a', resourceVersion: '9' } });
  }
});
