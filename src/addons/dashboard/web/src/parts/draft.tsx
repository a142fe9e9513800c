/** A document that is written here and tried by the server before it is kept. */

import type { ComponentChildren, JSX } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import { loss } from '../api/link';
import { schemasOf } from '../api/schemas';
import { Refused, words } from '../api/status';
import { changed, type Line } from '../model/diff';
import type { ObjectType } from '../model/manifests';
import { type Hint, hints, schemaOf, type Schemas } from '../model/schema';
import { Editor } from './editor';

/** The result of a dry run. */
export interface Review {
  content: ComponentChildren;
  /** Saves what `content` shows. Absent if that cannot be saved. */
  save?: () => Promise<void>;
}

interface Props {
  label: string;
  saveLabel: string;
  value: string;
  change: (text: string) => void;
  /** Absent if there are no changes. */
  discard?: () => void;
  /** Absent if there is nothing to save. */
  review?: () => Promise<Review>;
  /** The dry run is repeated when this changes. */
  context: string;
  typeAt: (cursor: number) => ObjectType;
  /** Notices, which appear above the result. */
  children?: ComponentChildren;
}

/** Who has stopped typing for so long wants to know. */
const PAUSE = 600;

export function Draft({ label, saveLabel, value, change, discard, review, context, typeAt, children }: Props): JSX.Element {
  const [result, repeatReview] = useReview(value, context, review);
  const [isSaving, setSaving] = useState(false);
  const [failure, setFailure] = useState<{ text: string; error: unknown }>();
  const suggest = useSuggestions(typeAt);

  const save = async (): Promise<void> => {
    setSaving(true);
    setFailure(undefined);
    try {
      await result?.save?.();
    } catch (error) {
      setFailure({ text: value, error });
      repeatReview();
    }
    setSaving(false);
  };

  return (
    <div class="draft">
      <Editor label={label} value={value} change={change} hints={suggest} readOnly={isSaving} />
      <div class="review">
        <div class="buttons">
          <button type="button" class="main" disabled={isSaving || !result?.save} onClick={save}>{saveLabel}</button>
          {discard && <button type="button" disabled={isSaving} onClick={discard}>Discard changes</button>}
          {result && !result.save && <button type="button" onClick={repeatReview}>Check again</button>}
        </div>
        {children}
        <div class="verdict" role="status">
          {failure?.text === value && <Fault title={`${saveLabel} failed.`} error={failure.error} />}
          {!review && <p class="quiet">Press Ctrl+Space for suggestions. Changes are validated with a server-side dry run before you save.</p>}
          {review && (result?.content ?? <p class="quiet">Validating…</p>)}
        </div>
      </div>
    </div>
  );
}

/** Returns the dry run of exactly this text, once there is one, and a function that repeats it. */
function useReview(text: string, context: string, review: Props['review']): [Review | undefined, () => void] {
  const [finished, setFinished] = useState<{ text: string; review: Review }>();
  const [round, setRound] = useState(0);
  const newestReview = useRef(review);
  newestReview.current = review;

  // A new context neither cancels nor delays a dry run. Otherwise none would finish for an object that changes often.
  const [startedContext, setStartedContext] = useState(context);
  const isFinished = finished?.text === text;
  useEffect(() => {
    if (isFinished) setStartedContext(context);
  }, [context, isFinished]);

  const isConnected = !loss.value;
  useEffect(() => {
    let isCancelled = false;
    const timer = setTimeout(async () => {
      const result = await newestReview.current?.().catch((error: unknown): Review => ({ content: <Fault title="Validation failed." error={error} /> }));
      if (!isCancelled) setFinished(result && { text, review: result });
    }, PAUSE);

    return () => {
      isCancelled = true;
      clearTimeout(timer);
    };
  }, [text, startedContext, round, isConnected, !review]);

  const repeat = (): void => {
    setFinished(undefined);
    setRound((count) => count + 1);
  };
  return [review && isFinished ? finished.review : undefined, repeat];
}

function useSuggestions(typeAt: Props['typeAt']): (path: string[], begun: string, inValue: boolean, cursor: number) => Hint[] {
  const loaded = useRef(new Map<string, Schemas>());
  const load = (apiVersion: string): void => {
    if (/(^|\/)v\d\w*$/.test(apiVersion)) void schemasOf(apiVersion).then((schemas) => loaded.current.set(apiVersion, schemas));
  };
  useEffect(() => load(typeAt(0).apiVersion), []);

  return (path, begun, inValue, cursor) => {
    const { apiVersion, kind } = typeAt(cursor);
    load(apiVersion);

    const schemas = loaded.current.get(apiVersion) ?? {};
    const [version = '', group = ''] = apiVersion.split('/').reverse();
    const root = schemaOf(schemas, group, version, kind);
    return root ? hints(schemas, root, path, begun, inValue) : [];
  };
}

export function Fault({ title, error }: { title: string; error: unknown }): JSX.Element {
  const causes = error instanceof Refused ? error.causes.filter((cause) => cause.field) : [];
  return (
    <div class="bad">
      <strong>{title}</strong>
      {causes.length > 1 ? <ul>{causes.map((cause) => <li key={cause.field}><code>{cause.field}</code>: {cause.message}</li>)}</ul> : <p>{words(error)}</p>}
    </div>
  );
}

export function Difference({ title, lines }: { title: string; lines: Line[] }): JSX.Element {
  const shown = changed(lines);
  if (!shown.length) return <p>Dry run succeeded. No changes.</p>;
  return (
    <details open>
      <summary>{title}</summary>
      <pre class="diff">{shown.map((line, at) => (line ? <span key={at} class={{ '+': 'come', '-': 'go', ' ': '' }[line.sign]}>{line.sign} {line.text}{'\n'}</span> : <i key={at}>⋯{'\n'}</i>))}</pre>
    </details>
  );
}
