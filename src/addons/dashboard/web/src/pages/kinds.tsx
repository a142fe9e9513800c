/** Every kind that this cluster has, custom ones too. */

import { useEffect, useState } from 'preact/hooks';
import { discover, kinds } from '../api/kinds';
import { idOf } from '../model/kind';
import { to } from '../state';

export function KindsPage() {
  const [word, setWord] = useState('');
  // One may have been defined since.
  useEffect(() => void discover().catch(() => undefined), []);
  const groups = new Map<string, typeof kinds.value>();
  for (const kind of kinds.value) {
    if (`${idOf(kind)} ${kind.kind}`.toLowerCase().includes(word.toLowerCase())) {
      groups.set(kind.group, [...(groups.get(kind.group) ?? []), kind]);
    }
  }
  return (
    <div>
      <div class="title">
        <h1>API resources</h1>
        <label class="filter">
          <span class="hidden">Filter</span>
          <input type="search" value={word} placeholder="Filter" onInput={(event) => setWord(event.currentTarget.value)} />
        </label>
      </div>
      <div class="kinds">
        {[...groups].map(([group, all]) => (
          <section key={group}>
            <h2>{group || 'core'}</h2>
            <ul>{all.map((kind) => <li key={kind.plural}><a href={to({ page: idOf(kind) })}>{kind.kind}</a></li>)}</ul>
          </section>
        ))}
      </div>
      <p class="quiet"><a href="/dashboard/licences.txt">Third-party licenses</a></p>
    </div>
  );
}
