/** What is done to an object most often. */

import { useRef, useState } from 'preact/hooks';
import { MERGE_PATCH, remove, scaleBy } from '../api/objects';
import { request } from '../api/request';
import { words } from '../api/status';
import { type Kind, idOf, pathOf } from '../model/kind';
import { at, type Thing } from '../model/object';
import { go } from '../state';

export function Actions({ kind, object }: { kind: Kind; object: Thing }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const confirmedUid = useRef<string | undefined>(undefined);
  const scaling = useRef<Promise<unknown>>(Promise.resolve());
  const [why, setWhy] = useState('');
  const { name, namespace } = object.metadata;
  const path = pathOf(kind, namespace, name);
  const run = (work: Promise<unknown>) => {
    setWhy('');
    return work.then(() => true).catch((error: unknown) => { setWhy(words(error)); return false; });
  };
  const patch = (body: unknown) =>
    run(request(`${path}?fieldManager=raftsman-dashboard`, { method: 'PATCH', type: MERGE_PATCH, body: JSON.stringify(body) }));
  const askToDelete = (): void => {
    confirmedUid.current = object.metadata.uid;
    dialog.current?.showModal();
  };
  const confirmDelete = async (): Promise<void> => {
    dialog.current?.close();
    if (await run(remove(path, confirmedUid.current))) go({ page: idOf(kind) });
  };
  const replicas = Number(at(object, 'spec', 'replicas') ?? NaN);
  // Each click waits for the previous one, so that all of them count.
  const scale = (by: number): void => {
    scaling.current = scaling.current.then(() => run(scaleBy(pathOf(kind, namespace, name, 'scale'), by)));
  };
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
      {kind.verbs.includes('delete') && <button type="button" class="danger" onClick={askToDelete}>Delete…</button>}
      {why && <p class="bad" role="alert">{why}</p>}
      <dialog ref={dialog} aria-labelledby="delete-title">
        <h2 id="delete-title">Delete {kind.kind} {name}?</h2>
        <p>{namespace && `Namespace: ${namespace}. `}Dependent resources are also deleted. This cannot be undone.</p>
        <form method="dialog" class="buttons">
          <button>Cancel</button>
          <button type="button" class="danger" onClick={confirmDelete}>Delete</button>
        </form>
      </dialog>
    </div>
  );
}
