import { expect, test } from 'vitest';
import { type Change, follow, type Page, type Source } from './follow';
import { Refused, Unreachable } from './status';

const put = (name: string, version: string): Change<string> => ({ kind: 'put', items: [name], version });

/** Plays what is written down, and notes what it was asked. */
function played(pages: Page<string>[], watches: (Change<string>[] | Error)[][]) {
  const asked: string[] = [];
  const source: Source<string> = {
    async list(more) {
      asked.push(`list ${more}`.trim());
      return pages.shift()!;
    },
    async *watch(version) {
      asked.push(`watch ${version}`);
      for (const one of watches.shift() ?? []) {
        if (one instanceof Error) throw one;
        yield one;
      }
    },
    async recovered() {
      asked.push('wait');
    },
  };
  const rows = new Set<string>();
  const sink = {
    page(items: string[], first: boolean) {
      if (first) rows.clear();
      items.forEach((item) => rows.add(item));
    },
    apply(changes: Change<string>[]) {
      for (const change of changes) {
        if (change.kind === 'put') change.items.forEach((item) => rows.add(item));
      }
    },
    live: () => undefined,
  };
  return { source, sink, asked, rows, ended: () => watches.length === 0 };
}

test('a watch goes on where it broke, on whichever master', async () => {
  const pages = [
    { version: '5', items: ['a'], more: 'next' },
    { version: '', items: ['b'], more: '' },
  ];
  const seen = played(pages, [[[put('c', '7')], new Unreachable()], [[{ kind: 'mark', version: '9' }]], []]);
  await follow(seen.source, seen.sink, seen.ended);
  expect(seen.asked).toEqual(['list', 'list next', 'watch 5', 'wait', 'watch 7', 'wait', 'watch 9']);
  expect([...seen.rows]).toEqual(['a', 'b', 'c']);
});

test('what the server has forgotten is listed anew', async () => {
  const pages = [
    { version: '5', items: ['a'], more: '' },
    { version: '90', items: ['z'], more: '' },
  ];
  const seen = played(pages, [[new Refused(410, 'Expired', 'too old')], []]);
  await follow(seen.source, seen.sink, seen.ended);
  expect(seen.asked).toEqual(['list', 'watch 5', 'list', 'watch 90']);
  expect([...seen.rows]).toEqual(['z']);
});

test('what is refused for good is said, not asked again', async () => {
  const seen = played([{ version: '5', items: [], more: '' }], [[new Refused(403, 'Forbidden', 'no')], []]);
  await expect(follow(seen.source, seen.sink, seen.ended)).rejects.toThrow('no');
});
