/** Whether the overview knows enough to say that nothing is wrong. */

/** `stale` includes a failed request. `forbidden` means that this user may not read the source. */
export type SourceState = 'current' | 'loading' | 'stale' | 'forbidden';

export type Coverage =
  | { state: 'loading' }
  /** The list of problems may be out of date, or lack the most important ones. */
  | { state: 'unknown'; why: string }
  /** `unchecked` names the sources that the user may not read. */
  | { state: 'known'; unchecked: string[] };

/** `sources` are named in the plural, as in `pods`. */
export function coverageOf(sources: Record<string, SourceState>, isConnected: boolean): Coverage {
  const inState = (state: SourceState): string[] => Object.keys(sources).filter((name) => sources[name] === state);

  if (!isConnected) return { state: 'unknown', why: 'The master does not serve current data.' };

  const stale = inState('stale');
  if (stale.length) return { state: 'unknown', why: `Failed to refresh ${stale.join(', ')}.` };

  if (inState('loading').length) return { state: 'loading' };

  const unchecked = inState('forbidden');
  if (!inState('current').length) return { state: 'unknown', why: `You don’t have permission to view ${unchecked.join(', ')}.` };

  return { state: 'known', unchecked };
}

export function refusalState(refusal: { code: number }): SourceState {
  return refusal.code === 403 ? 'forbidden' : 'stale';
}
