/** What is not well, and why. */

import { leaderOf, type Masters, stateOf } from './masters';
import { at, keyOf, text, type Thing } from './object';
import { type PodRow, workload } from './pod';
import type { Route } from './route';
import { span } from './time';

export interface Problem {
  key: string;
  /** Something does not work; else it may soon not. */
  grave: boolean;
  what: string;
  /** Empty: only the object itself can tell. */
  why: string;
  route?: Partial<Route>;
  /** `namespace/name` of a pod that can say why. */
  pod?: string;
}

/** A pod that starts has so long. */
const PATIENCE = 60_000;
/** A warning is news for so long. */
const NEWS = 600_000;
const SOON_DAYS = 30;

export function mastersProblems(masters: Masters): Problem[] {
  const { members } = masters;
  const found: Problem[] = [];
  const votes = members.filter((master) => master.voter);
  const answer = votes.filter((master) => !master.error);
  const needed = Math.floor(votes.length / 2) + 1;
  if (answer.length < needed) {
    const names = answer.map((master) => master.name).join(' and ') || 'none';
    const why = `Quorum requires ${needed} of ${votes.length} voting masters; reachable: ${names}. Writes fail until quorum is restored.`;
    found.push({ key: 'quorum', grave: true, what: 'Quorum lost', why });
  } else if (!leaderOf(masters)) {
    found.push({ key: 'leader', grave: true, what: 'No leader elected', why: 'A leader election is in progress. It usually takes less than a second.' });
  }
  for (const master of members) {
    const { well, word } = stateOf(master);
    const { name } = master;
    if (!well) {
      const behind = `${master.lag} log entries behind the leader.`;
      const why = master.error || master.reason || behind;
      found.push({ key: `master ${name}`, grave: word !== 'catching up', what: `Master ${name}: ${word}`, why });
    }
    const days = master.certificateDays ?? SOON_DAYS;
    if (days < SOON_DAYS) {
      const when = days < 0 ? 'has expired' : `expires in ${days} days`;
      const why = 'Automatic renewal has not extended it. `raftsman status` shows why.';
      found.push({ key: `certificate ${name}`, grave: days < 0, what: `Master ${name}: certificate ${when}`, why });
    }
    if (master.diskTotal && (master.diskFree ?? 0) / master.diskTotal < 0.05) {
      const why = 'A master with a full disk rejects writes.';
      found.push({ key: `disk ${name}`, grave: false, what: `Master ${name}: disk is almost full`, why });
    }
  }
  return found;
}

export function nodesProblems(nodes: Thing[]): Problem[] {
  return nodes.flatMap((node): Problem[] => {
    const { name } = node.metadata;
    const route = { page: 'nodes', name };
    const conditions = (at(node, 'status', 'conditions') ?? []) as Record<string, string>[];
    const ready = conditions.find((one) => one.type === 'Ready');
    if (ready?.status !== 'True') {
      const silent = ready?.status === 'Unknown' ? 'is unreachable' : 'is not ready';
      return [{ key: `node ${name}`, grave: true, what: `Node ${name} ${silent}`, why: ready?.message ?? '', route }];
    }
    const others = conditions.filter((one) => one.type !== 'Ready' && one.status === 'True');
    return others.map((one) => ({
      key: `node ${name} ${one.type}`,
      grave: false,
      what: `Node ${name}: ${one.type}`,
      why: one.message ?? '',
      route,
    }));
  });
}

/** Pods that fail in the same way are one problem. */
export function podsProblems(pods: PodRow[], warnings: Thing[], now: number): Problem[] {
  const said = new Map<string, Thing>();
  for (const event of [...warnings].sort((a, b) => lastSeen(a) - lastSeen(b))) {
    // That it is tried again later says nothing: the pod itself knows how it ended.
    const speaks = text(event, 'involvedObject', 'kind') === 'Pod' && text(event, 'reason') !== 'BackOff';
    if (speaks && now - lastSeen(event) <= NEWS) said.set(subject(event), event);
  }
  const groups = new Map<string, PodRow[]>();
  for (const pod of pods) {
    const { meta } = pod.row;
    const age = now - Date.parse(meta.deletionTimestamp ?? meta.creationTimestamp ?? '');
    if (pod.health !== 'failing' && !(pod.health === 'starting' && age > PATIENCE)) continue;
    const of = workload(meta);
    const key = [meta.namespace, of?.kind ?? 'Pod', of?.name ?? meta.name, stateOfPod(pod)].join(' ');
    const alone = of ? key : [meta.namespace, 'alone', stateOfPod(pod)].join(' ');
    const group = groups.get(alone);
    if (group) group.push(pod);
    else groups.set(alone, [pod]);
  }
  return [...groups].map(([key, group]): Problem => {
    const [first] = group as [PodRow, ...PodRow[]];
    const { meta } = first.row;
    const of = workload(meta);
    const state = stateOfPod(first);
    const name = group.length === 1 ? `Pod ${meta.name}` : `${group.length} pods${of ? ` of ${of.kind} ${of.name}` : ''}`;
    const why = group.map((pod) => causeOf(pod, said.get(pod.row.key))).find(Boolean) ?? '';
    const one = { page: 'pods', namespace: meta.namespace, name: meta.name };
    const all = { page: 'pods', scope: meta.namespace, filter: of ? `${of.name} ${first.status}` : first.status };
    return {
      key: `pods ${key}`,
      grave: first.health === 'failing',
      what: `${name} in ${meta.namespace}: ${state}`,
      why,
      route: group.length === 1 ? one : all,
      pod: why ? undefined : first.row.key,
    };
  });
}

function stateOfPod(pod: PodRow): string {
  if (pod.status !== 'Running') return pod.status;
  return pod.health === 'failing' ? 'restarted after a crash' : 'running, not ready';
}

/** The pod's own explanation, and its last warning unless that is about an earlier run or an earlier pod of this name. */
function causeOf({ row }: PodRow, warning: Thing | undefined): string {
  const own = row.details?.pod?.why ?? '';
  const since = Math.max(row.details?.pod?.causesSince ?? 0, Date.parse(row.meta.creationTimestamp ?? '') || 0);
  const message = warning && lastSeen(warning) >= since ? text(warning, 'message') : '';
  return own.includes(message) ? own : [message, own].filter(Boolean).join('; ');
}

/** What was warned of lately beside pods, which speak for themselves, the newest first. */
export function warningsProblems(warnings: Thing[], now: number): Problem[] {
  const newest = new Map<string, Thing>();
  for (const event of [...warnings].sort((a, b) => lastSeen(a) - lastSeen(b))) {
    if (text(event, 'involvedObject', 'kind') === 'Pod' || now - lastSeen(event) > NEWS) continue;
    newest.set(`${text(event, 'involvedObject', 'kind')} ${subject(event)} ${text(event, 'reason')}`, event);
  }
  return [...newest].reverse().map(([key, event]) => {
    const namespace = text(event, 'involvedObject', 'namespace');
    const where = namespace && ` in ${namespace}`;
    const what = `${text(event, 'involvedObject', 'kind')} ${text(event, 'involvedObject', 'name')}${where}: ${text(event, 'reason')}`;
    const why = `${text(event, 'message')} (${span(now - lastSeen(event))} ago)`;
    return { key: `event ${key}`, grave: false, what, why };
  });
}

export function lastSeen(event: Thing): number {
  const times = [at(event, 'series', 'lastObservedTime'), event.lastTimestamp, event.deprecatedLastTimestamp, event.eventTime, event.metadata.creationTimestamp];
  return Date.parse(String(times.find(Boolean) ?? '')) || 0;
}

function subject(event: Thing): string {
  return keyOf({ name: text(event, 'involvedObject', 'name'), namespace: text(event, 'involvedObject', 'namespace') });
}
