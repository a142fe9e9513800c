/** What matters of an object, by its kind: a line each. The rest is in its YAML. */

import { stateOf } from './node';
import { at, lastSeen, list, text, type Thing } from './object';
import { bytes, quantity } from './quantity';
import type { Route } from './route';

export interface Fact {
  name: string;
  value: string;
  route?: Partial<Route>;
}

type Path = [name: string, ...path: string[]];

const PATHS: Record<string, Path[]> = {
  Pod: [['IP', 'status', 'podIP'], ['Service account', 'spec', 'serviceAccountName'], ['QoS class', 'status', 'qosClass'], ['Restart policy', 'spec', 'restartPolicy']],
  Node: [['Pod CIDR', 'spec', 'podCIDR'], ['OS image', 'status', 'nodeInfo', 'osImage'], ['Kernel version', 'status', 'nodeInfo', 'kernelVersion'], ['Container runtime', 'status', 'nodeInfo', 'containerRuntimeVersion']],
  Service: [['Type', 'spec', 'type'], ['Cluster IP', 'spec', 'clusterIP'], ['External name', 'spec', 'externalName'], ['Session affinity', 'spec', 'sessionAffinity']],
  PersistentVolumeClaim: [['Status', 'status', 'phase'], ['Capacity', 'status', 'capacity', 'storage'], ['Requested storage', 'spec', 'resources', 'requests', 'storage']],
  PersistentVolume: [['Status', 'status', 'phase'], ['Capacity', 'spec', 'capacity', 'storage'], ['Reclaim policy', 'spec', 'persistentVolumeReclaimPolicy']],
  StorageClass: [['Provisioner', 'provisioner'], ['Reclaim policy', 'reclaimPolicy'], ['Volume binding mode', 'volumeBindingMode']],
  CronJob: [['Schedule', 'spec', 'schedule'], ['Time zone', 'spec', 'timeZone'], ['Suspend', 'spec', 'suspend'], ['Last schedule', 'status', 'lastScheduleTime']],
  Secret: [['Type', 'type'], ['Immutable', 'immutable']],
  ConfigMap: [['Immutable', 'immutable']],
  Namespace: [['Status', 'status', 'phase']],
};

const PORTS = (port: unknown) =>
  [text(port, 'name'), `${text(port, 'port')}${text(port, 'nodePort') && ` (node port ${text(port, 'nodePort')})`} → ${text(port, 'targetPort')}/${text(port, 'protocol')}`]
    .filter(Boolean)
    .join(': ');

export function factsOf(thing: Thing): Fact[] {
  const { metadata: meta } = thing;
  const facts: Fact[] = [];
  const say = (name: string, value: string, route?: Partial<Route>) => value && facts.push({ name, value, route });
  const link = (page: string, name: string, namespace = '') => ({ page, name, namespace });

  const node = text(thing, 'spec', 'nodeName');
  say('Node', node, link('nodes', node));
  say('Status', thing.kind === 'Node' ? stateOf(thing) : '');
  say('Replicas', replicasOf(thing));
  const stuck = conditionsOf(thing).find((one) => (one.type === 'Progressing' && one.status === 'False') || (one.type === 'ReplicaFailure' && one.status === 'True'));
  say('Rollout', stuck ? `Stuck: ${stuck.why}` : '');
  say('Images', list(thing, 'spec', 'template', 'spec', 'containers').map((one) => text(one, 'image')).join(', '));
  for (const [name, ...path] of PATHS[thing.kind ?? ''] ?? []) say(name, text(thing, ...path));
  say('Ports', thing.kind === 'Service' ? list(thing, 'spec', 'ports').map(PORTS).join(', ') : '');
  const addresses = list(thing, 'status', 'loadBalancer', 'ingress').map((one) => text(one, 'ip') || text(one, 'hostname'));
  const external = [...addresses, ...list(thing, 'spec', 'externalIPs')].join(', ');
  say('External address', external || (text(thing, 'spec', 'type') === 'LoadBalancer' ? 'Pending' : ''));
  if (thing.kind === 'Event') {
    // The two Event APIs have different field names.
    const about = thing.involvedObject ?? thing.regarding;
    say('Type', text(thing, 'type'));
    say('Reason', text(thing, 'reason'));
    say('Object', `${text(about, 'kind')} ${text(about, 'name')}`.trim());
    say('Message', text(thing, 'message') || text(thing, 'note'));
    say('Source', text(thing, 'reportingComponent') || text(thing, 'reportingController') || text(thing, 'source', 'component'));
    say('Count', text(thing, 'series', 'count') || text(thing, 'count') || text(thing, 'deprecatedCount'));
    say('Last seen', new Date(lastSeen(thing)).toLocaleString());
  }
  const volume = thing.kind === 'PersistentVolumeClaim' ? text(thing, 'spec', 'volumeName') : '';
  say('Volume', volume, link('persistentvolumes', volume));
  const claim = at(thing, 'spec', 'claimRef');
  say('Claim', text(claim, 'name'), link('persistentvolumeclaims', text(claim, 'name'), text(claim, 'namespace')));
  const storage = text(thing, 'spec', 'storageClassName');
  say('Storage class', storage, link('storageclasses.storage.k8s.io', storage));
  if (thing.kind === 'Node') {
    const room = at(thing, 'status', 'allocatable');
    say('Allocatable', `${text(room, 'pods')} pods, ${text(room, 'cpu')} CPU, ${bytes(quantity(text(room, 'memory')))} memory`);
    say('Addresses', list(thing, 'status', 'addresses').map((one) => text(one, 'address')).join(', '));
    say('Taints', list(thing, 'spec', 'taints').map((one) => `${text(one, 'key')}:${text(one, 'effect')}`).join(', '));
  }
  say('Finalizers', (meta as { finalizers?: string[] }).finalizers?.join(', ') ?? '');
  return facts;
}

/** During a rollout, the ready pods may all be old ones. */
function replicasOf(thing: Thing): string {
  const isDaemonSet = thing.kind === 'DaemonSet';
  const wanted = isDaemonSet ? text(thing, 'status', 'desiredNumberScheduled') : text(thing, 'spec', 'replicas');
  if (!wanted) return '';

  const ready = Number(text(thing, 'status', isDaemonSet ? 'numberReady' : 'readyReplicas'));
  const updated = Number(text(thing, 'status', isDaemonSet ? 'updatedNumberScheduled' : 'updatedReplicas'));
  const isRolling = ['Deployment', 'StatefulSet', 'DaemonSet'].includes(thing.kind ?? '') && updated < Number(wanted);
  return `${ready} of ${wanted} ready${isRolling ? `, ${updated} of ${wanted} up to date` : ''}`;
}

/** One key of a ConfigMap or a Secret. */
export interface Entry {
  key: string;
  /** In bytes. */
  size: number;
  /** Absent if the value is not UTF-8. */
  text?: string;
}

export function entriesOf(thing: Thing): Entry[] {
  const isSecret = thing.kind === 'Secret';
  const plain = Object.entries((isSecret ? {} : thing.data ?? {}) as Record<string, string>);
  const encoded = Object.entries(((isSecret ? thing.data : thing.binaryData) ?? {}) as Record<string, string | null>);

  return [
    ...plain.map(([key, value]) => ({ key, size: new TextEncoder().encode(value).length, text: value })),
    ...encoded.map(([key, value]) => decodeEntry(key, value ?? '')),
  ];
}

function decodeEntry(key: string, base64: string): Entry {
  const data = Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));
  try {
    return { key, size: data.length, text: new TextDecoder('utf-8', { fatal: true }).decode(data) };
  } catch {
    return { key, size: data.length };
  }
}

export interface Condition {
  type: string;
  status: string;
  why: string;
  since: string;
}

export function conditionsOf(thing: Thing): Condition[] {
  return list(thing, 'status', 'conditions').map((one) => ({
    type: text(one, 'type'),
    status: text(one, 'status'),
    why: [text(one, 'reason'), text(one, 'message')].filter(Boolean).join(': '),
    since: text(one, 'lastTransitionTime'),
  }));
}
