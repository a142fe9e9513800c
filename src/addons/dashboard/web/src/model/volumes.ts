/** Claims with their volumes, and what their backups are worth. */

import { at, list, text, type Thing } from './object';

type Quality = 'Missing' | 'Partial' | 'Inconsistent' | 'Consistent';

interface Run {
  id: string;
  /** In Unix seconds. */
  requested: number;
  finished: number | null;
  uncovered: { namespace: string; claim: string; reason: string }[];
}

interface Copy {
  run: string;
  volume: { uid: string };
  quality: Quality;
  reason: string;
}

/** The masters' records of volume backups, the oldest first. */
export interface Listing {
  runs: Run[];
  copies: Copy[];
}

export interface Backup {
  tone: 'good' | 'wait' | 'bad' | 'off';
  word: string;
  why: string;
  /** When the newest consistent copy was requested. */
  consistentAt?: string;
}

/** The health of a replicated volume. */
export interface Replication {
  tone: 'good' | 'wait' | 'bad' | 'off';
  word: string;
  why: string;
}

/** Data on a node that no PersistentVolume places there. */
export interface OrphanRow {
  name: string;
  node: string;
  kind: 'directory' | 'replicated copy';
}

export interface ClaimRow {
  namespace: string;
  name: string;
  phase: string;
  storageClass: string;
  size: string;
  /** Those that hold the volume's directory or its copies. */
  nodes: string[];
  replication?: Replication;
  backup: Backup;
}

const QUALITIES: Record<Quality, Pick<Backup, 'tone' | 'word'>> = {
  Missing: { tone: 'bad', word: 'missing' },
  Partial: { tone: 'bad', word: 'partial' },
  Inconsistent: { tone: 'bad', word: 'not consistent' },
  Consistent: { tone: 'good', word: 'consistent' },
};

const HEALTH: Record<string, Pick<Replication, 'tone' | 'word'>> = {
  Provisioning: { tone: 'wait', word: 'provisioning' },
  Healthy: { tone: 'good', word: 'healthy' },
  Degraded: { tone: 'bad', word: 'degraded' },
  Unavailable: { tone: 'bad', word: 'no quorum' },
};

const EXCLUSIONS: Record<string, string> = {
  OptedOut: 'It has opted out.',
  OtherClass: 'Backups do not cover its class.',
  Ephemeral: 'It is an ephemeral volume.',
  NeverMounted: 'No pod had mounted it.',
  BeingRestored: 'It was being restored.',
};

const UNKNOWN: Backup = { tone: 'off', word: 'unknown', why: '' };

/** Without `volumes` or `listing`, which the user may not be allowed to read, the backups are unknown. */
export function claimRows(claims: Thing[], volumes: Thing[] | undefined, listing: Listing | undefined): ClaimRow[] {
  const byName = new Map(volumes?.map((volume) => [volume.metadata.name, volume]));
  const backupOf = volumes && listing ? backupReader(listing) : () => UNKNOWN;

  const rows = claims.map((claim): ClaimRow => {
    // Anyone can write a claim's `volumeName`, so the volume must name the claim too.
    const named = byName.get(text(claim, 'spec', 'volumeName'));
    const volume = at(named, 'spec', 'claimRef', 'uid') === claim.metadata.uid ? named : undefined;

    return {
      namespace: claim.metadata.namespace ?? '',
      name: claim.metadata.name,
      phase: text(claim, 'status', 'phase'),
      storageClass: text(claim, 'spec', 'storageClassName'),
      size: text(claim, 'status', 'capacity', 'storage'),
      ...placementOf(volume),
      backup: backupOf(claim, volume),
    };
  });

  const rank = ({ replication, backup }: ClaimRow): number => (replication?.tone === 'bad' ? 0 : backup.tone === 'bad' ? 1 : 2);
  return rows.sort((a, b) => rank(a) - rank(b) || a.namespace.localeCompare(b.namespace) || a.name.localeCompare(b.name));
}

function placementOf(volume: Thing | undefined): Pick<ClaimRow, 'nodes' | 'replication'> {
  const driver = text(volume, 'spec', 'csi', 'driver');
  if (driver === 'local-path.raftsman.io') return { nodes: [text(volume, 'spec', 'csi', 'volumeAttributes', 'node')].filter(Boolean) };
  if (driver !== 'replicated.raftsman.io') return { nodes: [] };

  const record = parsedAnnotation(volume, 'raftsman.io/replication');
  const health = HEALTH[text(record, 'health', 'state')] ?? UNKNOWN;
  const why = [text(record, 'health', 'message'), text(record, 'scrub', 'finding')].filter(Boolean).join('; ');
  const isDamaged = health.tone === 'good' && text(record, 'scrub', 'finding') !== '';

  return {
    nodes: Object.keys(at(record, 'nodes') ?? {}),
    replication: isDamaged ? { tone: 'bad', word: 'failed its scrub', why } : { ...health, why },
  };
}

export function orphanRows(nodes: Thing[]): OrphanRow[] {
  const rows = nodes.flatMap((object): OrphanRow[] => {
    const node = object.metadata.name;
    const directories = list(parsedAnnotation(object, 'raftsman.io/orphans'), 'directories');
    const copies = Object.keys(at(parsedAnnotation(object, 'raftsman.io/replicated-storage'), 'orphans') ?? {});

    return [
      ...directories.map((directory): OrphanRow => ({ name: text(directory, 'name'), node, kind: 'directory' })),
      ...copies.map((name): OrphanRow => ({ name, node, kind: 'replicated copy' })),
    ];
  });

  return rows.sort((a, b) => a.name.localeCompare(b.name) || a.node.localeCompare(b.node));
}

/** `undefined` if the annotation is missing or no JSON. */
function parsedAnnotation(object: Thing | undefined, key: string): unknown {
  const value = object?.metadata.annotations?.[key];
  if (!value) return undefined;

  try {
    return JSON.parse(value);
  } catch {
    return undefined;
  }
}

/** Copies go by the volume's UID: those of an earlier claim with the same name hold other data. */
function backupReader({ runs, copies }: Listing): (claim: Thing, volume?: Thing) => Backup {
  const lastRun = runs.filter((run) => run.finished !== null).at(-1);
  const requested = new Map(runs.map((run) => [run.id, new Date(run.requested * 1000).toISOString()]));
  const exclusions = new Map(lastRun?.uncovered.map(({ namespace, claim, reason }) => [`${namespace}/${claim}`, reason]));

  const newest = new Map<string, Copy>();
  const newestConsistent = new Map<string, Copy>();
  for (const copy of [...copies].sort((a, b) => a.run.localeCompare(b.run))) {
    newest.set(copy.volume.uid, copy);
    if (copy.quality === 'Consistent') newestConsistent.set(copy.volume.uid, copy);
  }

  return ({ metadata }, volume) => {
    const uid = volume?.metadata.uid ?? '';
    const consistentAt = requested.get(newestConsistent.get(uid)?.run ?? '');

    const copy = newest.get(uid);
    if (copy && copy.run >= (lastRun?.id ?? '')) return { ...QUALITIES[copy.quality], why: copy.reason, consistentAt };

    const exclusion = exclusions.get(`${metadata.namespace}/${metadata.name}`);
    if (exclusion) return { tone: 'off', word: 'not covered', why: EXCLUSIONS[exclusion] ?? exclusion, consistentAt };

    if (!volume) return { tone: 'off', word: 'none', why: 'It has no volume.' };

    const why = lastRun ? 'It was not in the last backup.' : 'No backup of volumes has finished; the setting backup.volumes turns them on.';
    return { tone: 'wait', word: 'none', why, consistentAt };
  };
}
