/** What the server does not give this user. */

import type { Refused } from '../api/status';

export function Refusal({ of, what }: { of: Refused | null; what: string }) {
  if (!of) return null;
  const title = of.code === 403 ? `You don’t have permission to view ${what}` : `Failed to load ${what}`;
  return <div class="refused"><strong>{title}</strong><p>{of.message}</p></div>;
}
