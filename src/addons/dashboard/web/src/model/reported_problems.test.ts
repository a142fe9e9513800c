import { expect, test } from 'vitest';
import type { Master } from './masters';
import type { Thing } from './object';
import { hostProblems, memberProblems } from './reported_problems';

const object = (name: string, annotations: Record<string, string>, status = {}): Thing => ({ metadata: { name, annotations }, status }) as Thing;

test('a failing sink and a failing backup are one problem each', () => {
  const warnings = ['the scheduled backup failed: /backups: disk full', 'log sink loki: HTTP status 400'];
  const master: Master = { id: 1, name: 'm1', address: '', role: 'leader', voter: true, warnings };
  const nodes = [object('n1', { 'raftsman.io/log-sink-warnings': 'log sink loki: HTTP status 400' }), object('n2', {})];

  expect(hostProblems({ leader: 1, term: 1, members: [master] }, nodes)).toMatchObject([
    { what: 'On m1: the scheduled backup failed', why: '/backups: disk full' },
    { what: 'On m1, n1: log sink loki', why: 'HTTP status 400' },
  ]);
});

test('only an unhealthy member is a problem', () => {
  const member = (name: string, status: string): Thing =>
    object(name, { 'federation.raftsman.io/registration': '{}' }, { conditions: [{ type: 'ControlPlaneHealthy', status, message: 'silent' }] });

  expect(memberProblems([member('east', 'True'), member('west', 'False')])).toMatchObject([{ what: 'Federation member west is unhealthy', why: 'silent' }]);
});
