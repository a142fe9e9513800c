/** What the whole page shares: where one is, what time it is, how wide it is. */

import { computed, signal } from '@preact/signals';
import { href, parse, type Route } from './model/route';

export const route = signal(parse(location.hash));
addEventListener('hashchange', () => (route.value = parse(location.hash)));

/** The namespace that is looked at; empty: all. */
export const scope = computed(() => route.value.scope);

/** A link within the page: it stays in the namespace that is looked at. */
export function to(target: Partial<Route>): string {
  return href({ scope: scope.value, ...target });
}

export function go(target: Partial<Route>): void {
  location.hash = to(target);
}

/** Changes the address without a step back to it. */
export function amend(change: Partial<Route>): void {
  history.replaceState(null, '', href({ ...route.value, ...change }));
  route.value = parse(location.hash);
}

export const now = signal(Date.now());
setInterval(() => {
  if (!document.hidden) now.value = Date.now();
}, 1000);

/** The same for what need not be looked at each second. */
export const lately = computed(() => Math.floor(now.value / 15_000) * 15_000);

const phone = matchMedia('(max-width: 700px)');
export const narrow = signal(phone.matches);
phone.addEventListener('change', () => (narrow.value = phone.matches));
