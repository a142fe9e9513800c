import { expect, test } from 'vitest';
import { parseYaml, printYaml } from './document';

test('printing keeps values that the library would change', () => {
  const cases = [
    ['a: "x\\Ny"\n', 'a: "x\\u0085y"\n'],
    ['a: "x\\x7Fy"\n', 'a: "x\\u007fy"\n'],
    ['a: |2\n  \tx\n', 'a: "\\tx\\n"\n'],
    ['a: |\n  x\n  y\n', 'a: |\n  x\n  y\n'],
  ];

  for (const [text, printed] of cases) {
    expect(printYaml(parseYaml(text ?? ''))).toBe(printed);
  }
});
