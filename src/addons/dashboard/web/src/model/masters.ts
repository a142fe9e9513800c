/** The masters, as they know one another. */

export interface Master {
  id: number;
  name: string;
  /** `host:port` of its peer service. */
  address: string;
  role: 'leader' | 'voter' | 'learner';
  voter: boolean;
  /** Entries of the log that it does not have yet, as the leader knows. */
  lag?: number | null;
  ready?: boolean;
  /** Why it is not ready. */
  reason?: string;
  /** Why it did not answer. */
  error?: string;
  /** Its last good backup in each destination. */
  backups?: { destination: string; ageSeconds: number | null; overdue: boolean }[] | null;
  version?: string;
  applied?: number;
  revision?: number;
  diskFree?: number;
}

export interface Masters {
  leader: number | null;
  term: number;
  members: Master[];
  /** `host:port` that the leader carries. */
  virtualAddress?: string | null;
  leaderChange?: { why: string; agoMillis: number } | null;
}

/** Below this a master is as good as up to date: entries are on their way all the time. */
const BEHIND = 200;

/** One word or two on how a master is. */
export function stateOf(master: Master): { well: boolean; word: string } {
  if (master.error) return { well: false, word: 'unreachable' };
  if (!master.ready) return { well: false, word: 'not ready' };
  if ((master.lag ?? 0) > BEHIND) return { well: false, word: 'catching up' };
  return { well: true, word: 'ready' };
}

/** Who leads, if that one answers: the others go on naming one that is gone. */
export function leaderOf(masters: Masters): Master | undefined {
  return masters.members.find((master) => master.id === masters.leader && !master.error);
}

/**
 * Where browsers reach a master: the API's port is the same on all. `answering` is the `host:port` that a master reported
 * for itself. The page's own address may be a proxy's.
 */
export function origin(master: Master, answering: string): string {
  const host = master.address.slice(0, master.address.lastIndexOf(':'));
  return `https://${host}${/:\d+$/.exec(answering)?.[0] ?? ''}`;
}
