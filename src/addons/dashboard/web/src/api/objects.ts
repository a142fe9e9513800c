/** Requests that write objects. */

import { type Kind, pathOf } from '../model/kind';
import type { Manifest } from '../model/manifests';
import type { ObjectClient } from '../model/update';
import { forPeople } from '../model/yaml';
import { json, JSON_TYPE, request, YAML } from './request';
import { Refused } from './status';

export type WriteMode = 'dry-run' | 'persist';

export const MERGE_PATCH = 'application/merge-patch+json';

interface ResourceList {
  resources: { name: string; kind: string; namespaced: boolean; verbs: string[] }[];
}

function writeQuery(mode: WriteMode): URLSearchParams {
  return new URLSearchParams({ fieldManager: 'raftsman-dashboard', fieldValidation: 'Strict', ...(mode === 'dry-run' && { dryRun: 'All' }) });
}

async function yamlOf(response: Promise<Response>): Promise<string> {
  return forPeople(await (await response).text());
}

export function objectClient(kind: Kind, path: string): ObjectClient {
  const put = (body: string, mode: WriteMode): Promise<string> =>
    yamlOf(request(`${path}?${writeQuery(mode)}`, { method: 'PUT', type: YAML, accept: YAML, body }));

  return {
    ignoresStatus: kind.parts.includes('status'),
    get: () => yamlOf(request(path, { accept: YAML })),
    dryRun: (body) => put(body, 'dry-run'),
    update: (body) => put(body, 'persist'),
  };
}

/** Creates an object, and returns it as YAML. */
export async function create(manifest: Manifest, defaultNamespace: string, mode: WriteMode): Promise<string> {
  const kind = await resolveKind(manifest);
  const path = pathOf(kind, manifest.namespace || defaultNamespace);

  // With the padding, the line numbers in the server's errors are those of the editor.
  const body = '\n'.repeat(manifest.lineOffset) + manifest.text;
  const type = manifest.format === 'json' ? JSON_TYPE : YAML;
  return yamlOf(request(`${path}?${writeQuery(mode)}`, { method: 'POST', type, accept: YAML, body }));
}

/** Asks the server, because the page's list of kinds has only one version of each, and may predate a CRD. */
async function resolveKind({ apiVersion, kind }: Manifest): Promise<Kind> {
  if (!apiVersion || !kind) throw new Error(`${apiVersion ? 'kind' : 'apiVersion'} is not set`);

  const noMatch = new Error(`no matches for kind "${kind}" in version "${apiVersion}"; check both, and that its CRD is installed`);
  const [, group = '', version] = /^(?:(\w[\w.-]*)\/)?(\w[\w-]*)$/.exec(apiVersion) ?? [];
  if (!version) throw noMatch;

  const { resources } = await json<ResourceList>(`/${group ? 'apis' : 'api'}/${apiVersion}`).catch((error: unknown) => {
    throw error instanceof Refused && error.code === 404 ? noMatch : error;
  });
  const resource = resources.find((candidate) => candidate.kind === kind && !candidate.name.includes('/'));
  if (!resource) throw noMatch;

  return { group, version, kind, plural: resource.name, namespaced: resource.namespaced, verbs: resource.verbs, parts: [] };
}

/** Adds to the replica count that the server has. The count on the page lags behind the previous click. */
export async function scaleBy(scalePath: string, change: number): Promise<void> {
  const scale = await json<{ spec: { replicas?: number } }>(scalePath);
  const replicas = Math.max(0, (scale.spec.replicas ?? 0) + change);

  await request(`${scalePath}?${writeQuery('persist')}`, { method: 'PATCH', type: MERGE_PATCH, body: JSON.stringify({ spec: { replicas } }) });
}

/** Deletes an object and its dependents. Fails if the name now belongs to an object with another UID. */
export async function remove(path: string, uid: string | undefined): Promise<void> {
  // Without a policy, Jobs and ReplicationControllers orphan their pods.
  const options = { apiVersion: 'v1', kind: 'DeleteOptions', propagationPolicy: 'Background', preconditions: { uid } };
  await request(path, { method: 'DELETE', body: JSON.stringify(options) });
}
