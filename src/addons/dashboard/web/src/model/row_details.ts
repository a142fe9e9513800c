/** What a table row needs of its object, because the server's cells lack it. Only this is kept of the object. */

import { at, lastSeen, list, text, type Thing } from './object';

export interface RowDetails {
  /** By column name, the time whose age the column shows. The server's cells give the age only when the row was sent. */
  times: Record<string, string>;
  pod?: PodDetails;
}

export interface PodDetails {
  /** The `Ready` condition. The cells count ready containers, which a dead node no longer updates. */
  isReady: boolean;
  /** Until this time, the pod counts as crashing even while it runs. */
  crashingUntil: number;
}

/** The collections whose rows need their objects. */
export const DETAILED_PATHS = /^\/(api\/v1|apis\/(events\.k8s\.io|batch)\/v1)(\/namespaces\/[^/]+)?\/(pods|events|cronjobs)$/;

const MINUTE = 60_000;
/** The kubelet resets a container's back-off after it has run for this long. */
const STABLE_RUN = 10 * MINUTE;
/** A container has recovered when it has run this many times as long as before its last crash. */
const RECOVERY_FACTOR = 3;

export function detailsOf(object: Thing): RowDetails | undefined {
  switch (object.kind) {
    case 'Pod':
      return podDetails(object);
    case 'Event':
      return { times: { 'Last Seen': new Date(lastSeen(object)).toISOString() } };
    case 'CronJob':
      return { times: { 'Last Schedule': text(object, 'status', 'lastScheduleTime') } };
    default:
      return undefined;
  }
}

function podDetails(pod: Thing): RowDetails {
  const statuses = [...list(pod, 'status', 'initContainerStatuses'), ...list(pod, 'status', 'containerStatuses')];
  const lastRuns = statuses.map((status) => at(status, 'lastState', 'terminated'));
  const lastRestart = lastRuns.map((run) => text(run, 'finishedAt')).sort().at(-1) ?? '';

  const isReady = list(pod, 'status', 'conditions').some((condition) => text(condition, 'type') === 'Ready' && text(condition, 'status') === 'True');
  const crashingUntil = Math.max(0, ...statuses.map(crashLoopEnd));

  return { times: { Restarts: lastRestart }, pod: { isReady, crashingUntil } };
}

/** When a running container will have outlived its crash loop. Returns 0 if it is in none. */
function crashLoopEnd(status: unknown): number {
  const lastRun = at(status, 'lastState', 'terminated');
  const startedAt = timeAt(status, 'state', 'running', 'startedAt');
  if (!lastRun || !startedAt) return 0;

  // One restart after a longer run, as after a reboot, is no loop.
  const lastDuration = timeAt(lastRun, 'finishedAt') - timeAt(lastRun, 'startedAt');
  const limit = Number(text(status, 'restartCount')) > 1 ? STABLE_RUN : MINUTE;
  if (lastDuration >= limit) return 0;

  return startedAt + Math.min(STABLE_RUN, Math.max(MINUTE, lastDuration * RECOVERY_FACTOR));
}

/** Returns 0 if the field is missing. */
function timeAt(value: unknown, ...path: string[]): number {
  return Date.parse(text(value, ...path)) || 0;
}
