import { expect, test } from 'vitest';
import { localCluster, memberOf, placementOf } from './federation';

const profile = (status?: string, registration = '{"podCidrs":["10.1.0.0/16"]}') => ({
  metadata: { name: 'eu', labels: { 'topology.kubernetes.io/zone': 'a' }, annotations: { 'federation.raftsman.io/registration': registration } },
  status: { conditions: status && [{ type: 'Joined', status: 'True' }, { type: 'ControlPlaneHealthy', status }] },
});
const policy = (status?: object) => ({ metadata: { name: 'web', namespace: 'shop' }, spec: { strategy: 'Divide' }, status });

test('a member is healthy only while the hub says so', () => {
  expect(memberOf(profile('True'))).toMatchObject({ name: 'eu', tone: 'good', zone: 'a', podRanges: '10.1.0.0/16' });
  expect(['False', 'Unknown', undefined].map((status) => memberOf(profile(status))?.tone)).toEqual(['bad', 'bad', 'wait']);
  expect(memberOf(profile('True', '{'))).toBeUndefined();
});

test('a member whose nodes are all down is unhealthy', () => {
  const conditions = [{ type: 'ControlPlaneHealthy', status: 'True' }, { type: 'NodesHealthy', status: 'False' }];

  expect(memberOf({ ...profile(), status: { conditions } })?.tone).toBe('bad');
});

test('a placement shows each cluster that has a share, and no ready replicas on an unhealthy one', () => {
  const clusters = [
    { name: 'ap', healthy: true, objects: 2, readyObjects: 1, replicas: 3, readyReplicas: 1 },
    { name: 'eu', healthy: true, objects: 1, readyObjects: 1 },
    { name: 'unused', healthy: false, objects: 0 },
    { name: 'us', healthy: false, objects: 2, readyObjects: 2, replicas: 2, readyReplicas: 2 },
  ];
  expect(placementOf(policy({ clusters })).shares).toEqual([
    { cluster: 'ap', tone: 'wait', word: '1/3 replicas, 1/2 objects ready' },
    { cluster: 'eu', tone: 'good', word: '1/1 objects ready' },
    { cluster: 'us', tone: 'bad', word: 'Unhealthy; replicas assigned: 2' },
  ]);
});

test('a placement names each problem once', () => {
  const conditions = [{ type: 'Ready', status: 'False', reason: 'Failed', message: 'a' }];
  expect(placementOf(policy({ conditions, problems: ['a', 'b'] }))).toMatchObject({ tone: 'bad', word: 'Failed', problems: ['a', 'b'] });
  expect(placementOf(policy({ conditions: [{ type: 'Ready', status: 'True', message: 'all' }] }))).toMatchObject({ tone: 'good', problems: [] });
  expect(placementOf(policy())).toMatchObject({ tone: 'wait', word: 'Pending', shares: [] });
});

test('a cluster without a membership is in no federation', () => {
  expect(localCluster({ metadata: { name: 'membership' }, data: { cluster: '{"name":"eu","isHub":true}' } })).toEqual({ name: 'eu', isHub: true });
  expect(localCluster(undefined)).toBeUndefined();
});
