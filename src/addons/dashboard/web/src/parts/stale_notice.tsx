import type { JSX } from 'preact';
import { loss } from '../api/link';

/** For a watch that fails although the master is ready. Otherwise the banner says it for the whole page. */
export function StaleNotice({ isStale }: { isStale: boolean }): JSX.Element | null {
  return isStale && !loss.value ? <p class="bad" role="status">Failed to refresh, so this may be out of date. Retrying…</p> : null;
}
