/** How the dashboard parses and prints YAML. */

import { type Document, type DocumentOptions, parseDocument, type ParseOptions, type SchemaOptions, visit, type YAMLError } from 'yaml';

/**
 * The failsafe schema keeps each scalar as text, with its quoting. So only the server decides what `yes`, `0400` or `12:30`
 * means, and large integers keep their digits: none of the library's other schemas agrees with Kubernetes on all of these.
 *
 * The server also reports duplicate keys, for which the library's check takes quadratic time.
 */
export const PARSE_OPTIONS: ParseOptions & DocumentOptions & SchemaOptions = { schema: 'failsafe', uniqueKeys: false, prettyErrors: false };

/** Throws on a syntax error. */
export function parseYaml(text: string): Document {
  const document = parseDocument(text, PARSE_OPTIONS);

  const [error] = document.errors;
  if (error) throw syntaxError(text, error);

  return document;
}

export function syntaxError(text: string, error: YAMLError): Error {
  const linesBefore = text.slice(0, error.pos[0]).split('\n');
  const problem = error.code === 'MULTIPLE_DOCS' ? 'expected one document, but another starts here' : error.message;
  return new Error(`line ${linesBefore.length}, column ${(linesBefore.at(-1)?.length ?? 0) + 1}: ${problem}`, { cause: error });
}

/** Characters that YAML 1.1 forbids or takes for line breaks, and that the library prints unescaped. */
const NEEDS_ESCAPE = /[\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]/g;

/** Prints in kubectl's layout. */
export function printYaml(document: Document): string {
  visit(document, {
    Scalar(_, scalar) {
      // The library's block scalars lose whitespace at the start and on a last, blank line.
      const text = String(scalar.value);
      if (/^\s|\n[ \t]+\n*$/.test(text) || text.search(NEEDS_ESCAPE) >= 0) scalar.type = 'QUOTE_DOUBLE';
    },
  });

  const text = document.toString({ indentSeq: false, lineWidth: 0, doubleQuotedAsJSON: true });
  return text.replace(NEEDS_ESCAPE, (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`);
}
