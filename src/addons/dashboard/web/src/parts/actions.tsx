/** What is done to an object most often. */

import { useRef, useState } from 'preact/hooks';
import { request } from '../api/request';
import { words } from '../api/status';
import { type Kind, idOf, pathOf } from '../model/kind';
import { at, type Thing } from '../model/object';
import { go } from '../state';

const MERGE = 'application/merge-patch+json';

export function Actions({ kind, object }: { kind: Kind; object: Thing }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [why, setWhy] = useState('');
  const { name, namespace } = object.metadata;
  const path = pathOf(kind, namespace, name);
  const run = (work: Promise<unknown>) => {
    setWhy('');
    return work.then(() => true).catch((error: unknown) => { setWhy(words(error)); return false; });
  };
  const patch = (body: unknown, part = '') =>
    run(request(`${pathOf(kind, namespace, name, part)}?fieldManager=raftsman-dashboard`, { method: 'PATCH', type: MERGE, body: JSON.stringify(body) }));
  const remove = async () => {
    dialog.current?.close();
    if (await run(request(path, { method: 'DELETE' }))) go({ page: idOf(kind) });
  };
  const replicas = Number(at(object, 'spec', 'replicas') ?? NaN);
  const scale = (by: number) => patch({ spec: { replicas: Math.max(0, replicas + by) } }, 'scale');
  const restarts = /^(deployments|statefulsets|daemonsets)\.apps$/.test(idOf(kind));
  const restart = () => patch({ spec: { template: { metadata: { annotations: { 'kubectl.kubernetes.io/restartedAt': new Date().toISOString() } } } } });
  const closed = at(object, 'spec', 'unschedulable') === true;
  return (
    <div class="actions">
      {kind.parts.includes('scale') && !Number.isNaN(replicas) && (
        <span class="scale" role="group" aria-label="Replicas">
          <button type="button" aria-label="Scale down" disabled={!replicas} onClick={() => scale(-1)}>−</button>
          <output>{replicas}</output>
          <button type="button" aria-label="Scale up" onClick={() => scale(1)}>+</button>
        </span>
      )}
      {restarts && <button type="button" onClick={restart}>Restart</button>}
      {kind.kind === 'Node' && <button type="button" onClick={() => patch({ spec: { unschedulable: closed ? null : true } })}>{closed ? 'Uncordon' : 'Cordon'}</button>}
      {kind.verbs.includes('delete') && <button type="button" class="danger" onClick={() => dialog.current?.showModal()}>Delete…</button>}
      {why && <p class="bad" role="alert">{why}</p>}
      <dialog ref={dialog} aria-labelledby="delete-title">
        <h2 id="delete-title">Delete {kind.kind} {name}?</h2>
        <p>{namespace && `Namespace: ${namespace}. `}Dependent resources are also deleted. This cannot be undone.</p>
        <form method="dialog" class="buttons">
          <button autofocus>Cancel</button>
          <button type="button" class="danger" onClick={remove}>Delete</button>
        </form>
      </dialog>
    </div>
  );
}
