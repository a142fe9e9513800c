/** Many pods as few shapes: one path for all that are alike, however many there are. */

import type { Health } from './pod';

export const WIDTH = 224;
/** Sizes of a pod's cell; the largest that keeps the picture low. */
const CELLS = [20, 16, 14, 8, 7, 4];
const LOW = 112;
/** So many are drawn. */
export const MOST = 1500;

export interface Drawing {
  cell: number;
  columns: number;
  height: number;
  paths: [Health, string][];
}

export function draw(pods: Health[]): Drawing {
  const drawn = pods.slice(0, MOST);
  const rows = (cell: number) => Math.ceil(drawn.length / Math.floor(WIDTH / cell));
  const cell = CELLS.find((size) => rows(size) * size <= LOW) ?? CELLS.at(-1)!;
  const columns = Math.floor(WIDTH / cell);
  const gap = cell > 14 ? 3 : cell > 4 ? 2 : 1;
  const size = cell - gap;
  const paths: Record<Health, string> = { ready: '', done: '', starting: '', failing: '' };
  drawn.forEach((health, at) => {
    const x = (at % columns) * cell;
    const y = Math.floor(at / columns) * cell;
    paths[health] += shape(health, x, y, size);
  });
  const found = Object.entries(paths).filter(([, path]) => path) as [Health, string][];
  return { cell, columns, height: rows(cell) * cell, paths: found };
}

/** Filled, hollow, crossed and small: told apart without colours. */
function shape(health: Health, x: number, y: number, size: number): string {
  const square = (inset: number) => {
    const side = size - 2 * inset;
    return `M${x + inset} ${y + inset}h${side}v${side}h-${side}z`;
  };
  if (size < 4 || health === 'ready') return square(0);
  if (health === 'done') return square(size / 3);
  if (health === 'starting') return square(0.75);
  const side = size - 2;
  return `M${x + 1} ${y + 1}l${side} ${side}m0 -${side}l-${side} ${side}`;
}

/** Which pod is at a point of the drawing; -1: none. */
export function hit(drawing: Drawing, count: number, x: number, y: number): number {
  const at = Math.floor(y / drawing.cell) * drawing.columns + Math.floor(x / drawing.cell);
  return x >= 0 && y >= 0 && x < drawing.columns * drawing.cell && at < Math.min(count, MOST) ? at : -1;
}
