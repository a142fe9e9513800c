/** Who the user is. */

import { signal } from '@preact/signals';
import { json, rejections, token } from './request';
import { Refused } from './status';

export interface User {
  username: string;
  groups?: string[];
}

/** Who says nothing of themselves, where that is allowed: they may sign in. */
const NOBODY = 'system:anonymous';

/** `undefined`: not known yet; `null`: nobody. */
export const user = signal<User | null | undefined>(undefined);

/** Whether the sign-in form is shown because the master no longer accepts the user's credentials. */
export const hasExpired = signal(false);

async function ask(): Promise<User> {
  const path = '/apis/authentication.k8s.io/v1/selfsubjectreviews';
  const body = JSON.stringify({ apiVersion: 'authentication.k8s.io/v1', kind: 'SelfSubjectReview' });
  const review = await json<{ status: { userInfo: User } }>(path, { method: 'POST', body });
  return review.status.userInfo;
}

/** The browser's certificate, or the token of before, may do. */
export async function recognise(): Promise<void> {
  try {
    const found = await ask();
    user.value = found.username === NOBODY ? null : found;
  } catch (error) {
    if (!(error instanceof Refused) || error.passes) throw error;
    hasExpired.value = token.value !== '' || !!user.value;
    token.value = '';
    user.value = null;
  }
}

let isRechecking = false;

// A 401 may also come from an aggregated API or a node, so the session ends only if the master itself rejects it.
rejections.subscribe(() => {
  if (!user.peek() || isRechecking) return;

  isRechecking = true;
  recognise()
    // The master cannot tell now. The next 401 asks again.
    .catch(() => undefined)
    .finally(() => (isRechecking = false));
});

export async function signIn(given: string): Promise<void> {
  // Copied from a terminal it may have lines.
  token.value = given.replace(/\s+/g, '');
  try {
    user.value = await ask();
  } catch (error) {
    token.value = '';
    throw error instanceof Refused && error.code === 401
      ? new Error('Invalid token. It may be expired, incomplete or issued by another cluster.')
      : error;
  }
}

export function signOut(): void {
  hasExpired.value = false;
  token.value = '';
  user.value = null;
  location.reload();
}
