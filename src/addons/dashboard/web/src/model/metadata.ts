/**
 * Reads and changes fields of an object's own `metadata` in its YAML.
 *
 * A parser finds the field, because a value such as a ConfigMap's file may hold lines that look the same. The text is then
 * spliced, not printed again, so that every other byte stays as the server or the user wrote it.
 */

import { isMap, isNode, isScalar, parseDocument, type YAMLMap } from 'yaml';
import { PARSE_OPTIONS } from './document';

/** Offsets into the text. */
interface Field {
  start: number;
  valueStart: number;
  valueEnd: number;
}

/** A document with errors has none: the server says what is wrong with it. */
function findMetadata(yaml: string): YAMLMap | undefined {
  const document = parseDocument(yaml, PARSE_OPTIONS);
  const metadata: unknown = document.errors.length ? undefined : document.get('metadata');
  return isMap(metadata) ? metadata : undefined;
}

/** The fields with these names, the last first. */
function findFields(metadata: YAMLMap | undefined, names: string[]): Field[] {
  const fields: Field[] = [];
  for (const { key, value } of metadata?.items ?? []) {
    if (!isScalar(key) || !names.includes(String(key.value)) || !key.range || !isNode(value) || !value.range) continue;

    fields.unshift({ start: key.range[0], valueStart: value.range[0], valueEnd: value.range[1] });
  }
  return fields;
}

/** Removes the lines of these fields from the server's YAML, which has block style. */
export function withoutMetadata(yaml: string, ...names: string[]): string {
  let text = yaml;
  for (const { start, valueEnd } of findFields(findMetadata(yaml), names)) {
    const firstLine = text.lastIndexOf('\n', start) + 1;
    const lastLineEnd = text.indexOf('\n', valueEnd - 1);

    text = text.slice(0, firstLine) + (lastLineEnd < 0 ? '' : text.slice(lastLineEnd + 1));
  }
  return text;
}

/** Returns an empty string if the field is missing. */
export function metadataField(yaml: string, name: string): string {
  const value: unknown = findMetadata(yaml)?.get(name);
  return typeof value === 'string' ? value : '';
}

/** Sets `metadata.resourceVersion`, also if the user has removed it: without one, an update overwrites concurrent changes. */
export function withResourceVersion(yaml: string, version: string): string {
  const metadata = findMetadata(yaml);
  const entry = `resourceVersion: ${JSON.stringify(version)}`;

  const [field] = findFields(metadata, ['resourceVersion']);
  if (field) return yaml.slice(0, field.start) + entry + yaml.slice(field.valueEnd);

  // Empty metadata has no name either, so the server rejects it.
  const firstKey = metadata?.items[0]?.key;
  if (!isNode(firstKey) || !firstKey.range) return yaml;

  const [start] = firstKey.range;
  const column = start - yaml.lastIndexOf('\n', start) - 1;
  const separator = metadata?.flow ? ', ' : `\n${' '.repeat(column)}`;
  return yaml.slice(0, start) + entry + separator + yaml.slice(start);
}
