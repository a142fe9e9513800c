/** Splits a JSON or logfmt line into its message and its other fields, and finds the matches to highlight. */

import type { Params } from './log_query';

export type Field = [name: string, value: string];

export interface ParsedLine {
  /** The line without its header, if it has no field for a message. */
  message: string;
  fields: Field[];
}

const MESSAGE_KEYS = ['msg', 'message', '@message', '@m', 'event'];
const MAX_PARSED_CHARS = 100_000;
const MAX_FIELDS = 200;
const MAX_DEPTH = 4;
/** The characters that stay before a match when the start of a text is cut. */
const EXCERPT_MARGIN = 30;
/** A pair, or quoted text that is not a value. */
const LOGFMT_TOKEN = /(?:^|\s)([\w.@/-]+)=("(?:[^"\\]|\\.)*"?|\S*)|"(?:[^"\\]|\\.)*"?/g;
/** The time, level and source that begin a line of klog, or of raftsman itself. They would fill most of a row. */
const HEADER = /^(?:[IWEF]\d{4} [\d:.]+ +\d+ \S+\] |[\d-]{10}T[\d:.]+Z +(?:TRACE|DEBUG|INFO|WARN|ERROR) (?:raftsman\S*: )?)/;
const JSON_STRING_OR_NUMBER = /"(?:[^"\\]|\\.)*"?|-?\d[\d.eE+-]*/g;

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

function flatten(value: unknown, path: string[]): Field[] {
  if (typeof value !== 'object' || value === null) return [[path.join('.'), String(value)]];
  if (path.length === MAX_DEPTH) return [[path.join('.'), '…']];

  return Object.entries(value).flatMap(([key, inner]) => flatten(inner, [...path, key]));
}

function jsonFields(text: string): Field[] {
  // Numbers become strings, because JavaScript would round a 64-bit ID.
  const object = parseJson(text.replace(JSON_STRING_OR_NUMBER, (token) => (token.startsWith('"') ? token : `"${token}"`)));
  return object ? flatten(object, []) : [];
}

function logfmtFields(text: string): Field[] {
  return [...text.matchAll(LOGFMT_TOKEN)].flatMap(([, name, value = '']): Field[] => {
    const unquoted = value.startsWith('"') ? parseJson(value) : value;
    return name ? [[name, typeof unquoted === 'string' ? unquoted : value]] : [];
  });
}

export function parseLine(text: string): ParsedLine {
  if (text.length > MAX_PARSED_CHARS) return { message: text, fields: [] };

  const isJson = text.trimStart().startsWith('{');
  const fields = (isJson ? jsonFields(text) : logfmtFields(text)).slice(0, MAX_FIELDS);

  // Text before the first pair is the message itself.
  const keys = isJson || /^\S+=/.test(text) ? MESSAGE_KEYS : [];
  const message = keys.map((key) => fields.find(([name, value]) => name.toLowerCase() === key && value)).find(Boolean);
  return { message: message?.[1] ?? text.replace(HEADER, ''), fields: fields.filter((field) => field !== message) };
}

/** Unlike the server's engine, the browser's backtracks: repeated groups or many repetitions could freeze the page. */
function mayBacktrack(pattern: string): boolean {
  const operators = pattern.replace(/\\./g, 'x');
  const count = (characters: RegExp): number => operators.match(characters)?.length ?? 0;

  return /\)[*+{]/.test(operators) || count(/[*+{]/g) > 1 || count(/[?(]/g) > 4;
}

/** `undefined` without a text, or for a regular expression that the browser cannot run safely. */
export function highlightPattern(params: Params): RegExp | undefined {
  if (!params.text || (params.regex && mayBacktrack(params.text))) return undefined;

  const source = params.regex ? params.text : params.text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&');
  const ignoresCase = !params.case || source.startsWith('(?i)');
  try {
    return new RegExp(source.replace(/^\(\?i\)/, ''), ignoresCase ? 'gi' : 'g');
  } catch {
    return undefined;
  }
}

/** Every second part is a match. */
export function splitAtMatches(text: string, pattern: RegExp | undefined): string[] {
  const parts: string[] = [];
  let end = 0;

  for (const match of pattern ? text.matchAll(pattern) : []) {
    if (!match[0]) continue;
    parts.push(text.slice(end, match.index), match[0]);
    end = match.index + match[0].length;
  }
  return [...parts, text.slice(end)];
}

/** The text from shortly before its first match. Empty without a match. */
export function excerpt(text: string, pattern: RegExp): string {
  const index = text.search(pattern);
  if (index < 0) return '';

  return index > EXCERPT_MARGIN ? `…${text.slice(index - EXCERPT_MARGIN)}` : text;
}
