import { expect, test } from 'vitest';
import { bytes, cores, quantity } from './quantity';
import { since, span } from './time';

test('spans have the units that matter', () => {
  const said = [0, 59, 60, 125, 3600, 36_000, 90_000, 86_400 * 40].map((seconds) => span(seconds * 1000));
  expect(said).toEqual(['0 s', '59 s', '1 min', '2 min 5 s', '1 h', '10 h', '1 d 1 h', '40 d']);
  expect(since('1970-01-01T00:00:10Z', 12_500)).toBe('2 s');
  expect(since(null, 0)).toBe('');
});

test('quantities are numbers', () => {
  expect(['250m', '500000000n', '2', '1.5Gi', '3e3', '1k'].map(quantity)).toEqual([0.25, 0.5, 2, 1.5 * 2 ** 30, 3000, 1000]);
  expect(quantity('much')).toBeNaN();
  expect([0, 900, 1536, 640 * 2 ** 20, 3 * 2 ** 41].map(bytes)).toEqual(['0 B', '900 B', '1.5 KiB', '640 MiB', '6 TiB']);
  expect([0, 0.0001, 0.012, 0.25, 12].map(cores)).toEqual(['0', '1 m', '12 m', '0.25', '12']);
});
