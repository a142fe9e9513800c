/** Kubernetes objects, as far as the page looks into them. */

export interface Owner {
  apiVersion: string;
  kind: string;
  name: string;
  controller?: boolean;
}

export interface Meta {
  name: string;
  namespace?: string;
  uid?: string;
  resourceVersion?: string;
  generation?: number;
  creationTimestamp?: string | null;
  deletionTimestamp?: string;
  labels?: Record<string, string>;
  annotations?: Record<string, string>;
  ownerReferences?: Owner[];
  managedFields?: unknown;
}

/** Any object. What is in it beside its metadata is looked up with `at`. */
export interface Thing {
  apiVersion?: string;
  kind?: string;
  metadata: Meta;
  [field: string]: unknown;
}

/** What is at a path; `undefined` if something on the way is not there. */
export function at(value: unknown, ...path: (string | number)[]): unknown {
  return path.reduce<unknown>((inner, step) => (inner as Record<string | number, unknown> | null | undefined)?.[step], value);
}

export function text(value: unknown, ...path: (string | number)[]): string {
  const found = at(value, ...path);
  return found === undefined || found === null || typeof found === 'object' ? '' : String(found);
}

export function list(value: unknown, ...path: (string | number)[]): unknown[] {
  const found = at(value, ...path);
  return Array.isArray(found) ? found : [];
}

/** A name that no other object of its kind has. */
export function keyOf(meta: Meta): string {
  return meta.namespace ? `${meta.namespace}/${meta.name}` : meta.name;
}

export function controllerOf(meta: Meta): Owner | undefined {
  return meta.ownerReferences?.find((owner) => owner.controller);
}

/** A selector as the API's query has it. */
export function selectorText(selector: unknown): string {
  const labels = (at(selector, 'matchLabels') ?? (at(selector, 'matchExpressions') ? {} : selector) ?? {}) as Record<string, string>;
  const equal = Object.entries(labels).map(([key, value]) => `${key}=${value}`);
  const rules = list(selector, 'matchExpressions').map((rule) => {
    const key = text(rule, 'key');
    const values = `(${list(rule, 'values').join(',')})`;
    return { In: `${key} in ${values}`, NotIn: `${key} notin ${values}`, Exists: key, DoesNotExist: `!${key}` }[text(rule, 'operator')];
  });
  return [...equal, ...rules.filter((rule) => rule !== undefined)].join(',');
}

/** When an Event last occurred, in milliseconds. */
export function lastSeen(event: Thing): number {
  const times = [at(event, 'series', 'lastObservedTime'), event.lastTimestamp, event.deprecatedLastTimestamp, event.eventTime, event.metadata.creationTimestamp];
  return Date.parse(String(times.find(Boolean) ?? '')) || 0;
}
