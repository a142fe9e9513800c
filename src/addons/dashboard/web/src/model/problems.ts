/** The masters' list of problems, and what the page may conclude from it. */

import { idOf } from './kind';
import type { Route } from './route';

export interface Problem {
  id: string;
  reason: string;
  severity: 'problem' | 'notice';
  scope: 'cluster' | 'workload';
  /** `resource` is empty for what is not in the API, such as a master. */
  object: { group: string; resource: string; kind: string; namespace: string; name: string };
  summary: string;
  cause: string;
  since: string | null;
  /** A shell command. */
  next: string;
}

export interface ProblemList {
  state: 'ok' | 'problems' | 'unknown';
  unknown: { reason: string } | null;
  /** What the user may not read, or not all of, such as `nodes`. */
  hidden: string[];
  /** The number of problems beyond the list's limit. */
  omitted: number;
  problems: Problem[];
}

/** What the page has of the list. */
export interface Received {
  list?: ProblemList;
  at: number;
  /** Why no newer list will arrive for now. */
  failure?: string;
}

export type Verdict =
  | { state: 'loading' }
  /** The problems are the last known ones. */
  | { state: 'unknown'; why: string; problems: Problem[]; omitted: number }
  | { state: 'known'; hidden: string[]; problems: Problem[]; omitted: number };

/** A master sends the list every few seconds even if nothing has changed. In milliseconds. */
const MAX_SILENCE = 10_000;

/** Only a current list from a master with a quorum is `known`. With a `namespace`, other namespaces' workloads are left out. */
export function verdictOf({ list, at, failure }: Received, now: number, namespace: string): Verdict {
  const isShown = ({ scope, object }: Problem): boolean => !namespace || scope === 'cluster' || ['', namespace].includes(object.namespace);
  const problems = list?.problems.filter(isShown) ?? [];
  const omitted = list?.omitted ?? 0;

  const silence = now - at > MAX_SILENCE ? 'The master does not serve current data.' : undefined;
  const why = failure ?? silence ?? (list?.state === 'unknown' ? (list.unknown?.reason ?? 'The master gives no reason.') : undefined);
  if (why !== undefined) return { state: 'unknown', why, problems, omitted };

  return list ? { state: 'known', hidden: list.hidden, problems, omitted } : { state: 'loading' };
}

/** The nodes that still count as ready, although a new leader has not heard from them. */
export function unconfirmedNodes({ list }: Received): Set<string> {
  return new Set(list?.problems.filter(({ reason }) => reason === 'NodeUnconfirmed').map(({ object }) => object.name));
}

/** The page of a problem's object, if it has one. */
export function routeOf({ object }: Problem): Partial<Route> | undefined {
  if (!object.resource) return undefined;

  return { page: idOf({ plural: object.resource, group: object.group }), namespace: object.namespace, name: object.name };
}
