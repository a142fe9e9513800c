/** A state as a shape, beside its word: colour alone says nothing to many. */

export type Tone = 'good' | 'wait' | 'bad' | 'off';

const SHAPES: Record<Tone, string> = {
  good: 'M2 2h8v8h-8z',
  wait: 'M2.75 2.75h6.5v6.5h-6.5z',
  bad: 'M2.5 2.5l7 7M9.5 2.5l-7 7',
  off: 'M4.5 4.5h3v3h-3z',
};

export function Mark({ tone }: { tone: Tone }) {
  return <svg class={`mark ${tone}`} viewBox="0 0 12 12" aria-hidden="true"><path d={SHAPES[tone]} /></svg>;
}
