/** The kinds that this cluster has. */

import { signal } from '@preact/signals';
import { type Kind, idOf, kindsOf } from '../model/kind';
import { json } from './request';

const DISCOVERY = 'application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList';

export const kinds = signal<Kind[]>([]);

export async function discover(): Promise<void> {
  const answers = await Promise.all(['/api', '/apis'].map((path) => json<never>(path, { accept: DISCOVERY })));
  kinds.value = kindsOf(answers);
}

export function kindNamed(id: string): Kind | undefined {
  return kinds.value.find((kind) => idOf(kind) === id);
}
