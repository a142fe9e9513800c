/** A node with its pods. */

import { useMemo, useState } from 'preact/hooks';
import { draw, hit, MOST } from '../model/drawing';
import { stateOf } from '../model/node';
import { at, type Thing } from '../model/object';
import type { Health, PodRow } from '../model/pod';
import { go, to } from '../state';
import { Mark } from './mark';

const WORDS: Record<Health, string> = { ready: 'ready', starting: 'not ready', failing: 'failing', done: 'completed' };

interface Props {
  /** Empty: of pods that are on none. */
  name: string;
  node?: Thing;
  /** The user sees nodes. */
  seen: boolean;
  /** The leader has not heard from it yet, whatever its object says. */
  isUnconfirmed?: boolean;
  pods: PodRow[];
}

export function NodeBox({ name, node, seen, isUnconfirmed, pods }: Props) {
  const [pointed, setPointed] = useState(-1);
  const sorted = useMemo(() => pods.sort((a, b) => (a.row.key < b.row.key ? -1 : 1)), [pods]);
  const picture = useMemo(() => draw(sorted.map((pod) => pod.health)), [sorted]);
  const find = (event: MouseEvent) => hit(picture, sorted.length, event.offsetX, event.offsetY);
  const open = (event: MouseEvent) => {
    const pod = sorted[find(event)];
    if (pod) go({ page: 'pods', namespace: pod.row.meta.namespace, name: pod.row.meta.name });
  };
  const counts = useMemo(() => counted(sorted), [sorted]);
  const one = sorted[pointed];
  return (
    <article class={`node ${name ? '' : 'unplaced'}`}>
      <h3>{name ? <a href={to({ page: 'nodes', name })}>{name}</a> : 'Unscheduled'}</h3>
      {seen && <State node={node} isUnconfirmed={isUnconfirmed} />}
      <svg
        width={picture.columns * picture.cell}
        height={picture.height}
        role="img"
        aria-label={counts || 'no pods'}
        onMouseMove={(event) => setPointed(find(event))}
        onMouseLeave={() => setPointed(-1)}
        onClick={open}
      >
        {picture.paths.map(([health, path]) => <path key={health} class={picture.cell > 4 ? health : `${health} tiny`} d={path} />)}
      </svg>
      <p class="caption">
        {one ? `${one.row.meta.name}: ${one.status}, ${WORDS[one.health]}` : <a href={to({ page: 'pods', filter: name || '<none>' })}>{counts || 'no pods'}</a>}
        {!one && sorted.length > MOST && `, showing the first ${MOST}`}
      </p>
    </article>
  );
}

function counted(pods: PodRow[]): string {
  const all = (Object.keys(WORDS) as Health[]).map((health) => [pods.filter((pod) => pod.health === health).length, WORDS[health]]);
  return all.filter(([count]) => count).map(([count, word]) => `${count} ${word}`).join(', ');
}

function State({ node, isUnconfirmed }: Pick<Props, 'node' | 'isUnconfirmed'>) {
  if (!node) return <p class="state"><Mark tone="off" /> Node not found</p>;

  const state = stateOf(node);
  const well = state === 'Ready';
  if (well && isUnconfirmed) return <p class="state"><Mark tone="wait" /> Unknown</p>;

  const closed = at(node, 'spec', 'unschedulable') === true;
  const word = [state, closed && 'SchedulingDisabled'];
  return <p class="state"><Mark tone={!well ? 'bad' : closed ? 'wait' : 'good'} /> {word.filter(Boolean).join(', ')}</p>;
}

export function Legend() {
  return (
    <p class="legend" aria-hidden="true">
      <span><Mark tone="good" /> ready</span>
      <span><Mark tone="wait" /> not ready</span>
      <span><Mark tone="bad" /> failing</span>
      <span><Mark tone="off" /> completed</span>
    </p>
  );
}
