/** A line over time. */

export interface Point {
  time: number;
  value: number;
}

/** The path of the points in a box of this size, the last hour wide; gaps where nothing was measured. */
export function line(points: Point[], most: number, end: number, width: number, height: number): string {
  const HOUR = 3_600_000;
  const GAP = 180_000;
  const x = (time: number) => +(width * (1 - (end - time) / HOUR)).toFixed(1);
  const y = (value: number) => +(height * (1 - value / (most || 1))).toFixed(1);
  return points
    .filter((point) => end - point.time <= HOUR)
    .map((point, at, all) => {
      const before = all[at - 1];
      return `${!before || point.time - before.time > GAP ? 'M' : 'L'}${x(point.time)} ${y(point.value)}`;
    })
    .join('');
}

/** A round number above the highest, for the top of the box. */
export function ceiling(most: number): number {
  if (!(most > 0)) return 1;
  const step = 10 ** Math.floor(Math.log10(most));
  return [1, 2, 5, 10].map((by) => by * step).find((top) => top >= most)!;
}
