/** The signed-in user's drafts, as a hook. */

import { signal } from '@preact/signals';
import { DraftStore } from '../model/drafts';
import type { Edit } from '../model/update';
import { user } from './session';

const store = new DraftStore(sessionStorage);
const changeCount = signal(0);

user.subscribe((current) => current && store.openFor(current.username));

addEventListener('beforeunload', (event) => {
  if (store.hasVolatile()) event.preventDefault();
});

export function useDraft(key: string): [Edit | undefined, (edit: Edit | undefined) => void] {
  void changeCount.value;

  const setDraft = (edit: Edit | undefined): void => {
    store.set(key, edit);
    changeCount.value++;
  };
  return [store.get(key), setDraft];
}
