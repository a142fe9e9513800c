/** An object as YAML, to read and to change. */

import { useEffect, useState } from 'preact/hooks';
import { request, YAML } from '../api/request';
import { words } from '../api/status';
import { type Kind, pathOf } from '../model/kind';
import { withResourceVersion } from '../model/metadata';
import type { Meta, Thing } from '../model/object';
import { forPeople } from '../model/yaml';
import { Draft } from './draft';

/** Changes when somebody changes the object, and not each time that its status does, if the object can tell. */
function stateOf(meta: Meta): string {
  return meta.generation === undefined ? (meta.resourceVersion ?? '') : JSON.stringify({ ...meta, resourceVersion: '' });
}

export function Yaml({ kind, object }: { kind: Kind; object: Thing }) {
  const { name, namespace, resourceVersion } = object.metadata;
  const state = stateOf(object.metadata);
  const path = pathOf(kind, namespace, name);
  const [base, setBase] = useState('');
  const [text, setText] = useState('');
  const [why, setWhy] = useState('');
  const [round, again] = useState(0);
  const [read, setRead] = useState(state);

  useEffect(() => {
    // Who has begun to change it says when to begin anew.
    if (text !== base && round === 0) return;
    request(path, { accept: YAML })
      .then((answer) => answer.text())
      .then((yaml) => {
        setBase(forPeople(yaml));
        setText(forPeople(yaml));
        setRead(state);
        again(0);
      })
      .catch((error: unknown) => setWhy(words(error)));
  }, [path, state, round]);

  const send = async (yaml: string, dry: boolean) => {
    const query = new URLSearchParams({ fieldManager: 'raftsman-dashboard', fieldValidation: 'Strict', ...(dry && { dryRun: 'All' }) });
    const newest = read === state && resourceVersion ? withResourceVersion(yaml, resourceVersion) : yaml;
    const answer = await request(`${path}?${query}`, { method: 'PUT', type: YAML, accept: YAML, body: newest });
    return forPeople(await answer.text());
  };
  const done = (yaml: string) => {
    setBase(yaml);
    setText(yaml);
  };
  if (!base) return <p class={why ? 'bad' : 'waiting'}>{why || 'Loading…'}</p>;
  return (
    <>
      {text !== base && read !== state && (
        <div class="banner calm" role="status">
          {name} has been modified since you started editing. <button type="button" onClick={() => again(round + 1)}>Discard changes and reload</button>
        </div>
      )}
      {kind.kind === 'Secret' && <p class="quiet">Values in <code>data</code> are base64-encoded. Use <code>stringData</code> for plain text.</p>}
      <Draft label={`YAML of ${kind.kind} ${name}`} value={text} change={setText} before={base} send={send} done={done} save="Save" />
    </>
  );
}
