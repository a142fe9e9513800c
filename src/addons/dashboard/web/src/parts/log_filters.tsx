/** The form of the Logs page. */

import { useEffect, useState } from 'preact/hooks';
import { DEFAULT_SECONDS, FILTERS, fromLocalInput, isFollowing, type Params, sourceOf, toLocalInput } from '../model/log_query';
import { span } from '../model/time';

const RANGES = [300, 900, 3600, 21_600, 86_400, 604_800].map(String);
const LEVELS = ['debug', 'info', 'warn', 'error', 'fatal'];
const CUSTOM = 'custom';
/** Label and example. */
const FIELDS: Record<string, [string, string]> = {
  workload: ['Workload', 'deploy/web'],
  pod: ['Pod', 'web-*'],
  container: ['Container', ''],
  labels: ['Labels', 'app=web'],
  node: ['Host', ''],
  fields: ['Fields', 'status>=500'],
  exclude: ['Without text', 'healthz'],
};

export function LogFilters({ params, submit }: { params: Params; submit: (params: Params) => void }) {
  const [draft, setDraft] = useState(params);
  useEffect(() => setDraft(params), [JSON.stringify(params)]);
  const edit = (change: Params) => setDraft((current) => ({ ...current, ...change }));
  const apply = (change: Params) => submit({ ...draft, ...change });
  const source = sourceOf(draft);
  const last = draft.last || `${DEFAULT_SECONDS}`;
  const isCustom = !!(params.from || params.to);
  const chooseRange = (value: string) =>
    apply(value === CUSTOM ? { from: `${Math.floor(Date.now() / 1000) - (Number(last) || DEFAULT_SECONDS)}`, last: '' } : { last: value, from: '', to: '' });
  const toggle = (name: string, label: string) => (
    <label><input type="checkbox" name={name} checked={!!draft[name]} onChange={() => apply({ [name]: draft[name] ? '' : '1' })} /> {label}</label>
  );
  const time = (name: string, label: string) => (
    <label>
      <span>{label}</span>
      <input type="datetime-local" step="1" name={name} value={toLocalInput(draft[name] ?? '')} onChange={(event) => edit({ [name]: fromLocalInput(event.currentTarget.value) })} />
    </label>
  );
  return (
    <form role="search" onSubmit={(event) => { event.preventDefault(); submit(draft); }}>
      <div class="tools">
        <select name="source" aria-label="Source" value={source} onChange={(event) => apply({ source: event.currentTarget.value })}>
          <option value="containers">Containers</option>
          <option value="events">Events</option>
          <option value="hosts">Hosts</option>
        </select>
        <input type="search" name="text" aria-label="Text" placeholder={draft.regex ? 'Regular expression' : 'Text'} value={draft.text ?? ''} onInput={(event) => edit({ text: event.currentTarget.value })} />
        {toggle('regex', 'Regex')}
        {toggle('case', 'Match case')}
        <select name="level" aria-label="Lowest level" value={draft.level ?? ''} onChange={(event) => apply({ level: event.currentTarget.value })}>
          <option value="">All levels</option>
          {LEVELS.map((level) => <option key={level} value={level}>At least {level}</option>)}
        </select>
        <select name="last" aria-label="Time range" value={isCustom ? CUSTOM : last} onChange={(event) => chooseRange(event.currentTarget.value)}>
          {[...new Set([...RANGES, last])].map((seconds) => <option key={seconds} value={seconds}>Last {span(Number(seconds) * 1000)}</option>)}
          <option value={CUSTOM}>Custom range</option>
        </select>
        <label><input type="checkbox" name="follow" checked={isFollowing(draft)} onChange={() => apply(isFollowing(draft) ? { follow: '' } : { follow: '1', to: '' })} /> Follow</label>
        <button type="submit" class="main">Search</button>
      </div>
      <div class="fields">
        {FILTERS[source].map((name) => (
          <label key={name}>
            <span>{FIELDS[name]?.[0]}</span>
            <input name={name} placeholder={FIELDS[name]?.[1]} spellcheck={false} value={draft[name] ?? ''} onInput={(event) => edit({ [name]: event.currentTarget.value })} />
          </label>
        ))}
        {isCustom && time('from', 'From')}
        {isCustom && time('to', 'To')}
      </div>
    </form>
  );
}
