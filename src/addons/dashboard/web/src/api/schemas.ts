/** The server's schemas: large, fetched for the first document of a group that is edited, and then kept by the browser. */

import type { Schemas } from '../model/schema';
import { json } from './request';

const kept = new Map<string, Promise<Schemas>>();

export function schemasOf(apiVersion: string): Promise<Schemas> {
  const name = `${apiVersion.includes('/') ? 'apis' : 'api'}/${apiVersion}`;
  const found = kept.get(name) ?? fetched(name);
  kept.set(name, found);
  return found;
}

async function fetched(name: string): Promise<Schemas> {
  try {
    const index = await json<{ paths: Record<string, { serverRelativeURL: string }> }>('/openapi/v3');
    const url = index.paths[name]?.serverRelativeURL;
    return url ? (await json<{ components: { schemas: Schemas } }>(url)).components.schemas : {};
  } catch {
    // It can be written without, too.
    kept.delete(name);
    return {};
  }
}
