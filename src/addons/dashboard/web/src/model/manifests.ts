/** Splits input into objects, as `kubectl create -f` does: YAML documents, a stream of JSON objects, and lists of either. */

import { Document, isMap, isNode, isScalar, isSeq, type Node, parseAllDocuments, Scalar, visit } from 'yaml';
import { PARSE_OPTIONS, parseYaml, printYaml, syntaxError } from './document';

export interface ObjectType {
  apiVersion: string;
  kind: string;
}

/** One object. A field that the object lacks is empty. */
export interface Manifest extends ObjectType {
  /** The name, or the prefix of a generated one. */
  name: string;
  namespace: string;
  /** As the user wrote it, except for an item of a list. */
  text: string;
  format: 'json' | 'yaml';
  /** The number of lines before it in the input. */
  lineOffset: number;
}

/** Limits the expansion of nested aliases, which is exponential. */
const MAX_COPIED_NODES = 20_000;

/** Throws on a syntax error, or if a document is not an object. */
export function parseManifests(input: string): Manifest[] {
  const jsonObjects = splitJson(input);
  if (jsonObjects) return jsonObjects.flatMap((text) => flatten(parseYaml(text), { text, format: 'json', lineOffset: 0 }));

  const manifests: Manifest[] = [];
  let start = 0;
  for (const document of parseAllDocuments(input, PARSE_OPTIONS)) {
    const [error] = document.errors;
    if (error) throw syntaxError(input, error);

    const end = document.range[2];
    const lineOffset = input.slice(0, start).split('\n').length - 1;
    if (!isEmpty(document)) manifests.push(...flatten(document, { text: input.slice(start, end), format: 'yaml', lineOffset }));
    start = end;
  }
  return manifests;
}

/** Input that consists of these objects. */
export function joinManifests(manifests: Manifest[]): string {
  const texts = manifests.map(({ text }) => (text.endsWith('\n') ? text : `${text}\n`));
  return texts.map((text, index) => (index === 0 || text.startsWith('---') ? text : `---\n${text}`)).join('');
}

/** The type of the document at the cursor. The input may have errors, because the user is typing. */
export function typeAt(input: string, cursor: number): ObjectType {
  const document = parseAllDocuments(input, PARSE_OPTIONS).findLast((candidate, index) => index === 0 || candidate.range[0] <= cursor);
  return { apiVersion: field(document, 'apiVersion'), kind: field(document, 'kind') };
}

/** Returns `undefined` unless the whole input is a sequence of JSON objects. */
function splitJson(input: string): string[] | undefined {
  if (!input.trimStart().startsWith('{')) return undefined;

  const objects: string[] = [];
  let start = 0;
  let depth = 0;
  let inString = false;
  for (let index = 0; index < input.length; index++) {
    const character = input[index];
    if (character === '"') inString = !inString;
    else if (inString) index += character === '\\' ? 1 : 0;
    else if (character === '{') depth++;
    else if (character === '}' && --depth === 0) {
      objects.push(input.slice(start, index + 1).trim());
      start = index + 1;
    }
  }

  return !input.slice(start).trim() && objects.every(isJson) ? objects : undefined;
}

function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

function isEmpty({ contents }: Document): boolean {
  return contents === null || (isScalar(contents) && ['', 'null', '~'].includes(String(contents.value ?? '')));
}

function flatten(document: Document, source: Pick<Manifest, 'text' | 'format' | 'lineOffset'>): Manifest[] {
  if (!isMap(document.contents)) throw new Error(`expected an object with apiVersion and kind, but found: ${source.text.trim().slice(0, 60)}`);

  expandAliases(document);
  const apiVersion = field(document, 'apiVersion');
  const kind = field(document, 'kind');

  const items: unknown = document.get('items');
  if (!kind.endsWith('List') || !isSeq(items)) {
    const name = field(document, 'metadata', 'name') || field(document, 'metadata', 'generateName');
    return [{ apiVersion, kind, name, namespace: field(document, 'metadata', 'namespace'), ...source }];
  }

  return items.items.flatMap((item) => {
    const itemDocument = new Document(item, PARSE_OPTIONS);

    // The items of a typed list, such as a PodList, may omit their type.
    if (isMap(item) && kind !== 'List' && !item.has('kind') && !item.has('apiVersion')) {
      item.set('apiVersion', new Scalar(apiVersion));
      item.set('kind', new Scalar(kind.slice(0, -'List'.length)));
    }

    return flatten(itemDocument, { text: printYaml(itemDocument), format: 'yaml', lineOffset: 0 });
  });
}

/** An item of a list is sent alone, so it cannot refer to an anchor in another item. */
function expandAliases(document: Document): void {
  let copiedNodes = 0;
  visit(document, {
    Alias(_key, alias, ancestors): Node {
      const target = alias.resolve(document);
      if (!target) throw new Error(`the alias *${alias.source} has no anchor before it`);

      visit(target, () => void copiedNodes++);
      if (ancestors.includes(target) || copiedNodes > MAX_COPIED_NODES) throw new Error(`the alias *${alias.source} expands to too many values`);

      const copy = target.clone() as Node;
      copy.anchor = undefined;
      return copy;
    },
  });
}

function field(document: Document | undefined, ...path: string[]): string {
  const node = path.reduce<unknown>(child, document?.contents);
  return isScalar(node) && !(node.type === 'PLAIN' && ['null', '~'].includes(String(node.value))) ? String(node.value ?? '') : '';
}

/** Also looks in the maps that `<<` merges in. */
function child(parent: unknown, key: string): unknown {
  if (!isMap(parent)) return undefined;

  const merged: unknown = parent.get('<<', true);
  const sources = isSeq(merged) ? merged.items : [merged];
  return parent.get(key, true) ?? sources.map((source) => child(source, key)).find(isNode);
}
