import { expect, test } from 'vitest';
import { DraftStore, NEW_OBJECTS, type TabStorage } from './drafts';

const CONFIG_MAP = '/api/v1/namespaces/secrets/configmaps/a';
const SECRET = '/api/v1/namespaces/default/secrets/a';
const EDIT = { base: 'old', text: 'new' };

class FakeStorage implements TabStorage {
  readonly items = new Map<string, string>();

  getItem(key: string): string | null {
    return this.items.get(key) ?? null;
  }

  setItem(key: string, value: string): void {
    if (value.length > 1000) throw new Error('quota exceeded');
    this.items.set(key, value);
  }

  removeItem(key: string): void {
    this.items.delete(key);
  }
}

function loadPage(storage: TabStorage, username: string): DraftStore {
  const store = new DraftStore(storage);
  store.openFor(username);
  return store;
}

test('a draft survives a reload for its user only', () => {
  const storage = new FakeStorage();
  loadPage(storage, 'ann').set(CONFIG_MAP, EDIT);

  expect(loadPage(storage, 'ann').get(CONFIG_MAP)).toEqual(EDIT);
  expect(loadPage(storage, 'bob').get(CONFIG_MAP)).toBeUndefined();
  expect(loadPage(storage, 'ann').get(CONFIG_MAP)).toBeUndefined();
});

test('a Secret survives a new sign-in, but never reaches the storage', () => {
  const storage = new FakeStorage();
  const store = loadPage(storage, 'ann');
  store.set(SECRET, { base: 'password: old', text: 'password: new' });
  store.set(NEW_OBJECTS, { base: '', text: 'data: {password: new}' });
  store.set(NEW_OBJECTS, { base: '', text: 'data: {password: new}\nkind: Secre\n  [' });
  store.set('/apis/example.com/v1/works/a', { base: 'kind: Secret', text: 'kind: Secret\npassword: new' });

  store.openFor('ann');
  expect([store.get(SECRET)?.text, store.hasVolatile()]).toEqual(['password: new', true]);
  expect([...storage.items.values()].join()).not.toContain('password');
});

test('a full storage keeps no older version', () => {
  const storage = new FakeStorage();
  const store = loadPage(storage, 'ann');
  store.set(CONFIG_MAP, EDIT);
  expect(store.hasVolatile()).toBe(false);

  store.set(CONFIG_MAP, { base: 'old', text: 'x'.repeat(2000) });
  expect([store.get(CONFIG_MAP)?.text.length, store.hasVolatile()]).toEqual([2000, true]);
  expect(loadPage(storage, 'ann').get(CONFIG_MAP)).toBeUndefined();
});
