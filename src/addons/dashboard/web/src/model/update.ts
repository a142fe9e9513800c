/** Saves an edited object, so that it changes by exactly the difference that the user has reviewed. */

import { Refused } from '../api/status';
import { diff, type Line } from './diff';
import { merge } from './merge';
import { metadataField, withoutMetadata, withResourceVersion } from './metadata';

/** Unsaved text, and the text from which the user started. */
export interface Edit {
  base: string;
  text: string;
}

/** One object on the server, as YAML without managed fields. */
export interface ObjectClient {
  /** Whether an update leaves `status` as it is, because that is a subresource. */
  readonly ignoresStatus: boolean;
  get(): Promise<string>;
  dryRun(body: string): Promise<string>;
  update(body: string): Promise<string>;
}

export interface UpdatePlan {
  /** The stored object. */
  current: string;
  /** Has the resource version for which `lines` holds. */
  body: string;
  /** From the stored object to the result of the dry run, so it includes defaults and the changes of webhooks. */
  lines: Line[];
  conflicts: string[];
}

/** They change with every write and say nothing. */
const COUNTERS = ['resourceVersion', 'generation'];
/** A controller may write the object between two of the dashboard's requests. */
const MAX_ATTEMPTS = 5;

export function withoutCounters(yaml: string): string {
  return withoutMetadata(yaml, ...COUNTERS);
}

function isConflict(error: unknown): boolean {
  return error instanceof Refused && error.code === 409;
}

function isSetByServer(client: ObjectClient, path: string): boolean {
  return COUNTERS.some((name) => path === `metadata.${name}`) || (client.ignoresStatus && path.split('.')[0] === 'status');
}

/** Applies the edit to the stored object in a dry run. */
export async function planUpdate(client: ObjectClient, edit: Edit): Promise<UpdatePlan> {
  for (let attempt = 1; ; attempt++) {
    const current = await client.get();
    const merged = merge({ base: edit.base, edited: edit.text, current });
    const conflicts = merged.conflicts.filter((path) => !isSetByServer(client, path));
    const body = withResourceVersion(merged.text, metadataField(current, 'resourceVersion'));

    try {
      const result = await client.dryRun(body);
      return { current, body, lines: diff(withoutCounters(current), withoutCounters(result)), conflicts };
    } catch (error) {
      if (!isConflict(error) || attempt === MAX_ATTEMPTS) throw error;
    }
  }
}

/**
 * Saves a reviewed plan, and returns the stored object.
 *
 * If the object has changed since the dry run, the edit is planned again, and saved only if its difference is the same.
 * Failing at once would make it impossible to edit an object whose status changes every few seconds.
 */
export async function applyUpdate(client: ObjectClient, edit: Edit, reviewed: UpdatePlan): Promise<string> {
  let plan = reviewed;
  for (let attempt = 1; ; attempt++) {
    try {
      return await client.update(plan.body);
    } catch (error) {
      if (!isConflict(error) || attempt === MAX_ATTEMPTS) throw error;
    }

    plan = await planUpdate(client, edit);
    if (plan.conflicts.length || changesOf(plan) !== changesOf(reviewed)) {
      throw new Error('The object was modified after the dry run, which affects your changes. Review them again.');
    }
  }
}

function changesOf(plan: UpdatePlan): string {
  return JSON.stringify(plan.lines.filter((line) => line.sign !== ' '));
}
