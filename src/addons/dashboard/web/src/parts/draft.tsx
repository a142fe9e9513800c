/** A document that is written here and tried by the server before it is kept. */

import { useEffect, useRef, useState } from 'preact/hooks';
import { schemasOf } from '../api/schemas';
import { Refused, words } from '../api/status';
import { changed, diff, type Line } from '../model/diff';
import { withoutMetadata } from '../model/metadata';
import { hints, schemaOf, type Schemas } from '../model/schema';
import { fieldOf } from '../model/yaml';
import { Editor } from './editor';

interface Props {
  label: string;
  value: string;
  change: (text: string) => void;
  /** What there is now. */
  before: string;
  /** Sends it; `dry`: only to hear what would become of it. */
  send: (text: string, dry: boolean) => Promise<string>;
  done: (text: string) => void;
  save: string;
}

type Verdict = { lines: (Line | null)[] } | { error: unknown };

/** Who has stopped typing for so long wants to know. */
const PAUSE = 600;
/** They change with every write and say nothing. */
const COUNTERS = ['resourceVersion', 'generation'];

export function Draft({ label, value, change, before, send, done, save }: Props) {
  const [verdict, setVerdict] = useState<Verdict | null>(null);
  const [busy, setBusy] = useState(false);
  const [schemas, setSchemas] = useState<Schemas>({});
  const newest = useRef(value);
  newest.current = value;
  const version = fieldOf(value, 'apiVersion');
  const [group, number] = version.includes('/') ? version.split('/') : ['', version];
  const root = schemaOf(schemas, group!, number!, fieldOf(value, 'kind'));

  useEffect(() => {
    if (/^v\d\w*$/.test(number!)) void schemasOf(group!, number!).then(setSchemas);
  }, [version]);

  useEffect(() => {
    setVerdict(null);
    if (value === before || !value.trim()) return;
    const timer = setTimeout(async () => {
      const found = await send(value, true).then(
        (after): Verdict => ({ lines: changed(diff(withoutMetadata(before, ...COUNTERS), withoutMetadata(after, ...COUNTERS))) }),
        (error: unknown): Verdict => ({ error }),
      );
      if (newest.current === value) setVerdict(found);
    }, PAUSE);
    return () => clearTimeout(timer);
  }, [value, before]);

  const keep = async () => {
    setBusy(true);
    await send(value, false).then(done, (error: unknown) => setVerdict({ error }));
    setBusy(false);
  };
  return (
    <div class="draft">
      <Editor label={label} value={value} change={change} hints={(path, begun, inValue) => (root ? hints(schemas, root, path, begun, inValue) : [])} />
      <div class="buttons">
        <button type="button" class="main" disabled={busy || value === before || !value.trim()} onClick={keep}>{save}</button>
        {value !== before && before && <button type="button" onClick={() => change(before)}>Discard changes</button>}
      </div>
      <div class="verdict" role="status">
        {value === before && <p class="quiet">Press Ctrl+Space for suggestions. Changes are validated with a server-side dry run before you save.</p>}
        {verdict && 'error' in verdict && <Fault error={verdict.error} />}
        {verdict && 'lines' in verdict && <Outcome lines={verdict.lines} />}
      </div>
    </div>
  );
}

function Fault({ error }: { error: unknown }) {
  const causes = error instanceof Refused ? error.causes.filter((cause) => cause.field) : [];
  return (
    <div class="bad">
      <strong>Validation failed.</strong>
      {causes.length > 1 ? <ul>{causes.map((cause) => <li key={cause.field}><code>{cause.field}</code>: {cause.message}</li>)}</ul> : <p>{words(error)}</p>}
    </div>
  );
}

function Outcome({ lines }: { lines: (Line | null)[] }) {
  if (!lines.length) return <p>Dry run succeeded. No changes.</p>;
  return (
    <details open>
      <summary>Dry run succeeded. Changes:</summary>
      <pre class="diff">{lines.map((line, at) => (line ? <span key={at} class={{ '+': 'come', '-': 'go', ' ': '' }[line.sign]}>{line.sign} {line.text}{'\n'}</span> : <i key={at}>⋯{'\n'}</i>))}</pre>
    </details>
  );
}
