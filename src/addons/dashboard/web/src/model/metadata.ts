/**
 * Changes fields of an object's own `metadata` in its YAML.
 *
 * A parser finds the field, because a value such as a ConfigMap's file may hold lines that look the same. The text is then
 * spliced, not printed again, so that every other byte stays as the server or the user wrote it.
 */

import { isMap, isNode, isScalar, parseDocument } from 'yaml';

/** Offsets into the text. */
interface Field {
  start: number;
  valueStart: number;
  valueEnd: number;
}

/** The fields with these names, the last first. A document with errors has none: the server says what is wrong with it. */
function findFields(yaml: string, names: string[]): Field[] {
  // The check for duplicate keys takes quadratic time.
  const document = parseDocument(yaml, { uniqueKeys: false });
  const metadata: unknown = document.errors.length ? undefined : document.get('metadata');
  if (!isMap(metadata)) return [];

  const fields: Field[] = [];
  for (const { key, value } of metadata.items) {
    if (!isScalar(key) || !names.includes(String(key.value)) || !key.range || !isNode(value) || !value.range) continue;

    fields.unshift({ start: key.range[0], valueStart: value.range[0], valueEnd: value.range[1] });
  }
  return fields;
}

/** Removes the lines of these fields from the server's YAML, which has block style. */
export function withoutMetadata(yaml: string, ...names: string[]): string {
  let text = yaml;
  for (const { start, valueEnd } of findFields(yaml, names)) {
    const firstLine = text.lastIndexOf('\n', start) + 1;
    const lastLineEnd = text.indexOf('\n', valueEnd - 1);

    text = text.slice(0, firstLine) + (lastLineEnd < 0 ? '' : text.slice(lastLineEnd + 1));
  }
  return text;
}

/** Replaces `metadata.resourceVersion`, if the document has one. */
export function withResourceVersion(yaml: string, version: string): string {
  const [field] = findFields(yaml, ['resourceVersion']);
  if (!field || field.valueStart === field.valueEnd) return yaml;

  return yaml.slice(0, field.valueStart) + JSON.stringify(version) + yaml.slice(field.valueEnd);
}
