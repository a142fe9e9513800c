import { expect, test } from 'vitest';
import { changed, diff } from './diff';

test('lines that change are told from those that stay', () => {
  const said = (a: string, b: string) => diff(a.replaceAll(' ', '\n'), b.replaceAll(' ', '\n')).map((line) => line.sign + line.text).join('');
  expect(said('a b c', 'a x c')).toBe(' a-b+x c');
  expect(said('a b c d', 'a c b d')).toMatch(/^ a.* d$/);
  expect(said('a a', 'a a a')).toBe(' a a+a');
  expect(said('a b', 'a b')).toBe(' a b');
  expect(said('a b c d e f', 'b c x e f g')).toBe('-a b c-d+x e f+g');
  const lines = diff('1\n2\n3\n4\n5\n6\n7', '1\n2\n3\n4\n5\n6\nx');
  expect(changed(lines, 1).map((line) => line && line.text)).toEqual(['6', '7', 'x']);
});
