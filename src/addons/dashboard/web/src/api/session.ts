/** Who the user is. */

import { signal } from '@preact/signals';
import { json, token } from './request';
import { Refused } from './status';

export interface User {
  username: string;
  groups?: string[];
}

/** Who says nothing of themselves, where that is allowed: they may sign in. */
const NOBODY = 'system:anonymous';

/** `undefined`: not known yet; `null`: nobody. */
export const user = signal<User | null | undefined>(undefined);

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
    token.value = '';
    user.value = null;
  }
}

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
  token.value = '';
  location.reload();
}
