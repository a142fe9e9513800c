/** A federation's clusters and placements, from ClusterProfiles and PlacementPolicies. */

import type { Tone } from '../parts/mark';
import { at, list, text, type Thing } from './object';

/** Holds the membership, the Works of this cluster and, on the hub, the ClusterProfiles. */
export const NAMESPACE = 'raftsman-federation';
export const PROFILES = 'clusterprofiles.multicluster.x-k8s.io';
export const POLICIES = 'placementpolicies.federation.raftsman.io';
/** Only a cluster that has joined a federation has this kind. */
export const WORKS = 'works.federation.raftsman.io';

const ZONE_LABEL = 'topology.kubernetes.io/zone';
const REGISTRATION = 'federation.raftsman.io/registration';

interface State {
  tone: Tone;
  word: string;
}

export interface Member extends State {
  name: string;
  since: string;
  zone: string;
  podRanges: string;
}

export interface Share extends State {
  cluster: string;
}

export interface Placement extends State {
  namespace: string;
  name: string;
  strategy: string;
  shares: Share[];
  problems: string[];
}

function parsed(json: string): unknown {
  try {
    return JSON.parse(json);
  } catch {
    return undefined;
  }
}

function condition(object: Thing, type: string): unknown {
  return list(object, 'status', 'conditions').find((one) => text(one, 'type') === type);
}

/** Reads the ConfigMap `membership`. */
export function localCluster(membership: Thing | undefined): { name: string; isHub: boolean } | undefined {
  const cluster = parsed(text(membership, 'data', 'cluster'));
  const name = text(cluster, 'name');
  return name ? { name, isHub: at(cluster, 'isHub') === true } : undefined;
}

/** `undefined` for a ClusterProfile that no join created. */
export function memberOf(profile: Thing): Member | undefined {
  const registration = parsed(text(profile, 'metadata', 'annotations', REGISTRATION));
  if (!registration) return undefined;

  const nodes = condition(profile, 'NodesHealthy');
  const health = text(nodes, 'status') === 'False' ? nodes : condition(profile, 'ControlPlaneHealthy');
  const isHealthy = text(health, 'status') === 'True';
  const state: State = !health ? { tone: 'wait', word: 'No heartbeat yet' } : isHealthy ? { tone: 'good', word: 'Healthy' } : { tone: 'bad', word: 'Unhealthy' };
  return {
    ...state,
    name: profile.metadata.name,
    since: text(health, 'lastTransitionTime'),
    zone: text(profile, 'metadata', 'labels', ZONE_LABEL),
    podRanges: list(registration, 'podCidrs').join(', '),
  };
}

/** Empty if the policy places nothing on that cluster. */
function shareOf(summary: unknown): Share[] {
  const count = (name: string) => Number(text(summary, name));
  const cluster = text(summary, 'name');
  if (!count('objects')) return [];
  if (at(summary, 'healthy') !== true) {
    return [{ cluster, tone: 'bad', word: count('replicas') ? `Unhealthy; replicas assigned: ${count('replicas')}` : 'Unhealthy' }];
  }
  const parts = [count('replicas') > 0 && `${count('readyReplicas')}/${count('replicas')} replicas`, `${count('readyObjects')}/${count('objects')} objects ready`];
  return [{ cluster, tone: count('readyObjects') < count('objects') ? 'wait' : 'good', word: parts.filter(Boolean).join(', ') }];
}

export function placementOf(policy: Thing): Placement {
  const ready = condition(policy, 'Ready');
  const isReady = text(ready, 'status') === 'True';
  const reason = text(ready, 'reason');
  const problems = list(policy, 'status', 'problems').map(String);
  const isFailing = problems.length > 0 || reason === 'MostMembersSilent';
  return {
    namespace: policy.metadata.namespace ?? '',
    name: policy.metadata.name,
    strategy: text(policy, 'spec', 'strategy'),
    tone: isFailing ? 'bad' : isReady ? 'good' : 'wait',
    word: isReady ? 'Ready' : reason || 'Pending',
    shares: list(policy, 'status', 'clusters').flatMap(shareOf),
    problems: [...new Set([isReady ? '' : text(ready, 'message'), ...problems])].filter(Boolean),
  };
}
