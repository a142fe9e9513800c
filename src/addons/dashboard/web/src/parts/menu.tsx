import { useEffect, useRef } from 'preact/hooks';
import { kindNamed } from '../api/kinds';
import { WORKS } from '../model/federation';
import { narrow, route, to } from '../state';

const SECTIONS: [string, [string, string][]][] = [
  ['', [['overview', 'Overview'], ['nodes', 'Nodes'], ['pods', 'Pods'], ['logs', 'Logs'], ['federation', 'Federation']]],
  ['Workloads', [
    ['deployments.apps', 'Deployments'],
    ['statefulsets.apps', 'StatefulSets'],
    ['daemonsets.apps', 'DaemonSets'],
    ['replicationcontrollers', 'ReplicationControllers'],
    ['jobs.batch', 'Jobs'],
    ['cronjobs.batch', 'CronJobs'],
  ]],
  ['Network', [['services', 'Services'], ['ingresses.networking.k8s.io', 'Ingresses'], ['networkpolicies.networking.k8s.io', 'NetworkPolicies']]],
  ['Storage', [['volumes', 'Volumes and backups'], ['persistentvolumeclaims', 'PersistentVolumeClaims'], ['persistentvolumes', 'PersistentVolumes'], ['storageclasses.storage.k8s.io', 'StorageClasses']]],
  ['Configuration', [['configmaps', 'ConfigMaps'], ['secrets', 'Secrets']]],
  ['Cluster', [['events', 'Events'], ['namespaces', 'Namespaces'], ['kinds', 'API resources'], ['new', 'Create…']]],
];

/** What the collection of a kind is called. */
export function titleOf(id: string): string | undefined {
  return SECTIONS.flatMap(([, entries]) => entries).find(([own]) => own === id)?.[1];
}

export function Menu() {
  const fold = useRef<HTMLDetailsElement>(null);
  const { page } = route.value;
  useEffect(() => {
    if (fold.current) fold.current.open = false;
  }, [page]);
  const isOffered = ([id]: [string, string]) => id !== 'federation' || !!kindNamed(WORKS);
  const links = SECTIONS.map(([title, entries]) => (
    <div key={title}>
      {title && <h2>{title}</h2>}
      <ul>
        {entries.filter(isOffered).map(([id, name]) => (
          <li key={id}><a href={to({ page: id })} aria-current={page === id ? 'page' : undefined}>{name}</a></li>
        ))}
      </ul>
    </div>
  ));
  if (!narrow.value) return <nav aria-label="Resources">{links}</nav>;
  return <nav aria-label="Resources"><details ref={fold}><summary>{titleOf(page) ?? page}</summary><div class="sections">{links}</div></details></nav>;
}
