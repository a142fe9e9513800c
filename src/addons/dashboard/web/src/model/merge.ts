/** Three-way merge: applies the user's changes to a version of the object that is newer than the one they edited. */

import { isAlias, isMap, isScalar, isSeq, type Pair, type YAMLMap, type YAMLSeq } from 'yaml';
import { parseYaml, printYaml } from './document';

export interface Merged {
  text: string;
  /** Paths of the fields that both sides changed. The text has the user's values for them. */
  conflicts: string[];
}

/** One place in the three documents. A version is `undefined` where its document lacks the field. */
interface Versions<T> {
  base: T;
  edited: T;
  current: T;
}

/** Throws if the edited text is not valid YAML. */
export function merge({ base, edited, current }: Versions<string>): Merged {
  const document = parseYaml(edited);
  if (base === current) return { text: edited, conflicts: [] };

  const conflicts: string[] = [];
  const roots = { base: parseYaml(base).contents, edited: document.contents, current: parseYaml(current).contents };
  document.contents = mergeNodes(roots, '', conflicts) as typeof document.contents;

  return { text: printYaml(document), conflicts };
}

function mergeNodes({ base, edited, current }: Versions<unknown>, path: string, conflicts: string[]): unknown {
  if (isEqual(base, current) || isEqual(edited, current)) return edited;

  // If both sides add the same map, such as the first labels, its entries merge too.
  if (isMap(edited) && isMap(current) && (isMap(base) || base === undefined)) {
    return mergeMaps(base, edited, current, path, conflicts);
  }

  if (isEqual(base, edited)) return current;

  if (isSeq(base) && isSeq(edited) && isSeq(current) && haveSameNames(base, edited) && haveSameNames(base, current)) {
    edited.items = edited.items.map((item, index) => {
      const items = { base: base.items[index], edited: item, current: current.items[index] };
      return mergeNodes(items, `${path}[${nameOf(item)}]`, conflicts);
    });
    return edited;
  }

  conflicts.push(path);
  return edited;
}

function mergeMaps(base: YAMLMap | undefined, edited: YAMLMap, current: YAMLMap, path: string, conflicts: string[]): YAMLMap {
  const basePairs = pairsByKey(base);
  const editedPairs = pairsByKey(edited);
  const currentPairs = pairsByKey(current);

  // Not from `editedPairs`, which would hide a duplicate key from the server.
  const added = current.items.filter((pair) => !editedPairs.has(keyOf(pair)));
  edited.items = [...edited.items, ...added].filter((pair) => {
    const key = keyOf(pair);
    const values = { base: basePairs.get(key)?.value, edited: editedPairs.has(key) ? pair.value : undefined, current: currentPairs.get(key)?.value };

    pair.value = mergeNodes(values, path ? `${path}.${key}` : key, conflicts);
    return pair.value !== undefined;
  });

  return edited;
}

function keyOf(pair: Pair): string {
  return String(isScalar(pair.key) ? pair.key.value : pair.key);
}

function pairsByKey(map: YAMLMap | undefined): Map<string, Pair> {
  return new Map(map?.items.map((pair) => [keyOf(pair), pair]));
}

function nameOf(item: unknown): unknown {
  return isMap(item) ? item.get('name') : undefined;
}

/** Items at the same index are known to be the same item only if they have the same name, as containers do. */
function haveSameNames(a: YAMLSeq, b: YAMLSeq): boolean {
  return a.items.length === b.items.length && a.items.every((item, index) => nameOf(item) !== undefined && nameOf(item) === nameOf(b.items[index]));
}

/** Ignores layout, comments and the order of keys. A node with an anchor counts as changed, because aliases depend on it. */
function isEqual(a: unknown, b: unknown): boolean {
  if (isAlias(a) || isAlias(b)) return false;

  if (isScalar(a) && isScalar(b)) {
    // `1` and `"1"` differ.
    return a.value === b.value && (a.type === 'PLAIN') === (b.type === 'PLAIN') && a.tag === b.tag && a.anchor === b.anchor;
  }

  if (isSeq(a) && isSeq(b)) {
    return a.anchor === b.anchor && a.items.length === b.items.length && a.items.every((item, index) => isEqual(item, b.items[index]));
  }

  if (isMap(a) && isMap(b)) {
    const pairs = pairsByKey(b);
    return a.anchor === b.anchor && a.items.length === b.items.length && a.items.every((pair) => isEqual(pair.value, pairs.get(keyOf(pair))?.value));
  }

  return a === b;
}
