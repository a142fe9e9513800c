/** An object as YAML, to read and to change. */

import type { JSX } from 'preact';
import { useEffect, useMemo, useState } from 'preact/hooks';
import { useDraft } from '../api/drafts';
import { loss } from '../api/link';
import { objectClient } from '../api/objects';
import { words } from '../api/status';
import { parseYaml, printYaml } from '../model/document';
import { type Kind, pathOf } from '../model/kind';
import { merge } from '../model/merge';
import { metadataField } from '../model/metadata';
import type { Thing } from '../model/object';
import { applyUpdate, type Edit, planUpdate, withoutCounters } from '../model/update';
import { Difference, Draft, type Review } from './draft';

export function Yaml({ kind, object }: { kind: Kind; object: Thing }): JSX.Element {
  const { name, namespace, resourceVersion } = object.metadata;
  const path = pathOf(kind, namespace, name);
  const client = objectClient(kind, path);
  const [edit, setEdit] = useDraft(path);
  const [current, setCurrent] = useState('');
  const [loadError, setLoadError] = useState('');

  useEffect(() => {
    let isCancelled = false;
    client.get().then(
      (yaml) => {
        if (isCancelled) return;
        setCurrent(yaml);
        setLoadError('');
      },
      (error: unknown) => isCancelled || setLoadError(words(error)),
    );
    return () => void (isCancelled = true);
  }, [path, resourceVersion, !edit, !loss.value]);

  const modification = useMemo(() => edit && current && describeModification(edit.base, current), [edit?.base, current]);
  if (!current && !edit) return <p class={loadError ? 'bad' : 'waiting'}>{loadError || 'Loading…'}</p>;

  const review = async (reviewed: Edit): Promise<Review> => {
    const plan = await planUpdate(client, reviewed);
    const difference = <Difference title="Dry run succeeded. Changes:" lines={plan.lines} />;

    if (plan.conflicts.length) {
      const keep = (): void => setEdit({ base: plan.current, text: merge({ base: reviewed.base, edited: reviewed.text, current: plan.current }).text });
      return { content: <><Conflicts paths={plan.conflicts} keep={keep} />{difference}</> };
    }

    const save = async (): Promise<void> => {
      setCurrent(await applyUpdate(client, reviewed, plan));
      setEdit(undefined);
    };
    return { content: difference, save };
  };

  return (
    <Draft
      label={`YAML of ${kind.kind} ${name}`}
      saveLabel="Save"
      value={edit?.text ?? current}
      change={(text) => setEdit({ base: edit?.base ?? current, text })}
      discard={edit && (() => setEdit(undefined))}
      review={edit && (() => review(edit))}
      context={`${resourceVersion} ${edit?.base === current}`}
      typeAt={() => ({ apiVersion: [kind.group, kind.version].filter(Boolean).join('/'), kind: kind.kind })}
    >
      {loadError && <p class="bad" role="alert">Failed to load the current version, so this text may be out of date: {loadError}</p>}
      {modification && <p class="banner calm" role="status">{name} {modification} since you started editing. Save applies only your changes to the current version.</p>}
      {kind.kind === 'Secret' && <p class="quiet">Values in <code>data</code> are base64-encoded. Use <code>stringData</code> for plain text.</p>}
    </Draft>
  );
}

/** Returns an empty string if at most the status has changed. */
function describeModification(base: string, current: string): string {
  if (base === current) return '';
  if (metadataField(base, 'uid') !== metadataField(current, 'uid')) return 'was deleted and created again';

  return withoutStatus(base) === withoutStatus(current) ? '' : 'has been modified';
}

function withoutStatus(yaml: string): string {
  const document = parseYaml(withoutCounters(yaml));
  document.delete('status');
  return printYaml(document);
}

function Conflicts({ paths, keep }: { paths: string[]; keep: () => void }): JSX.Element {
  return (
    <div class="banner" role="alert">
      <strong>Conflict: these fields were also changed on the server.</strong>
      <ul>{paths.map((path) => <li key={path}><code>{path || 'the whole object'}</code></li>)}</ul>
      <button type="button" onClick={keep}>Keep my values</button>
    </div>
  );
}

/** The draft of an object that no longer exists. It returns to the editor if the object is created again. */
export function OrphanedDraft({ path }: { path: string }): JSX.Element | null {
  const [edit, setEdit] = useDraft(path);
  if (!edit) return null;

  return (
    <section>
      <h2>Unsaved changes</h2>
      <p>You can save them if the object is created again. <button type="button" onClick={() => setEdit(undefined)}>Discard changes</button></p>
      <pre class="value">{edit.text}</pre>
    </section>
  );
}
