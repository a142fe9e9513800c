import { expect, test } from 'vitest';
import { parse, stringify } from 'yaml';
import { Refused } from '../api/status';
import { merge } from './merge';
import { applyUpdate, type Edit, type ObjectClient, planUpdate, type UpdatePlan } from './update';
import { forPeople } from './yaml';

type Fields = Record<string, unknown>;

interface Stored {
  data: Fields;
  metadata: Fields;
  status?: Fields;
}

const DIALECT = { version: '1.1', intAsBigInt: true, indentSeq: false, aliasDuplicateObjects: false } as const;

/** Stores one object, with the API server's check of the resource version. */
class FakeServer implements ObjectClient {
  readonly ignoresStatus = false;
  private version = 1;
  object: Stored;

  constructor(data: Fields) {
    this.object = { data, metadata: { name: 'a', uid: 'first' } };
  }

  /** Another client's write. */
  write(change: (object: Stored) => void): void {
    change(this.object);
    this.version++;
  }

  async get(): Promise<string> {
    return this.print(this.object);
  }

  async dryRun(body: string): Promise<string> {
    return this.print(this.decode(body));
  }

  async update(body: string): Promise<string> {
    this.object = this.decode(body);
    this.version++;
    return this.get();
  }

  private decode(body: string): Stored {
    const { metadata: { resourceVersion, ...metadata }, ...rest } = parse(body, DIALECT) as Stored;
    if (resourceVersion !== undefined && resourceVersion !== `${this.version}`) throw new Refused(409, 'Conflict', 'the object has been modified');

    return { ...rest, metadata };
  }

  private print(object: Stored): string {
    const metadata = { ...object.metadata, managedFields: [{ manager: 'test' }], resourceVersion: `${this.version}` };
    return forPeople(stringify({ ...object, metadata }, { ...DIALECT, sortMapEntries: true }));
  }
}

async function startEdit(server: FakeServer, from: string, to: string): Promise<Edit> {
  const base = await server.get();
  expect(base).toContain(from);
  return { base, text: base.replace(from, to) };
}

function changesOf(plan: UpdatePlan): string[] {
  return plan.lines.filter((line) => line.sign !== ' ').map((line) => line.sign + line.text.trim());
}

/** Text that looks like metadata, like YAML's syntax, or like a value of another type. */
const FRAGMENTS = [
  '  resourceVersion: v7', 'metadata:', '  managedFields:', '  - manager: x', '  generation: 3', '---', '...', '# note', '', 'é😀', 'yes', 'null', '~',
  '0400', '12:30', '1e3', '2027-01-05', 'a: b', '{a, b}', '*x', '&x', '"', "'", '\\', '\ttab', 'end ', 'cr\r', '\u001b[0m', 'word '.repeat(30),
];

/** A seeded generator of integers below a bound. */
function seeded(seed: number): (bound: number) => number {
  let state = seed;
  return (bound) => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    return (state >>> 8) % bound;
  };
}

function randomValue(random: (bound: number) => number, depth: number): unknown {
  const fragment = (): string => FRAGMENTS[random(FRAGMENTS.length)] ?? '';
  const several = <T>(make: () => T): T[] => Array.from({ length: random(4) }, make);

  switch (random(depth > 0 ? 6 : 4)) {
    case 0: return [true, false, null, 0n, -7n, 9_007_199_254_740_993n, 1.5][random(7)];
    case 1: return fragment();
    case 2: case 3: return several(fragment).join('\n');
    case 4: return several(() => randomValue(random, depth - 1));
    default: return Object.fromEntries(several(() => [['metadata', 'resourceVersion', 'managedFields', 'name', 'on', '1'][random(6)], randomValue(random, depth - 1)]));
  }
}

test('saving changes the edited value and nothing else', async () => {
  for (let seed = 1; seed <= 100; seed++) {
    const random = seeded(seed);
    const data = { a: randomValue(random, 3), b: randomValue(random, 3), edited: 'before', z: randomValue(random, 3) };
    const concurrent = random(2) ? { b: randomValue(random, 3), added: randomValue(random, 3) } : {};

    for (const value of ['before', 'after']) {
      const server = new FakeServer({ ...data });
      const edit = await startEdit(server, 'edited: before', `edited: ${value}`);
      if ('b' in concurrent) server.write((object) => Object.assign(object.data, concurrent));

      const plan = await planUpdate(server, edit);
      expect(changesOf(plan), `seed ${seed}`).toEqual(value === 'before' ? [] : ['-edited: before', '+edited: after']);

      await applyUpdate(server, edit, plan);
      expect(server.object, `seed ${seed}`).toEqual({ data: { ...data, ...concurrent, edited: value }, metadata: { name: 'a', uid: 'first' } });
    }
  }
}, 120_000);

test('an unrelated write after the dry run is kept', async () => {
  const server = new FakeServer({ colour: 'red' });
  const edit = await startEdit(server, 'red', 'green');
  const plan = await planUpdate(server, edit);

  server.write((object) => (object.status = { phase: 'Ready' }));
  await applyUpdate(server, edit, plan);

  expect(server.object).toMatchObject({ data: { colour: 'green' }, status: { phase: 'Ready' } });
});

test('a write of the same field after the dry run is not overwritten', async () => {
  const server = new FakeServer({ colour: 'red' });
  const edit = await startEdit(server, 'red', 'green');
  edit.text = edit.text.replace(/ *resourceVersion.*\n/, '');
  const plan = await planUpdate(server, edit);

  server.write((object) => (object.data.colour = 'blue'));
  await expect(applyUpdate(server, edit, plan)).rejects.toThrow('Review them again');
  expect(server.object.data).toEqual({ colour: 'blue' });

  const next = await planUpdate(server, edit);
  expect([next.conflicts, changesOf(next)]).toEqual([['data.colour'], ['-colour: blue', '+colour: green']]);
});

test('an edit applies to a recreated object', async () => {
  const server = new FakeServer({ colour: 'red' });
  const edit = await startEdit(server, 'red', 'green');

  server.write((object) => (object.metadata.uid = 'second'));
  await applyUpdate(server, edit, await planUpdate(server, edit));

  expect(server.object).toEqual({ data: { colour: 'green' }, metadata: { name: 'a', uid: 'second' } });
});

test('a merge follows additions, removals and named items', () => {
  const merged = (base: string, edited: string, current: string): unknown[] => {
    const { text, conflicts } = merge({ base, edited, current });
    return [parse(text), ...conflicts];
  };

  expect(merged('a: 1\nb: 2\nc: 3', 'b: 2\nc: 3\nd:', 'a: 1\nc: 3\ne: 5')).toEqual([{ c: 3, d: null, e: 5 }]);
  expect(merged('a: 1', 'a: 1\nm: {x: 1}', 'a: 1\nm: {z: 2}')).toEqual([{ a: 1, m: { x: 1, z: 2 } }]);
  expect(merged('a: 1\nb: 1', 'a: "1"', 'a: 2\nb: 2')).toEqual([{ a: '1' }, 'a', 'b']);
  expect(merged('a: 1\nb: 1', 'a: 2\nb: 1', 'b: 1')).toEqual([{ a: 2, b: 1 }, 'a']);
  expect(merged('c: [{name: a, x: 1, z: 1}]', 'c: [{name: a, x: 2, z: 1}]', 'c: [{name: a, x: 1, z: 2}]')).toEqual([{ c: [{ name: 'a', x: 2, z: 2 }] }]);
  expect(merged('c: [1, 2]', 'c: [3, 2]', 'c: [1, 4]')).toEqual([{ c: [3, 2] }, 'c']);
});
