import { expect, test } from 'vitest';
import { forPeople, placeAt } from './yaml';

test('people see no managed fields', () => {
  const yaml = 'metadata:\n  managedFields:\n  - apiVersion: v1\n    fieldsV1:\n      f:x: {}\n  name: a\nspec: {}\n';
  expect(forPeople(yaml)).toBe('metadata:\n  name: a\nspec: {}\n');
  expect(forPeople('a: b')).toBe('a: b');
});

test('the cursor is in a place of the schema', () => {
  const place = (text: string) => {
    const found = placeAt(text, text.length);
    return found && `${found.path.join('.')} ${found.begun}${found.value ? ' =' : ''}`;
  };
  const pod = 'apiVersion: v1\nmetadata:\n  name: x\nspec:\n  containers:\n  - name: a\n    env:\n      - name: X\n        value: y\n';
  expect(place('ki')).toBe(' ki');
  expect(place(`${pod}    im`)).toBe('spec.containers.[] im');
  expect(place(`${pod}  - `)).toBe('spec.containers.[] ');
  expect(place(`${pod}  - name: b\n    ports:\n    - `)).toBe('spec.containers.[].ports.[] ');
  expect(place(`${pod}      - name: Z\n        va`)).toBe('spec.containers.[].env.[] va');
  expect(place(`${pod}  res`)).toBe('spec res');
  expect(place(`${pod}  restartPolicy: Al`)).toBe('spec.restartPolicy Al =');
  expect(place(`${pod}---\nsp`)).toBe(' sp');
  expect(place(`${pod}# a: comment`)).toBeUndefined();
});
