import type { JSX } from 'preact';
import { loss } from '../api/link';
import type { SourceState } from '../model/coverage';

/** For a watch that fails although the master is ready. Otherwise the banner says it for the whole page. */
export function StaleNotice({ state }: { state: SourceState }): JSX.Element | null {
  return state === 'stale' && !loss.value ? <p class="bad" role="status">Failed to refresh, so this may be out of date. Retrying…</p> : null;
}
