import { expect, test } from 'vitest';
import type { Thing } from './object';
import { type Backup, claimRows, type Listing, orphanRows } from './volumes';

const CLAIM: Thing = { metadata: { namespace: 'shop', name: 'db', uid: 'claim' }, spec: { volumeName: 'pv' } };

function volume(uid: string, claimUid = 'claim'): Thing {
  return { metadata: { name: 'pv', uid }, spec: { claimRef: { uid: claimUid }, csi: { driver: 'local-path.raftsman.io', volumeAttributes: { node: 'n1' } } } };
}

const LISTING: Listing = {
  runs: ['1', '2'].map((id) => ({ id, requested: Number(id), finished: 3, uncovered: [] })),
  copies: [
    { run: '2', volume: { uid: 'old' }, quality: 'Partial', reason: 'a file is unreadable' },
    { run: '1', volume: { uid: 'old' }, quality: 'Consistent', reason: '' },
  ],
};

test('a claim shows its newest copy, and the age of its newest consistent one', () => {
  const backup = { tone: 'bad', word: 'partial', why: 'a file is unreadable', consistentAt: '1970-01-01T00:00:01.000Z' };

  expect(claimRows([CLAIM], [volume('old')], LISTING)).toMatchObject([{ nodes: ['n1'], backup }]);
});

test('the copies of another volume are no backup', () => {
  for (const other of [volume('new'), volume('old', 'another claim')]) {
    expect(claimRows([CLAIM], [other], LISTING)[0]?.backup).toSatisfy((backup: Backup) => backup.word === 'none' && !backup.consistentAt);
  }
});

test('what the user may not read is unknown', () => {
  expect(claimRows([CLAIM], undefined, LISTING)[0]?.backup.word).toBe('unknown');
  expect(claimRows([CLAIM], [volume('old')], undefined)[0]?.backup.word).toBe('unknown');
});

test('a replicated volume shows its nodes, and is healthy only if its record says so', () => {
  const rowOf = (record: string) => {
    const metadata = { name: 'pv', annotations: { 'raftsman.io/replication': record } };
    return claimRows([CLAIM], [{ metadata, spec: { claimRef: { uid: 'claim' }, csi: { driver: 'replicated.raftsman.io' } } }], LISTING)[0];
  };

  for (const [state, finding, tone, word] of [
    ['Healthy', undefined, 'good', 'healthy'],
    ['Healthy', 'a block differs', 'bad', 'failed its scrub'],
    ['Degraded', undefined, 'bad', 'degraded'],
    ['Unavailable', undefined, 'bad', 'no quorum'],
  ]) {
    const record = { nodes: { n1: {}, n2: {} }, health: { state }, scrub: { finding } };
    expect(rowOf(JSON.stringify(record))).toMatchObject({ nodes: ['n1', 'n2'], replication: { tone, word } });
  }
  expect(rowOf('{')?.replication?.word).toBe('unknown');
});

test('orphans are the directories and copies that nodes report', () => {
  const annotations = { 'raftsman.io/orphans': '{"directories":[{"name":"b"}]}', 'raftsman.io/replicated-storage': '{"orphans":{"a":{}}}' };

  expect(orphanRows([{ metadata: { name: 'n1', annotations } }, { metadata: { name: 'n2' } }])).toEqual([
    { name: 'a', node: 'n1', kind: 'replicated copy' },
    { name: 'b', node: 'n1', kind: 'directory' },
  ]);
});
