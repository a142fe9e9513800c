/** Requests to the master that has served this page, as whoever has signed in. */

import { signal } from '@preact/signals';
import { Refused, Unreachable } from './status';

export const JSON_TYPE = 'application/json';
export const TABLE = 'application/json;as=Table;v=v1;g=meta.k8s.io';
export const YAML = 'application/yaml';

/**
 * The token. It is kept for this tab only and goes with it: a cookie would be sent by other sites' pages too, and localStorage
 * outlives the person at the screen. Memory alone would ask for it again at each reload, and be no safer from a script in this page.
 */
const KEPT = 'raftsman-token';
export const token = signal(sessionStorage.getItem(KEPT) ?? '');
token.subscribe((value) => (value ? sessionStorage.setItem(KEPT, value) : sessionStorage.removeItem(KEPT)));

/** `address life` of the master that has answered last: behind a virtual address they take turns. */
export const answering = signal('');

/** When data last arrived. An error does not count: it may come from a proxy whose master is dead. */
export const heard = { at: Date.now() };

/** The number of responses with status 401. */
export const rejections = signal(0);

export interface Question {
  method?: string;
  accept?: string;
  type?: string;
  body?: string;
  signal?: AbortSignal;
}

/** The answer, if it is one. */
export async function request(path: string, asked: Question = {}): Promise<Response> {
  const headers: Record<string, string> = { Accept: asked.accept ?? JSON_TYPE };
  if (token.value) headers.Authorization = `Bearer ${token.value}`;
  if (asked.body !== undefined) headers['Content-Type'] = asked.type ?? JSON_TYPE;
  let answer: Response;
  try {
    answer = await fetch(path, { method: asked.method ?? 'GET', headers, body: asked.body, signal: asked.signal });
  } catch (error) {
    if (asked.signal?.aborted) throw error;
    throw new Unreachable('unable to connect to the server');
  }
  const master = answer.headers.get('raftsman-master');
  if (master) answering.value = master;
  if (answer.ok) {
    heard.at = Date.now();
    return answer;
  }
  if (answer.status === 401) rejections.value++;
  const text = await answer.text().catch(() => '');
  let body: unknown;
  try {
    body = JSON.parse(text);
  } catch {
    body = { message: text.trim() };
  }
  const refusal = Refused.of(answer.status, body);
  refusal.isFromMaster = master !== null;
  throw refusal;
}

export async function json<T>(path: string, asked?: Question): Promise<T> {
  return (await request(path, asked)).json() as Promise<T>;
}

/** The lines of a stream, as many at once as have come. */
export async function* lines(answer: Response): AsyncGenerator<string[]> {
  const reader = answer.body!.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  try {
    for (;;) {
      const { done, value } = await reader.read();
      if (done) break;
      heard.at = Date.now();
      const all = (rest + value).split('\n');
      rest = all.pop() ?? '';
      if (all.length) yield all;
    }
  } catch (error) {
    if (error instanceof DOMException && error.name === 'AbortError') throw error;
    throw new Unreachable('connection lost');
  } finally {
    reader.cancel().catch(() => undefined);
  }
  if (rest) yield [rest];
}
