/** Spans of time as people say them. */

const UNITS: [string, number][] = [
  ['d', 86_400],
  ['h', 3600],
  ['min', 60],
  ['s', 1],
];

/** The two largest units while they matter: `2 min 5 s`, `3 d 4 h`, `40 d`. */
export function span(ms: number): string {
  const seconds = Math.max(0, Math.floor(ms / 1000));
  const first = UNITS.findIndex(([, size]) => seconds >= size);
  const [unit, size] = UNITS[first] ?? ['s', 1];
  const whole = Math.floor(seconds / size);
  const next = UNITS[first + 1];
  const rest = next && whole < 10 ? Math.floor((seconds % size) / next[1]) : 0;
  return rest && next ? `${whole} ${unit} ${rest} ${next[0]}` : `${whole} ${unit}`;
}

/** Since a time of the API. */
export function since(time: string | null | undefined, now: number): string {
  const then = Date.parse(time ?? '');
  return Number.isNaN(then) ? '' : span(now - then);
}
