/** Unsaved edits, kept for one user in one browser tab. */

import type { Edit } from './update';

export type TabStorage = Pick<Storage, 'getItem' | 'setItem' | 'removeItem'>;

/** The key of the Create page's draft. The other keys are the API paths of objects. */
export const NEW_OBJECTS = 'new';

const STORAGE_KEY = 'raftsman-drafts';

interface Stored {
  owner: string;
  edits: [string, Edit][];
}

/**
 * Keeps drafts in memory, and copies them to the tab's storage so that they survive a reload.
 *
 * Browsers write that storage to disk, so a draft that may hold a Secret is not copied. If the storage is full, all drafts
 * remain in memory only.
 */
export class DraftStore {
  private owner = '';
  private edits = new Map<string, Edit>();
  private isStorageCurrent = true;

  constructor(private readonly storage: TabStorage) {
    try {
      const stored = JSON.parse(storage.getItem(STORAGE_KEY) ?? '') as Stored;
      this.edits = new Map(stored.edits);
      this.owner = stored.owner;
    } catch {
      // This tab has no readable drafts.
    }
  }

  /** Drops the drafts of any other user, who may have had other permissions. */
  openFor(username: string): void {
    if (username === this.owner) return;

    this.owner = username;
    this.edits.clear();
    this.persist();
  }

  get(key: string): Edit | undefined {
    return this.edits.get(key);
  }

  /** `undefined`, or an edit that changes nothing, removes the draft. */
  set(key: string, edit: Edit | undefined): void {
    if (edit && edit.text !== edit.base) this.edits.set(key, edit);
    else this.edits.delete(key);

    this.persist();
  }

  /** Whether a reload would lose a draft. */
  hasVolatile(): boolean {
    return [...this.edits].some(([key, edit]) => !this.isStorageCurrent || mayHoldSecret(key, edit));
  }

  private persist(): void {
    const edits = [...this.edits].filter(([key, edit]) => !mayHoldSecret(key, edit));

    try {
      this.storage.setItem(STORAGE_KEY, JSON.stringify({ owner: this.owner, edits } satisfies Stored));
      this.isStorageCurrent = true;
    } catch {
      // An older copy must not come back after a reload.
      this.storage.removeItem(STORAGE_KEY);
      this.isStorageCurrent = false;
    }
  }
}

/** Searches for words instead of parsing, because a draft is often not valid YAML. */
function mayHoldSecret(key: string, edit: Edit): boolean {
  if (key === NEW_OBJECTS) {
    // The kind may be misspelled, or not written yet.
    const hasUnknownData = /\bdata"?:/.test(edit.text) && !/\bConfigMap\b/.test(edit.text);
    return hasUnknownData || /\b(Secret|SecretList|stringData)\b/.test(edit.text);
  }

  // Other objects, such as a federation's Work, embed whole Secrets.
  const embedsSecret = [edit.base, edit.text].some((text) => /\bkind"?:\s*"?Secret\b/.test(text));
  return embedsSecret || /^\/api\/v1\/namespaces\/[^/]+\/secrets\//.test(key);
}
