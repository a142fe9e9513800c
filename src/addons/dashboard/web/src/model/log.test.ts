import { expect, test } from 'vitest';
import { LogReader } from './log';

test('a log goes on where it broke', () => {
  const log = new LogReader();
  const texts = (...lines: string[]) => log.read(lines).map((line) => line.text);
  expect(texts('1 a', '2 b', '2 b', '2 \x1b[31mred\x1b[0m text\r')).toEqual(['a', 'b', 'b', 'red text']);
  expect(log.resume()).toBe('2');
  expect(texts('1 a', '2 b', '2 b', '2 c', '3 d')).toEqual(['c', 'd']);
});
