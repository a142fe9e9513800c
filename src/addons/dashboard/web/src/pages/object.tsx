/** One object: what matters of it, what belongs to it, and its parts. */

import { useObjects } from '../api/live';
import { kinds } from '../api/kinds';
import { conditionsOf, factsOf } from '../model/facts';
import { type Kind, idOf, kindOf, pathOf } from '../model/kind';
import { controllerOf, keyOf, type Thing } from '../model/object';
import { Actions } from '../parts/actions';
import { Age } from '../parts/age';
import { Containers } from '../parts/containers';
import { Entries } from '../parts/entries';
import { Events } from '../parts/events';
import { Logs } from '../parts/logs';
import { Refusal } from '../parts/refusal';
import { Related } from '../parts/related';
import { Shell } from '../parts/shell';
import { StaleNotice } from '../parts/stale_notice';
import { Usage } from '../parts/usage';
import { OrphanedDraft, Yaml } from '../parts/yaml';
import { route, to } from '../state';

const WORKLOADS = ['deployments.apps', 'statefulsets.apps', 'daemonsets.apps', 'replicasets.apps', 'replicationcontrollers', 'jobs.batch', 'cronjobs.batch'];

/** The Logs page for an object's containers, if it can select them. Logs name only a pod's top-level controller. */
function logsLink(kind: Kind, namespace: string, name: string, hasController: boolean): string | undefined {
  const link = (params: Record<string, string>) => to({ page: 'logs', scope: namespace, params: { ...params, last: '86400' } });
  const id = idOf(kind);
  if (id === 'pods') return link({ pod: name });
  if (id === 'nodes') return link({ node: name });
  return WORKLOADS.includes(id) && !hasController ? link({ workload: `${kind.kind}/${name}` }) : undefined;
}

export function ObjectPage({ kind }: { kind: Kind }) {
  const { namespace, name, tab } = route.value;
  const live = useObjects(pathOf(kind, namespace), { fieldSelector: `metadata.name=${name}` });
  void live.changes.value;
  const item = live.rows.get(keyOf({ name, namespace }));
  const id = idOf(kind);
  const logs = logsLink(kind, namespace, name, !!item && !!controllerOf(item.meta));
  if (live.refusal.value) return <Refusal of={live.refusal.value} what={`this ${kind.kind}`} />;
  if (!item) {
    const gone = live.state.value !== 'loading';
    return gone ? <div class="empty"><h1>{name}</h1><p>{kind.kind} not found. {logs && <a href={logs}>Search its logs</a>}</p><OrphanedDraft path={pathOf(kind, namespace, name)} /></div> : <p class="waiting">Loading…</p>;
  }
  // A list does not say it of each.
  const object: Thing = { ...item.object, kind: kind.kind };
  const tabs: [string, string][] = [
    ['', 'Details'],
    ...(id === 'pods' ? ([['logs', 'Logs'], ['terminal', 'Terminal']] as [string, string][]) : []),
    ['events', 'Events'],
    ['yaml', 'YAML'],
  ];
  const owner = controllerOf(item.meta);
  const above = owner && kindOf(kinds.value, owner.apiVersion, owner.kind);
  return (
    <div class="object">
      <div class="title">
        <h1>{name}<small>{kind.kind}{namespace && ` in ${namespace}`}</small></h1>
        <Actions kind={kind} object={object} />
      </div>
      <p class="quiet">
        Created <Age time={item.meta.creationTimestamp} /> ago
        {owner && <> by {above ? <a href={to({ page: idOf(above), namespace: above.namespaced ? namespace : '', name: owner.name })}>{owner.kind} {owner.name}</a> : `${owner.kind} ${owner.name}`}</>}
        {item.meta.deletionTimestamp && <strong>; Terminating</strong>}
      </p>
      <StaleNotice isStale={live.isStale} />
      <nav class="tabs" aria-label={`Tabs for ${name}`}>
        {tabs.map(([part, title]) => (
          <a key={part} href={to({ page: id, namespace, name, tab: part })} aria-current={tab === part ? 'page' : undefined}>{title}</a>
        ))}
        {logs && <a href={logs}>Search logs</a>}
      </nav>
      {tab === 'logs' && <Logs pod={object} />}
      {tab === 'terminal' && <Shell pod={object} />}
      {tab === 'events' && <Events of={object} />}
      {tab === 'yaml' && <Yaml kind={kind} object={object} />}
      {tab === '' && <Details id={id} object={object} />}
    </div>
  );
}

function Details({ id, object }: { id: string; object: Thing }) {
  const conditions = conditionsOf(object);
  const labels = Object.entries(object.metadata.labels ?? {});
  return (
    <>
      <dl class="facts">
        {factsOf(object).map(({ name, value, route: target }) => (
          <div key={name}><dt>{name}</dt><dd>{target ? <a href={to(target)}>{value}</a> : value}</dd></div>
        ))}
        {labels.length > 0 && <div><dt>Labels</dt><dd class="labels">{labels.map(([key, value]) => <code key={key}>{key}={value}</code>)}</dd></div>}
      </dl>
      {id === 'pods' && <Containers pod={object} />}
      {(id === 'configmaps' || id === 'secrets') && <Entries of={object} />}
      {(id === 'pods' || id === 'nodes') && <Usage of={object} />}
      <Related id={id} object={object} />
      {conditions.length > 0 && (
        <section>
          <h2>Conditions</h2>
          <ul class="conditions">
            {conditions.map((one) => (
              <li key={one.type}>
                <strong>{one.type}</strong> <span>{one.status}</span> <span class="quiet">for <Age time={one.since} /></span>
                {one.why && <p>{one.why}</p>}
              </li>
            ))}
          </ul>
        </section>
      )}
    </>
  );
}
