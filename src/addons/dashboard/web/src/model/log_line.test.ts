import { expect, test } from 'vitest';
import { highlightPattern, parseLine, splitAtMatches } from './log_line';

test('the message is separated from the other fields', () => {
  expect(parseLine('{"msg":"paid 5","order":{"id":9007199254740993}}')).toEqual({ message: 'paid 5', fields: [['order.id', '9007199254740993']] });
  expect(parseLine('level=warn msg="a \\"b\\" c=d"')).toEqual({ message: 'a "b" c=d', fields: [['level', 'warn']] });
  expect(parseLine('INFO dropped event=ping').message).toBe('INFO dropped event=ping');
  expect(parseLine('{"msg":"cut')).toEqual({ message: '{"msg":"cut', fields: [] });
});

test('matches are found as the search finds them', () => {
  expect(splitAtMatches('A.c abc', highlightPattern({ text: 'a.c' }))).toEqual(['', 'A.c', ' abc']);
  expect(splitAtMatches('A.c abc', highlightPattern({ text: 'a.c', regex: '1', case: '1' }))).toEqual(['A.c ', 'abc', '']);
});

test('a link cannot make the browser run a slow or invalid expression', () => {
  for (const text of ['(a+)+$', '.*.*.*x', '(']) expect(highlightPattern({ text, regex: '1' })).toBeUndefined();
});

test('a header is not part of the message', () => {
  expect(parseLine('2026-01-02T13:19:57.225225Z  INFO raftsman_store::member: joined id=2').message).toBe('joined id=2');
  expect(parseLine('E0102 13:00:00.000001       1 sync.go:12] sync failed').message).toBe('sync failed');
});
