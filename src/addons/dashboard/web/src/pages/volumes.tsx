/** The claims with their nodes and backups, the orphans, and the backups of the cluster's objects. */

import { useEffect, useState } from 'preact/hooks';
import { useObjects } from '../api/live';
import { masters, mastersRefused, mastersStale } from '../api/masters';
import { json } from '../api/request';
import { Refused, words } from '../api/status';
import { type NodeState, stateOf } from '../model/node';
import { span } from '../model/time';
import { type ClaimRow, claimRows, type Listing, type OrphanRow, orphanRows } from '../model/volumes';
import { Age } from '../parts/age';
import { Mark, type Tone } from '../parts/mark';
import { Refusal } from '../parts/refusal';
import { StaleNotice } from '../parts/stale_notice';
import { scope, to } from '../state';

/** The records of backups cannot be watched. In milliseconds. */
const REFRESH_INTERVAL = 15_000;
const MAX_ROWS = 500;

export function VolumesPage() {
  return (
    <div class="volumes">
      <h1>Volumes and backups</h1>
      <Claims />
      <ObjectBackups />
    </div>
  );
}

/** A failed refresh drops the listing, so that no copy is shown as the newest when it may not be. */
function useListing(): { listing?: Listing; refusal: Refused | null } {
  const [loaded, setLoaded] = useState<{ listing?: Listing; refusal: Refused | null }>({ refusal: null });

  useEffect(() => {
    const load = (): void => {
      json<Listing>('/raftsman/v1/volume-backups', { signal: AbortSignal.timeout(REFRESH_INTERVAL) })
        .then((listing) => setLoaded({ listing, refusal: null }))
        .catch((error: unknown) => setLoaded({ refusal: error instanceof Refused ? error : new Refused(0, '', words(error)) }));
    };

    load();
    const timer = setInterval(() => document.hidden || load(), REFRESH_INTERVAL);
    return () => clearInterval(timer);
  }, []);

  return loaded;
}

function Claims() {
  const within = scope.value ? `/api/v1/namespaces/${encodeURIComponent(scope.value)}` : '/api/v1';
  const claims = useObjects(`${within}/persistentvolumeclaims`);
  const volumes = useObjects('/api/v1/persistentvolumes');
  const nodes = useObjects('/api/v1/nodes');
  const { listing, refusal } = useListing();
  void claims.changes.value;
  void volumes.changes.value;
  void nodes.changes.value;

  const stateOfNode = (name: string): NodeState | 'not found' | undefined => {
    const node = nodes.rows.get(name)?.object;
    return node ? stateOf(node) : nodes.state.value === 'live' ? 'not found' : undefined;
  };

  // While the master is away, the last known volumes still say where the data is.
  const known = ['live', 'cut'].includes(volumes.state.value) ? [...volumes.rows.values()].map((item) => item.object) : undefined;
  const rows = claimRows([...claims.rows.values()].map((item) => item.object), known, listing);
  return (
    <section>
      <h2>Claims</h2>
      <StaleNotice isStale={claims.isStale || volumes.isStale || nodes.isStale} />
      <Refusal of={claims.refusal.value} what={scope.value ? 'claims' : 'claims in all namespaces; select a namespace above'} />
      <Refusal of={volumes.refusal.value ?? refusal} what="volumes and their backups" />
      {claims.state.value === 'loading' && <p class="waiting">Loading…</p>}
      {claims.state.value === 'live' && !rows.length && <p class="empty">No claims found.</p>}
      {rows.length > 0 && (
        <table>
          <thead>
            <tr>{['Claim', 'Namespace', 'Status', 'Class', 'Size', 'Node', 'Last backup', 'Consistent copy'].map((title) => <th key={title}>{title}</th>)}</tr>
          </thead>
          <tbody>{rows.slice(0, MAX_ROWS).map((row) => <Claim key={`${row.namespace}/${row.name}`} of={row} stateOfNode={stateOfNode} isStale={volumes.isStale} />)}</tbody>
        </table>
      )}
      {rows.length > MAX_ROWS && <p class="empty">Showing {MAX_ROWS} of {rows.length} claims, those with an unhealthy volume or a failed backup first. Select a namespace above.</p>}
      <Orphans rows={orphanRows([...nodes.rows.values()].map((item) => item.object))} />
    </section>
  );
}

/** A node has no state if the user may not list nodes. */
function Claim({ of, stateOfNode, isStale }: { of: ClaimRow; stateOfNode: (name: string) => string | undefined; isStale: boolean }) {
  const { tone, word, why, consistentAt } = of.backup;
  return (
    <tr>
      <td><a href={to({ page: 'persistentvolumeclaims', namespace: of.namespace, name: of.name })}>{of.name}</a></td>
      <td>{of.namespace}</td>
      <td>
        {of.phase}
        {of.replication && <p><Mark tone={isStale ? 'off' : of.replication.tone} /> {isStale && 'last known: '}{of.replication.word}</p>}
        {of.replication?.why && <p class="quiet cause">{of.replication.why}</p>}
      </td>
      <td>{of.storageClass}</td>
      <td>{of.size}</td>
      <td>{of.nodes.map((name) => <Holder key={name} name={name} state={stateOfNode(name)} />)}</td>
      <td class="backup"><Mark tone={tone} /> {word}{why && <p class="quiet">{why}</p>}</td>
      <td>{consistentAt && <><Age time={consistentAt} /> old</>}</td>
    </tr>
  );
}

function Holder({ name, state }: { name: string; state?: string }) {
  return (
    <div>
      <a href={to({ page: 'nodes', name })}>{name}</a>
      {state && state !== 'Ready' && <p><Mark tone="bad" /> {state}</p>}
    </div>
  );
}

function Orphans({ rows }: { rows: OrphanRow[] }) {
  if (!rows.length) return null;

  return (
    <>
      <h2>Orphans</h2>
      <table>
        <thead><tr><th>Volume</th><th>Node</th><th>Data</th><th>Next command</th></tr></thead>
        <tbody>
          {rows.slice(0, MAX_ROWS).map(({ name, node, kind }) => (
            <tr key={`${name} ${node} ${kind}`}>
              <td>{name}</td>
              <td><a href={to({ page: 'nodes', name: node })}>{node}</a></td>
              <td>{kind}</td>
              <td><code>{kind === 'directory' ? 'raftsman orphans list' : 'raftsman volume list -A'}</code></td>
            </tr>
          ))}
        </tbody>
      </table>
      {rows.length > MAX_ROWS && <p class="empty">Showing {MAX_ROWS} of {rows.length} orphans.</p>}
    </>
  );
}

interface BackupRow {
  name: string;
  destination: string;
  tone: Tone;
  word: string;
}

function ObjectBackups() {
  const rows = (masters.value?.members ?? []).flatMap(({ name, error, backups }): BackupRow[] => {
    if (error || mastersStale.value) return [{ name, destination: '', tone: 'off', word: 'unknown' }];
    if (!backups?.length) return [{ name, destination: '', tone: 'off', word: 'none' }];

    return backups.map(({ destination, ageSeconds, overdue }) => {
      const age = ageSeconds === null ? 'none yet' : `${span(ageSeconds * 1000)} ago`;
      const tone = overdue ? 'bad' : ageSeconds === null ? 'wait' : 'good';
      return { name, destination, tone, word: overdue ? `overdue: ${age}` : age };
    });
  });

  return (
    <section>
      <h2>Backups of objects</h2>
      <Refusal of={mastersRefused.value} what="masters" />
      {rows.length > 0 && (
        <table>
          <thead><tr><th>Master</th><th>Destination</th><th>Last verified backup</th></tr></thead>
          <tbody>
            {rows.map(({ name, destination, tone, word }) => (
              <tr key={`${name} ${destination}`}><td>{name}</td><td>{destination}</td><td><Mark tone={tone} /> {word}</td></tr>
            ))}
          </tbody>
        </table>
      )}
    </section>
  );
}
