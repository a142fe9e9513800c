/** What belongs to an object: pods of a workload or a node, endpoints of a Service. */

import { useObjects } from '../api/live';
import { kindNamed } from '../api/kinds';
import { list, selectorText, text, type Thing } from '../model/object';
import { to } from '../state';
import { Mark } from './mark';
import { Refusal } from './refusal';
import { Rows } from './rows';

export function Related({ id, object }: { id: string; object: Thing }) {
  const { name, namespace = '' } = object.metadata;
  const pods = kindNamed('pods');
  const jobs = kindNamed('jobs.batch');
  if (!pods) return null;
  if (id === 'nodes') {
    return <Section title="Pods"><Rows kind={pods} namespace="" query={{ fieldSelector: `spec.nodeName=${name}` }} inline none="No pods found on this node." /></Section>;
  }
  if (id === 'cronjobs.batch' && jobs) {
    return <Section title="Jobs"><Rows kind={jobs} namespace={namespace} filter={name} inline none="No jobs found." /></Section>;
  }
  const selector = selectorText((object.spec as { selector?: unknown } | undefined)?.selector);
  const selects = /^(services|replicationcontrollers|jobs\.batch|\w+\.apps)$/.test(id);
  return (
    <>
      {id === 'services' && <Endpoints namespace={namespace} service={name} />}
      {selects && selector && <Section title="Pods"><Rows kind={pods} namespace={namespace} query={{ labelSelector: selector }} inline none="No pods match the selector." /></Section>}
    </>
  );
}

function Section({ title, children }: { title: string; children: preact.ComponentChildren }) {
  return <section><h2>{title}</h2>{children}</section>;
}

function Endpoints({ namespace, service }: { namespace: string; service: string }) {
  const path = `/apis/discovery.k8s.io/v1/namespaces/${encodeURIComponent(namespace)}/endpointslices`;
  const live = useObjects(path, { labelSelector: `kubernetes.io/service-name=${service}` });
  void live.changes.value;
  const slices = [...live.rows.values()].map((item) => item.object);
  const all = slices.flatMap((slice) => {
    const ports = list(slice, 'ports').map((port) => text(port, 'port')).join(', ');
    return list(slice, 'endpoints').map((one) => ({
      address: text(one, 'addresses', 0),
      ports,
      ready: text(one, 'conditions', 'ready') !== 'false',
      node: text(one, 'nodeName'),
      pod: text(one, 'targetRef', 'kind') === 'Pod' ? text(one, 'targetRef', 'name') : '',
    }));
  });
  return (
    <Section title="Endpoints">
      <Refusal of={live.refusal.value} what="endpoints" />
      {!all.length && live.state.value === 'live' && <p class="empty">No endpoints found. Connections to this Service are refused.</p>}
      <ul class="endpoints">
        {all.map((one) => (
          <li key={one.address + one.ports}>
            <Mark tone={one.ready ? 'good' : 'wait'} />
            <span>{one.address}{one.ports && ` port ${one.ports}`}</span>
            <span>{one.ready ? 'ready' : 'not ready'}</span>
            <span>{one.pod && <a href={to({ page: 'pods', namespace, name: one.pod })}>{one.pod}</a>}{one.node && ` on ${one.node}`}</span>
          </li>
        ))}
      </ul>
    </Section>
  );
}
