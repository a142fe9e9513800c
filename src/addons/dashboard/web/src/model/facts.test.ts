import { expect, test } from 'vitest';
import { entriesOf, factsOf } from './facts';
import type { Thing } from './object';

function facts(kind: string, fields: object): Record<string, string> {
  return Object.fromEntries(factsOf({ kind, metadata: { name: 'a' }, ...fields }).map((fact) => [fact.name, fact.value]));
}

test('a stuck rollout shows, although the old pods are ready', () => {
  const conditions = [{ type: 'Progressing', status: 'False', message: 'ReplicaSet "a-1" has timed out progressing.' }];
  const status = { replicas: 4, readyReplicas: 3, updatedReplicas: 1 };

  expect(facts('Deployment', { spec: { replicas: 3 }, status }).Replicas).toBe('3 of 3 ready, 1 of 3 up to date');
  expect(facts('Deployment', { spec: { replicas: 3 }, status: { ...status, conditions } }).Rollout).toBe('Stuck: ReplicaSet "a-1" has timed out progressing.');
  expect(facts('Deployment', { spec: { replicas: 3 }, status: { readyReplicas: 3, updatedReplicas: 3 } })).toEqual({ Replicas: '3 of 3 ready' });
  expect(facts('DaemonSet', { status: { desiredNumberScheduled: 2, numberReady: 2 } }).Replicas).toBe('2 of 2 ready, 0 of 2 up to date');
});

test('a load balancer has an address, or waits for one', () => {
  const spec = { type: 'LoadBalancer' };

  expect(facts('Service', { spec })['External address']).toBe('Pending');
  expect(facts('Service', { spec, status: { loadBalancer: { ingress: [{ ip: '192.0.2.1' }, { hostname: 'lb' }] } } })['External address']).toBe('192.0.2.1, lb');
});

test('data is decoded if it is text', () => {
  const object = (kind: string, fields: object): Thing => ({ kind, metadata: { name: 'a' }, ...fields });

  expect(entriesOf(object('Secret', { data: { a: 'w6k=', b: '/w==' } }))).toEqual([{ key: 'a', size: 2, text: 'é' }, { key: 'b', size: 1 }]);
  expect(entriesOf(object('ConfigMap', { data: { a: 'é' }, binaryData: { b: '/w==' } }))).toEqual([{ key: 'a', size: 2, text: 'é' }, { key: 'b', size: 1 }]);
});

test('a lost node says so first', () => {
  const status = { conditions: [{ type: 'Ready', status: 'Unknown' }] };

  expect(Object.entries(facts('Node', { spec: { podCIDR: '192.0.2.0/24' }, status }))[0]).toEqual(['Status', 'Unknown']);
});
