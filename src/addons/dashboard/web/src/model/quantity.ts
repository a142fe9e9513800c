/** Quantities of the API as numbers, and numbers as people read them. */

const SCALES: Record<string, number> = {
  n: 1e-9, u: 1e-6, m: 1e-3, '': 1, k: 1e3, M: 1e6, G: 1e9, T: 1e12, P: 1e15, E: 1e18,
  Ki: 2 ** 10, Mi: 2 ** 20, Gi: 2 ** 30, Ti: 2 ** 40, Pi: 2 ** 50, Ei: 2 ** 60,
};

export function quantity(value: unknown): number {
  const [, number = '', unit = ''] = /^([+-]?[\d.]+(?:[eE][+-]?\d+)?)([A-Za-z]*)$/.exec(String(value ?? '')) ?? [];
  return Number(number || NaN) * (SCALES[unit] ?? NaN);
}

/** `640 MiB`, `1.5 GiB`. */
export function bytes(count: number): string {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  const step = count < 1 ? 0 : Math.min(units.length - 1, Math.floor(Math.log2(count) / 10));
  const scaled = count / 2 ** (10 * step);
  return `${scaled < 10 && step ? scaled.toFixed(1).replace(/\.0$/, '') : Math.round(scaled)} ${units[step]}`;
}

/** Processors: `0.25`, `12 m` for less than a hundredth. */
export function cores(count: number): string {
  return count > 0 && count < 0.1 ? `${Math.max(1, Math.round(count * 1000))} m` : `${+count.toFixed(2)}`;
}
