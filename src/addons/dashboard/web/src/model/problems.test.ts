import { expect, test } from 'vitest';
import type { Master, Masters } from './masters';
import type { Thing } from './object';
import { podReader } from './pod';
import { mastersProblems, nodesProblems, podsProblems, warningsProblems } from './problems';
import { type Column, rowsOf } from './table';

const NOW = Date.parse('2026-01-01T01:00:00Z');
const LONG_AGO = '2026-01-01T00:00:00Z';

const master = (id: number, more: Partial<Master> = {}): Master => ({
  id, name: `m${id}`, address: `10.0.0.${id}:6444`, role: 'voter', voter: true, lag: 0, ready: true, certificateDays: 90, ...more,
});
const masters = (...members: Master[]): Masters => ({ leader: 1, term: 7, members });

test('masters say what is wrong with them', () => {
  const said = (...members: Master[]) => mastersProblems(masters(...members)).map((one) => one.what);
  expect(said(master(1), master(2), master(3))).toEqual([]);
  const gone = { error: 'no answer within 1 s' };
  expect(said(master(1), master(2), master(3, gone))).toEqual(['Master m3: unreachable']);
  expect(said(master(1, gone), master(2), master(3))).toEqual(['No leader elected', 'Master m1: unreachable']);
  const few = mastersProblems(masters(master(1), master(2, gone), master(3, gone)));
  expect(few[0]).toMatchObject({ grave: true, why: expect.stringContaining('requires 2 of 3 voting masters; reachable: m1.') });
  expect(said(master(1, { certificateDays: 3 }), master(2, { lag: 5000 }), master(3, { diskFree: 1, diskTotal: 100 }))).toEqual([
    'Master m1: certificate expires in 3 days',
    'Master m2: catching up',
    'Master m3: disk is almost full',
  ]);
});

test('nodes say why they are not ready', () => {
  const node = (name: string, ...conditions: object[]): Thing => ({ metadata: { name }, status: { conditions } });
  const ready = { type: 'Ready', status: 'True' };
  const full = { type: 'DiskPressure', status: 'True', message: 'little is left' };
  const found = nodesProblems([node('a', ready), node('b', { type: 'Ready', status: 'Unknown', message: 'silent' }), node('c', ready, full)]);
  expect(found.map((one) => [one.what, one.why, one.grave])).toEqual([
    ['Node b is unreachable', 'silent', true],
    ['Node c: DiskPressure', 'little is left', false],
  ]);
});

const columns = ['Name', 'Ready', 'Status', 'Node'].map((name): Column => ({ name, type: 'string', description: '', priority: 0 }));
const pod = (name: string, ready: string, status: string, made = LONG_AGO) => {
  const owner = { apiVersion: 'apps/v1', kind: 'ReplicaSet', name: 'web-5d', controller: true };
  const owned = name.startsWith('web') ? { ownerReferences: [owner], labels: { 'pod-template-hash': '5d' } } : {};
  return { cells: [name, ready, status, 'n1'], object: { metadata: { name, namespace: 'x', creationTimestamp: made, ...owned } } };
};
const event = (kind: string, name: string, reason: string, message: string, at: string): Thing => ({
  metadata: { name: reason }, involvedObject: { kind, name, namespace: 'x' }, reason, message, lastTimestamp: at,
});

test('pods that fail alike are one problem, with what was last warned of', () => {
  const rows = rowsOf({
    rows: [
      pod('web-1', '0/1', 'CrashLoopBackOff'),
      pod('web-2', '0/1', 'CrashLoopBackOff'),
      pod('web-3', '1/1', 'Running'),
      pod('done', '0/1', 'Completed'),
      pod('slow', '0/1', 'ContainerCreating'),
      pod('new', '0/1', 'ContainerCreating', '2026-01-01T00:59:30Z'),
    ],
  });
  const warnings = [
    event('Pod', 'web-2', 'BackOff', 'says nothing', '2026-01-01T00:59:00Z'),
    event('Pod', 'web-2', 'Unhealthy', 'the newest', '2026-01-01T00:58:00Z'),
    event('Pod', 'web-2', 'Failed', 'an old one', '2026-01-01T00:01:00Z'),
  ];
  const found = podsProblems(rows.map(podReader(columns, NOW)), warnings, NOW);
  expect(found.map((one) => [one.what, one.why, one.pod])).toEqual([
    ['2 pods of Deployment web in x: CrashLoopBackOff', 'the newest', undefined],
    ['Pod slow in x: ContainerCreating', '', 'x/slow'],
  ]);
});

test('warnings about others are news for a while', () => {
  const found = warningsProblems(
    [
      event('ReplicaSet', 'web-5d', 'FailedCreate', 'exceeded quota', '2026-01-01T00:59:00Z'),
      event('ReplicaSet', 'web-5d', 'FailedCreate', 'before', '2026-01-01T00:58:00Z'),
      event('Node', 'n1', 'Rebooted', 'long ago', LONG_AGO),
      event('Pod', 'p', 'BackOff', 'speaks for itself', '2026-01-01T00:59:00Z'),
    ],
    NOW,
  );
  expect(found.map((one) => [one.what, one.why])).toEqual([['ReplicaSet web-5d in x: FailedCreate', 'exceeded quota (1 min ago)']]);
});
