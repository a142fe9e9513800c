/** How a pod is, and why. */

import { at, controllerOf, list, type Meta, text, type Thing } from './object';
import { type Column, reader, type Row } from './table';

/** `ready` and `done` are well, `starting` is for a while, `failing` is not. */
export type Health = 'ready' | 'starting' | 'failing' | 'done';

export interface PodRow {
  row: Row;
  health: Health;
  /** As the server prints it: `CrashLoopBackOff`. */
  status: string;
  ready: string;
  node: string;
}

const FINE_SOON = /^(Pending|ContainerCreating|PodInitializing|Init:\d+\/\d+|Running|Terminating|SchedulingGated)$/;
const DONE = /^(Completed|Succeeded)$/;

export function health(status: string, ready: string): Health {
  const [now, wanted] = ready.split('/');
  if (DONE.test(status)) return 'done';
  if (status === 'Running' && now === wanted) return 'ready';
  return FINE_SOON.test(status) ? 'starting' : 'failing';
}

export function podReader(columns: Column[], now: number): (row: Row) => PodRow {
  const [status, ready, node] = ['Status', 'Ready', 'Node'].map((name) => reader(columns, name));
  return (row) => {
    const said = { status: status!(row), ready: ready!(row), node: node!(row).replace('<none>', '') };
    const details = row.details?.pod;
    if (said.status === 'Running' && details && now < details.crashingUntil) return { row, ...said, health: 'failing' };

    const printed = health(said.status, said.ready);
    return { row, ...said, health: printed === 'ready' && details?.isReady === false ? 'starting' : printed };
  };
}

/** What a pod belongs to, by the name that people gave it. */
export function workload(meta: Meta): { kind: string; name: string } | undefined {
  const owner = controllerOf(meta);
  const hash = meta.labels?.['pod-template-hash'];
  if (owner?.kind === 'ReplicaSet' && hash && owner.name.endsWith(`-${hash}`)) {
    return { kind: 'Deployment', name: owner.name.slice(0, -hash.length - 1) };
  }
  return owner && { kind: owner.kind, name: owner.name };
}

export interface ContainerState {
  name: string;
  image: string;
  init: boolean;
  ready: boolean;
  runs: boolean;
  restarts: number;
  /** `Running`, `CrashLoopBackOff`, `Error, exit code 1`. */
  state: string;
  /** What was said to it. */
  why: string;
}

function ended(state: unknown): string {
  const code = text(state, 'terminated', 'exitCode');
  const reason = text(state, 'terminated', 'reason') || 'Terminated';
  return reason === 'Completed' ? reason : `${reason}, exit code ${code}`;
}

/** What is said to a state; of a pause between two runs only how long it is, for the pod and the container are known. */
function saidTo(state: unknown): string {
  const message = text(state, 'waiting', 'message') || text(state, 'terminated', 'message');
  return message.replace(/ restarting failed container=.*/, '');
}

/** The containers in the order in which they run. */
export function containers(pod: Thing): ContainerState[] {
  const of = (spec: string, status: string, init: boolean) =>
    list(pod, 'spec', spec).map((one): ContainerState => {
      const name = text(one, 'name');
      const said = list(pod, 'status', status).find((other) => text(other, 'name') === name);
      const [state, last] = [at(said, 'state'), at(said, 'lastState')];
      const before = at(last, 'terminated') ? `last state: ${[ended(last), text(last, 'terminated', 'message')].filter(Boolean).join(': ')}` : '';
      const kind = Object.keys(state ?? {})[0];
      const now = { running: 'Running', waiting: text(state, 'waiting', 'reason') || 'Waiting', terminated: ended(state) }[kind ?? ''];
      return {
        name,
        image: text(one, 'image'),
        init,
        ready: text(said, 'ready') === 'true',
        runs: kind === 'running',
        restarts: Number(text(said, 'restartCount')) || 0,
        state: now ?? 'Not started',
        why: [saidTo(state), before].filter(Boolean).join('; '),
      };
    });
  return [
    ...of('initContainers', 'initContainerStatuses', true),
    ...of('containers', 'containerStatuses', false),
    ...of('ephemeralContainers', 'ephemeralContainerStatuses', false),
  ];
}

/** Why a pod is not ready, in one sentence; empty: it says nothing. */
export function explain(pod: Thing): string {
  const own = text(pod, 'status', 'message');
  if (own) return own;
  const stuck = containers(pod).find((one) => !one.ready && one.state !== 'Completed' && (one.why || !one.runs));
  if (stuck && stuck.state !== 'Not started' && stuck.state !== 'ContainerCreating') {
    return `${stuck.name}: ${[stuck.state, stuck.why].filter(Boolean).join('; ')}`;
  }
  const conditions = list(pod, 'status', 'conditions').filter((one) => text(one, 'status') === 'False');
  const said = ['PodScheduled', 'Initialized', 'ContainersReady', 'Ready'].map((type) =>
    text(conditions.find((one) => text(one, 'type') === type), 'message'),
  );
  const scheduler = text(pod, 'spec', 'schedulerName');
  const waits = !text(pod, 'spec', 'nodeName') && scheduler && scheduler !== 'default-scheduler';
  const reason = said.find(Boolean) || (waits ? `Waiting for scheduler ${scheduler}.` : '');
  if (reason) return reason;

  if (isOverruled(pod)) return 'The pod is not ready although its containers last were. Check its node and readiness gates.';

  const restarted = containers(pod).find((one) => one.runs && one.why);
  return restarted ? `${restarted.name}: ${restarted.state}; ${restarted.why}` : '';
}

/** Whether the pod is not ready although all its containers say that they are, as they still do on a dead node. */
export function isOverruled(pod: Thing): boolean {
  const statuses = list(pod, 'status', 'containerStatuses');
  const ready = list(pod, 'status', 'conditions').find((one) => text(one, 'type') === 'Ready');
  return !!ready && text(ready, 'status') !== 'True' && statuses.length > 0 && statuses.every((one) => text(one, 'ready') === 'true');
}
