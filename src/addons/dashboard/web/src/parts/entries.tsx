/** The data of a ConfigMap or a Secret. */

import type { JSX } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import { entriesOf, type Entry } from '../model/facts';
import type { Thing } from '../model/object';

export function Entries({ of }: { of: Thing }): JSX.Element {
  const entries = useMemo(() => entriesOf(of), [of.metadata.resourceVersion]);

  return (
    <section>
      <h2>Data</h2>
      {!entries.length && <p class="empty">This {of.kind} has no data.</p>}
      <ul class="entries">{entries.map((entry) => <EntryItem key={entry.key} entry={entry} isSecret={of.kind === 'Secret'} />)}</ul>
    </section>
  );
}

function EntryItem({ entry, isSecret }: { entry: Entry; isSecret: boolean }): JSX.Element {
  const [isShown, setShown] = useState(!isSecret);
  const isText = entry.text !== undefined;

  return (
    <li>
      <code>{entry.key}</code> <span class="quiet">{entry.size === 1 ? '1 byte' : `${entry.size} bytes`}{!isText && ', binary'}</span>{' '}
      {isSecret && isText && <button type="button" onClick={() => setShown(!isShown)}>{isShown ? 'Hide' : 'Show'}</button>}
      {isShown && entry.text && <pre class="value" tabIndex={0}>{entry.text}</pre>}
    </li>
  );
}
